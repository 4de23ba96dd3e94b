"""The lives of a container's elements: when each was put in, and when it was taken out, as far as is known.

Queues and stacks whose elements are all different can be looked at element by element: an element lives from one
moment between `added_from` and `added_by` to one between `taken_from` and `taken_by`. Moments are counted in event
indexes; moment m is right after event m, so it is between an invocation i and a return r
exactly if i <= m < r, and what is done by r is done before r. In between, at moments m with
added_by <= m < taken_from, the element is certainly inside.

What is settled here, for every algorithm, and why it changes nothing:

- Elements that no certain operation mentions are left out (checkers/models/containers.py).
- An addition was before the element's taking: `added_by` is at most `taken_by`, `taken_from` at least `added_from`.
  So an unknown addition of an element that is known to have been taken has an end.
- A weakened taking (shrink.py) may have happened at any later time or never: never is as good as after everything
  else, so it happened and has no end. Of several, the first invoked can do what the others can.
  Where an unknown taking may have taken the same element: OutOfReach.
- Elements that nobody is known to have taken (`lost`) have no `taken_from`. An unknown taking may have taken them, or
  they are there to the end.

A drain is a loop of dequeues that ends by finding the queue empty. Each step gets the drain's whole interval, and their
order is enforced by tightening bounds: the empty step begins no earlier than any of the removals, and in a FIFO queue
all bounds are made monotonic along the drain. Any ordering that passes through a drain then follows from the bounds
alone. An indeterminate drain is any number of indeterminate dequeues; a weakened one is a set of weakened dequeues.

Where an element may have been added more than once, nobody knows which one was taken: OutOfReach.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from raftstorm.checkers.canonical import from_canonical
from raftstorm.checkers.linearizability import words
from raftstorm.checkers.models import UNKNOWN, Action
from raftstorm.checkers.models.containers import ADDS, DRAIN, asks_for_absence, mentioned, noticed
from raftstorm.checkers.objects.outcome import Contradiction, OutOfReach

NEVER: Final = 1 << 80
"""A moment after all others."""


class Life:
    __slots__ = ("add", "added_by", "added_from", "because", "element", "rank", "take", "taken_by", "taken_from")

    def __init__(self, add: Action) -> None:
        self.element = add.call.input
        self.add = add
        self.added_from = add.invoked
        self.added_by = add.returned if add.certain else NEVER
        self.take: Action | None = None
        self.taken_from = NEVER
        self.taken_by = NEVER
        self.rank = 0
        """The element's position in the drain that removed it."""
        self.because: Sequence[Action] = ()
        """Why `taken_by` is what it is, where that is not what `take` says."""

    @property
    def lost(self) -> bool:
        return self.take is None

    def taken(self, take: Action, begin: int, end: int) -> None:
        self.take, self.taken_from, self.taken_by = take, max(begin, self.added_from), end
        self.added_by = min(self.added_by, end)

    def stays(self) -> None:
        """It was never taken."""
        self.take, self.taken_from = None, NEVER

    def actions(self) -> list[Action]:
        return [self.add] if self.take is None else [self.add, self.take]


class Empty:
    """Somebody found nothing inside, at a `moment` with begin <= moment < end, which has to be chosen."""

    __slots__ = ("action", "begin", "end", "moment")

    def __init__(self, action: Action, begin: int, end: int) -> None:
        self.action, self.begin, self.end = action, begin, end
        self.moment = begin

    @property
    def due(self) -> int:
        """What has to be gone at the moment is due by then."""
        return self.moment + 1


class Lives:
    """Raises OutOfReach. `wrong`: a contradiction that is seen at once."""

    def __init__(self, actions: Sequence[Action], *, ordered_drains: bool = False) -> None:
        actions = noticed(actions)
        self._ordered_drains = ordered_drains
        self.by_element: dict[object, Life] = {}
        self.empties: list[Empty] = []
        self.unknown_takes = [a for a in actions if a.call.output is UNKNOWN]
        self.wrong: Contradiction | None = None
        self._add(actions)
        self._take(actions)
        for at, take in enumerate(self.unknown_takes):
            if take.call.f == DRAIN:
                self.unknown_takes[at:] = [take] * sum(life.lost for life in self)
                break

    def __iter__(self) -> Iterator[Life]:
        return iter(self.by_element.values())

    def _add(self, actions: Sequence[Action]) -> None:
        adds = [action for action in actions if action.call.f in ADDS]
        if len({add.call.input for add in adds}) < len(adds):
            self._refuse(adds, actions)
        self.by_element = {add.call.input: Life(add) for add in adds}

    def _refuse(self, adds: Sequence[Action], actions: Sequence[Action]) -> None:
        """Elements that may have been added more than once, unless something is wrong whichever was taken."""
        first: dict[object, Action] = {}
        twice = {add.call.input for add in adds if first.setdefault(add.call.input, add) is not add}
        self.wrong = _from_nowhere(first, actions)
        if self.wrong is None:
            shown = words.value(from_canonical(min(twice, key=repr)))
            raise OutOfReach(f"{shown} may have been added more than once")

    def _take(self, actions: Sequence[Action]) -> None:
        self.wrong = self.wrong or _from_nowhere(
            {element: life.add for element, life in self.by_element.items()}, actions
        )
        for action in actions:
            if self.wrong is not None:
                return
            if action.call.f in ADDS:
                continue
            for element in mentioned(action.call):
                self._taken(element, action, action.invoked, action.returned if action.certain else NEVER)
            if action.certain and asks_for_absence(action.call):
                drained = [self.by_element[element] for element in mentioned(action.call)]
                if self._ordered_drains:
                    self.wrong = self.wrong or _order_drained(action, drained)
                begin = max([action.invoked, *(life.added_from for life in drained)])
                self.empties.append(Empty(action, begin, action.returned))

    def _taken(self, element: object, action: Action, begin: int, end: int) -> None:
        life = self.by_element.get(element)
        if life is None:
            return
        if not action.certain and any(element not in (take.call.input or ()) for take in self.unknown_takes):  # type: ignore[operator]
            raise OutOfReach("an unknown taking may have taken what another may have")
        if life.take is not None and life.take.certain and action.certain:
            self.wrong = Contradiction([life.take, action])
        elif life.take is None or action.certain:
            life.taken(action, begin, end)


def _from_nowhere(first: Mapping[object, Action], actions: Sequence[Action]) -> Contradiction | None:
    """Something was taken before its first addition began, or was never added."""
    for action in actions:
        if action.certain and action.call.f not in ADDS:
            for element in mentioned(action.call):
                add = first.get(element)
                if add is None or add.invoked > action.returned:
                    return Contradiction([action])
    return None


def _order_drained(drain: Action, drained: Sequence[Life]) -> Contradiction | None:
    """Tightens the bounds of a drain's elements, which were added and removed in the order listed."""
    if not drained:
        return None
    latest, earliest = drained[0], drained[-1]
    for rank, life in enumerate(drained):
        life.rank = rank
        if life.added_from >= latest.added_from:
            latest = life
        elif life.added_by <= latest.added_from:
            return Contradiction([life.add, latest.add, drain])
        else:
            life.added_from, life.taken_from, life.because = latest.added_from, latest.taken_from, (latest.add,)
    for life in reversed(drained):
        if life.added_by <= earliest.added_by:
            earliest = life
        else:
            life.added_by, life.because = earliest.added_by, (*life.because, earliest.add)
    return None
