"""Reads a failing run for the shrinker, and ranks its faults by how likely they are to have caused the failure.

A `Recording` has up to two views of a run's faults, and the shrinker works on one of them:

    faults     each fault that took effect, as the history has it; ranked by `suspects`
    episodes   the groups of faults in the run's schedule, if they can be repeated; ranked by `suspect_episodes`

A *position* is an index into one of these lists. Ids connect the two views: the fault with the *schedule id* "f3" has
the *history ids* "f3", "f3.2" for a retry, and "f3-1" for the first step of a trigger.

The ranking comes first below, then the choice of the failure to shrink, and then `read_recording` with its steps.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from math import ceil, exp
from statistics import median
from typing import Final, NamedTuple

from raftstorm.checkers.coverage.fault_coverage import TRIGGERED_BY
from raftstorm.checkers.fault_effects import Effect, Effects, effects_of
from raftstorm.checkers.history import History
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.errors import BadInput
from raftstorm.harness.execution.crash_points import read_crash_points
from raftstorm.harness.execution.replay.recorded_timing import fault_period
from raftstorm.harness.exploring.real_shrink.episodes import (
    ScriptedEpisode,
    crash_as,
    loads_of,
    outage_alone,
    split_episodes,
)
from raftstorm.harness.exploring.real_shrink.pinning import pinned_steps
from raftstorm.harness.exploring.real_shrink.recorded_faults import RecordedFault, read_timeline
from raftstorm.harness.exploring.real_shrink.settings import Setting, settings_of
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.plugins.generator.base import NS
from raftstorm.harness.run.checking.stored_run import parse_options
from raftstorm.harness.run.config.plan import Plan
from raftstorm.harness.schedules import Script
from raftstorm.harness.schedules.observed_conditions import scripted_id
from raftstorm.harness.schedules.timeline import TimedCommand
from raftstorm.results.analysis.failure_signature import Failure, failure_groups, signatures
from raftstorm.results.analysis.triggers import SUSPECT
from raftstorm.results.storage.claims import Cause, Claim
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import StoredAnomaly, decode_verdict
from raftstorm.results.storage.untrusted_values import plain, whole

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


class _Suspicion(NamedTuple):
    """A sort key for faults. The greatest is the likeliest cause of the failure."""

    is_in_cause: bool
    weighted_closeness: float
    weighted_duration_s: float


class _EpisodeFault(NamedTuple):
    episode_position: int
    schedule_id: str


def _closeness(fault: RecordedFault, time_s: float) -> float:
    """Returns 1 for a time during the fault, and less the further it is from the fault."""
    if time_s < fault.at_s:
        return exp((time_s - fault.at_s) / PRELUDE_S)
    return exp(min(0.0, fault.until_s - time_s) / AFTERMATH_S)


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
    episodes: Sequence[ScriptedEpisode] = ()
    """The episodes of its schedule, if it is to be shrunk by episodes rather than by faults."""
    effects: Mapping[str, Effects] = field(default_factory=dict)
    """The effects of each kind of fault in the run."""
    harsher_crashes: Mapping[str, str] = field(default_factory=dict)
    """For some kinds of fault, a variant that a trial may use even if the run did not."""
    needs_faults: bool = False
    """True if a trial without faults would be wasted."""

    # The evidence for the ranking
    anomaly_times_s: Sequence[float] = ()
    """When the operations of the failure's anomalies completed, starting with the clearest anomaly."""
    ids_in_cause: frozenset[str] = frozenset()
    """For ranking faults: the history ids that the claims of the failure's cause name."""
    ids_in_report: Sequence[str] = ()
    """For ranking episodes: all history ids that the report of the failure names, the likeliest cause first."""

    def suspects(self) -> list[int]:
        """Returns the positions of all faults, starting with the most likely cause of the failure."""
        positions = range(len(self.faults))
        return sorted(positions, key=lambda position: self._suspicion(self.faults[position]), reverse=True)

    def _suspicion(self, fault: RecordedFault) -> _Suspicion:
        times_s = self.anomaly_times_s
        closeness = sum(_closeness(fault, time_s) for time_s in times_s) / max(len(times_s), 1)
        weight = LEADER_WEIGHT if fault.hits_leader else 1.0
        return _Suspicion(fault.id in self.ids_in_cause, weight * closeness, weight * (fault.until_s - fault.at_s))

    def with_prerequisites(self, positions: Iterable[int]) -> frozenset[int]:
        """Returns the positions of these faults, and of the other faults that they need.

        A trigger that waits for an absent node needs the faults that were active when it was armed."""
        needed = set(positions)
        armed_s = [self.faults[position].at_s for position in needed if self.faults[position].waits_for_absent_node]
        for position, fault in enumerate(self.faults):
            is_trigger = bool(fault.steps)
            if not is_trigger and any(fault.at_s <= time_s <= fault.until_s for time_s in armed_s):
                needed.add(position)
        return frozenset(needed)

    def suspect_episodes(self) -> list[int]:
        """Returns the positions of all episodes. Each ranks as high as its most suspect fault."""
        failed_s = max(self.anomaly_times_s[:2], default=self.length_s)  # roughly the end of the clearest anomaly
        ranked_faults = [self.faults[position] for position in self.suspects()]
        ids_before_failure = [fault.id for fault in ranked_faults if fault.at_s <= failed_s]
        ids_after_failure = [fault.id for fault in ranked_faults if fault.at_s > failed_s]
        ranking = self._find_in_episodes([*self.ids_in_report, *ids_before_failure, *ids_after_failure])
        ranking += self._faults_of_episodes(range(len(self.episodes)))  # adds the faults that never took effect
        return list(dict.fromkeys(fault.episode_position for fault in ranking))

    def substitute_episodes(self) -> list[ScriptedEpisode]:
        """Returns up to two new episodes of one fault each, which may fail more often than the recorded episodes."""
        substitutes = []
        reported = self._find_in_episodes(self.ids_in_report)

        # The first reported fault without the rest of its episode, if that fault takes a node away.
        if reported:
            position, schedule_id = reported[0]
            durations_s = {scripted_id(fault.id): fault.until_s - fault.at_s for fault in self.faults}
            lasted_s = durations_s.get(schedule_id, 0.0)
            if alone := outage_alone(self.episodes[position], schedule_id, lasted_s, self.effects):
                substitutes.append(alone)

        # The most suspect crash that has a harsher variant, in that variant.
        for position, schedule_id in (*reported, *self._faults_of_episodes(self.suspect_episodes())):
            if crash := crash_as(self.episodes[position], schedule_id, self.harsher_crashes, self.effects):
                substitutes.append(crash)
                break
        return substitutes

    def _find_in_episodes(self, history_ids: Iterable[str]) -> list[_EpisodeFault]:
        """For example, "f3.2" gives (1, "f3") if `episodes[1]` has the fault f3, and nothing if no episode has it."""
        faults = {fault.schedule_id: fault for fault in self._faults_of_episodes(range(len(self.episodes)))}
        return [faults[schedule_id] for schedule_id in map(scripted_id, history_ids) if schedule_id in faults]

    def _faults_of_episodes(self, positions: Iterable[int]) -> Iterator[_EpisodeFault]:
        for position in positions:
            for fault in self.episodes[position].faults:
                yield _EpisodeFault(position, schedule_id=fault.note)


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
    if symptom.rule and target.rule and symptom.rule != target.rule:  # two violated invariants are two bugs
        return False
    # One bug shows as several anomalies of a workload, such as a counter that is too high or too low.
    return bool(target.workload) and symptom.workload == target.workload


def read_recording(folder: RunFolder, replay: Plan, target: Failure, anomaly_indexes: Sequence[int] = ()) -> Recording:
    """Reads a run that shows `target`. `replay` is the plan that replays it, whose plug-ins must be selected.

    `anomaly_indexes` selects the verdict's anomalies to explain. The default is all like `target`."""
    run = folder.run()
    history = folder.history()
    anomalies, cause = _read_failure(folder, target, anomaly_indexes)
    begins_ns, ends_ns = fault_period(run, history, parse_options(run))
    times_ns = [time_ns for time_ns in _times_of(anomalies, history) if begins_ns <= time_ns <= ends_ns]
    ids_in_cause = _ids_in_cause(cause.claims, history) if cause else frozenset()

    faults, loads = read_timeline(folder, history, replay.script, begins_ns, ends_ns)
    points = read_crash_points(folder.path)
    operations = replay.script.operations if replay.script else ()
    return Recording(
        faults=[
            replace(fault, pinned_steps=pinned_steps(fault.id, fault.steps, ids_in_cause, history, points))
            for fault in faults
        ],
        # A schedule with conditions has a generous time limit, and ends before it.
        length_s=min(replay.experiment.time_limit, ceil(10 * (ends_ns - begins_ns) / NS) / 10),
        final_restart=bool(replay.experiment.final_restart),
        loads=loads,
        operations=operations,
        # Scripted operations belong to particular workloads and clients, so those settings must stay.
        settings=[] if operations else settings_of(replay.experiment, replay.system, target.workload),
        anomaly_times_s=[(time_ns - begins_ns) / NS for time_ns in times_ns],
        ids_in_cause=ids_in_cause,
        effects={event.f: effects_of(event) for event in history.nemesis if event.effects},
        episodes=_played_episodes(replay.script, history, ends_ns) if replay.script else (),
        ids_in_report=_ids_in_report(anomalies, cause),
    )


def _read_failure(
    folder: RunFolder, target: Failure, anomaly_indexes: Sequence[int]
) -> tuple[list[StoredAnomaly], Cause | None]:
    """Returns a failure's anomalies and their first cause. Later causes may be about another, similar symptom."""
    verdict = decode_verdict(folder.verdict())
    if not anomaly_indexes:
        symptoms = signatures(folder.run(), verdict)
        anomaly_indexes = [index for index, symptom in symptoms.items() if is_same_failure(symptom, target)]
    causes = (cause for cause in verdict.causes if set(cause.anomalies).intersection(anomaly_indexes))
    return [verdict.anomalies[index] for index in anomaly_indexes], next(causes, None)


def _times_of(anomalies: Sequence[StoredAnomaly], history: History) -> Iterator[int]:
    """Yields when the operations of the anomalies completed, or when a server failed."""
    completed = {op.invoked: (op.completion or op.invoke).time for op in history.operations}
    for anomaly in anomalies:
        yield from (completed[index] for index in anomaly.operations if index in completed)
        if (time_ns := whole(anomaly.details.get("time"))) is not None:
            yield time_ns


def _ids_in_cause(claims: Sequence[Claim], history: History) -> frozenset[str]:
    """Returns the ids of the faults that a cause names, and of their triggers: a schedule has only the trigger."""
    named_ids = frozenset(claim.fault for claim in claims if claim.fault)
    values = [event.value for event in history.nemesis if event.fault in named_ids]
    trigger_ids = {value[TRIGGERED_BY] for value in values if isinstance(value, dict) and TRIGGERED_BY in value}
    return named_ids | trigger_ids


def _ids_in_report(anomalies: Sequence[StoredAnomaly], cause: Cause | None) -> list[str]:
    """Returns the fault that the first anomaly followed, and then those in the cause's claims and list of events."""
    faults = []
    if anomalies and anomalies[0].details.get(SUSPECT):
        faults.append(plain(anomalies[0].details[SUSPECT], 40))
    if cause:
        faults += [claim.fault for claim in (*cause.claims, *cause.account) if claim.fault]
    return list(dict.fromkeys(faults))


def _played_episodes(script: Script, history: History, ends_ns: int) -> list[ScriptedEpisode]:
    """Returns a schedule's episodes with the time that each took, or none if it cannot be shrunk by episodes."""
    episodes = split_episodes(script)
    if not _can_repeat(episodes, script, history):
        return []
    durations_s = list(_durations_s(episodes, history, ends_ns))
    longest_s = 2 * median(durations_s)  # the episode that broke the cluster may have waited for the rest of the run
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


def _durations_s(episodes: Sequence[ScriptedEpisode], history: History, ends_ns: int) -> Iterator[float]:
    """Yields the time from the start of each episode to the start of the next."""
    requested_ns: dict[str | None, int] = {}  # the time of each fault's first event
    for event in history.nemesis:
        requested_ns.setdefault(event.fault, event.time)
    starts_ns = [requested_ns.get(episode.faults[0].note, ends_ns) for episode in episodes]
    for start_ns in starts_ns:
        next_ns = min((time_ns for time_ns in starts_ns if time_ns > start_ns), default=ends_ns)
        yield (next_ns - start_ns) / NS
