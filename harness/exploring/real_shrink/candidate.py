"""The candidates for shrinking a run on real nodes, and the schedules that they stand for.

A candidate is a `FaultSelection`, which says what to keep of a `Recording`. `schedule_of` turns it into the `Schedule`
that a trial runs. There are two sorts. If the run consists of episodes, a candidate repeats some of those
(episode_search.py). Otherwise it has some of the faults, and the time between them is compressed; `TimelineCandidates`
proposes those.

Starting a cluster costs more than a few seconds of faults. So the first guesses give a fault ample time to act, and
only a candidate that has failed is made shorter.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import accumulate, pairwise
from math import ceil, inf
from typing import Any, Final

from raftstorm.checkers.formatting.plural import plural
from raftstorm.harness.exploring.real_search.schedule import TICK_S
from raftstorm.harness.exploring.real_shrink.episodes import ScriptedEpisode, play, shifted, split_episodes
from raftstorm.harness.exploring.real_shrink.recorded_faults import RecordedFault
from raftstorm.harness.exploring.real_shrink.recording import Recording
from raftstorm.harness.exploring.real_shrink.settings import Setting
from raftstorm.harness.nemesis.fault_arguments import STEPS
from raftstorm.harness.plugins.generator.base import NS
from raftstorm.harness.schedules import Script, ScriptedFault
from raftstorm.harness.schedules.observed_conditions import TIMEOUT_S, time_limit_for
from raftstorm.results.storage.untrusted_values import plain

GAP_S: Final = 3.0
"""The time without faults before, between and after those of a guess."""
WIDE_GAP_S: Final = 8.0
MIN_GAP_S: Final = 0.75
AMPLE_FAULT_S: Final = 5.0
"""A fault that was barely long enough in the recording is extended to this duration, or by `AMPLE_STRETCH`."""
AMPLE_STRETCH: Final = 1.5
MIN_FAULT_S: Final = 0.5
GAPS_WITHOUT_FAULTS: Final = 3
"""The length of a run without faults, in gaps."""
MIN_LENGTH_S: Final = 1.0
MIN_SAVING: Final = 0.15
"""A shorter candidate is only worth its trials if it saves this share of the time, and at least a second."""
REPEATS: Final = 3
"""The usual number of repetitions for a failure that depends on chance."""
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
    stretch: float = 1.0
    """The factor by which periods with a fault are scaled."""
    end_s: float = inf
    """The recorded time at which the main phase ends."""
    by_name: bool = False
    """True if faults hit the same nodes as in the recording, rather than the nodes with the same roles."""
    pinned: bool = False
    """True if triggers fire only at the crash point that caused the failure (pinning.py)."""

    episodes: tuple[int, ...] = ()
    """Positions in `Recording.episodes`."""
    outage: int | None = None
    """A position in `Recording.suspect_outages()`. If it is set, that single fault is played in place of each episode.
    Backgrounds, which are the faults that last throughout the run, stay as they are."""

    # These fields apply to faults and to episodes alike.
    repeats: int = 1
    final_restart: bool = False
    removed: frozenset[Setting] = frozenset()
    """The recorded settings that it does without."""
    relaxed: bool = False
    """True if power failures that were strict lose only what ext4 or XFS can."""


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

    @property
    def options(self) -> dict[str, Any]:
        """The options of a run that plays this schedule."""
        # In a failed cluster, every wait of every episode may time out, and a trial should not sit through them all.
        limit_s = 2 * self.time_limit_s + TIMEOUT_S if self.episodes else time_limit_for(self.script, self.time_limit_s)
        return {"nemesis": list(self.script.kinds), "time-limit": limit_s, "final-restart": self.final_restart}

    @property
    def description(self) -> str:
        """Words such as "2 faults, 12 s: kill, partition; without --workload set"."""
        faults = plain(self.recipe, 120) if self.episodes else ", ".join(self.script.kinds)
        removed = ", ".join(sorted(setting.flags for setting in self.removed))
        text = f"{self}: {faults}" if faults else str(self)
        return f"{text}; without {removed}" if removed else text

    @property
    def recipe(self) -> str:
        """Says what the schedule does, as in "isolate the leader, 40 times"."""
        episodes = self.episodes or split_episodes(self.script)
        counts = Counter(episode.kind for episode in episodes if not episode.is_background)
        parts = [f"{kind}, once" if count == 1 else f"{kind}, {count} times" for kind, count in counts.items()]
        parts += [episode.kind for episode in episodes if episode.is_background]
        if self.final_restart:
            parts.append("a restart of all nodes at the end")
        return "; ".join(parts) or "no fault"

    def __str__(self) -> str:
        restart = ", final restart" if self.final_restart else ""
        return f"{plural(len(self.script.faults), 'fault')}, {self.time_limit_s:g} s{restart}"


def schedule_of(candidate: FaultSelection, recording: Recording) -> Schedule:
    lay_out = _schedule_of_episodes if candidate.episodes else _schedule_of_faults
    schedule = lay_out(candidate, recording)
    if candidate.relaxed:
        return replace(schedule, script=schedule.script.with_power_semantics(strict=False))
    return schedule


def episodes_of(candidate: FaultSelection, recording: Recording) -> list[ScriptedEpisode]:
    """Returns what a candidate repeats, and its background."""
    chosen = [recording.episodes[position] for position in candidate.episodes]
    if candidate.outage is not None:
        outage = recording.suspect_outages()[candidate.outage]
        return [episode if episode.is_background else outage for episode in chosen]
    return chosen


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
    script = Script(
        tuple(shifted(fault, repeat * length_s) for repeat in range(candidate.repeats) for fault in moved_faults),
        tuple(operation for operation in recording.operations if operation.time < length_s * NS),
        tuple(load for load in moved_loads if load.at_s < length_s),
    )
    return Schedule(script, round(candidate.repeats * length_s, 2), candidate.final_restart, candidate.removed)


def _selected_faults(candidate: FaultSelection, recording: Recording, end_s: float) -> list[ScriptedFault]:
    """Returns a candidate's faults at their recorded times, cut off at `end_s`."""
    faults = [recording.faults[position] for position in sorted(candidate.faults)]
    return [
        replace(_with_targets(fault, faults, candidate), until_s=min(fault.until_s, end_s))
        for fault in faults
        if fault.at_s < end_s
    ]


def _with_targets(fault: RecordedFault, faults: Sequence[RecordedFault], candidate: FaultSelection) -> ScriptedFault:
    """Returns the fault with its targets given by name or by role, as the candidate requires."""
    if candidate.pinned and fault.pinned_steps:
        return replace(fault.by_name, exact={STEPS: fault.pinned_steps})
    if candidate.by_name:
        return fault.by_name
    # During another fault there may be no leader, and a target that is given by role would then wait for one.
    may_lack_leader = any(other.at_s < fault.at_s < other.until_s for other in faults)
    return fault.as_seen if may_lack_leader else fault.by_role


def _time_map(faults: Sequence[ScriptedFault], end_s: float, candidate: FaultSelection) -> Callable[[float], float]:
    """Returns the function from recorded times to the candidate's times.

    The times at which a fault begins or ends divide the run into periods, and each period is scaled on its own."""
    old_s = sorted({0.0, end_s, *(fault.at_s for fault in faults), *(fault.until_s for fault in faults)})
    new_s = _boundaries_s([_new_length_s(begin_s, until_s, faults, candidate) for begin_s, until_s in pairwise(old_s)])

    def interpolate(time_s: float) -> float:
        after = min(bisect_right(old_s, time_s), len(old_s) - 1)
        before = after - 1
        share = (time_s - old_s[before]) / (old_s[after] - old_s[before])
        return round(new_s[before] + share * (new_s[after] - new_s[before]), 2)

    return interpolate


def _new_length_s(begin_s: float, until_s: float, faults: Sequence[ScriptedFault], candidate: FaultSelection) -> float:
    """Stretches a period with a fault, and shortens a period without."""
    if any(fault.at_s <= begin_s < fault.until_s for fault in faults):
        return (until_s - begin_s) * candidate.stretch
    longest_s = candidate.gap_s if faults else candidate.gap_s * GAPS_WITHOUT_FAULTS
    return min(until_s - begin_s, longest_s)


def _boundaries_s(lengths_s: Sequence[float]) -> list[float]:
    """Returns when consecutive periods of these lengths begin and end: rounded, but at least a tick apart."""
    digits = 1 if min(lengths_s) >= MIN_FAULT_S else 2  # people will read and edit these times
    times_s = [0.0]
    for time_s in accumulate(lengths_s):
        times_s.append(max(round(time_s, digits), times_s[-1] + TICK_S))
    return times_s


def whole_run(recording: Recording) -> FaultSelection:
    faults = frozenset(range(len(recording.faults)))
    episodes = tuple(range(len(recording.episodes)))
    return FaultSelection(faults, final_restart=recording.final_restart, episodes=episodes)


def without_faults(recording: Recording) -> FaultSelection:
    return FaultSelection(frozenset(), GAP_S, final_restart=recording.final_restart)


def _distinct_suspects(recording: Recording) -> list[int]:
    """Returns the positions of the faults, likeliest first, with only one for each kind of fault and its targets."""
    likeliest: dict[str, int] = {}
    for position in recording.suspects():
        fault = recording.faults[position].by_role
        likeliest.setdefault(repr((fault.kind, fault.exact)), position)
    return list(likeliest.values())


def _distinct(candidates: Iterable[FaultSelection], recording: Recording) -> list[FaultSelection]:
    """Leaves out each candidate that has the same schedule as an earlier one."""
    by_schedule: dict[str, FaultSelection] = {}
    for candidate in candidates:
        by_schedule.setdefault(repr(schedule_of(candidate, recording)), candidate)
    return list(by_schedule.values())


def repeated(candidate: FaultSelection, recording: Recording, times: int = REPEATS) -> FaultSelection:
    """Returns a candidate with few faults played several times, for a failure that depends on chance."""
    is_small = 0 < len(candidate.faults) <= REPEATS and not recording.operations
    return replace(candidate, repeats=times) if is_small else candidate


def with_ample_time(candidate: FaultSelection, recording: Recording) -> FaultSelection:
    """Extends a candidate's faults, unless that would make it longer than the recording."""
    longest_s = _longest_fault_s(candidate, recording)
    if not longest_s:
        return candidate
    longer = replace(candidate, stretch=candidate.stretch * max(AMPLE_STRETCH, AMPLE_FAULT_S / longest_s))
    return longer if schedule_of(longer, recording).time_limit_s <= recording.length_s else candidate


def _longest_fault_s(candidate: FaultSelection, recording: Recording) -> float:
    return max((fault.until_s - fault.at_s for fault in schedule_of(candidate, recording).script.faults), default=0.0)


@dataclass(frozen=True)
class TimelineCandidates:
    """Proposes candidates for a run that is not made of episodes. `EpisodeCandidates` has the same methods."""

    recording: Recording

    def guesses(self) -> list[FaultSelection]:
        """Returns the candidates to try first: the whole run, and then those that are likely and cheap.

        The whole run comes first, because a part that passes means nothing until the failure is known to recur."""
        recording = self.recording
        whole = whole_run(recording)
        suspects = _distinct_suspects(recording)
        single_faults = [FaultSelection(recording.with_outages([position]), GAP_S) for position in suspects[:3]]
        pinnable = {position for position, fault in enumerate(recording.faults) if fault.pinned_steps}

        guesses = [whole]
        guesses += [replace(guess, pinned=True) for guess in single_faults if guess.faults & pinnable]
        guesses += [with_ample_time(guess, recording) for guess in single_faults]
        guesses.append(without_faults(recording))
        if single_faults:
            likeliest = single_faults[0]
            guesses.append(replace(likeliest, final_restart=recording.final_restart))
            guesses.append(FaultSelection(recording.with_outages(suspects[:2]), GAP_S))
            guesses.append(repeated(likeliest, recording))
        guesses.append(replace(whole, by_name=True))  # the failure may depend on a particular node
        return _distinct(guesses, recording) * GUESS_ROUNDS

    def parts(self, candidate: FaultSelection) -> list[int]:
        """Returns the positions of a candidate's faults, the likeliest cause first."""
        return [position for position in self.recording.suspects() if position in candidate.faults]

    def with_only(self, candidate: FaultSelection, parts: Sequence[int], attempt: int) -> FaultSelection | None:
        """Returns a candidate with only these faults, or None if a trigger among them needs one of the others.

        The first attempt also shortens long gaps."""
        if self.recording.with_outages(parts) != set(parts):
            return None
        gap_s = min(candidate.gap_s, WIDE_GAP_S) if attempt == 0 else candidate.gap_s
        return replace(candidate, faults=frozenset(parts), gap_s=gap_s)

    def shorter(self, candidate: FaultSelection) -> Iterator[FaultSelection]:
        """Yields the candidates with the same faults that take notably less time."""
        if candidate.repeats > 1:
            yield replace(candidate, repeats=1)
        if candidate.final_restart:
            yield replace(candidate, final_restart=False)
        length_s = self._length_s(candidate)
        for compressed in sorted(_distinct(self._compressions(candidate), self.recording), key=self._length_s):
            if length_s - self._length_s(compressed) >= max(MIN_LENGTH_S, MIN_SAVING * length_s):
                yield compressed

    def _compressions(self, candidate: FaultSelection) -> Iterator[FaultSelection]:
        """Yields a candidate with shorter gaps, with faults of half the length, with both, and with an earlier end."""
        recording = self.recording
        has_recorded_gaps = candidate.gap_s == inf
        shorter_gaps_s = (GAP_S, WIDE_GAP_S) if has_recorded_gaps else (max(MIN_GAP_S, candidate.gap_s / 2),)
        for gap_s in (*shorter_gaps_s, candidate.gap_s):
            if _longest_fault_s(candidate, recording) >= 2 * MIN_FAULT_S:
                yield replace(candidate, gap_s=gap_s, stretch=candidate.stretch / 2)
            yield replace(candidate, gap_s=gap_s)
        if has_recorded_gaps or recording.operations:
            last_fault_s = max((recording.faults[position].until_s for position in candidate.faults), default=0.0)
            half_s = min(candidate.end_s, recording.length_s) / 2
            yield replace(candidate, end_s=max(last_fault_s + GAP_S, half_s))

    def _length_s(self, candidate: FaultSelection) -> float:
        return schedule_of(candidate, self.recording).time_limit_s

    def more_reliable(self, accepted: Sequence[FaultSelection]) -> Iterator[FaultSelection]:
        """Yields ever larger candidates that may fail more often than the last one that was accepted."""
        best = accepted[-1]
        before_shortening = next(earlier for earlier in accepted if earlier.faults == best.faults)
        yield repeated(best, self.recording)
        yield before_shortening
        yield with_ample_time(before_shortening, self.recording)
        yield repeated(best, self.recording, REPEATS**2)
        yield repeated(best, self.recording, REPEATS**3)
        yield from reversed(accepted)
