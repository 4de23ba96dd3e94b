"""Coincidences: faults that are moved close to others.

Some bugs need two faults within a fraction of a second. Independent tracks produce such a moment about once in a
hundred faults. So on some occasions the nearest fault of another kind is moved there, and becomes a companion. The
number of faults stays the same.

**When the leader is cut off**

- A clock fault turns back the leader's clock just before the cut, and lasts longer than an election. A lease on the
  wall clock then continues when it should have ended. That shows only between the election of the next leader and the
  moment at which the old one notices that it hears nobody, a few tenths of a second.
- A pause stops the leader while the others elect a new one, and ends before the partition does. The old leader wakes
  up not knowing that time has passed, and nobody can tell it: for a moment it may still answer.
- A change of the membership makes the leader hand over a few milliseconds before the cut: it does not learn that the
  next one is elected. A lease that it should have given up then shows. Or members leave just after the cut: the old
  leader's log ends with a change that nobody else has.
- A node's links are clogged until the partition is over. Then it gets the last entries of the old leader and the first
  ones of the new leader at once, while its disk is still writing.

**When a partition ends**, nodes are killed or restarted: those that return have just replaced the end of their log, or
have nothing but a snapshot, and their voters may have promised something to a leader that they no longer remember.

**While many links are slow**, the leader is killed, or voters are restarted: votes of one election arrive in the next.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from random import Random
from typing import Final

from raftstorm.harness.nemesis.fault import FaultKind
from raftstorm.harness.nemesis.time_slots import Slot, Window


@dataclass(frozen=True)
class Companion:
    """A fault that is moved."""

    kind: str
    variants: tuple[str, ...] = ()
    """One of these; none: as it was drawn."""
    lag_s: tuple[float, float] = (0.0, 0.0)
    """Between the occasion and its own beginning."""
    lasts_s: tuple[float, float] | None = None
    """None: as long as it would have lasted anyway."""
    outlasted_s: tuple[float, float] | None = None
    """How much longer than the companion the other fault lasts, at least. None: that one's end does not change."""
    outlasts_s: tuple[float, float] | None = None
    """How much longer than the other fault it lasts itself."""


@dataclass(frozen=True)
class Occasion:
    """The beginning, or the end, of these faults."""

    kind: str
    variants: tuple[str, ...]
    """Empty: any."""
    share: float
    """Of them that get a companion, if there is one."""
    companions: tuple[Companion, ...]
    at_end: bool = False


OCCASIONS: Final = (
    Occasion(
        "partition",
        ("isolate-leader",),
        share=0.85,
        companions=(
            # Longer than an election, even if the machine is so busy that it takes two seconds until a cut is complete.
            Companion("clock", ("jump-back-leader", "strobe-leader"), lag_s=(-1.0, -0.3), lasts_s=(4.0, 6.0)),
            # The old leader is cut off before it can hear of the election: this shows what it still believes.
            Companion("membership", ("hand-over",), lag_s=(-0.03, -0.003)),
            # While it still believes that it leads, and has entries of its own.
            Companion("membership", ("one", "minority"), lag_s=(0.05, 0.15)),
            # Also longer than an election, plus the time that a leader needs to notice that it hears nobody.
            Companion("pause", ("leader",), lag_s=(0.02, 0.3), lasts_s=(1.3, 2.2), outlasted_s=(0.8, 1.6)),
            Companion("packets", ("clogged-node",), lag_s=(-0.05, 0.0), outlasts_s=(0.0, 0.1)),
        ),
    ),
    Occasion(
        "partition",
        (),
        share=0.6,
        companions=(
            Companion("kill", lag_s=(0.05, 0.4)),
            Companion("restart", lag_s=(-0.3, 0.3)),
            Companion("power", lag_s=(0.05, 0.4)),
        ),
        at_end=True,
    ),
    Occasion(
        "packets",
        tuple(
            f"{shape}-{place}" for shape in ("slow", "reordering", "duplicating") for place in ("everywhere", "groups")
        ),
        share=0.7,
        companions=(
            Companion("kill", ("leader",), lag_s=(0.0, 0.3)),
            Companion("restart", ("storm-one", "storm-minority", "storm-leader"), lag_s=(0.2, 0.8)),
        ),
    ),
)


def coincide(
    rng: Random,
    tracks: Mapping[str, Sequence[Slot]],
    kinds: Mapping[str, FaultKind],
    open_s: Window,
    more: Sequence[Occasion] = (),
) -> dict[str, list[Slot]]:
    """The tracks, with companions moved. `more`: occasions of this run. No fault is moved twice, and companions are of
    variants that their kinds have."""
    free = {name: list(track) for name, track in tracks.items()}
    moved: dict[str, list[Slot]] = {name: [] for name in tracks}
    for occasion in (*more, *OCCASIONS):
        possible = [_within(companion, kinds) for companion in occasion.companions if companion.kind in kinds]
        for number, host in enumerate(free.get(occasion.kind, ())):
            offered = [companion for companion in possible if companion is not None and free[companion.kind]]
            fits = not occasion.variants or host.variant in occasion.variants
            if fits and offered and rng.random() < occasion.share:
                companion = rng.choice(offered)
                at_s = host.end_s if occasion.at_end else host.begin_s
                others = free[companion.kind]
                pulled, free[occasion.kind][number] = _pull(
                    rng, companion, others.pop(_nearest(others, at_s)), host, at_s, open_s
                )
                moved[companion.kind].append(pulled)
    return {name: free[name] + moved[name] for name in tracks}


def _within(companion: Companion, kinds: Mapping[str, FaultKind]) -> Companion | None:
    """With those of its variants that there are; None if there is none of them."""
    variants = tuple(name for name in companion.variants if name in kinds[companion.kind].variants)
    return replace(companion, variants=variants) if variants or not companion.variants else None


def _nearest(slots: Sequence[Slot], at_s: float) -> int:
    """The index of the slot that begins nearest. `slots` are sorted and not empty."""
    right = bisect_left([slot.begin_s for slot in slots], at_s)
    around = [index for index in (right - 1, right) if 0 <= index < len(slots)]
    return min(around, key=lambda index: abs(slots[index].begin_s - at_s))


def _pull(rng: Random, companion: Companion, slot: Slot, host: Slot, at_s: float, open_s: Window) -> tuple[Slot, Slot]:
    """The slot as a companion at this moment of the host, and the host, which may have to last longer."""
    begin_s = open_s.clamp(at_s + rng.uniform(*companion.lag_s))
    lasts_s = rng.uniform(*companion.lasts_s) if companion.lasts_s else slot.end_s - slot.begin_s
    end_s = open_s.clamp(begin_s + lasts_s)
    if companion.outlasts_s:
        end_s = max(begin_s, open_s.clamp(host.end_s + rng.uniform(*companion.outlasts_s)))
    until_s = end_s + rng.uniform(*companion.outlasted_s) if companion.outlasted_s else host.end_s
    variant = rng.choice(companion.variants) if companion.variants else slot.variant
    pulled = replace(slot, begin_s=begin_s, end_s=end_s, variant=variant)
    return pulled, replace(host, end_s=open_s.clamp(max(host.end_s, until_s)))
