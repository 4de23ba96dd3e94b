"""Reads from a stored run what shrinking needs: its faults and episodes, and which likely caused its failure.

Another node will lead in a trial, so a fault's targets are converted to roles, such as "leader" or "follower-1". Faults
are ranked by whether the failure's cause names them, and then by how close they came to the anomalous operations.

To keep them apart from those roles, this module calls the roles of the topology, such as "api" and "db", *tiers*.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from math import ceil, exp
from statistics import median
from typing import Any, Final, NamedTuple

from raftstorm.checkers.cluster.leadership import polled_groups
from raftstorm.checkers.coverage.fault_coverage import TRIGGERED_BY
from raftstorm.checkers.fault_effects import Effect, Effects, effects_of
from raftstorm.checkers.history import History
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.errors import BadInput
from raftstorm.harness.execution.crash_points import read_crash_points
from raftstorm.harness.execution.replay.recorded_timing import fault_period, roles_in
from raftstorm.harness.exploring.real_shrink.episodes import (
    ScriptedEpisode,
    crash_as,
    loads_of,
    outage_alone,
    split_episodes,
)
from raftstorm.harness.exploring.real_shrink.pinning import pinned_steps
from raftstorm.harness.exploring.real_shrink.settings import Setting, settings_of
from raftstorm.harness.nemesis.commands import Load
from raftstorm.harness.nemesis.fault_arguments import STEPS
from raftstorm.harness.nemesis.targets import LEADER
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.plugins.generator.base import NS
from raftstorm.harness.plugins.node.trigger_steps import ABSENT
from raftstorm.harness.run.checking.missing_files import RunMetadata, parse_metadata
from raftstorm.harness.run.checking.stored_run import parse_options
from raftstorm.harness.run.config.plan import Plan
from raftstorm.harness.schedules import Script, ScriptedFault, script_from_history
from raftstorm.harness.schedules.from_history import Roles
from raftstorm.harness.schedules.observed_conditions import scripted_id, with_observed_conditions
from raftstorm.harness.schedules.timeline import TimedCommand
from raftstorm.results.analysis.failure_signature import Failure, failure_groups, signatures
from raftstorm.results.analysis.triggers import SUSPECT
from raftstorm.results.storage.claims import Cause, Claim
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import StoredAnomaly, decode_verdict
from raftstorm.results.storage.untrusted_values import mappings, plain, whole

AFTERMATH_S: Final = 3.0
"""Suspicion falls by a factor of e for every such period between the end of a fault and an anomalous operation."""
PRELUDE_S: Final = 1.0
"""The same for a fault that begins after the operation, and may lose what it wrote."""
MIN_EPISODES: Final = 4
"""A schedule whose episodes have no names is shrunk by episodes only if it has this many."""
MIN_STEP_S: Final = 0.5
"""The least time from one injection or healing to the next. It corrects an episode that a crash has cut short."""
LEADER_WEIGHT: Final = 2.0
"""A fault that hits the leader is this many times as suspect as one that spares it."""

Tiers = Mapping[str, Sequence[str]]


@dataclass(frozen=True)
class RecordedFault:
    """A fault that took effect, in three versions that differ in how they give its targets."""

    by_role: ScriptedFault
    """By role. If no node led at the time, the roles are those under the last leader."""
    as_seen: ScriptedFault
    """By role if a node led at the time, and otherwise by name."""
    by_name: ScriptedFault
    pinned_steps: Sequence[Mapping[str, Any]] = ()
    """For a trigger that the cause blames: steps that fire at the same crash point repeatedly (pinning.py)."""

    @property
    def steps(self) -> Sequence[Mapping[str, Any]]:
        return mappings((self.by_name.exact or {}).get(STEPS))

    @property
    def waits_for_absent_node(self) -> bool:
        return any(step.get("node") == ABSENT for step in self.steps)

    @property
    def at_s(self) -> float:
        return self.by_name.at_s

    @property
    def until_s(self) -> float:
        return self.by_name.until_s

    @property
    def id(self) -> str:
        """The fault's id in the history, such as "f3", with which its note begins."""
        return self.by_name.note.partition(" ")[0]

    @property
    def hits_leader(self) -> bool:
        """True if the fault singles out the leader."""
        exact = self.by_role.exact or {}
        if "nodes" in exact:
            return _is_names(exact["nodes"]) and LEADER in exact["nodes"]
        if links := _lists_of_names(exact.get("links")):
            # A fault between just two nodes singles out neither.
            nodes = {node for link in links for node in link}
            return len(nodes) > 2 and all(LEADER in link for link in links)
        smallest_group = min(_lists_of_names(exact.get("groups")), key=len, default=[])
        return LEADER in smallest_group


class _Suspicion(NamedTuple):
    """A sort key for faults. The greatest is the likeliest cause of the failure."""

    is_blamed: bool
    weighted_closeness: float
    weighted_duration_s: float


@dataclass(frozen=True, kw_only=True)
class Recording:
    """A failing run. Times are in seconds since its main phase began."""

    faults: Sequence[RecordedFault]
    length_s: float
    final_restart: bool = False
    loads: Sequence[TimedCommand] = ()
    operations: Sequence[Invocation] = ()
    """The operations of the run's schedule, if it had any."""
    settings: Sequence[Setting] = ()
    moments_s: Sequence[float] = ()
    """When the operations of the failure's anomalies completed, starting with the clearest anomaly."""
    blamed: frozenset[str] = frozenset()
    """The ids of the faults that the claims of the failure's cause name."""
    episodes: Sequence[ScriptedEpisode] = ()
    """The episodes of its schedule, if it is to be shrunk by episodes rather than by faults."""
    related: Sequence[str] = ()
    """The ids of the fault that the failure followed, and then of all that its cause mentions."""
    effects: Mapping[str, Effects] = field(default_factory=dict)
    """The effects of each kind of fault in the run."""
    harsher_crashes: Mapping[str, str] = field(default_factory=dict)
    """For some kinds of fault, a variant that a trial may use even if the run did not."""
    needs_faults: bool = False
    """True if a trial without faults would be wasted."""

    def suspect_episodes(self) -> list[int]:
        """Returns the positions of all episodes, starting with the most likely cause of the failure."""
        episode_of = {fault.note: number for number, episode in enumerate(self.episodes) for fault in episode.faults}
        failed_s = max(self.moments_s[:2], default=self.length_s)  # roughly when the clearest anomaly was complete
        suspects = [self.faults[position] for position in self.suspects()]
        before_failure = [fault.id for fault in suspects if fault.at_s <= failed_s]
        after_failure = [fault.id for fault in suspects if fault.at_s > failed_s]
        # The ids of all other faults come last, so that no episode is left out.
        ranked_ids = map(scripted_id, [*self.related, *before_failure, *after_failure, *episode_of])
        return list(dict.fromkeys(episode_of[each] for each in ranked_ids if each in episode_of))

    def suspect_outages(self) -> list[ScriptedEpisode]:
        """Returns up to two new episodes of one fault each, which may cause the failure more often than the old ones.

        They are the likeliest fault without the rest of its episode, and the likeliest crash in a harsher variant."""
        episode_of = {fault.note: episode for episode in self.episodes for fault in episode.faults}
        lasted_s = {scripted_id(fault.id): fault.until_s - fault.at_s for fault in self.faults}
        related = [each for each in map(scripted_id, self.related) if each in episode_of]
        outages = []
        if related:
            likeliest = related[0]
            if alone := outage_alone(episode_of[likeliest], likeliest, lasted_s.get(likeliest, 0.0), self.effects):
                outages.append(alone)
        ranked = [fault.note for position in self.suspect_episodes() for fault in self.episodes[position].faults]
        for fault_id in (*related, *ranked):
            if crash := crash_as(episode_of[fault_id], fault_id, self.harsher_crashes, self.effects):
                return [*outages, crash]
        return outages

    def with_outages(self, positions: Iterable[int]) -> frozenset[int]:
        """Returns the positions of these faults, and of the outages that they need.

        A trigger that waits for an absent node needs the faults that were active when it was armed."""
        kept = set(positions)
        chosen = [self.faults[position] for position in kept]
        armed_s = [fault.at_s for fault in chosen if fault.waits_for_absent_node]
        for position, fault in enumerate(self.faults):
            if not fault.steps and any(fault.at_s <= time_s <= fault.until_s for time_s in armed_s):
                kept.add(position)
        return frozenset(kept)

    def suspects(self) -> list[int]:
        """Returns the positions of all faults, starting with the most likely cause of the failure."""
        suspicions = [self._suspicion(fault) for fault in self.faults]
        return sorted(range(len(self.faults)), key=suspicions.__getitem__, reverse=True)

    def _suspicion(self, fault: RecordedFault) -> _Suspicion:
        closeness = sum(_closeness(fault, moment_s) for moment_s in self.moments_s) / (len(self.moments_s) or 1)
        weight = LEADER_WEIGHT if fault.hits_leader else 1.0
        return _Suspicion(fault.id in self.blamed, weight * closeness, weight * (fault.until_s - fault.at_s))


def _closeness(fault: RecordedFault, moment_s: float) -> float:
    """Returns 1 for a moment during the fault, and less the further it is from the fault."""
    if moment_s < fault.at_s:
        return exp((moment_s - fault.at_s) / PRELUDE_S)
    return exp(min(0.0, fault.until_s - moment_s) / AFTERMATH_S)


def main_failure(folder: RunFolder) -> Failure:
    """Returns the failure that a run's summary names first. Raises BadInput if it has none."""
    verdict = decode_verdict(folder.verdict())
    if not verdict.verdict:
        raise BadInput(f"{folder.name} has no verdict: `raftstorm check` must find a failure before it can be shrunk.")
    groups = failure_groups(folder.run(), verdict)
    if verdict.verdict != Verdict.INVALID or not groups:
        raise BadInput(f"Only an invalid run can be shrunk, and {folder.name} is {plain(verdict.verdict, 20)}.")
    return groups[0].primary


def is_same_failure(symptom: Failure, target: Failure) -> bool:
    """Returns whether a symptom counts as the failure that is being shrunk."""
    if symptom.pattern and not target.pattern:  # an expected failure cannot stand in for an unexpected one
        return False
    if symptom.has_name_of(target) or symptom.may_be(target):
        return True
    # One bug shows as several anomalies of a workload, such as a counter that is too high or too low.
    known_rules = {symptom.rule, target.rule} - {""}  # two different violated invariants would be two bugs
    return bool(target.workload) and symptom.workload == target.workload and len(known_rules) <= 1


def read_recording(folder: RunFolder, replay: Plan, target: Failure, positions: Sequence[int] = ()) -> Recording:
    """Reads a run that shows `target`. `replay` is the plan that replays it, whose plug-ins must be selected.

    `positions` selects the anomalies to explain, by their places in the verdict. The default is all like `target`."""
    run, history, verdict = folder.run(), folder.history(), decode_verdict(folder.verdict())
    begins_ns, ends_ns = fault_period(run, history, parse_options(run))
    if not positions:
        positions = [position for position, each in signatures(run, verdict).items() if is_same_failure(each, target)]
    anomalies = [verdict.anomalies[position] for position in positions]
    times_ns = [time_ns for time_ns in _times_of(anomalies, history) if begins_ns <= time_ns <= ends_ns]
    causes = [cause for cause in verdict.causes if not set(cause.anomalies).isdisjoint(positions)]
    # The first cause is about the failure itself. Later ones may be about another symptom of the same kind.
    blamed = _blamed_faults(causes[0].claims if causes else (), history)
    faults, loads = _read_timeline(folder, history, replay.script, begins_ns, ends_ns)
    points = read_crash_points(folder.path)
    operations = replay.script.operations if replay.script else ()
    return Recording(
        faults=[
            replace(fault, pinned_steps=pinned_steps(fault.id, fault.steps, blamed, history, points))
            for fault in faults
        ],
        # A schedule with conditions has a generous time limit, and ends before it.
        length_s=min(replay.experiment.time_limit, ceil(10 * (ends_ns - begins_ns) / NS) / 10),
        final_restart=bool(replay.experiment.final_restart),
        loads=loads,
        operations=operations,
        # Scripted operations belong to particular workloads and clients, so those settings must stay.
        settings=[] if operations else settings_of(replay.experiment, replay.system, target.workload),
        moments_s=[(time_ns - begins_ns) / NS for time_ns in times_ns],
        blamed=blamed,
        effects={event.f: effects_of(event) for event in history.nemesis if event.effects},
        episodes=_played_episodes(replay.script, history, ends_ns) if replay.script else (),
        related=_related_faults(anomalies, causes),
    )


def _read_timeline(
    folder: RunFolder, history: History, script: Script | None, begins_ns: int, ends_ns: int
) -> tuple[list[RecordedFault], list[TimedCommand]]:
    """Returns the faults and the changes of the request rate in a part of a run. `script` is its schedule, if any."""
    metadata, statuses = parse_metadata(folder.run()), folder.statuses()
    roles = roles_in(statuses, [node.name for node in metadata.nodes], history.nemesis)
    tiers = _tiers(metadata)
    read_script = partial(script_from_history, history, begins_ns=begins_ns, ends_ns=ends_ns, start_at_request=True)

    def faults_with(roles_at: Roles) -> list[ScriptedFault]:
        with_roles = read_script(roles=roles_at)
        if script is None or not script.operations:
            with_roles = with_observed_conditions(with_roles, history, begins_ns, script)
        return [_with_tiers(fault, tiers) for fault in with_roles.faults]

    # The faults by name keep their fixed times, for a failure that depends on those.
    by_name = read_script(roles=lambda time_ns: {})
    by_role, as_seen = faults_with(_last_known(roles, statuses)), faults_with(roles)
    versions = zip(by_role, as_seen, by_name.faults, strict=True)
    loads = [entry for entry in by_name.timed_commands if isinstance(entry.command, Load)]
    return [RecordedFault(*each) for each in versions], loads


def _related_faults(anomalies: Sequence[StoredAnomaly], causes: Sequence[Cause]) -> list[str]:
    """Returns the likeliest fault of the first anomaly, and then those that its cause mentions."""
    faults = []
    if anomalies and (suspect := anomalies[0].details.get(SUSPECT)):
        faults.append(plain(suspect, 40))
    if causes:
        faults += [claim.fault for claim in (*causes[0].claims, *causes[0].account) if claim.fault]
    return [*dict.fromkeys(faults)]


def _played_episodes(script: Script, history: History, ends_ns: int) -> list[ScriptedEpisode]:
    """Returns a schedule's episodes with the time that each took, or none if it cannot be shrunk by episodes."""
    episodes = split_episodes(script)
    if not _can_repeat(episodes, script, history):
        return []
    requested_ns: dict[str | None, int] = {}  # the time of each fault's first event
    for event in history.nemesis:
        requested_ns.setdefault(event.fault, event.time)
    starts_ns = [requested_ns.get(episode.faults[0].note, ends_ns) for episode in episodes]
    durations_s = []
    for start_ns in starts_ns:
        next_ns = min((each for each in starts_ns if each > start_ns), default=ends_ns)
        durations_s.append((next_ns - start_ns) / NS)
    # The episode that broke the cluster may have waited for the rest of the run.
    longest_s = 2 * median(durations_s)
    played = []
    for episode, duration_s in zip(episodes, durations_s, strict=True):
        steps = 2 * len(episode.faults)  # each fault is injected and healed
        shortest_s = max(episode.length_s, MIN_STEP_S * (steps - 1))
        played.append(episode._replace(took_s=max(shortest_s, min(duration_s, longest_s))))
    return played


def _can_repeat(episodes: Sequence[ScriptedEpisode], script: Script, history: History) -> bool:
    """Returns whether a schedule consists of episodes that can be played in any number and order."""
    if script.operations or not script.has_conditions:
        return False
    if any(Effect.CHANGES_VERSION in effects_of(event) for event in history.nemesis):
        return False
    if len(loads_of(script)) != sum(len(episode.loads) for episode in episodes):  # some belong to no episode
        return False
    return len(episodes) >= MIN_EPISODES or any(fault.episode for fault in script.faults)


def _blamed_faults(claims: Sequence[Claim], history: History) -> frozenset[str]:
    """Returns the ids of the faults that a cause names, and of their triggers: a schedule has only the trigger."""
    blamed = frozenset(claim.fault for claim in claims if claim.fault)
    actions = (event.value for event in history.nemesis if event.fault in blamed and isinstance(event.value, dict))
    return blamed | {value[TRIGGERED_BY] for value in actions if TRIGGERED_BY in value}


def _last_known(roles: Roles, statuses: Sequence[Mapping[str, Any]]) -> Roles:
    """Returns a function like `roles` that, at a time without a leader, gives the roles under the previous one."""
    groups = polled_groups(statuses, ()).values()
    leader_seen_ns = sorted(state.time for group in groups for state in group.leading_after())

    def roles_at(time_ns: int) -> Mapping[str, str]:
        if current := roles(time_ns):
            return current
        earlier = bisect_right(leader_seen_ns, time_ns)
        return roles(leader_seen_ns[earlier - 1]) if earlier else {}

    return roles_at


def _tiers(metadata: RunMetadata) -> dict[str, list[str]]:
    """Returns the nodes of each tier, such as "api" and "db", for a cluster that has several."""
    tiers: dict[str, list[str]] = {}
    for node in metadata.topology:
        tiers.setdefault(node.role, []).append(node.name)
    return tiers if len(tiers) > 1 else {}


def _with_tiers(fault: ScriptedFault, tiers: Tiers) -> ScriptedFault:
    """Returns the fault with the name of a tier wherever it lists all nodes of that tier."""
    exact = dict(fault.exact or {})
    groups, links = _lists_of_names(exact.get("groups")), _lists_of_names(exact.get("links"))
    if _is_names(exact.get("nodes")):
        exact["nodes"] = _collapse(exact["nodes"], tiers)
    elif groups:
        exact["groups"] = [_collapse(group, tiers) for group in groups]
    elif tiers and links and all(len(link) == 2 for link in links):
        # The second pass sees the links reversed, so it collapses the senders and restores the direction.
        exact["links"] = _collapse_and_reverse(_collapse_and_reverse(links, tiers), tiers)
    return replace(fault, exact=exact)


def _collapse(nodes: Sequence[str], tiers: Tiers) -> list[str]:
    """Replaces the nodes of each tier by its name, if all of them are listed."""
    tier_of: dict[str, str] = {}
    for tier, members in tiers.items():
        if set(members) <= set(nodes):
            tier_of |= dict.fromkeys(members, tier)
    return list(dict.fromkeys(tier_of.get(node, node) for node in nodes))


def _collapse_and_reverse(links: Sequence[Sequence[str]], tiers: Tiers) -> list[list[str]]:
    """Collapses the receivers of each sender, and returns the links as [receiver, sender]."""
    receivers: dict[str, list[str]] = {}
    for sender, receiver in links:
        receivers.setdefault(sender, []).append(receiver)
    return [[receiver, sender] for sender, nodes in receivers.items() for receiver in _collapse(nodes, tiers)]


def _is_names(value: Any) -> bool:
    """Returns whether a detail is a list of names. A plug-in's fault may give the usual keys another meaning."""
    return isinstance(value, list) and all(isinstance(name, str) for name in value)


def _lists_of_names(value: Any) -> list[list[str]]:
    return value if isinstance(value, list) and all(map(_is_names, value)) else []


def _times_of(anomalies: Sequence[StoredAnomaly], history: History) -> Iterator[int]:
    """Yields when the operations of the anomalies completed, or when a server failed."""
    completed = {op.invoked: (op.completion or op.invoke).time for op in history.operations}
    for anomaly in anomalies:
        yield from (completed[index] for index in anomaly.operations if index in completed)
        if (time_ns := whole(anomaly.details.get("time"))) is not None:
            yield time_ns
