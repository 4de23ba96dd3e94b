"""Reads from a stored run what shrinking needs: its failure, its faults by role, and which of them are suspect."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from math import ceil, exp
from statistics import median
from typing import Any, Final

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
MIN_STEP_S: Final = 0.5
"""A crash may have cut an episode short. It takes at least this long from one injection or healing to the next."""
LEADER_WEIGHT: Final = 2.0
"""A fault that hits the leader is this many times as suspect as one that spares it."""


@dataclass(frozen=True)
class RecordedFault:
    """A fault that took effect, with its targets spelled in three ways."""

    by_role: ScriptedFault
    """With the roles under the last known leader."""
    as_seen: ScriptedFault
    """With names if there was no leader at the time. A role would make the fault wait for one."""
    by_name: ScriptedFault
    pinned_steps: Sequence[Mapping[str, Any]] = ()
    """For a trigger that the cause blames: steps that strike at the blamed crash point again and again."""

    @property
    def steps(self) -> Sequence[Mapping[str, Any]]:
        return mappings((self.by_name.exact or {}).get(STEPS))

    @property
    def at_s(self) -> float:
        return self.by_name.at_s

    @property
    def until_s(self) -> float:
        return self.by_name.until_s

    @property
    def id(self) -> str:
        return self.by_name.note.partition(" ")[0]

    @property
    def hits_leader(self) -> bool:
        """True if the leader is a target, in the smallest group, or an end of every link to several other nodes."""
        exact = self.by_role.exact or {}
        if "nodes" in exact:
            return _is_names(exact["nodes"]) and LEADER in exact["nodes"]
        if links := _lists_of_names(exact.get("links")):
            return all(LEADER in link for link in links) and len({node for link in links for node in link}) > 2
        return LEADER in min(_lists_of_names(exact.get("groups")), key=len, default=())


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
    """The ids of the faults that the failure's causes cite."""
    episodes: Sequence[ScriptedEpisode] = ()
    """The episodes that were played, if the run had a dense schedule with conditions."""
    related: Sequence[str] = ()
    """The ids of the faults that the cause cites, and then of those on the failing nodes, the most relevant first."""
    effects: Mapping[str, Effects] = field(default_factory=dict)
    """The effects of each kind of fault in the run."""
    harsher_crashes: Mapping[str, str] = field(default_factory=dict)
    """For some kinds of fault, a variant that a trial may use even if the run did not."""
    needs_faults: bool = False
    """True if a trial without faults would be wasted."""

    def suspect_episodes(self) -> list[int]:
        """Returns the positions of all episodes, starting with the most likely cause of the failure."""
        owners = {fault.note: position for position, episode in enumerate(self.episodes) for fault in episode.faults}
        failed_s = max(self.moments_s[:2], default=self.length_s)
        suspects = sorted((self.faults[each] for each in self.suspects()), key=lambda fault: fault.at_s > failed_s)
        ids = map(scripted_id, [*self.related, *(fault.id for fault in suspects), *owners])
        return [*dict.fromkeys(owners[each] for each in ids if each in owners)]

    def suspect_outages(self) -> list[ScriptedEpisode]:
        """Returns episodes that may do the same harm more often: the likeliest fault without the rest of its episode,
        and the likeliest crash in a harsher variant."""
        owners = {fault.note: episode for episode in self.episodes for fault in episode.faults}
        lasted_s = {scripted_id(fault.id): fault.until_s - fault.at_s for fault in self.faults}
        notes = [note for note in map(scripted_id, self.related) if note in owners]
        alone = [outage_alone(owners[note], note, lasted_s.get(note, 0.0), self.effects) for note in notes[:1]]
        notes += [fault.note for position in self.suspect_episodes() for fault in self.episodes[position].faults]
        crashes = filter(None, (crash_as(owners[note], note, self.harsher_crashes, self.effects) for note in notes))
        return [*filter(None, [*alone, next(crashes, None)])]

    def with_outages(self, positions: Iterable[int]) -> frozenset[int]:
        """Adds the faults that made a node absent, for each trigger that waits for such a node."""
        kept = set(positions)
        for trigger in [self.faults[position] for position in kept]:
            if any(step.get("node") == ABSENT for step in trigger.steps):
                kept.update(
                    position
                    for position, fault in enumerate(self.faults)
                    if not fault.steps and fault.at_s <= trigger.at_s <= fault.until_s
                )
        return frozenset(kept)

    def suspects(self) -> list[int]:
        """Returns the positions of all faults, starting with the most likely cause of the failure."""

        def suspicion(position: int) -> tuple[bool, float, float]:
            fault = self.faults[position]
            closeness = sum(_closeness(fault, moment_s) for moment_s in self.moments_s) / (len(self.moments_s) or 1)
            weight = LEADER_WEIGHT if fault.hits_leader else 1.0
            return fault.id in self.blamed, weight * closeness, weight * (fault.until_s - fault.at_s)

        return sorted(range(len(self.faults)), key=suspicion, reverse=True)


def _closeness(fault: RecordedFault, moment_s: float) -> float:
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
    """One bug shows as related anomalies, such as a counter that is too high or too low. An expected one is another."""
    rules = {symptom.rule, target.rule} - {""}
    is_related = bool(target.workload) and symptom.workload == target.workload and len(rules) <= 1
    is_alike = is_related or symptom.has_name_of(target) or symptom.may_be(target)
    return is_alike and bool(target.pattern or not symptom.pattern)


def read_recording(folder: RunFolder, replay: Plan, target: Failure, positions: Sequence[int] = ()) -> Recording:
    """Reads a run that shows `target`. `replay` is the plan that replays it, whose plug-ins must be selected.

    `positions` are those of the anomalies to explain. By default, they are all that are like `target`."""
    run, history, statuses = folder.run(), folder.history(), folder.statuses()
    metadata, verdict = parse_metadata(run), decode_verdict(folder.verdict())
    begins_ns, ends_ns = fault_period(run, history, parse_options(run))
    roles = roles_in(statuses, [node.name for node in metadata.nodes], history.nemesis)
    spellings: tuple[Roles, ...] = (_last_known(roles, statuses), roles, lambda time_ns: {})
    by_role, as_seen, by_name = (
        script_from_history(history, begins_ns=begins_ns, ends_ns=ends_ns, roles=each, start_at_request=True)
        for each in spellings
    )
    positions = positions or [at for at, each in signatures(run, verdict).items() if is_same_failure(each, target)]
    causes = [cause for cause in verdict.causes if not set(cause.anomalies).isdisjoint(positions)]
    # The first cause is about the failure itself. Later ones may be about another symptom of the same kind.
    blamed = _blamed_faults(causes[0].claims if causes else (), history)
    anomalies = [verdict.anomalies[position] for position in positions]
    times_ns = _times_of(anomalies, history)
    moments_s = [(time_ns - begins_ns) / NS for time_ns in times_ns if begins_ns <= time_ns <= ends_ns]
    tiers = _tiers(metadata)
    operations = replay.script.operations if replay.script else ()
    if not operations:  # the faults by name keep their fixed times, for a failure that depends on those
        by_role, as_seen = (
            with_observed_conditions(each, history, begins_ns, replay.script) for each in (by_role, as_seen)
        )
    faults = [
        RecordedFault(_with_tiers(first, tiers), _with_tiers(second, tiers), third)
        for first, second, third in zip(by_role.faults, as_seen.faults, by_name.faults, strict=True)
    ]
    points = read_crash_points(folder.path)
    return Recording(
        faults=[
            replace(fault, pinned_steps=pinned_steps(fault.id, fault.steps, blamed, history, points))
            for fault in faults
        ],
        # A schedule with conditions has a generous time limit, and ends before it.
        length_s=min(replay.experiment.time_limit, ceil(10 * (ends_ns - begins_ns) / NS) / 10),
        final_restart=bool(replay.experiment.final_restart),
        loads=[entry for entry in by_name.timed_commands if isinstance(entry.command, Load)],
        operations=operations,
        # Scripted operations belong to particular workloads and clients.
        settings=[] if operations else settings_of(replay.experiment, replay.system, target.workload),
        moments_s=moments_s,
        blamed=blamed,
        effects={event.f: effects_of(event) for event in history.nemesis if event.effects},
        episodes=_played_episodes(replay.script, history, ends_ns) if replay.script else (),
        related=_related_faults(anomalies, causes),
    )


def _related_faults(anomalies: Sequence[StoredAnomaly], causes: Sequence[Cause]) -> list[str]:
    """Returns the likeliest fault of the first anomaly, and then those that its cause mentions."""
    faults = []
    if anomalies and (suspect := anomalies[0].details.get(SUSPECT)):
        faults.append(plain(suspect, 40))
    if causes:
        faults += [claim.fault for claim in (*causes[0].claims, *causes[0].account) if claim.fault]
    return [*dict.fromkeys(faults)]


def _played_episodes(script: Script, history: History, ends_ns: int) -> list[ScriptedEpisode]:
    """Returns nothing unless the schedule is dense, and any of its episodes can be repeated."""
    episodes = split_episodes(script)
    is_dense = len(episodes) >= MIN_EPISODES or any(fault.episode for fault in script.faults)
    has_load = script.operations or len(loads_of(script)) != sum(len(episode.loads) for episode in episodes)
    upgrades = any(Effect.CHANGES_VERSION in effects_of(event) for event in history.nemesis)
    if not is_dense or not script.has_conditions or has_load or upgrades:
        return []
    requested_ns = {event.fault: event.time for event in reversed(history.nemesis)}
    starts_ns = [requested_ns.get(episode.faults[0].note, ends_ns) for episode in episodes]
    took_s = [(min((each for each in starts_ns if each > start), default=ends_ns) - start) / NS for start in starts_ns]
    # The episode that broke the cluster may have waited for the rest of the run.
    limit_s = 2 * median(took_s)
    return [
        episode._replace(took_s=max(episode.length_s, min(took, limit_s), MIN_STEP_S * (2 * len(episode.faults) - 1)))
        for episode, took in zip(episodes, took_s, strict=True)
    ]


def _blamed_faults(claims: Sequence[Claim], history: History) -> frozenset[str]:
    """Returns the ids of the faults that a cause names, and of their triggers: a schedule has only the trigger."""
    blamed = frozenset(claim.fault for claim in claims if claim.fault)
    actions = (event.value for event in history.nemesis if event.fault in blamed and isinstance(event.value, dict))
    return blamed | {value[TRIGGERED_BY] for value in actions if TRIGGERED_BY in value}


def _last_known(roles: Roles, statuses: Sequence[Mapping[str, Any]]) -> Roles:
    """Extends the roles under a leader into the period without one that follows."""
    led_ns = sorted(state.time for group in polled_groups(statuses, ()).values() for state in group.leading_after())

    def roles_at(time_ns: int) -> Mapping[str, str]:
        earlier = bisect_right(led_ns, time_ns)
        return roles(time_ns) or (roles(led_ns[earlier - 1]) if earlier else {})

    return roles_at


def _tiers(metadata: RunMetadata) -> dict[str, list[str]]:
    """Returns the nodes of each role, for a cluster that has several."""
    tiers: dict[str, list[str]] = {}
    for node in metadata.topology:
        tiers.setdefault(node.role, []).append(node.name)
    return tiers if len(tiers) > 1 else {}


def _with_tiers(fault: ScriptedFault, tiers: Mapping[str, Sequence[str]]) -> ScriptedFault:
    """Names a role wherever a fault lists all of its nodes."""

    def collapse(nodes: Sequence[str]) -> list[str]:
        whole_tiers = {node: role for role, members in tiers.items() if {*members} <= {*nodes} for node in members}
        return list(dict.fromkeys(whole_tiers.get(node, node) for node in nodes))

    exact = dict(fault.exact or {})
    if _is_names(exact.get("nodes")):
        exact["nodes"] = collapse(exact["nodes"])
    elif groups := _lists_of_names(exact.get("groups")):
        exact["groups"] = [collapse(group) for group in groups]
    elif tiers and (links := _lists_of_names(exact.get("links"))) and all(len(link) == 2 for link in links):
        for _ in range(2):  # first the receivers of each sender, then, with the links reversed, the senders
            firsts = dict.fromkeys(first for first, _ in links)
            links = [[end, first] for first in firsts for end in collapse([b for a, b in links if a == first])]
        exact["links"] = links
    return replace(fault, exact=exact)


def _is_names(value: Any) -> bool:
    """A plug-in's fault may give the usual keys another meaning."""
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
