"""Schedules: what the nemesis does in a run, drawn from the seed before the run begins.

A quiet beginning, so that there is something to lose; then each kind of fault on its own track, so that faults of
different kinds overlap; and every fault ended before the quiet end. Variants are dealt from decks, so that a run gets
its share of each. The targets are chosen when a fault begins, because the leader is not known before.

**Coincidences.** Some faults are moved close to others, because some bugs need both at once (coincidences.py). In a
swarm, clients also do more or less than usual around partitions (calms.py).

**Swizzled.** The other shape of a schedule (after Jepsen's "swizzle-clog", and FoundationDB's before it): every fault
hits one node or link, and faults come in groups, begun one after another in one order and lifted in another. In
between, the cluster goes through states that no single fault produces, and it leaves them by another way.

**Many kinds.** If there are more than a few kinds, each comes less often but lasts no longer, so that no more faults
are in force at a time: a cluster that is never whole shows little but that it stands still.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import accumulate
from random import Random
from typing import Final, NamedTuple

from raftstorm.harness.nemesis.coincidences import Occasion, coincide
from raftstorm.harness.nemesis.commands import Begin, Command, End, Load
from raftstorm.harness.nemesis.fault import FaultKind, Variant, hits_one
from raftstorm.harness.nemesis.load_shaping import calms
from raftstorm.harness.nemesis.time_slots import Slot, Window
from raftstorm.harness.nemesis.weighted_shuffle import WeightedShuffle

QUIET_BEGINNING_S: Final = 5.0
QUIET_END_S: Final = 3.0
QUIET_SHARE: Final = 0.1
"""Of a short run, at each end."""
BRIEF: Final = (0.15, 0.35)
SHORT: Final = (0.2, 0.5)
LONG: Final = (0.5, 1.2)
"""Durations, in intervals. Most faults are short, so that the cluster recovers between them and clients make progress;
brief variants are shorter still."""
LONG_SHARE: Final = 0.2

RANDOM: Final = "random"
SWIZZLED: Final = "swizzled"
SHAPES: Final = (RANDOM, SWIZZLED)
GROUP: Final = (2, 4)
"""How many faults a group of a swizzled schedule has."""
STAGGER: Final = (0.05, 0.15)
"""Between the beginnings, or ends, of two faults of a group, in intervals."""
INTERVAL_S: Final = 5.0
FEW_KINDS: Final = 4


@dataclass(frozen=True)
class ScheduledCommand:
    """A command, and when (seconds of run time since the main phase began)."""

    at_s: float
    command: Command


class Pace(NamedTuple):
    """How often faults of one kind come: `rarity` intervals apart. Their durations are in intervals."""

    interval_s: float
    rarity: float = 1.0

    @property
    def apart_s(self) -> float:
        return self.interval_s * self.rarity


def window(time_limit_s: float) -> Window:
    return Window(
        min(QUIET_BEGINNING_S, QUIET_SHARE * time_limit_s),
        time_limit_s - min(QUIET_END_S, QUIET_SHARE * time_limit_s),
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
    occasions: Sequence[Occasion] = (),
) -> list[ScheduledCommand]:
    """The commands of a run, sorted by time. `interval_s`: mean seconds between the beginnings of two faults (or
    groups) of one kind, which also scales their durations; `rarity`: they come that many times less often, but last as
    long. `load`: the usual one, if it is to change around partitions. `occasions`: coincidences of this run, besides
    the usual ones. Every kind comes at least once, and every fault is ended."""
    open_s, pace = window(time_limit_s), Pace(interval_s, rarity)
    draw = _swizzled if shape == SWIZZLED else _track
    tracks = {name: draw(rng, kinds[name], open_s, pace) for name in sorted(kinds)}
    if shape == RANDOM:
        tracks = coincide(rng, tracks, kinds, open_s, occasions)
    slots = sorted((slot for track in tracks.values() for slot in track), key=_slot_order)
    loads = calms(rng, tracks.get("partition", ()), load, open_s) if load else ()
    changes = [ScheduledCommand(change.at_s, Load(change.per_second)) for change in loads]
    return sorted([*changes, *_commands(slots)], key=lambda timed: timed.at_s)


def rarity_of(kinds: int) -> float:
    """How much less often each of this many kinds comes, so that together they make no more faults than a few would."""
    return max(1.0, kinds / FEW_KINDS)


def turned(
    commands: Iterable[ScheduledCommand], others: Iterable[ScheduledCommand], at_s: float, mark: str
) -> list[ScheduledCommand]:
    """One schedule until `at_s`, the other from then on: the faults and calms of each that begin in its part, to their
    ends. `mark` is appended to the names of the other's faults."""
    first, second = list(commands), [_renamed(timed, mark) for timed in others]
    begun = {
        timed.command.fault
        for timeds, late in ((first, False), (second, True))
        for timed in timeds
        if isinstance(timed.command, Begin) and (timed.at_s >= at_s) is late
    }
    kept = [
        timed for timed in (*first, *second) if isinstance(timed.command, Begin | End) and timed.command.fault in begun
    ]
    loads = [
        timed
        for timeds, late in ((first, False), (second, True))
        for calm in _calms(timeds)
        for timed in calm
        if (calm[0].at_s >= at_s) is late
    ]
    return sorted([*loads, *kept], key=lambda timed: timed.at_s)


def _renamed(timed: ScheduledCommand, mark: str) -> ScheduledCommand:
    if not isinstance(timed.command, Begin | End):
        return timed
    return replace(timed, command=replace(timed.command, fault=f"{timed.command.fault}{mark}"))


def _calms(commands: Iterable[ScheduledCommand]) -> list[list[ScheduledCommand]]:
    """The changes of the load that belong together: the last of each goes back to the usual one."""
    loads = [timed for timed in commands if isinstance(timed.command, Load)]
    calms: list[list[ScheduledCommand]] = [[]]
    for timed in loads:
        calms[-1].append(timed)
        if timed.command == loads[-1].command:
            calms.append([])
    return calms[:-1]


def _slot_order(slot: Slot) -> tuple[float, str]:
    return slot.begin_s, slot.kind


def _commands(slots: Iterable[Slot]) -> Iterable[ScheduledCommand]:
    for number, slot in enumerate(slots, start=1):
        yield ScheduledCommand(slot.begin_s, Begin(f"f{number}", slot.kind, slot.variant))
        yield ScheduledCommand(slot.end_s, End(f"f{number}"))


def _track(rng: Random, kind: FaultKind, open_s: Window, pace: Pace) -> list[Slot]:
    """The faults of one kind. The first begins early, so that even a short run has one."""
    deck = WeightedShuffle(kind.variants, rng)
    slots: list[Slot] = []
    at_s = open_s.begin_s + rng.uniform(0.0, min(pace.apart_s, open_s.seconds) / 2)
    last_s = open_s.end_s - min(BRIEF[1] * pace.interval_s, open_s.seconds / 2)
    while at_s <= last_s:
        variant = deck.deal()
        end_s = at_s + pace.interval_s * _duration(rng, kind.variants[variant])
        slots.append(Slot(at_s, min(end_s, open_s.end_s), kind.name, variant))
        at_s += pace.apart_s * rng.uniform(0.5, 1.5)
    return slots


def _swizzled(rng: Random, kind: FaultKind, open_s: Window, pace: Pace) -> list[Slot]:
    """The faults of one kind, in groups. A kind that cannot hit a single node or link is not grouped."""
    single = {name: variant for name, variant in kind.variants.items() if hits_one(name)}
    if not single:
        return _track(rng, kind, open_s, pace)
    deck = WeightedShuffle(single, rng)
    slots: list[Slot] = []
    at_s = open_s.begin_s + rng.uniform(0.0, min(pace.apart_s, open_s.seconds) / 2)
    last_s = open_s.end_s - min(pace.interval_s, open_s.seconds / 2)
    while at_s <= last_s:
        group = _group(rng, kind.name, [deck.deal() for _ in range(rng.randint(*GROUP))], at_s, pace.interval_s)
        slots += [
            replace(slot, begin_s=min(slot.begin_s, open_s.end_s), end_s=min(slot.end_s, open_s.end_s))
            for slot in group
        ]
        at_s = max(slot.end_s for slot in group) + pace.interval_s * (rng.uniform(0.2, 0.8) + pace.rarity - 1)
    return slots


def _group(rng: Random, kind: str, variants: Sequence[str], at_s: float, interval_s: float) -> list[Slot]:
    """Faults that begin one after another, and end one after another in a different order."""
    begins_s = _staggered(rng, at_s, len(variants), interval_s)
    ends_s = _staggered(rng, begins_s[-1] + interval_s * rng.uniform(*SHORT), len(variants), interval_s)
    order = rng.sample(range(len(variants)), len(variants))
    if order == sorted(order):
        order.reverse()
    return [Slot(begins_s[place], ends_s[order[place]], kind, variant) for place, variant in enumerate(variants)]


def _staggered(rng: Random, at_s: float, count: int, interval_s: float) -> list[float]:
    """This many times, from this one on."""
    return list(accumulate((interval_s * rng.uniform(*STAGGER) for _ in range(count - 1)), initial=at_s))


def _duration(rng: Random, variant: Variant) -> float:
    """In intervals."""
    if variant.brief:
        return rng.uniform(*BRIEF)
    return rng.uniform(*(LONG if variant.long or rng.random() < LONG_SHARE else SHORT))
