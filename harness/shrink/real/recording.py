"""Reads a failing run for the shrinker, and orders its faults, beginning with the candidates of its anomalies.

A `Recording` has up to two scripts, and the shrinker works on one of them:

    timeline   each fault that took effect, as the history has it; ranked by `suspects`
    episodes   the run's own program, if its episodes can be repeated; ranked by `suspect_parts`

The fault with the id "f3" in the program has the ids "f3", "f3.2" for a retry, and "f3-1" for the first step of a
trigger in the history.

The ranking comes first below, then the choice of the failure to shrink, and then `read_recording` with its steps.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from math import ceil, inf
from statistics import median
from typing import Any, Final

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
from raftstorm.harness.nemesis.commands import Inject, Load
from raftstorm.harness.nemesis.fault_arguments import STEPS
from raftstorm.harness.nemesis.program import Episode, Span, sleeps_s
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.plugins.node.trigger_steps import ABSENT
from raftstorm.harness.run.real.crash_points import read_crash_points
from raftstorm.harness.schedules import Script
from raftstorm.harness.schedules.observed_conditions import scripted_id
from raftstorm.harness.schedules.passes import with_details
from raftstorm.harness.shrink.real.episodes import (
    backgrounds_of,
    crash_as,
    into_episodes,
    is_self_contained,
    outage_alone,
)
from raftstorm.harness.shrink.real.pinning import pinned_steps
from raftstorm.harness.shrink.real.recorded_faults import Timeline, read_timeline
from raftstorm.harness.shrink.real.request_guesses import Surroundings
from raftstorm.harness.shrink.real.settings import Setting, settings_of
from raftstorm.harness.shrink.replay.baselines import stored_baseline
from raftstorm.harness.shrink.replay.recorded_timing import fault_period
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.preceding_faults import ON_DISK, with_circumstances
from raftstorm.results.analysis.failure_signature import Harm, ObservedFailure, harm_of
from raftstorm.results.analysis.likeness import (
    Repeats,
    is_same,
)
from raftstorm.results.analysis.same_failure import observations_by_failure, observations_in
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


Part = frozenset[str]
"""The ids of the faults that delta debugging removes together: those of an episode, or a single one."""


@dataclass(frozen=True, kw_only=True)
class Recording:
    """A failing run. Times are in seconds since its main phase began."""

    timeline: Timeline
    length_s: float
    final_restart: bool = False
    final_loss: Loss = Loss.NOTHING
    has_failed_since_restart: bool = False
    """True if the failure first showed in the final restart, or after it."""
    rate: float | None = None
    """The request rate before any change, or None if it was unlimited."""
    pinned: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    """For a trigger that the cause blames, details with which it fires at the same crash point (pinning.py)."""
    settings: Sequence[Setting] = ()
    variable: Mapping[str, float] = field(default_factory=dict)
    """The recorded client timeout and request rate, as far as attempts may change them."""
    episodes: Script = field(default_factory=Script)
    """Its program, if it is to be shrunk by episodes rather than by faults."""
    effects: Mapping[str, Effects] = field(default_factory=dict)
    """The effects of each kind of fault in the run."""
    harsher_crashes: Mapping[str, str] = field(default_factory=dict)
    """For some kinds of fault, a variant that an attempt may use even if the run did not."""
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
    """The client's forms that attempts may use, beside the plain ones."""
    suspect_forms: tuple[str, ...] = ()
    """Those that attempts use at first."""
    forms_option: Sequence[str] = ()
    plan: Plan | None = None
    anomalies: Sequence[Surroundings] = ()
    """Some anomalies of the failure, if the client has recorded their requests."""
    scenarios: Sequence[Play] = ()
    """If it reached a Raft scenario, those up to the failure. Attempts then play scenarios, and not their faults."""

    @property
    def other_workloads(self) -> frozenset[Setting]:
        """They take requests from the workload that shows the failure."""
        return frozenset(setting for setting in self.settings if setting.key == "workload")

    @property
    def spans(self) -> Sequence[Span]:
        return self.timeline.by_role.spans

    def lasted_s(self, fault: Inject) -> float:
        """Returns how long a fault of the program has lasted, with its waits."""
        attempts = [span for span in self.spans if scripted_id(span.fault.id) == fault.id]
        return attempts[-1].until_s - attempts[-1].at_s if attempts else 0.0

    def suspects(self) -> list[Inject]:
        """Returns the faults of the timeline: the related ones, the latest before the failure, and then the rest."""
        related = [*map(scripted_id, self.related_ids)]

        def rank(span: Span) -> tuple[int, bool, float]:
            name = scripted_id(span.fault.id)
            return related.index(name) if name in related else len(related), span.at_s > self.failed_s, -span.at_s

        return [span.fault for span in sorted(self.spans, key=rank)]

    def with_prerequisites(self, ids: Iterable[str]) -> Part:
        """Returns the ids of these faults of the timeline, and of the other faults that they need.

        A trigger that waits for an absent node needs the faults that were active when it was armed."""
        needed = set(ids)
        armed_s = [span.at_s for span in self.spans if span.fault.id in needed and _awaits_absent_node(span.fault)]
        for span in self.spans:
            if not span.fault.trigger_steps and any(span.at_s <= time_s <= span.until_s for time_s in armed_s):
                needed.add(span.fault.id)
        return frozenset(needed)

    def suspect_parts(self, script: Script) -> list[Part]:
        """Returns the parts of a script that was derived from this run, the likeliest cause first.

        A part ranks as high as its most suspect fault. Of several episodes with one name, only the likeliest counts."""
        suspects = [fault.id for fault in self.suspects()]
        if not script.episodes:
            ids = {fault.id for fault in script.faults}
            return [frozenset([each]) for each in suspects if each in ids]
        named = {fault.id: (fault.id, frozenset([fault.id])) for fault in backgrounds_of(script)}
        for episode in script.episodes:
            named |= dict.fromkeys(ids_of(episode), (episode.name, ids_of(episode)))
        ranking = [*map(scripted_id, (*self.related_ids, *suspects)), *(fault.id for fault in script.faults)]
        likeliest: dict[str, Part] = {}
        for name, part in (named[each] for each in ranking if each in named):
            likeliest.setdefault(name, part)
        return list(likeliest.values())

    def deciding_episodes(self) -> list[Episode]:
        """If a power or disk fault may be to blame, returns the related episodes without any. They decide the class."""
        if self.disk_ids.isdisjoint(self.related_ids):
            return []
        on_disk = [episode for episode, _ in self.in_episodes(self.disk_ids)]
        related = dict.fromkeys(episode for episode, _ in self.in_episodes(self.related_ids))
        return [episode for episode in related if episode not in on_disk]

    def substitute_episodes(self) -> list[Episode]:
        """Returns up to two new episodes of one fault each, which may fail more often than the recorded episodes."""
        substitutes = []
        related = self.in_episodes(self.related_ids)

        # The first related fault without the rest of its episode, if that fault takes a node away.
        if related:
            episode, fault = related[0]
            if alone := outage_alone(episode, fault, self.lasted_s(fault), self.effects):
                substitutes.append(alone)

        # The most suspect crash that has a harsher variant, in that variant.
        others = self.in_episodes(fault.id for fault in (*self.suspects(), *self.episodes.faults))
        for episode, fault in (*related, *others):
            if crash := crash_as(episode, fault, self.harsher_crashes, self.effects):
                substitutes.append(crash)
                break
        return substitutes

    def in_episodes(self, history_ids: Iterable[str]) -> list[tuple[Episode, Inject]]:
        """For example, "f3.2" gives the fault f3 with its episode, and nothing if no episode has it."""
        faults = {fault.id: (episode, fault) for episode in self.episodes.episodes for fault in episode.faults}
        return [faults[each] for each in map(scripted_id, history_ids) if each in faults]


def ids_of(episode: Episode) -> Part:
    return frozenset(fault.id for fault in episode.faults)


def _awaits_absent_node(fault: Inject) -> bool:
    return any(step.get("node") == ABSENT for step in fault.trigger_steps)


def main_failure(folder: RunFolder, forms: Sequence[str] = ()) -> ObservedFailure:
    """Returns the clearest example of the first failure in a run's summary that is not vague. Raises BadInput.

    It prefers one that used no other forms than these."""

    def is_left_out(observation: ObservedFailure) -> bool:
        return bool(forms) and not {*observation.forms} <= {*forms}

    verdict = folder.stored_verdict()
    if not verdict.verdict:
        raise BadInput(f"{folder.name} has no verdict: `raftstorm check` must find a failure before it can be shrunk.")
    failures = [min(observations, key=is_left_out) for observations in observations_by_failure(verdict)]
    if verdict.verdict != Verdict.INVALID or not failures:
        raise BadInput(f"Only an invalid run can be shrunk, and {folder.name} is {plain(verdict.verdict, 20)}.")
    if baseline := stored_baseline(folder.run(), "run.json"):  # it has been shrunk before
        return baseline.observation
    return min(failures, key=lambda each: (is_left_out(each), bool(each.failure.pattern), each.is_vague))


def read_recording(folder: RunFolder, replay: Plan, target: ObservedFailure) -> Recording:
    """Reads a run that shows `target`. `replay` is the plan that replays it, whose plug-ins must be selected."""
    run = require_intact(folder.info())
    history = folder.history()
    evidence = Evidence.of(history, run=run, statuses=folder.statuses())
    related_ids, failed_ns = _read_failure(folder, target, evidence)
    begins_ns, ends_ns = fault_period(run, history, parse_options(run))

    restart = run.phase(RESTART_PHASE)
    timeline = read_timeline(folder, history, replay.script, begins_ns, ends_ns)
    operations = replay.script.operations if replay.script else ()
    options = replay.experiment.stored_options()
    forms = _possible_forms(folder, target)
    plays = up_to_violation(folder.stored_verdict().scenarios) if replay.experiment.scenario else []
    return Recording(
        plan=replay,
        scenarios=plays if reached_in(plays) else (),
        anomalies=_with_requests(folder, history, target, timeline),
        forms=forms,
        suspect_forms=target.forms if harm_of(target.failure) is Harm.WRONG_DATA else forms,
        forms_option=replay.experiment.forms,
        timeline=timeline,
        pinned=_pinned_triggers(folder, history, timeline, frozenset(related_ids[:1])),
        # A schedule with conditions has a generous time limit, and ends before it.
        length_s=min(replay.experiment.time_limit, ceil(10 * (ends_ns - begins_ns) / NS) / 10),
        final_restart=bool(restart or replay.experiment.final_restart),  # scenarios have one by default
        final_loss=recorded_loss(history.nemesis),
        has_failed_since_restart=restart is not None and failed_ns >= restart.begin,
        rate=replay.experiment.rate or None,
        # Scripted operations belong to particular workloads and clients, so those settings must stay.
        settings=[] if operations else settings_of(replay.experiment, replay.system, target.failure.workload),
        variable={} if operations else {key: options[key] for key in VARIABLE.get(harm_of(target.failure), ())},
        needs_faults=bool(target.classes) and NO_FAULT not in target.classes,
        classes=_possible_classes(folder, target),
        related_ids=related_ids,
        disk_ids=frozenset(fault.id for fault in evidence.disruptions if fault.in_force and fault.effects & ON_DISK),
        failed_s=(failed_ns - begins_ns) / NS,
        effects={event.f: effects_of(event) for event in history.nemesis if event.effects},
        episodes=_played_episodes(replay.script, history, ends_ns) if replay.script else Script(),
    )


def _pinned_triggers(
    folder: RunFolder, history: History, timeline: Timeline, blamed: frozenset[str]
) -> dict[str, Mapping[str, Any]]:
    points = read_crash_points(folder.path)
    pinned: dict[str, Mapping[str, Any]] = {}
    for fault in timeline.by_name.faults:
        if steps := pinned_steps(fault.id, fault.trigger_steps, blamed, history, points):
            pinned[fault.id] = {STEPS: steps}
    return pinned


def _with_requests(
    folder: RunFolder, history: History, target: ObservedFailure, timeline: Timeline
) -> list[Surroundings]:
    faults = with_details(timeline.by_role, timeline.roles_without_leader).faults
    verdict, found = folder.stored_verdict(), list[Surroundings]()
    shown = observations_in(verdict)
    alike = [
        each for each in shown if each.failure.symptom == target.failure.symptom and is_same(target, each, Repeats.TEST)
    ]
    for position in dict.fromkeys(at for each in (target, *alike) for at in shown.get(each, ())):
        anomaly = verdict.anomalies[position]
        if REQUESTS in anomaly.details and harm_of(target.failure) is Harm.WRONG_DATA and len(found) < MAX_SCRIPTED:
            ids = [scripted_id(str(each)) for each in listing(anomaly.details.get(CANDIDATES))][:MAX_SCRIPTED]
            suspects = [each for each in faults if scripted_id(each.id) in ids and not each.trigger_steps]
            crash = "kill" if recorded_loss(history.nemesis) is Loss.NOTHING else "power"
            restart = [Inject(crash, "all")] if "" in ids else []
            found.append(Surroundings.read(folder, history, anomaly, [*suspects, *restart]))
    return [each for each in found if each.own and target.failure.workload]


def _possible_classes(folder: RunFolder, target: ObservedFailure) -> tuple[str, ...]:
    """An attempt must not swap the target for another failure of the run, which differs from it only by its class."""
    any_class = msgspec.structs.replace(target, classes=())
    taken = {
        name
        for each in observations_in(folder.stored_verdict())
        if is_same(any_class, each, Repeats.TEST)
        for name in each.classes
    }
    return tuple(each for each in CLASSES if each in target.classes or each not in taken) if target.classes else ()


def _possible_forms(folder: RunFolder, target: ObservedFailure) -> tuple[str, ...]:
    """Leaves out the forms of anomalies that share none with the target. They may have a bug that passes for it."""
    if (coverage := require_intact(folder.info()).forms) is None:
        return ()
    others = [each.forms for each in observations_in(folder.stored_verdict()) if is_same(target, each, Repeats.TEST)]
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
        each: positions for each, positions in observations_in(verdict).items() if is_same(target, each, Repeats.TEST)
    }
    anomaly_indexes = alike.get(target) or [position for positions in alike.values() for position in positions]
    details = [verdict.anomalies[index].details for index in anomaly_indexes]
    candidates = sorted((listing(each[CANDIDATES]) for each in details), key=len)
    failed_ns = min((whole(each.get(FAILED_BY)) or 0 for each in details), default=evidence.end_ns)
    return list(dict.fromkeys(str(name) for names in candidates for name in names)), failed_ns


def _played_episodes(script: Script, history: History, ends_ns: int) -> Script:
    """Returns a script with the time that each episode took, or an empty one if it cannot be shrunk by episodes."""
    grouped = into_episodes(script)
    if not _can_repeat(grouped, script, history):
        return Script()
    durations_s = list(_durations_s(grouped.episodes, history, ends_ns))
    longest_s = 2 * median(durations_s)  # the episode that broke the cluster may have waited for the rest of the run
    played = []
    for episode, duration_s in zip(grouped.episodes, durations_s, strict=True):
        steps = 2 * len(episode.faults)  # each fault is injected and healed
        shortest_s = max(sleeps_s(episode.steps), MIN_STEP_S * (steps - 1))
        played.append(replace(episode, took_s=max(shortest_s, min(duration_s, longest_s))))
    return grouped.with_episodes(played)


def _can_repeat(grouped: Script, script: Script, history: History) -> bool:
    """Returns whether a script consists of episodes that can be played in any number and order."""
    if script.operations or not script.has_conditions:
        return False
    if any(Effect.CHANGES_VERSION in effects_of(event) for event in history.nemesis):
        return False
    if any(isinstance(step, Load) for step in script.steps):  # it belongs to no episode
        return False
    has_episodes = bool(script.episodes) or len(grouped.episodes) >= MIN_EPISODES
    return has_episodes and all(map(is_self_contained, grouped.episodes))


def _durations_s(episodes: Sequence[Episode], history: History, ends_ns: int) -> Iterator[float]:
    """Yields the time from the start of each episode to the start of the next."""
    requested_ns: dict[str | None, int] = {}  # the time of each fault's first event
    for event in history.nemesis:
        requested_ns.setdefault(event.fault, event.time)
    starts_ns = [requested_ns.get(episode.faults[0].id, ends_ns) for episode in episodes]
    for start_ns in starts_ns:
        next_ns = min((time_ns for time_ns in starts_ns if time_ns > start_ns), default=ends_ns)
        yield (next_ns - start_ns) / NS
