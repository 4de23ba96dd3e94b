"""Generates a program of faults at random times, which does not wait for the cluster.

A run starts and ends without faults, so that there is data to lose and time to recover. Each kind of fault has its own
track, so different kinds overlap. Targets are chosen only when a fault begins, since the leader is unknown until then.
fault_alignment.py aligns faults with each other. `load_changes` varies the load around partitions.

In a swizzled schedule, after FoundationDB's "swizzle-clogging", each fault targets one node or link. Faults come in
groups that begin in one order and end in another, which produces states that no single fault does.

With more than a few kinds, each is scheduled less often, because a cluster that is never healthy reveals little.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import accumulate, pairwise
from random import Random
from typing import Final, NamedTuple

from raftstorm.harness.nemesis.commands import Heal, Inject, Load
from raftstorm.harness.nemesis.fault_alignment import CLOCK, Window, aim_clocks, align_faults
from raftstorm.harness.nemesis.program import Action, ProgramStep, Span, Steps, from_times, with_times
from raftstorm.harness.nemesis.weighted_shuffle import WeightedShuffle
from raftstorm.harness.plugins.fault import FaultKind, Variant, has_single_target, stage_of

QUIET_START_S: Final = 5.0
QUIET_END_S: Final = 3.0
MAX_QUIET_FRACTION: Final = 0.1
"""Caps each quiet period of a short run."""
BRIEF: Final = (0.15, 0.35)
SHORT: Final = (0.2, 0.5)
LONG: Final = (0.5, 1.2)
"""Durations, in intervals. Most faults are short, so that the cluster recovers and clients make progress."""
LONG_PROBABILITY: Final = 0.2

RANDOM: Final = "random"
SWIZZLED: Final = "swizzled"
SHAPES: Final = (RANDOM, SWIZZLED)
GROUP_SIZE: Final = (2, 4)
"""The number of faults in a group of a swizzled schedule."""
STAGGER: Final = (0.05, 0.15)
"""The time between consecutive starts, or ends, within a group, in intervals."""
INTERVAL_S: Final = 5.0
MAX_OVERLAP: Final = 3
"""The mean number of active faults of a kind whose variants have a minimum duration."""
FEW_KINDS: Final = 4
STAGE_SHARE: Final = 0.8
"""The part of a stage in which its faults begin. The rest tests the result, and lets delayed faults catch up."""

LULL_PROBABILITY: Final = 0.6
"""Applies to each partition that starts under the normal load."""
BURST_FACTOR: Final = 10.0
BURST_S: Final = (0.05, 0.15)
LULL_FACTORS: Final = (0.0, 0.1)
"""Multiples of the normal load, like `BURST_FACTOR`."""
LULL_LEAD_S: Final = 0.1
LULL_LAG_S: Final = (0.3, 1.0)
"""How long a lull continues after the partition heals."""
MAX_LULL_S: Final = 2.5
MIN_GAP_S: Final = 1.0
"""The minimum time between the end of a lull and the next shaped partition."""


class Pace(NamedTuple):
    """The timing of a fault schedule. On average, faults of one kind start `rarity` intervals apart."""

    interval_s: float
    rarity: float = 1.0

    @property
    def spacing_s(self) -> float:
        return self.interval_s * self.rarity


def fault_window(time_limit_s: float) -> Window:
    return Window(
        min(QUIET_START_S, MAX_QUIET_FRACTION * time_limit_s),
        time_limit_s - min(QUIET_END_S, MAX_QUIET_FRACTION * time_limit_s),
    )


def generate_schedule(
    rng: Random,
    kinds: Mapping[str, FaultKind],
    *,
    time_limit_s: float,
    interval_s: float = INTERVAL_S,
    rarity: float = 1.0,
    shape: str = RANDOM,
    load: float = 0.0,
    aims_clocks: bool = False,
    nodes: int = 1,
) -> list[ProgramStep]:
    """Returns a run's program. Every kind occurs at least once, and every fault ends.

    `interval_s` is the mean time between faults of one kind, and also scales their durations. `rarity` spaces them
    further apart without making them longer. A non-zero `load` is the normal request rate, and enables load shaping.
    A kind with a `stage` gets one fault for each of the `nodes`. `aims_clocks` adds clock faults to those of others.
    """
    window, pace = fault_window(time_limit_s), Pace(interval_s, rarity)
    generate_track = _swizzled_track if shape == SWIZZLED else _random_track
    staged = sorted(filter(stage_of, kinds.values()), key=stage_of)
    tracks = {
        name: generate_track(rng, kinds[name], window, pace) for name in sorted(kinds) if not stage_of(kinds[name])
    }
    for kind, stage in zip(staged, _divide(window, len(staged)), strict=True):
        tracks[kind.name] = _staged_track(rng, kind, stage, pace, nodes)
    if shape == RANDOM:
        tracks = align_faults(rng, tracks, kinds, window)
    if shape == RANDOM and aims_clocks and CLOCK in tracks:
        for added in aim_clocks(rng, tracks, kinds, window):
            tracks[added.fault.kind].append(added)
    spans = sorted((span for track in tracks.values() for span in track), key=_span_order)
    timed: list[tuple[float, ProgramStep]] = []
    if load:
        timed += load_changes(rng, tracks.get("partition", ()), load, window)
    for number, span in enumerate(spans, start=1):
        timed.append((span.at_s, replace(span.fault, id=f"f{number}")))
        timed.append((span.until_s, Heal(f"f{number}")))
    return _in_order(timed)


def _in_order(timed: Iterable[tuple[float, ProgramStep]]) -> list[ProgramStep]:
    return list(from_times(sorted(timed, key=lambda entry: entry[0])))


def rarity_of(kinds: int) -> float:
    """Returns the factor by which to space faults out, so that this many kinds produce no more faults than
    `FEW_KINDS` kinds would."""
    return max(1.0, kinds / FEW_KINDS)


def fork_schedule(before: Steps, after: Steps, at_s: float, suffix: str) -> list[ProgramStep]:
    """Returns the faults and changes of the load that start before `at_s` in one program, and later in another.

    The ids of the later faults get the `suffix`."""
    loads: list[tuple[float, ProgramStep]] = []
    faults: list[tuple[float, ProgramStep]] = []
    for steps, is_later in ((before, False), (after, True)):
        for start_s, time_s, action in _with_starts(steps):
            if (start_s >= at_s) is not is_later:
                continue
            if isinstance(action, Inject | Heal):
                faults.append((time_s, replace(action, id=action.id + suffix) if is_later else action))
            else:
                loads.append((time_s, action))
    return _in_order([*loads, *faults])


def _with_starts(steps: Steps) -> Iterator[tuple[float, float, Action]]:
    """Yields each action with its time, and before that the time at which its fault or its lull began."""
    timed = list(with_times(steps))
    normal_load = next((step for _, step in reversed(timed) if isinstance(step, Load)), None)
    starts_s: dict[str, float] = {}
    lull_s = None
    for at_s, step in timed:
        if isinstance(step, Inject | Heal):
            yield starts_s.setdefault(step.id, at_s), at_s, step
        elif isinstance(step, Load):
            if lull_s is None:
                lull_s = at_s
            yield lull_s, at_s, step
            if step == normal_load:
                lull_s = None


def _span_order(span: Span) -> tuple[float, str]:
    return span.at_s, span.fault.kind


def _random_track(rng: Random, kind: FaultKind, window: Window, pace: Pace) -> list[Span]:
    """Schedules the faults of one kind. The first starts early, so that even a short run has one."""
    variants = WeightedShuffle(kind.variants, rng)
    spans: list[Span] = []
    at_s = window.begin_s + rng.uniform(0.0, min(pace.spacing_s, window.seconds) / 2)
    last_s = window.end_s - min(BRIEF[1] * pace.interval_s, window.seconds / 2)
    while at_s <= last_s:
        variant = variants.next()
        min_duration_s = kind.variants[variant].min_duration_s
        end_s = at_s + max(pace.interval_s * _duration(rng, kind.variants[variant]), min_duration_s)
        spans.append(Span(at_s, min(end_s, window.end_s), Inject(kind.name, variant)))
        at_s += max(pace.spacing_s, min_duration_s / MAX_OVERLAP) * rng.uniform(0.5, 1.5)
    return spans


def _divide(window: Window, parts: int) -> list[Window]:
    bounds_s = [window.begin_s + window.seconds * part / max(parts, 1) for part in range(parts + 1)]
    return [Window(*pair) for pair in pairwise(bounds_s)]


def _staged_track(rng: Random, kind: FaultKind, window: Window, pace: Pace, nodes: int) -> list[Span]:
    """Spreads one fault per node over the window, so that other faults meet every intermediate state."""
    variants, spans = WeightedShuffle(kind.variants, rng), []
    for step in _divide(Window(window.begin_s, window.begin_s + window.seconds * STAGE_SHARE), nodes):
        at_s, variant = step.begin_s + step.seconds * rng.uniform(0.0, 0.5), variants.next()
        duration_s = min(pace.interval_s * _duration(rng, kind.variants[variant]), step.seconds / 2)
        spans.append(Span(at_s, at_s + duration_s, Inject(kind.name, variant)))
    return spans


def _swizzled_track(rng: Random, kind: FaultKind, window: Window, pace: Pace) -> list[Span]:
    """Schedules the faults of one kind in groups, if it has variants with a single target."""
    single = {name: variant for name, variant in kind.variants.items() if has_single_target(name)}
    if not single:
        return _random_track(rng, kind, window, pace)
    variants = WeightedShuffle(single, rng)
    spans: list[Span] = []
    at_s = window.begin_s + rng.uniform(0.0, min(pace.spacing_s, window.seconds) / 2)
    last_s = window.end_s - min(pace.interval_s, window.seconds / 2)
    while at_s <= last_s:
        group = _swizzled_group(
            rng, kind.name, [variants.next() for _ in range(rng.randint(*GROUP_SIZE))], at_s, pace.interval_s
        )
        spans += [
            replace(span, at_s=min(span.at_s, window.end_s), until_s=min(span.until_s, window.end_s)) for span in group
        ]
        at_s = max(span.until_s for span in group) + pace.interval_s * (rng.uniform(0.2, 0.8) + pace.rarity - 1)
    return spans


def _swizzled_group(rng: Random, kind: str, variants: Sequence[str], at_s: float, interval_s: float) -> list[Span]:
    """Schedules faults that begin one after another and end in a different order."""
    begins_s = _staggered_times(rng, at_s, len(variants), interval_s)
    ends_s = _staggered_times(rng, begins_s[-1] + interval_s * rng.uniform(*SHORT), len(variants), interval_s)
    order = rng.sample(range(len(variants)), len(variants))
    if order == sorted(order):
        order.reverse()
    return [
        Span(begins_s[index], ends_s[order[index]], Inject(kind, variant)) for index, variant in enumerate(variants)
    ]


def _staggered_times(rng: Random, at_s: float, count: int, interval_s: float) -> list[float]:
    return list(accumulate((interval_s * rng.uniform(*STAGGER) for _ in range(count - 1)), initial=at_s))


def _duration(rng: Random, variant: Variant) -> float:
    """Returns a random fault duration, as a multiple of the fault interval."""
    if variant.brief:
        return rng.uniform(*BRIEF)
    return rng.uniform(*(LONG if variant.long or rng.random() < LONG_PROBABILITY else SHORT))


# Varies the client load around partitions.
#
# Under steady load, an isolated node falls so far behind that it can never win an election, which hides many bugs. So
# the load drops to zero just before a partition, keeping all logs equal. If the leader is isolated, a burst of requests
# comes first: its log then ends with entries that no other node has, while the others do not get far ahead.


def load_changes(
    rng: Random, partitions: Iterable[Span], normal_rate: float, window: Window
) -> Iterator[tuple[float, Load]]:
    """Yields changes of the request rate: temporary reductions, each followed by a return to `normal_rate`."""
    next_s = window.begin_s
    for partition in sorted(partitions, key=lambda partition: partition.at_s):
        if partition.at_s < next_s or rng.random() >= LULL_PROBABILITY:
            continue
        ends_s = window.clamp(min(partition.until_s + rng.uniform(*LULL_LAG_S), partition.at_s + MAX_LULL_S))
        if partition.fault.variant == "isolate-leader":
            yield partition.at_s, Load(BURST_FACTOR * normal_rate)
            lull_s = min(partition.at_s + rng.uniform(*BURST_S), ends_s)
            yield lull_s, Load(rng.choice(LULL_FACTORS) * normal_rate)
        else:
            yield window.clamp(partition.at_s - LULL_LEAD_S), Load(0.0)
        yield ends_s, Load(normal_rate)
        next_s = ends_s + MIN_GAP_S
