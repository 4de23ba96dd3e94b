"""A candidate for shrinking a run on real nodes, the ways to derive one from another, and the schedule of its attempts.

A candidate's script is either some of the recorded episodes, or a part of the recorded timeline (recording.py).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator
from dataclasses import KW_ONLY, dataclass, field, replace
from math import ceil, inf
from typing import Any, Final

from raftstorm.checkers.coverage.gaps import list_names
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.raft.scenario_log import Ending, reached_in
from raftstorm.checkers.units import NS
from raftstorm.harness.driver.load.turns import has_turns
from raftstorm.harness.driver.recovery.final_restart import Loss, power_loss_option
from raftstorm.harness.nemesis.commands import Load
from raftstorm.harness.nemesis.program import Sleep, sleeps_s
from raftstorm.harness.plugins.forms import narrowed
from raftstorm.harness.schedules import Script
from raftstorm.harness.schedules.observed_conditions import TIMEOUT_S, scripted_id, time_limit_for
from raftstorm.harness.schedules.passes import keep_faults, repeat, rescale, truncate, with_details
from raftstorm.harness.shrink.real.episodes import RESUMED_S, backgrounds_of, into_episodes, stretched, with_only
from raftstorm.harness.shrink.real.naming import describe_fault
from raftstorm.harness.shrink.real.recording import Recording, ids_of
from raftstorm.harness.shrink.real.settings import Setting
from raftstorm.results.storage.untrusted_values import plain

GAP_S: Final = 3.0
"""The time without faults before, between and after those of a guess."""
GAPS_WITHOUT_FAULTS: Final = 3
"""The length of a run without faults, in gaps."""
MIN_LENGTH_S: Final = 1.0
PATIENT_TIMEOUT_S: Final = 5.0
"""A request that a short fault has caught gets its response within this time, and so has a definite outcome."""


@dataclass(frozen=True)
class Candidate:
    script: Script
    """It is played `repeats` times. Its faults have the ids that they had in the recorded run."""
    length_s: float = 0.0
    """How long a script without episodes lasts."""
    _: KW_ONLY
    gap_s: float = field(default=inf, compare=False)
    """The periods without a fault have been cut to this length."""
    repeats: int = 1
    varied: tuple[tuple[str, float], ...] = ()
    """The options that have another value than in the recording."""
    final_restart: bool = False
    only_kills_at_end: bool = False
    """True if its final restart is a kill, although the recorded one was a power loss."""
    removed: frozenset[Setting] = frozenset()
    """The recorded settings that it does without."""
    forms: tuple[str, ...] | None = None
    """The client's forms that it uses beside the plain ones. None stands for `Recording.suspect_forms`."""
    scenarios: tuple[str, ...] = ()
    """What it plays instead of a script."""

    @property
    def fault_ids(self) -> frozenset[str]:
        return frozenset(fault.id for fault in self.script.faults)

    def used_forms(self, recording: Recording) -> tuple[str, ...]:
        return recording.suspect_forms if self.forms is None else self.forms


def whole_timeline(recording: Recording, *, by_name: bool = False) -> Candidate:
    script = recording.timeline.by_name if by_name else _with_roles_where_alone(recording.timeline.by_role, recording)
    return Candidate(truncate(script, recording.length_s), recording.length_s, final_restart=recording.final_restart)


def whole_run(recording: Recording) -> Candidate:
    if recording.episodes.steps:
        return Candidate(recording.episodes, final_restart=recording.final_restart)
    return whole_timeline(recording)


def with_faults(candidate: Candidate, ids: Collection[str], recording: Recording) -> Candidate:
    """Keeps only some of a candidate's faults."""
    if candidate.script.episodes:
        return replace(candidate, script=with_only(candidate.script, ids))
    return replace(candidate, script=_with_roles_where_alone(keep_faults(candidate.script, ids), recording))


def _with_roles_where_alone(script: Script, recording: Recording) -> Script:
    """During another fault there may be no leader, and a target that is given by role would wait for one."""
    roles = dict(recording.timeline.roles_without_leader)
    for span in script.spans:
        if any(earlier.at_s < span.at_s < earlier.until_s for earlier in script.spans):
            roles.pop(span.fault.id, None)
    return with_details(script, roles)


def ending_at(candidate: Candidate, end_s: float) -> Candidate:
    length_s = min(candidate.length_s, round(end_s, 2))
    return replace(candidate, script=truncate(candidate.script, length_s), length_s=length_s)


def rescaled(candidate: Candidate, *, stretch: float = 1.0, gap_s: float = inf) -> Candidate:
    """Scales the faults of a timeline, and cuts the time between them. Scripted operations rule that out."""
    if candidate.script.operations:
        return candidate
    longest_s = gap_s if candidate.script.faults else gap_s * GAPS_WITHOUT_FAULTS
    script, length_s = rescale(candidate.script, candidate.length_s, stretch=stretch, gap_s=longest_s)
    return replace(candidate, script=script, length_s=length_s, gap_s=min(gap_s, candidate.gap_s))


def some_faults(recording: Recording, ids: Collection[str]) -> Candidate:
    """Returns some faults of the timeline and those that they need, with short gaps and without a final restart."""
    some = with_faults(whole_timeline(recording), recording.with_prerequisites(ids), recording)
    return replace(rescaled(some, gap_s=GAP_S), final_restart=False)


def without_faults(recording: Recording) -> Candidate:
    return replace(some_faults(recording, ()), final_restart=recording.final_restart)


def up_to_failure(recording: Recording) -> Candidate:
    """Returns the run's own schedule, with all its forms, until just after its failure first showed."""
    if plays := recording.scenarios:
        restarts = recording.final_restart and plays[-1].outcome is not Ending.VIOLATED
        return Candidate(Script(), final_restart=restarts, scenarios=tuple(play.name for play in plays))
    begun = {span.fault.id for span in recording.spans if span.at_s <= recording.failed_s}
    has_failed_later = recording.has_failed_since_restart or recording.failed_s >= recording.length_s
    # Another failure may have ended the run before its last episodes.
    if episodes := [episode for episode, _ in recording.in_episodes(begun)]:
        own = with_faults(whole_run(recording), {*map(scripted_id, begun)}.union(*map(ids_of, episodes)), recording)
    elif has_failed_later:
        own = whole_timeline(recording)
    else:
        own = ending_at(with_faults(whole_timeline(recording), begun, recording), recording.failed_s + GAP_S)
    return replace(own, forms=recording.forms or None, final_restart=recording.final_restart and has_failed_later)


def last_scenario(recording: Recording) -> Candidate:
    return replace(up_to_failure(recording), scenarios=(reached_in(recording.scenarios)[-1].name,))


def variations(candidate: Candidate, recording: Recording) -> Iterator[Candidate]:
    """Yields a candidate with a longer client timeout, shorter or longer faults, and more load, but no more faults."""
    timeout_s, rate = recording.variable.get("call-timeout"), recording.variable.get("rate")
    patient = (("call-timeout", max(2 * timeout_s, PATIENT_TIMEOUT_S)),) if timeout_s else ()
    busy = (("rate", 2 * rate),) if rate else ()
    if patient:
        yield replace(candidate, varied=patient)
    if busy:
        yield replace(_with_faults_scaled(candidate, 2, recording), varied=busy)
    if patient or busy:
        yield replace(_with_faults_scaled(candidate, 0.5, recording), varied=(*patient, *busy))


def _with_faults_scaled(candidate: Candidate, factor: float, recording: Recording) -> Candidate:
    """Of episodes, this affects those with a single fault."""
    if not candidate.script.episodes:
        return rescaled(candidate, stretch=factor)
    episodes = []
    for episode in candidate.script.episodes:
        fault, *others = episode.faults
        is_simple = not others and not fault.trigger_steps
        episodes.append(stretched(episode, factor, recording.lasted_s(fault)) if is_simple else episode)
    return replace(candidate, script=candidate.script.with_episodes(episodes))


@dataclass(frozen=True)
class Schedule:
    """What an attempt runs."""

    script: Script
    time_limit_s: float
    """For a script of episodes, this is an estimate that includes their waits."""
    final_restart: bool
    removed: frozenset[Setting] = frozenset()
    """The recorded settings that the attempt does without."""
    varied: tuple[tuple[str, float], ...] = ()
    forms: tuple[str, ...] = ()
    """The entries of `--forms`, if the client has forms."""
    scenarios: tuple[str, ...] = ()
    """What it plays instead of a script. `time_limit_s` is then the time that they took."""
    final_power_loss: bool | None = None
    """The option of that name. With None, the other faults decide."""

    @property
    def options(self) -> dict[str, Any]:
        """The options of a run that plays this schedule."""
        restart = {"final-restart": self.final_restart, "final-power-loss": self.final_power_loss}
        if self.scenarios:
            return {"scenario": list(self.scenarios), **restart}
        # In a failed cluster, every wait of every episode may time out, and an attempt should not sit through them all.
        limit_s = time_limit_for(self.script, self.time_limit_s)
        if self.script.episodes:
            limit_s = 2 * self.time_limit_s + TIMEOUT_S
        varied = {key: str(value) if key == "concurrency" else value for key, value in self.varied}
        options = {"nemesis": list(self.script.kinds), "time-limit": limit_s, **restart}
        return options | varied | ({"forms": list(self.forms)} if self.forms else {})

    @property
    def description(self) -> str:
        """Words such as "2 faults, 12 s: kill, partition; without --workload set"."""
        faults = plain(self.recipe, 120) if self.script.episodes or self.scenarios else ", ".join(self.script.kinds)
        removed = ", ".join(sorted(setting.flags for setting in self.removed))
        text = f"{self}: {faults}" if faults else str(self)
        text += "".join(f"; --{key} {value:g}" for key, value in self.varied)
        text += f"; forms: {list_names(self.forms)}" if self.forms else ""
        return f"{text}; without {removed}" if removed else text

    @property
    def recipe(self) -> str:
        """Says what the schedule does, as in "isolate the leader, 40 times"."""
        grouped = into_episodes(self.script)
        counts = Counter(episode.name for episode in grouped.episodes)
        parts = [f"{name}, once" if count == 1 else f"{name}, {count} times" for name, count in counts.items()]
        parts += [f"{describe_fault(fault)} throughout" for fault in backgrounds_of(grouped)]
        if has_turns(self.script.operations):
            parts = [f"a script of {plural(len(self.script.operations), 'operation')}"]
            parts += [f"then a {fault.kind} fault" for fault in self.script.faults]
        if self.scenarios:
            # Only a failure after the scenarios keeps the final restart, and no attempt does without them.
            doubt = ", which passes and may not be needed" if self.final_restart else ""
            parts = [f"the scenario {', then '.join(self.scenarios)}{doubt}"]
        if self.final_restart:
            parts.append(f"a {'power loss' if self.final_power_loss else 'restart'} of all nodes at the end")
        return "; ".join(parts) or "no fault"

    def __str__(self) -> str:
        if has_turns(self.script.operations):
            return f"{plural(len(self.script.faults), 'fault')}, {plural(len(self.script.operations), 'operation')}"
        crash = "power loss" if self.final_power_loss else "restart"
        restart = f", final {crash}" if self.final_restart else ""
        size = plural(len(self.scenarios), "scenario") if self.scenarios else plural(len(self.script.faults), "fault")
        return f"{size}, {self.time_limit_s:g} s{restart}"


def schedule_of(candidate: Candidate, recording: Recording) -> Schedule:
    if names := candidate.scenarios:
        took_ns = sum(play.end - play.begin for play in recording.scenarios if play.name in names)
        option = recording.plan.experiment.final_power_loss if recording.plan and candidate.final_restart else None
        return Schedule(Script(), ceil(took_ns / NS), candidate.final_restart, scenarios=names, final_power_loss=option)
    once, length_s = _with_resumed_load(candidate, recording.rate)
    script = repeat(once, candidate.repeats, length_s)
    if script.episodes:
        took_s = sum(episode.took_s for episode in script.episodes)
        limit_s: float = ceil(max(script.timetable.end_s, sleeps_s(script.steps), took_s))
    else:
        limit_s = round(candidate.repeats * length_s, 2)
    schedule = Schedule(script, limit_s, candidate.final_restart, candidate.removed, candidate.varied)
    if candidate.final_restart:
        loss = Loss.NOTHING if candidate.only_kills_at_end else recording.final_loss
        schedule = replace(schedule, final_power_loss=power_loss_option(loss, script))
    if recording.forms:
        schedule = replace(schedule, forms=tuple(narrowed(recording.forms_option, candidate.used_forms(recording))))
    return schedule


def _with_resumed_load(candidate: Candidate, rate: float | None) -> tuple[Script, float]:
    """Returns the script and its length. It may have been cut off in a pause, but a pass needs requests."""
    script = candidate.script
    loads = [step for step in script.steps if isinstance(step, Load)]
    if loads[-1:] != [Load(0)]:
        return script, candidate.length_s
    rest = Sleep(round(candidate.length_s - sleeps_s(script.steps), 9))
    return replace(script, steps=(*script.steps, rest, Load(rate))), candidate.length_s + RESUMED_S
