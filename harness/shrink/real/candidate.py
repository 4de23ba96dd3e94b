"""A candidate for shrinking a run on real nodes, and the schedule that a trial of it runs.

A candidate is a `FaultSelection`, which says what to keep of a recorded run. `schedule_of` lays it out in one of two
ways:

- Selected episodes (proposed by episode_search.py) are played back to back, `repeats` times.
- Selected faults (proposed by timeline_search.py) keep their order and overlaps. The periods with a fault are scaled by
  `stretch`, and the gaps between them are cut to `gap_s`. For example, with stretch=2 and gap_s=3:

                 gap       fault      gap
      recorded   0-20 s    20-22 s    22-60 s
      trial      0-3 s     3-7 s      7-10 s
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from itertools import accumulate, pairwise
from math import ceil, inf
from typing import Any, Final

from raftstorm.checkers.coverage.gaps import list_names
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.raft.scenario_log import Ending, reached_in
from raftstorm.checkers.units import NS
from raftstorm.harness.driver.load.turns import has_turns
from raftstorm.harness.driver.recovery.final_restart import Loss, power_loss_option
from raftstorm.harness.nemesis.commands import Load
from raftstorm.harness.nemesis.fault_arguments import STEPS
from raftstorm.harness.plugins.forms import narrowed
from raftstorm.harness.schedules import Script, ScriptedFault
from raftstorm.harness.schedules.observed_conditions import TIMEOUT_S, scripted_id, time_limit_for
from raftstorm.harness.schedules.timeline import TimedCommand
from raftstorm.harness.shrink.real.episodes import (
    RESUMED_S,
    ScriptedEpisode,
    lasting,
    play,
    shifted,
    split_episodes,
    without,
)
from raftstorm.harness.shrink.real.recording import Recording
from raftstorm.harness.shrink.real.settings import Setting
from raftstorm.harness.trials.episode_schedule import TICK_S
from raftstorm.results.storage.untrusted_values import plain

GAP_S: Final = 3.0
"""The time without faults before, between and after those of a guess."""
MIN_FAULT_S: Final = 0.5
GAPS_WITHOUT_FAULTS: Final = 3
"""The length of a run without faults, in gaps."""
MIN_LENGTH_S: Final = 1.0
REPEATS: Final = 3
"""The usual number of repetitions for a failure that depends on chance."""
PATIENT_TIMEOUT_S: Final = 5.0
"""A request that a short fault has caught gets its response within this time, and so has a definite outcome."""
GUESS_ROUNDS: Final = 3
"""How often the guesses are tried before the shrinker gives up."""


@dataclass(frozen=True)
class FaultSelection:
    """A candidate: what to keep of a recorded run, and how to change it."""

    # These fields apply only if `episodes` is empty.
    faults: frozenset[int]
    """Positions in `Recording.faults`."""
    gap_s: float = inf
    """Longer periods without a fault are cut to this length."""
    end_s: float = inf
    """The recorded time at which the main phase ends."""
    by_name: bool = False
    """True if faults hit the same nodes as in the recording, rather than the nodes with the same roles."""
    pinned: bool = False
    """True if triggers fire only at the crash point that caused the failure (pinning.py)."""

    episodes: tuple[int, ...] = ()
    """Positions in `Recording.episodes`."""
    substitute: int | None = None
    """A position in `Recording.substitute_episodes()`. If it is set, that episode replaces each selected one.
    Backgrounds, which are the faults that last throughout the run, stay as they are."""
    dropped: frozenset[str] = frozenset()
    """The schedule ids of the faults that its episodes do without."""

    # These fields apply to faults and to episodes alike.
    stretch: float = 1.0
    """The factor by which periods with a fault are scaled. Of episodes, it affects those with a single fault."""
    varied: tuple[tuple[str, float], ...] = ()
    """The options that have another value than in the recording."""
    repeats: int = 1
    final_restart: bool = False
    only_kills_at_end: bool = False
    """True if its final restart is a kill, although the recorded one was a power loss."""
    removed: frozenset[Setting] = frozenset()
    """The recorded settings that it does without."""
    relaxed: bool = False
    """True if power failures that were strict lose only what ext4 or XFS can."""
    forms: tuple[str, ...] | None = None
    """The client's forms that it uses beside the plain ones. None stands for `Recording.suspect_forms`."""
    script: Script | None = field(default=None, hash=False)
    """A script of requests that replaces the recorded faults and load."""
    scenarios: tuple[str, ...] = ()

    def used_forms(self, recording: Recording) -> tuple[str, ...]:
        return recording.suspect_forms if self.forms is None else self.forms


def whole_run(recording: Recording) -> FaultSelection:
    faults = frozenset(range(len(recording.faults)))
    episodes = tuple(range(len(recording.episodes)))
    return FaultSelection(faults, final_restart=recording.final_restart, episodes=episodes)


def up_to_failure(recording: Recording) -> FaultSelection:
    """Returns the run's own schedule, with all its forms, until just after its failure first showed."""
    if plays := recording.scenarios:
        restarts = recording.final_restart and plays[-1].outcome is not Ending.VIOLATED
        return FaultSelection(frozenset(), final_restart=restarts, scenarios=tuple(play.name for play in plays))
    whole = replace(whole_run(recording), forms=recording.forms or None)
    faults = frozenset(each for each in whole.faults if recording.faults[each].at_s <= recording.failed_s)
    begun = {scripted_id(recording.faults[each].id) for each in faults}
    episodes = tuple(at for at in whole.episodes if any(each.note in begun for each in recording.episodes[at].faults))
    if recording.has_failed_since_restart or recording.failed_s >= recording.length_s:
        # Another failure may have ended the run before its last episodes.
        return replace(whole, episodes=episodes)
    return replace(whole, faults=faults, episodes=episodes, end_s=recording.failed_s + GAP_S, final_restart=False)


def last_scenario(recording: Recording) -> FaultSelection:
    return replace(up_to_failure(recording), scenarios=(reached_in(recording.scenarios)[-1].name,))


def variations(candidate: FaultSelection, recording: Recording) -> Iterator[FaultSelection]:
    """Yields a candidate with a longer client timeout, shorter or longer faults, and more load, but no more faults."""
    timeout_s, rate = recording.variable.get("call-timeout"), recording.variable.get("rate")
    patient = (("call-timeout", max(2 * timeout_s, PATIENT_TIMEOUT_S)),) if timeout_s else ()
    busy = (("rate", 2 * rate),) if rate else ()
    if patient:
        yield replace(candidate, varied=patient)
    if busy:
        yield replace(candidate, varied=busy, stretch=candidate.stretch * 2)
    if patient or busy:
        yield replace(candidate, varied=(*patient, *busy), stretch=candidate.stretch / 2)


def without_faults(recording: Recording) -> FaultSelection:
    return FaultSelection(frozenset(), GAP_S, final_restart=recording.final_restart)


@dataclass(frozen=True)
class Schedule:
    """What a trial runs."""

    script: Script
    time_limit_s: float
    final_restart: bool
    removed: frozenset[Setting] = frozenset()
    """The recorded settings that the trial does without."""
    episodes: Sequence[ScriptedEpisode] = ()
    """What it plays, if it is made of episodes. `time_limit_s` is then an estimate that includes their waits."""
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
        # In a failed cluster, every wait of every episode may time out, and a trial should not sit through them all.
        limit_s = 2 * self.time_limit_s + TIMEOUT_S if self.episodes else time_limit_for(self.script, self.time_limit_s)
        varied = {key: str(value) if key == "concurrency" else value for key, value in self.varied}
        options = {"nemesis": list(self.script.kinds), "time-limit": limit_s, **restart}
        return options | varied | ({"forms": list(self.forms)} if self.forms else {})

    @property
    def description(self) -> str:
        """Words such as "2 faults, 12 s: kill, partition; without --workload set"."""
        faults = plain(self.recipe, 120) if self.episodes or self.scenarios else ", ".join(self.script.kinds)
        removed = ", ".join(sorted(setting.flags for setting in self.removed))
        text = f"{self}: {faults}" if faults else str(self)
        text += "".join(f"; --{key} {value:g}" for key, value in self.varied)
        text += f"; forms: {list_names(self.forms)}" if self.forms else ""
        return f"{text}; without {removed}" if removed else text

    @property
    def recipe(self) -> str:
        """Says what the schedule does, as in "isolate the leader, 40 times"."""
        episodes = self.episodes or split_episodes(self.script)
        counts = Counter(episode.kind for episode in episodes if not episode.is_background)
        parts = [f"{kind}, once" if count == 1 else f"{kind}, {count} times" for kind, count in counts.items()]
        parts += [episode.kind for episode in episodes if episode.is_background]
        if has_turns(self.script.operations):
            parts = [f"a script of {plural(len(self.script.operations), 'operation')}"]
            parts += [f"then a {fault.kind} fault" for fault in self.script.faults]
        if self.scenarios:
            # Only a failure after the scenarios keeps the final restart, and no trial does without them.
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


def schedule_of(candidate: FaultSelection, recording: Recording) -> Schedule:
    if names := candidate.scenarios:
        took_ns = sum(play.end - play.begin for play in recording.scenarios if play.name in names)
        option = recording.plan.experiment.final_power_loss if recording.plan and candidate.final_restart else None
        return Schedule(Script(), ceil(took_ns / NS), candidate.final_restart, scenarios=names, final_power_loss=option)
    lay_out = _schedule_of_episodes if candidate.episodes else _schedule_of_faults
    schedule = replace(lay_out(candidate, recording), varied=candidate.varied)
    if candidate.script:
        length_s = max((fault.until_s for fault in candidate.script.faults), default=0) + MIN_LENGTH_S
        schedule = replace(schedule, script=candidate.script, time_limit_s=length_s)
    if candidate.final_restart:
        loss = Loss.NOTHING if candidate.only_kills_at_end else recording.final_loss
        schedule = replace(schedule, final_power_loss=power_loss_option(loss, schedule.script))
    if recording.forms:
        schedule = replace(schedule, forms=tuple(narrowed(recording.forms_option, candidate.used_forms(recording))))
    if candidate.relaxed:
        return replace(schedule, script=schedule.script.with_power_semantics(strict=False))
    return schedule


def episodes_of(candidate: FaultSelection, recording: Recording) -> list[ScriptedEpisode]:
    """Returns what a candidate repeats, and its background."""
    chosen = [recording.episodes[position] for position in candidate.episodes]
    if candidate.substitute is not None:
        substitute = recording.substitute_episodes()[candidate.substitute]
        chosen = [episode if episode.is_background else substitute for episode in chosen]
    episodes = []
    for episode in chosen:
        if any(fault.note not in candidate.dropped for fault in episode.faults):
            episode = without(episode, candidate.dropped)
            fault, *others = episode.faults
            if candidate.stretch != 1 and not (others or episode.is_background or STEPS in (fault.exact or {})):
                episode = lasting(episode, candidate.stretch * recording.lasted_s(fault.note))
            episodes.append(episode)
    return episodes


def _schedule_of_episodes(candidate: FaultSelection, recording: Recording) -> Schedule:
    chosen = episodes_of(candidate, recording)
    played = [episode for episode in chosen if not episode.is_background] * candidate.repeats
    episodes = played + [episode for episode in chosen if episode.is_background]
    script, clock_s = play(episodes)
    length_s = ceil(max(clock_s, sum(episode.took_s for episode in played)))
    return Schedule(script, length_s, candidate.final_restart, candidate.removed, episodes)


def _schedule_of_faults(candidate: FaultSelection, recording: Recording) -> Schedule:
    """Lays out a candidate's faults. Their order and overlaps are those of the recording."""
    if recording.operations:  # they were written for particular times
        candidate = replace(candidate, gap_s=inf, stretch=1.0)
    end_s = min(candidate.end_s, recording.length_s)
    faults = _selected_faults(candidate, recording, end_s)
    new_time = _time_map(faults, end_s, candidate)
    length_s = max(MIN_LENGTH_S, new_time(end_s))

    moved_faults = [replace(fault, at_s=new_time(fault.at_s), until_s=new_time(fault.until_s)) for fault in faults]
    moved_loads = [replace(load, at_s=new_time(load.at_s)) for load in recording.loads if load.at_s < end_s]
    moved_loads = [load for load in moved_loads if load.at_s < length_s]
    if moved_loads and moved_loads[-1].command == Load(0):  # the run ended early, and a pass needs requests
        moved_loads.append(TimedCommand(length_s, Load(recording.rate)))
        length_s += RESUMED_S
    script = Script(
        tuple(shifted(fault, repeat * length_s) for repeat in range(candidate.repeats) for fault in moved_faults),
        tuple(operation for operation in recording.operations if operation.time < length_s * NS),
        tuple(
            replace(load, at_s=round(load.at_s + repeat * length_s, 3))
            for repeat in range(candidate.repeats)
            for load in moved_loads
        ),
    )
    return Schedule(script, round(candidate.repeats * length_s, 2), candidate.final_restart, candidate.removed)


def _selected_faults(candidate: FaultSelection, recording: Recording, end_s: float) -> list[ScriptedFault]:
    """Returns a candidate's faults with their targets, at their recorded times and cut off at `end_s`."""
    recorded = [recording.faults[position] for position in sorted(candidate.faults)]
    scripted = []
    for fault in recorded:
        if fault.at_s >= end_s:
            continue
        if candidate.pinned and fault.pinned_steps:
            targeted = replace(fault.by_name, exact={STEPS: fault.pinned_steps})
        elif candidate.by_name:
            targeted = fault.by_name
        elif any(earlier.at_s < fault.at_s < earlier.until_s for earlier in recorded):
            # During another fault there may be no leader, and a target that is given by role would wait for one.
            targeted = fault.as_seen  # by role only if the recorded run had a leader at that time
        else:
            targeted = fault.by_role
        scripted.append(replace(targeted, until_s=min(fault.until_s, end_s)))
    return scripted


def _time_map(faults: Sequence[ScriptedFault], end_s: float, candidate: FaultSelection) -> Callable[[float], float]:
    """Returns the function from recorded times to the trial's times, which is linear within each period.

    If the periods' boundaries move from [0, 20, 22, 60] to [0, 3, 7, 10], it maps 21 to 5."""
    recorded_s = sorted({0.0, end_s, *(fault.at_s for fault in faults), *(fault.until_s for fault in faults)})
    longest_gap_s = candidate.gap_s if faults else candidate.gap_s * GAPS_WITHOUT_FAULTS
    lengths_s = []
    for begin_s, until_s in pairwise(recorded_s):
        if any(fault.at_s <= begin_s < fault.until_s for fault in faults):
            lengths_s.append((until_s - begin_s) * candidate.stretch)
        else:
            lengths_s.append(min(until_s - begin_s, longest_gap_s))
    trial_s = _boundaries_s(lengths_s)

    def interpolate(time_s: float) -> float:
        after = min(bisect_right(recorded_s, time_s), len(recorded_s) - 1)
        before = after - 1
        share = (time_s - recorded_s[before]) / (recorded_s[after] - recorded_s[before])
        return round(trial_s[before] + share * (trial_s[after] - trial_s[before]), 2)

    return interpolate


def _boundaries_s(lengths_s: Sequence[float]) -> list[float]:
    """Returns when consecutive periods of these lengths begin and end: rounded, but at least a tick apart."""
    digits = 1 if min(lengths_s) >= MIN_FAULT_S else 2  # people will read and edit these times
    times_s = [0.0]
    for time_s in accumulate(lengths_s):
        times_s.append(max(round(time_s, digits), times_s[-1] + TICK_S))
    return times_s
