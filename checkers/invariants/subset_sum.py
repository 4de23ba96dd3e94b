"""Finds transfers that add up to a change of balances: a bounded search for a multi-dimensional subset sum.

Transfers in flight during a read are few. Indeterminate ones remain candidates forever and may number thousands, so the
previous read's solution is kept and adjusted. These are tried in order: the transfers in flight alone; small subsets of
them plus one indeterminate transfer, looked up by its effect; each recent indeterminate transfer with those in flight;
and finally a complete search.

The complete search picks the unexplained account with the fewest candidates and branches over the transfers that touch
it, starting with those that leave the least to explain.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import combinations, islice
from typing import Final, NamedTuple

MAX_STEPS: Final = 20_000
"""The step limit for searching all transfers."""
IN_FLIGHT_STEPS: Final = 2_000
"""The step limit for searching the transfers in flight."""
NEAR_STEPS: Final = 300
"""The step limit for searching the transfers in flight plus one recent indeterminate transfer."""
MAX_RECENT: Final = 100
MAX_SUBSETS: Final = 500
"""Choices of transfers in flight for which an indeterminate one is looked up."""

Balances = dict[str, int]
"""Amounts by account, omitting zeros."""


class Undecided(Exception):
    """Raised when the subset-sum search reaches its step limit without a result."""


class Change(NamedTuple):
    name: int
    source: str
    target: str
    amount: int

    def add_to(self, balances: Balances) -> None:
        _move(balances, self.source, -self.amount)
        _move(balances, self.target, self.amount)

    def take_from(self, balances: Balances) -> None:
        _move(balances, self.source, self.amount)
        _move(balances, self.target, -self.amount)

    def gain(self, left: Balances) -> int:
        """Returns how much the unexplained amount grows if this transfer is subtracted from `left`."""
        source, target = left.get(self.source, 0), left.get(self.target, 0)
        return abs(source + self.amount) - abs(source) + abs(target - self.amount) - abs(target)

    def undone(self) -> Change:
        return Change(self.name, self.target, self.source, self.amount)


def _move(balances: Balances, account: str, amount: int) -> None:
    now = balances.get(account, 0) + amount
    if now:
        balances[account] = now
    else:
        balances.pop(account, None)


class IndeterminateTransfers:
    """The indeterminate transfers invoked so far, and which of them are assumed to have happened."""

    def __init__(self) -> None:
        self.sum: Balances = {}
        """The combined effect of the transfers assumed to have happened."""
        self._flips: dict[int, Change] = {}
        """The effect of toggling the assumption about each transfer."""
        self._by_effect: dict[tuple[str, str, int], dict[int, None]] = defaultdict(dict)

    def __len__(self) -> int:
        return len(self._flips)

    def add(self, change: Change) -> None:
        self._flips[change.name] = change
        self._by_effect[change[1:]][change.name] = None

    def flip(self, name: int) -> None:
        change = self._flips.pop(name)
        del self._by_effect[change[1:]][name]
        change.add_to(self.sum)
        self.add(change.undone())

    def explain(self, left: Balances, in_flight: Sequence[Change]) -> bool:
        """Returns whether some in-flight and indeterminate transfers add up to the remaining amount `left`.

        The indeterminate transfers used are then assumed to have happened. Raises Undecided at the step limit.
        """
        names = self._near(left, in_flight)
        if names is None:
            chosen = find_subset(left, [*in_flight, *self._flips.values()], MAX_STEPS)
            names = None if chosen is None else [name for name in chosen if name in self._flips]
        for name in names or ():
            self.flip(name)
        return names is not None

    def _near(self, left: Balances, in_flight: Sequence[Change]) -> list[int] | None:
        """Looks for a solution that changes the assumed outcome of at most one indeterminate transfer."""
        if _has_subset(left, in_flight, IN_FLIGHT_STEPS):
            return []
        for chosen in islice(_subsets(in_flight), MAX_SUBSETS):
            names = self._one(_without(left, chosen))
            if names is not None:
                return names
        for flip in islice(reversed(self._flips.values()), MAX_RECENT):
            if _has_subset(_without(left, [flip]), in_flight, NEAR_STEPS):
                return [flip.name]
        return None

    def _one(self, left: Balances) -> list[int] | None:
        """Returns the indeterminate transfer with exactly this effect, or an empty list if none is needed."""
        if not left:
            return []
        if len(left) != 2:
            return None
        (source, lost), (target, amount) = sorted(left.items(), key=lambda item: item[1])
        same = self._by_effect.get((source, target, amount)) if lost == -amount else None
        return [next(iter(same))] if same else None


def _subsets(changes: Sequence[Change]) -> Iterator[tuple[Change, ...]]:
    """Yields all subsets, smallest first."""
    for size in range(len(changes) + 1):
        yield from combinations(changes, size)


def _has_subset(left: Balances, changes: Sequence[Change], steps: int) -> bool:
    """Returns True if a subset that adds up to the remaining amount `left` is found within the step limit."""
    try:
        return find_subset(left, changes, steps) is not None
    except Undecided:
        return False


def _without(left: Balances, changes: Sequence[Change]) -> Balances:
    rest = dict(left)
    for change in changes:
        change.take_from(rest)
    return rest


def find_subset(left: Balances, changes: Sequence[Change], steps: int = MAX_STEPS) -> frozenset[int] | None:
    """Returns the names of balance changes that add up to the remaining amount `left`, or None.

    Raises Undecided at the step limit.
    """
    left = dict(left)
    chosen: list[int] = []

    def search(changes: Sequence[Change]) -> bool:
        nonlocal steps
        if not left:
            return True
        steps -= len(changes) + 1
        if steps < 0:
            raise Undecided
        touching = sorted(_fewest(left, changes), key=lambda change: change.gain(left))
        for position, change in enumerate(touching):
            tried = {one.name for one in touching[: position + 1]}
            change.take_from(left)
            chosen.append(change.name)
            if search([one for one in changes if one.name not in tried]):
                return True
            chosen.pop()
            change.add_to(left)
        return False

    return frozenset(chosen) if search(changes) else None


def _fewest(left: Balances, changes: Sequence[Change]) -> list[Change]:
    """Picks the unexplained account that the fewest balance changes affect, and returns those changes."""
    touching: dict[str, list[Change]] = {account: [] for account in left}
    for change in changes:
        if change.source in touching:
            touching[change.source].append(change)
        if change.target in touching:
            touching[change.target].append(change)
    return min(touching.values(), key=len)
