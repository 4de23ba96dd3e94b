"""Aligns scheduled faults with each other, because some bugs need two faults within a fraction of a second.

Independent tracks produce such a coincidence about once in a hundred faults. So at certain moments, the nearest fault
of another kind is moved there as a companion. The number of faults stays the same. Unlike triggers (trigger.py), this
needs no view of the protocol, so it also works on real nodes.

When the leader is isolated:

- Its clock jumps back just before the cut, for longer than an election. A wall-clock lease then outlives its term. This
  is visible for only a few tenths of a second, between the next election and the old leader stepping down.
- It is paused while the others elect a successor, and resumed before the partition heals. It may then serve requests
  briefly, unaware that time has passed.
- It transfers leadership a few milliseconds before the cut and never learns the result, which exposes a lease that it
  should have given up. Or members are removed just after the cut, so that only its log has the change.
- A node's links are clogged until the partition heals. It then receives the old leader's last entries and the new
  leader's first ones at once, while its disk is still writing.

When a partition heals, nodes are killed or restarted. Those that rejoin have just overwritten the end of their log or
installed a snapshot, and voters may forget a vote.

While many links are slow, the leader is killed or voters are restarted, so that votes arrive in a later election.

A clock fault costs a correct cluster nothing, so on real nodes `aim_clocks` adds some instead of moving them:

- The leader's clock goes back just after a partition or its pause has begun. Any earlier, and the next heartbeat could
  renew a lease by the wrong clock, which then ends on time.
- The clock of its successor jumps forward, while that has just taken over the timers of expiring values and locks.

Even so, a lease outlives its term at only about one in three changes of the leader. The leader is therefore also
isolated in the long intervals between the other faults.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from random import Random
from typing import Final

from raftstorm.harness.nemesis.commands import Inject
from raftstorm.harness.nemesis.program import Span
from raftstorm.harness.plugins.fault import FaultKind


@dataclass(frozen=True)
class Companion:
    """A fault that is rescheduled to coincide with another fault, its anchor."""

    kind: str
    variants: tuple[str, ...] = ()
    """The variants to choose from. If empty, the fault keeps its own."""
    lag_s: tuple[float, float] = (0.0, 0.0)
    """The time from the anchor to the companion's start."""
    lasts_s: tuple[float, float] | None = None
    """The companion's duration. If None, the fault keeps its own."""
    outlasted_s: tuple[float, float] | None = None
    """The anchor is extended to end at least this long after the companion."""
    outlasts_s: tuple[float, float] | None = None
    """The companion ends this long after the anchor."""


@dataclass(frozen=True)
class Coincidence:
    """A rule that moves a companion fault to the start of an anchor fault, or to its end if `at_end` is set."""

    kind: str
    variants: tuple[str, ...]
    """If empty, any variant matches."""
    share: float
    """The probability that a matching fault gets a companion."""
    companions: tuple[Companion, ...]
    at_end: bool = False

    def matches(self, anchor: Span) -> bool:
        return anchor.fault.kind == self.kind and (not self.variants or anchor.fault.variant in self.variants)


COINCIDENCES: Final = (
    Coincidence(
        "partition",
        ("isolate-leader",),
        share=0.85,
        companions=(
            # Outlasts an election, even if a loaded machine needs two seconds to complete the cut.
            Companion("clock", ("jump-back-leader", "strobe-leader"), lag_s=(-1.0, -0.3), lasts_s=(4.0, 6.0)),
            # The old leader is isolated before it can hear of the election.
            Companion("membership", ("hand-over",), lag_s=(-0.03, -0.003)),
            # The isolated leader has not stepped down yet, and has uncommitted entries.
            Companion("membership", ("one", "minority"), lag_s=(0.05, 0.15)),
            # Outlasts an election plus the time that a leader needs to notice that it has lost its quorum.
            Companion("pause", ("leader",), lag_s=(0.02, 0.3), lasts_s=(1.3, 2.2), outlasted_s=(0.8, 1.6)),
            Companion("packets", ("clogged-node",), lag_s=(-0.05, 0.0), outlasts_s=(0.0, 0.1)),
        ),
    ),
    Coincidence(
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
    Coincidence(
        "packets",
        tuple(
            f"{shape}-{scope}" for shape in ("slow", "reordering", "duplicating") for scope in ("everywhere", "groups")
        ),
        share=0.7,
        companions=(
            Companion("kill", ("leader",), lag_s=(0.0, 0.3)),
            Companion("restart", ("storm-one", "storm-minority", "storm-leader"), lag_s=(0.2, 0.8)),
        ),
    ),
)


CLOCK: Final = "clock"
_LEADER_BACK: Final = Companion(CLOCK, ("jump-back-leader",), lag_s=(0.1, 0.25), outlasts_s=(0.5, 1.0))
_SUCCESSOR_FORWARD: Final = Companion(CLOCK, ("jump-forward-leader",), lag_s=(1.5, 3.0), lasts_s=(1.0, 2.0))
CLOCK_COINCIDENCES: Final = (
    # Most shapes of partition can leave the leader without a majority.
    Coincidence("partition", (), share=0.95, companions=(_LEADER_BACK,)),
    Coincidence("pause", ("leader",), share=0.85, companions=(_LEADER_BACK,)),
    Coincidence("partition", ("isolate-leader",), share=0.6, companions=(_SUCCESSOR_FORWARD,)),
    Coincidence("kill", ("leader",), share=0.6, companions=(_SUCCESSOR_FORWARD,)),
)


_ISOLATION_S: Final = (1.4, 1.8)
"""Outlasts the usual election timeouts."""
_CALM_S: Final = 0.6
"""The time without other faults that an added isolation needs before it, and half of it after it."""


def aim_clocks(
    rng: Random, tracks: Mapping[str, Sequence[Span]], kinds: Mapping[str, FaultKind], window: Window
) -> list[Span]:
    """Returns further faults, so that clocks are wrong at the moments at which that is most likely to do harm."""
    others = [span for name, track in tracks.items() if name != CLOCK for span in track]
    can_isolate = "partition" in kinds and "isolate-leader" in kinds["partition"].variants
    added = _isolations_between(rng, others, window) if can_isolate else []
    anchors = [*others, *added]
    for coincidence in CLOCK_COINCIDENCES:
        companion = _with_available_variants(coincidence.companions[0], kinds)
        for anchor in anchors:
            if companion is None or not coincidence.matches(anchor) or rng.random() >= coincidence.share:
                continue
            span, _ = _move(rng, companion, anchor, anchor, anchor.at_s, window)
            if span.at_s < span.until_s:  # otherwise the faults are over by then
                added.append(span)
    return added


def _isolations_between(rng: Random, spans: Sequence[Span], window: Window) -> list[Span]:
    """Isolates the leader once in each period without other faults that is long enough."""
    isolations = []
    calm_since_s = window.begin_s
    periods = sorted((span.at_s, span.until_s) for span in spans)
    for begin_s, end_s in [*periods, (window.end_s, window.end_s)]:
        length_s = rng.uniform(*_ISOLATION_S)
        earliest_s = calm_since_s + _CALM_S
        latest_s = begin_s - _CALM_S / 2 - length_s
        if earliest_s <= latest_s:
            at_s = rng.uniform(earliest_s, latest_s)
            isolations.append(Span(at_s, at_s + length_s, Inject("partition", "isolate-leader")))
        calm_since_s = max(calm_since_s, end_s)
    return isolations


def align_faults(
    rng: Random,
    tracks: Mapping[str, Sequence[Span]],
    kinds: Mapping[str, FaultKind],
    window: Window,
) -> dict[str, list[Span]]:
    """Returns the per-kind schedules with some faults moved to coincide with others. No fault is moved twice."""
    unmoved = {name: list(track) for name, track in tracks.items()}
    moved: dict[str, list[Span]] = {name: [] for name in tracks}
    for coincidence in COINCIDENCES:
        possible = [
            _with_available_variants(companion, kinds)
            for companion in coincidence.companions
            if companion.kind in kinds
        ]
        for index, anchor in enumerate(unmoved.get(coincidence.kind, ())):
            candidates = [companion for companion in possible if companion is not None and unmoved[companion.kind]]
            if coincidence.matches(anchor) and candidates and rng.random() < coincidence.share:
                companion = rng.choice(candidates)
                at_s = anchor.until_s if coincidence.at_end else anchor.at_s
                others = unmoved[companion.kind]
                moved_span, unmoved[coincidence.kind][index] = _move(
                    rng, companion, others.pop(_nearest_index(others, at_s)), anchor, at_s, window
                )
                moved[companion.kind].append(moved_span)
    return {name: unmoved[name] + moved[name] for name in tracks}


def _with_available_variants(companion: Companion, kinds: Mapping[str, FaultKind]) -> Companion | None:
    """Restricts a companion to the variants that its kind has, or returns None if it has none of them."""
    variants = tuple(name for name in companion.variants if name in kinds[companion.kind].variants)
    return replace(companion, variants=variants) if variants or not companion.variants else None


def _nearest_index(spans: Sequence[Span], at_s: float) -> int:
    """Returns the index of the span that starts closest to `at_s`. `spans` must be sorted and not empty."""
    right = bisect_left(spans, at_s, key=lambda span: span.at_s)
    around = [index for index in (right - 1, right) if 0 <= index < len(spans)]
    return min(around, key=lambda index: abs(spans[index].at_s - at_s))


def _move(
    rng: Random, companion: Companion, span: Span, anchor: Span, at_s: float, window: Window
) -> tuple[Span, Span]:
    """Moves `span` to the anchor's time `at_s`. Returns the moved span and the anchor, which may have been extended."""
    begin_s = window.clamp(at_s + rng.uniform(*companion.lag_s))
    lasts_s = rng.uniform(*companion.lasts_s) if companion.lasts_s else span.until_s - span.at_s
    end_s = window.clamp(begin_s + lasts_s)
    if companion.outlasts_s:
        end_s = max(begin_s, window.clamp(anchor.until_s + rng.uniform(*companion.outlasts_s)))
    until_s = end_s + rng.uniform(*companion.outlasted_s) if companion.outlasted_s else anchor.until_s
    variant = rng.choice(companion.variants) if companion.variants else span.fault.variant
    moved_span = Span(begin_s, end_s, Inject(companion.kind, variant))
    return moved_span, replace(anchor, until_s=window.clamp(max(anchor.until_s, until_s)))


@dataclass(frozen=True)
class Window:
    """The part of a run in which faults may be active."""

    begin_s: float
    end_s: float

    @property
    def seconds(self) -> float:
        return self.end_s - self.begin_s

    def clamp(self, at_s: float) -> float:
        return min(max(at_s, self.begin_s), self.end_s)
