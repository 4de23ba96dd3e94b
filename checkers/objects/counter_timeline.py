"""Lists the returns of a counter's history, each with the actions that are open then, for counter_search.py.

An action is *certain* if it completed, and *open* between its invocation and its return. Each open certain action has
a bit, which is reused after its return, so that a set of such actions is a small integer. Indeterminate additions never
return, and are only counted by amount. A *position* is an index into the returns.
"""

from __future__ import annotations

from bisect import insort
from collections.abc import Iterator, Sequence
from typing import NamedTuple, TypeAlias, cast

import msgspec

from raftstorm.checkers.models import Action

Amounts: TypeAlias = tuple[int, ...]
"""A multiset of amounts, sorted."""


class Return(NamedTuple):
    """The return of a certain action, with everything that is open at that moment."""

    action: Action
    bit: int
    """The bit that stands for the action while it is open."""
    adds: Sequence[tuple[int, Action]]
    """The other open certain additions with their bits, in order of return."""
    reads: Sequence[tuple[int, Action]]
    """The open certain reads with their bits, including the action itself if it is a read."""
    supply: tuple[int, ...]
    """The number of indeterminate additions invoked so far, for each of `Timeline.amounts`."""
    first_overlapping: int
    """The position of the first return after the action's invocation."""


class PathLink(msgspec.Struct, gc=False):
    """One link in a *path*, which lists a linearization backwards: some additions, and then an action."""

    previous: PathLink | None
    position: int
    """The position of the return at which the step was taken."""
    action: Action
    open_adds: int = 0
    """The bit set of the open additions."""
    indeterminate: Amounts = ()


def amount_of(add: Action) -> int:
    return cast(int, add.call.input)


class Timeline:
    """The returns of a history, in order."""

    def __init__(self, actions: Sequence[Action]) -> None:
        self._indeterminate = sorted(
            (a for a in actions if not a.certain and a.call.f == "add" and amount_of(a)), key=lambda a: a.invoked
        )
        self.amounts = sorted({amount_of(add) for add in self._indeterminate}, key=abs, reverse=True)
        """The distinct amounts of the indeterminate additions, largest magnitude first."""
        self._index_of_amount = {amount: index for index, amount in enumerate(self.amounts)}
        self.returns = list(self._returns([action for action in actions if action.certain]))

    def _returns(self, certain: Sequence[Action]) -> Iterator[Return]:
        events = [(action.invoked, action) for action in (*certain, *self._indeterminate)]
        events += [(action.returned, action) for action in certain]
        events.sort(key=lambda event: event[0])
        supply = (0,) * len(self.amounts)
        open_actions: list[tuple[int, Action]] = []  # with their bits, in order of return
        first_return: dict[int, int] = {}  # by the index of an open action's invocation
        bits_in_use = position = 0
        for index, action in events:
            if not action.certain:
                supply = self.plus(supply, (amount_of(action),))
            elif index == action.invoked:
                lowest_free_bit = ~bits_in_use & (bits_in_use + 1)
                bits_in_use |= lowest_free_bit
                insort(open_actions, (lowest_free_bit, action), key=lambda entry: entry[1].returned)
                first_return[index] = position
            else:
                reads = [(bit, other) for bit, other in open_actions if other.call.f == "read"]
                own_bit, _ = open_actions.pop(0)  # the list is in order of return, so this is `action`
                adds = [(bit, other) for bit, other in open_actions if other.call.f == "add"]
                yield Return(action, own_bit, adds, reads, supply, first_return.pop(action.invoked))
                bits_in_use &= ~own_bit
                position += 1

    def plus(self, counts: tuple[int, ...], amounts: Amounts) -> tuple[int, ...]:
        """Adds a multiset of amounts to a tuple that has a count for each of `self.amounts`."""
        more = list(counts)
        for amount in amounts:
            more[self._index_of_amount[amount]] += 1
        return tuple(more)

    def unused_amounts(self, event: Return, used: tuple[int, ...]) -> list[tuple[int, int]]:
        """Returns (amount, count) for the indeterminate additions that have been invoked but not used."""
        counts = zip(self.amounts, event.supply, used, strict=True)
        return [(amount, invoked - taken) for amount, invoked, taken in counts if invoked > taken]

    def linearization(self, path: PathLink | None) -> list[Action]:
        """Converts a path to a linearization, using the indeterminate additions in order of invocation."""
        steps = []
        while path is not None:
            steps.append(path)
            path = path.previous
        unused: dict[int, list[Action]] = {}
        for add in reversed(self._indeterminate):
            unused.setdefault(amount_of(add), []).append(add)
        order: list[Action] = []
        for step in reversed(steps):
            order += [add for bit, add in self.returns[step.position].adds if bit & step.open_adds]
            order += [unused[amount].pop() for amount in step.indeterminate]
            order.append(step.action)
        return order
