"""Computes bounds on when each distinct element of a queue or stack was added and removed.

An element is added between `added_from` and `added_by`, and removed between `taken_from` and `taken_by`. Moment m is
just after event m, so it lies within an operation exactly if invoked <= m < returned. The element is certainly present
while added_by <= m < taken_from. These normalizations preserve the verdict:

- Elements that no certain operation mentions are dropped.
- An addition precedes its removal, so `added_by` <= `taken_by` and `taken_from` >= `added_from`.
- A weakened removal (shrink.py) has no deadline, since never happening equals happening last. Of several, the first
  invoked is used. If an indeterminate removal may have taken the same element, NotApplicable is raised.
- An element without a known removal is `lost`: it stays, or an indeterminate removal took it.

A drain is a loop of dequeues that ends by finding the queue empty. Each step gets the drain's whole interval, and their
order is enforced by tightening bounds: the empty step begins no earlier than any of the removals, and in a FIFO queue
all bounds are made monotonic along the drain. Any ordering that passes through a drain then follows from the bounds
alone. An indeterminate drain is any number of indeterminate dequeues; a weakened one is a set of weakened dequeues.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from raftstorm.checkers.counterexample import NotApplicable, Violation
from raftstorm.checkers.formatting import operation_text as fmt
from raftstorm.checkers.models import UNKNOWN, Action
from raftstorm.checkers.models.queues_and_stacks import ADDS, DRAIN, drop_unobserved, known_elements, observes_absence
from raftstorm.checkers.operations.canonical_json import from_canonical

NEVER: Final = 1 << 80
"""A moment after all others."""


class Lifetime:
    __slots__ = ("add", "added_by", "added_from", "causes", "element", "rank", "take", "taken_by", "taken_from")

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
        self.causes: Sequence[Action] = ()
        """The other actions that tightened this element's bounds."""

    @property
    def lost(self) -> bool:
        return self.take is None

    def taken(self, take: Action, begin: int, end: int) -> None:
        self.take, self.taken_from, self.taken_by = take, max(begin, self.added_from), end
        self.added_by = min(self.added_by, end)

    def mark_never_removed(self) -> None:
        """Marks the element as never removed."""
        self.take, self.taken_from = None, NEVER

    def actions(self) -> list[Action]:
        return [self.add] if self.take is None else [self.add, self.take]


class EmptyObservation:
    """An observation of an empty container, at a `moment` to be chosen in [begin, end)."""

    __slots__ = ("action", "begin", "end", "moment")

    def __init__(self, action: Action, begin: int, end: int) -> None:
        self.action, self.begin, self.end = action, begin, end
        self.moment = begin

    @property
    def due(self) -> int:
        """The deadline for removing the elements added before this observation."""
        return self.moment + 1


class Lifetimes:
    """The lifetimes of all elements.

    `violation` is set if the lifetimes alone prove one. Raises NotApplicable if an element is added more than once.
    """

    def __init__(self, actions: Sequence[Action], *, ordered_drains: bool = False) -> None:
        actions = drop_unobserved(actions)
        self._ordered_drains = ordered_drains
        self.by_element: dict[object, Lifetime] = {}
        self.empties: list[EmptyObservation] = []
        self.unknown_takes = [a for a in actions if a.call.output is UNKNOWN]
        self.violation: Violation[Action] | None = None
        self._add(actions)
        self._take(actions)
        for at, take in enumerate(self.unknown_takes):
            if take.call.f == DRAIN:
                self.unknown_takes[at:] = [take] * sum(lifetime.lost for lifetime in self)
                break

    def __iter__(self) -> Iterator[Lifetime]:
        return iter(self.by_element.values())

    def _add(self, actions: Sequence[Action]) -> None:
        adds = [action for action in actions if action.call.f in ADDS]
        if len({add.call.input for add in adds}) < len(adds):
            self._reject_repeats(adds, actions)
        self.by_element = {add.call.input: Lifetime(add) for add in adds}

    def _reject_repeats(self, adds: Sequence[Action], actions: Sequence[Action]) -> None:
        """Raises NotApplicable for repeated elements, unless there is a violation regardless of the pairing."""
        first: dict[object, Action] = {}
        twice = {add.call.input for add in adds if first.setdefault(add.call.input, add) is not add}
        self.violation = _find_unadded(first, actions)
        if self.violation is None:
            shown = fmt.value(from_canonical(min(twice, key=repr)))
            raise NotApplicable(f"{shown} may have been added more than once")

    def _take(self, actions: Sequence[Action]) -> None:
        self.violation = self.violation or _find_unadded(
            {element: lifetime.add for element, lifetime in self.by_element.items()}, actions
        )
        for action in actions:
            if self.violation is not None:
                return
            if action.call.f in ADDS:
                continue
            for element in known_elements(action.call):
                self._taken(element, action, action.invoked, action.returned if action.certain else NEVER)
            if action.certain and observes_absence(action.call):
                drained = [self.by_element[element] for element in known_elements(action.call)]
                if self._ordered_drains:
                    self.violation = self.violation or _order_drained(action, drained)
                begin = max([action.invoked, *(lifetime.added_from for lifetime in drained)])
                self.empties.append(EmptyObservation(action, begin, action.returned))

    def _taken(self, element: object, action: Action, begin: int, end: int) -> None:
        lifetime = self.by_element.get(element)
        if lifetime is None:
            return
        if not action.certain and any(element not in (take.call.input or ()) for take in self.unknown_takes):  # type: ignore[operator]
            raise NotApplicable("two indeterminate removals may have taken the same element")
        if lifetime.take is not None and lifetime.take.certain and action.certain:
            self.violation = Violation([lifetime.take, action])
        elif lifetime.take is None or action.certain:
            lifetime.taken(action, begin, end)


def _find_unadded(first: Mapping[object, Action], actions: Sequence[Action]) -> Violation[Action] | None:
    """Finds the removal of an element that had not been added."""
    for action in actions:
        if action.certain and action.call.f not in ADDS:
            for element in known_elements(action.call):
                add = first.get(element)
                if add is None or add.invoked > action.returned:
                    return Violation([action])
    return None


def _order_drained(drain: Action, drained: Sequence[Lifetime]) -> Violation[Action] | None:
    """Tightens the bounds of a drain's elements, which were added and removed in the order listed."""
    if not drained:
        return None
    latest, earliest = drained[0], drained[-1]
    for rank, lifetime in enumerate(drained):
        lifetime.rank = rank
        if lifetime.added_from >= latest.added_from:
            latest = lifetime
        elif lifetime.added_by <= latest.added_from:
            return Violation([lifetime.add, latest.add, drain])
        else:
            lifetime.added_from, lifetime.taken_from, lifetime.causes = (
                latest.added_from,
                latest.taken_from,
                (latest.add,),
            )
    for lifetime in reversed(drained):
        if lifetime.added_by <= earliest.added_by:
            earliest = lifetime
        else:
            lifetime.added_by, lifetime.causes = earliest.added_by, (*lifetime.causes, earliest.add)
    return None
