"""Reads a failing run for the shrinker, and orders its faults, beginning with the candidates of its anomalies.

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
from math import ceil, inf
from statistics import median
from typing import Final, NamedTuple

import msgspec

from raftstorm.checkers.faults.effects import Effect, Effects, effects_of
from raftstorm.checkers.history import History
from raftstorm.checkers.raft.scenario_log import Play, reached_in, up_to_violation
from raftstorm.checkers.units import NS
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.checking.missing_files import require_intact
from raftstorm.harness.checking.stored_run import parse_options
from raftstorm.harness.driver.recovery.final_restart import PHASE as RESTART_PHASE
from raftstorm.harness.driver.recovery.final_restart import Loss, recorded_loss
from raftstorm.harness.errors import BadInput
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.run.real.crash_points import read_crash_points
from raftstorm.harness.schedules import Script, ScriptedFault
from raftstorm.harness.schedules.observed_conditions import scripted_id
from raftstorm.harness.schedules.timeline import TimedCommand
from raftstorm.harness.shrink.real.episodes import (
    ScriptedEpisode,
    crash_as,
    loads_of,
    outage_alone,
    split_episodes,
)
from raftstorm.harness.shrink.real.pinning import pinned_steps
from raftstorm.harness.shrink.real.recorded_faults import RecordedFault, read_timeline
from raftstorm.harness.shrink.real.request_guesses import Surroundings
from raftstorm.harness.shrink.real.settings import Setting, settings_of
from raftstorm.harness.shrink.replay.confirmation import stored_baseline
from raftstorm.harness.shrink.replay.recorded_timing import fault_period
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.preceding_faults import ON_DISK, with_circumstances
from raftstorm.results.analysis.failure_signature import Harm, ObservedFailure, harm_of
from raftstorm.results.analysis.likeness import (
    Repeats,
    is_same,
)
from raftstorm.results.analysis.same_failure import sightings_by_failure, sightings_in
from raftstorm.results.analysis.sent_requests import REQUESTS
from raftstorm.results.analysis.triggers import CANDIDATES, CLASSES, FAILED_BY, NO_FAULT
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import decode_verdict
from raftstorm.results.storage.untrusted_values import listing, plain, whole

MIN_EPISODES: Final = 4
"""A schedule whose episodes have no names is shrunk by episodes only if it has this many."""
MIN_STEP_S: Final = 0.5
"""The least time from one injection or healing to the next. It corrects an episode that a crash has cut short."""
MAX_SCRIPTED: Final = 4
"""Scripts of requests are tried for this many anomalies, each with this many faults."""
VARIABLE: Final = {Harm.WRONG_DATA: ("call-timeout", "rate"), Harm.CRASH: ("rate",)}
"""The options that may make a harm likelier. More load or a longer timeout could cause an outage of its own."""


class _EpisodeFault(NamedTuple):
    episode_position: int
    schedule_id: str


@dataclass(frozen=True, kw_only=True)
class Recording:
    """A failing run. Times are in seconds since its main phase began."""

    faults: Sequence[RecordedFault]
    length_s: float
    final_restart: bool = False
    final_loss: Loss = Loss.NOTHING
    has_failed_since_restart: bool = False
    """True if the failure first showed in the final restart, or after it."""
    loads: Sequence[TimedCommand] = ()
    rate: float | None = None
    """The request rate before those changes, or None if it was unlimited."""
    operations: Sequence[Invocation] = ()
    """The operations of the run's schedule, if it had any."""
    settings: Sequence[Setting] = ()
    variable: Mapping[str, float] = field(default_factory=dict)
    """The recorded client timeout and request rate, as far as trials may change them."""
    episodes: Sequence[ScriptedEpisode] = ()
    """The episodes of its schedule, if it is to be shrunk by episodes rather than by faults."""
    effects: Mapping[str, Effects] = field(default_factory=dict)
    """The effects of each kind of fault in the run."""
    harsher_crashes: Mapping[str, str] = field(default_factory=dict)
    """For some kinds of fault, a variant that a trial may use even if the run did not."""
    needs_faults: bool = False
    """True if the failure came after a fault."""
    classes: tuple[str, ...] = ()
    """The classes that the failure may have if the guess is wrong: all but those of like failures in the run."""
    related_ids: Sequence[str] = ()
    """The history ids of the faults that may have caused the failure, the likeliest first."""
    disk_ids: frozenset[str] = frozenset()
    """The history ids of all power and disk faults. That of the final restart is empty."""
    failed_s: float = inf
    """When the failure first showed."""
    forms: tuple[str, ...] = ()
    """The client's forms that trials may use, beside the plain ones."""
    suspect_forms: tuple[str, ...] = ()
    """Those that trials use at first."""
    forms_option: Sequence[str] = ()
    plan: Plan | None = None
    anomalies: Sequence[Surroundings] = ()
    """Some anomalies of the failure, if the client has recorded their requests."""
    scenarios: Sequence[Play] = ()
    """If it reached a Raft scenario, those up to the failure. Trials then play scenarios, and not their faults."""

    @property
    def other_workloads(self) -> frozenset[Setting]:
        """They take requests from the workload that shows the failure."""
        return frozenset(setting for setting in self.settings if setting.key == "workload")

    def lasted_s(self, schedule_id: str) -> float:
        return next(
            (each.until_s - each.at_s for each in self.faults[::-1] if scripted_id(each.id) == schedule_id), 0.0
        )

    def suspects(self) -> list[int]:
        """Returns the positions of all faults: the related ones, the latest before the failure, and then the rest."""
        related = [*map(scripted_id, self.related_ids)]

        def rank(position: int) -> tuple[int, bool, float]:
            fault = self.faults[position]
            name = scripted_id(fault.id)
            return related.index(name) if name in related else len(related), fault.at_s > self.failed_s, -fault.at_s

        return sorted(range(len(self.faults)), key=rank)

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
        ranking = self._find_in_episodes([*self.related_ids, *(self.faults[each].id for each in self.suspects())])
        ranking += self._faults_of_episodes(range(len(self.episodes)))  # adds the faults that never took effect
        return list(dict.fromkeys(fault.episode_position for fault in ranking))

    def deciding_episodes(self) -> list[int]:
        """If a power or disk fault may be to blame, returns the related episodes without any. They decide the class."""
        if self.disk_ids.isdisjoint(self.related_ids):
            return []
        on_disk = {fault.episode_position for fault in self._find_in_episodes(self.disk_ids)}
        related = dict.fromkeys(fault.episode_position for fault in self._find_in_episodes(self.related_ids))
        return [each for each in related if each not in on_disk and not self.episodes[each].is_background]

    def substitute_episodes(self) -> list[ScriptedEpisode]:
        """Returns up to two new episodes of one fault each, which may fail more often than the recorded episodes."""
        substitutes = []
        reported = self._find_in_episodes(self.related_ids)

        # The first reported fault without the rest of its episode, if that fault takes a node away.
        if reported:
            position, schedule_id = reported[0]
            if alone := outage_alone(self.episodes[position], schedule_id, self.lasted_s(schedule_id), self.effects):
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


def main_failure(folder: RunFolder, forms: Sequence[str] = ()) -> ObservedFailure:
    """Returns the clearest example of the first failure in a run's summary that is not vague. Raises BadInput.

    It prefers one that used no other forms than these."""

    def is_left_out(sighting: ObservedFailure) -> bool:
        return bool(forms) and not {*sighting.forms} <= {*forms}

    verdict = folder.stored_verdict()
    if not verdict.verdict:
        raise BadInput(f"{folder.name} has no verdict: `raftstorm check` must find a failure before it can be shrunk.")
    failures = [min(sightings, key=is_left_out) for sightings in sightings_by_failure(verdict)]
    if verdict.verdict != Verdict.INVALID or not failures:
        raise BadInput(f"Only an invalid run can be shrunk, and {folder.name} is {plain(verdict.verdict, 20)}.")
    if baseline := stored_baseline(folder.run(), "run.json"):  # it has been shrunk before
        return baseline.sighting
    return min(failures, key=lambda each: (is_left_out(each), bool(each.failure.pattern), each.is_vague))


def read_recording(folder: RunFolder, replay: Plan, target: ObservedFailure) -> Recording:
    """Reads a run that shows `target`. `replay` is the plan that replays it, whose plug-ins must be selected."""
    run = require_intact(folder.info())
    history = folder.history()
    evidence = Evidence.of(history, run=run, statuses=folder.statuses())
    related_ids, failed_ns = _read_failure(folder, target, evidence)
    begins_ns, ends_ns = fault_period(run, history, parse_options(run))

    restart = run.phase(RESTART_PHASE)
    faults, loads = read_timeline(folder, history, replay.script, begins_ns, ends_ns)
    points = read_crash_points(folder.path)
    operations = replay.script.operations if replay.script else ()
    options = replay.experiment.stored_options()
    forms = _possible_forms(folder, target)
    plays = up_to_violation(folder.stored_verdict().scenarios) if replay.experiment.scenario else []
    return Recording(
        plan=replay,
        scenarios=plays if reached_in(plays) else (),
        anomalies=_with_requests(folder, history, target, faults),
        forms=forms,
        suspect_forms=target.forms if harm_of(target.failure) is Harm.WRONG_DATA else forms,
        forms_option=replay.experiment.forms,
        faults=[
            replace(
                fault, pinned_steps=pinned_steps(fault.id, fault.steps, frozenset(related_ids[:1]), history, points)
            )
            for fault in faults
        ],
        # A schedule with conditions has a generous time limit, and ends before it.
        length_s=min(replay.experiment.time_limit, ceil(10 * (ends_ns - begins_ns) / NS) / 10),
        final_restart=bool(restart or replay.experiment.final_restart),  # scenarios have one by default
        final_loss=recorded_loss(history.nemesis),
        has_failed_since_restart=restart is not None and failed_ns >= restart.begin,
        loads=loads,
        rate=replay.experiment.rate or None,
        operations=operations,
        # Scripted operations belong to particular workloads and clients, so those settings must stay.
        settings=[] if operations else settings_of(replay.experiment, replay.system, target.failure.workload),
        variable={} if operations else {key: options[key] for key in VARIABLE.get(harm_of(target.failure), ())},
        needs_faults=bool(target.classes) and NO_FAULT not in target.classes,
        classes=_possible_classes(folder, target),
        related_ids=related_ids,
        disk_ids=frozenset(fault.id for fault in evidence.disruptions if fault.in_force and fault.effects & ON_DISK),
        failed_s=(failed_ns - begins_ns) / NS,
        effects={event.f: effects_of(event) for event in history.nemesis if event.effects},
        episodes=_played_episodes(replay.script, history, ends_ns) if replay.script else (),
    )


def _with_requests(
    folder: RunFolder, history: History, target: ObservedFailure, faults: Sequence[RecordedFault]
) -> list[Surroundings]:
    verdict, found = folder.stored_verdict(), list[Surroundings]()
    shown = sightings_in(verdict)
    alike = [
        each for each in shown if each.failure.symptom == target.failure.symptom and is_same(target, each, Repeats.TEST)
    ]
    for position in dict.fromkeys(at for each in (target, *alike) for at in shown.get(each, ())):
        anomaly = verdict.anomalies[position]
        if REQUESTS in anomaly.details and harm_of(target.failure) is Harm.WRONG_DATA and len(found) < MAX_SCRIPTED:
            ids = [scripted_id(str(each)) for each in listing(anomaly.details.get(CANDIDATES))][:MAX_SCRIPTED]
            suspects = [each.by_role for each in faults if scripted_id(each.id) in ids and not each.steps]
            crash = "kill" if recorded_loss(history.nemesis) is Loss.NOTHING else "power"
            restart = [ScriptedFault(0, 0, crash, "all")] if "" in ids else []
            found.append(Surroundings.read(folder, history, anomaly, [*suspects, *restart]))
    return [each for each in found if each.own and target.failure.workload]


def _possible_classes(folder: RunFolder, target: ObservedFailure) -> tuple[str, ...]:
    """A trial must not swap the target for another failure of the run, which differs from it only by its class."""
    any_class = msgspec.structs.replace(target, classes=())
    taken = {
        name
        for each in sightings_in(folder.stored_verdict())
        if is_same(any_class, each, Repeats.TEST)
        for name in each.classes
    }
    return tuple(each for each in CLASSES if each in target.classes or each not in taken) if target.classes else ()


def _possible_forms(folder: RunFolder, target: ObservedFailure) -> tuple[str, ...]:
    """Leaves out the forms of anomalies that share none with the target. They may have a bug that passes for it."""
    if (coverage := require_intact(folder.info()).forms) is None:
        return ()
    others = [each.forms for each in sightings_in(folder.stored_verdict()) if is_same(target, each, Repeats.TEST)]
    left_out = {name for forms in others if target.forms and not {*forms} & {*target.forms} for name in forms}
    return tuple(
        name
        for name in dict.fromkeys([*target.forms, *coverage.tested, *coverage.failing])
        if name not in (*coverage.plain, *left_out)
    )


def _read_failure(folder: RunFolder, target: ObservedFailure, evidence: Evidence) -> tuple[list[str], int]:
    """Returns the candidates of a failure's anomalies, beginning with the shortest list, and when the first showed."""
    verdict = folder.stored_verdict()
    if any(CANDIDATES not in anomaly.details for anomaly in verdict.anomalies):  # they were not recorded
        verdict = decode_verdict(with_circumstances(folder.verdict() or {}, evidence))
    alike = {
        each: positions for each, positions in sightings_in(verdict).items() if is_same(target, each, Repeats.TEST)
    }
    anomaly_indexes = alike.get(target) or [position for positions in alike.values() for position in positions]
    details = [verdict.anomalies[index].details for index in anomaly_indexes]
    candidates = sorted((listing(each[CANDIDATES]) for each in details), key=len)
    failed_ns = min((whole(each.get(FAILED_BY)) or 0 for each in details), default=evidence.end_ns)
    return list(dict.fromkeys(str(name) for names in candidates for name in names)), failed_ns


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
