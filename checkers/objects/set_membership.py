"""Decides linearizability of sets in O(n log n), if each element is added at most once.

1. One element, added and removed at most once. There are five cases: neither happens, one does, or both do in either
   order. Lookups that found the element (`present`) lie between the add and the remove, and the `missing` ones outside.

   If the add is last, it takes effect at the latest invocation among itself, the remove and the `missing` lookups.
   That must precede its own return and those of the `present` lookups. If the remove is last, the add is as late and
   the remove as early as the `present` lookups allow, which is best for the `missing` ones.

2. Full reads of a grow-only set. Sorted by size, each read must be a subset of the next, and each add lies just before
   the first read that contains it. This gives a sequence of groups, which is valid if no action returns before one in
   an earlier group is invoked.

3. Full reads mixed with removes or lookups. A read counts as a lookup of every element. A violation for one element
   under case 1 is a violation of the whole, but finding none proves nothing.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import pairwise
from typing import Final, cast

from raftstorm.checkers.counterexample import Linearizable, NotApplicable, Outcome, Violation
from raftstorm.checkers.history import PENDING
from raftstorm.checkers.models import Action
from raftstorm.checkers.models.model import Call
from raftstorm.checkers.models.sets import CHANGED, duplicate_element

NAME: Final = "elements one by one, or reads by size; log-linear"


MAX_PAIRS: Final = 1 << 18
"""The maximum number of (read, element) pairs examined in case 3."""


def decide(actions: Sequence[Action]) -> Outcome[Action]:
    """Decides linearizability, or raises NotApplicable if this algorithm does not apply."""
    outcome = _decide_without_conditions(actions)
    if isinstance(outcome, Linearizable) and any(action.call.output == CHANGED for action in actions):
        raise NotApplicable("an update reports that it changed the set")
    return outcome


def _decide_without_conditions(actions: Sequence[Action]) -> Outcome[Action]:
    if any(action.call.f == "read" for action in actions):
        twice = next((action for action in actions if duplicate_element(action.call) is not None), None)
        return Violation([twice]) if twice is not None else _snapshots(actions)
    if len({action.call.input for action in actions}) > 1:
        raise NotApplicable("the history was not split by element")
    return _one_element(actions)


def _once_at_most(actions: Sequence[Action], f: str) -> Action | None:
    found = [action for action in actions if action.call.f == f]
    if len(found) > 1:
        past = "added" if f == "add" else "removed"
        raise NotApplicable(f"an element may have been {past} more than once")
    return found[0] if found else None


def _one_element(actions: Sequence[Action]) -> Outcome[Action]:
    add, remove = _once_at_most(actions, "add"), _once_at_most(actions, "remove")
    present = [action for action in actions if action.call.f == "contains" and action.call.output]
    missing = [action for action in actions if action.call.f == "contains" and not action.call.output]
    candidates: list[list[tuple[int, int, Action]] | None] = []
    if add is None or not add.certain:
        candidates.append(_never_present(remove, present, missing))
    if add is not None:
        if remove is None or not remove.certain:
            candidates.append(_add_last(add, None, present, missing))
        if remove is not None:
            candidates += _add_last(add, remove, present, missing), _remove_last(add, remove, present, missing)
    for timed in candidates:
        if timed is not None:
            timed.sort(key=lambda each: each[:2])
            return Linearizable([action for _, _, action in timed])
    return Violation(actions)


Timed = list[tuple[int, int, Action]]
"""Actions, each with its moment and a tie-breaking rank."""


def _never_present(remove: Action | None, present: Sequence[Action], missing: Sequence[Action]) -> Timed | None:
    if present:
        return None
    alone = [remove] if remove is not None and remove.certain else []
    return [(action.invoked, 0, action) for action in [*missing, *alone]]


def _add_last(add: Action, remove: Action | None, present: Sequence[Action], missing: Sequence[Action]) -> Timed | None:
    before = [*missing, *([remove] if remove is not None else [])]
    moment = max(action.invoked for action in [add, *before])
    if moment >= min(action.returned for action in [add, *present]):
        return None
    return [
        *((action.invoked, 0, action) for action in before),
        (moment, 1, add),
        *((max(action.invoked, moment), 2, action) for action in present),
    ]


def _remove_last(add: Action, remove: Action, present: Sequence[Action], missing: Sequence[Action]) -> Timed | None:
    added = min(action.returned for action in [add, *present]) - 1
    removed = max(action.invoked for action in [remove, *present])
    if added < add.invoked or removed >= remove.returned or add.invoked >= remove.returned:
        return None
    if removed < added:
        added = removed = min(added, remove.returned - 1)
    late = [action for action in missing if action.invoked > added]
    if any(action.returned <= removed for action in late):
        return None
    return [
        *((action.invoked, 0, action) for action in missing if action.invoked <= added),
        (added, 1, add),
        *((max(action.invoked, added), 2, action) for action in present),
        (removed, 3, remove),
        *((max(action.invoked, removed), 4, action) for action in late),
    ]


def _snapshots(actions: Sequence[Action]) -> Outcome[Action]:
    if any(action.call.f in ("remove", "contains") for action in actions):
        violation = _single_element_violation(actions)
        if violation is not None:
            return violation
        raise NotApplicable("full reads are mixed with removes or lookups")
    adds: dict[object, Action] = {}
    for action in actions:
        if action.call.f == "add" and adds.setdefault(action.call.input, action) is not action:
            raise NotApplicable("an element may have been added more than once")
    reads = [action for action in actions if action.call.f == "read"]
    reads.sort(key=lambda read: (len(_elements(read)), read.invoked))
    for smaller, larger in pairwise(reads):
        if not _elements(smaller) <= _elements(larger):
            return Violation([smaller, larger])
    if reads and not _elements(reads[-1]) <= adds.keys():
        return Violation([next(read for read in reads if not _elements(read) <= adds.keys())])
    return _in_groups(_groups(adds, reads))


def _single_element_violation(actions: Sequence[Action]) -> Violation[Action] | None:
    """Finds a violation that involves only one element."""
    reads = [action for action in actions if action.call.f == "read"]
    changes: dict[object, list[Action]] = {element: [] for read in reads for element in _elements(read)}
    lookups: dict[object, list[Action]] = {}
    for action in actions:
        if action.call.f != "read":
            (lookups if action.call.f == "contains" else changes).setdefault(action.call.input, []).append(action)
    if len(changes) * len(reads) > MAX_PAIRS:
        return None
    for element, updates in changes.items():
        seen = [*lookups.get(element, ()), *(_as_lookup(read, element) for read in reads)]
        if _is_invalid([*updates, *seen]):
            blamed = {action.invoked for action in [*updates, *_minimal_lookups(updates, seen)]}
            return Violation([action for action in actions if action.invoked in blamed])
    return None


def _as_lookup(read: Action, element: object) -> Action:
    call = Call("contains", element, element in _elements(read))
    return Action(call, read.certain, read.invoked, read.returned)


def _is_invalid(of_one_element: Sequence[Action]) -> bool:
    try:
        return isinstance(_one_element(of_one_element), Violation)
    except NotApplicable:
        return False


def _minimal_lookups(updates: Sequence[Action], lookups: list[Action]) -> Sequence[Action]:
    """Returns a minimal subset of the lookups that is still invalid with the element's updates."""
    size = len(lookups)
    while size > 1:
        size, at = (size + 1) // 2, 0
        while at < len(lookups):
            fewer = lookups[:at] + lookups[at + size :]
            if _is_invalid([*updates, *fewer]):
                lookups = fewer
            else:
                at += size
    return lookups


def _elements(read: Action) -> frozenset[object]:
    return cast("frozenset[object]", read.call.output)


def _groups(adds: dict[object, Action], reads: Iterable[Action]) -> list[list[Action]]:
    """Returns alternating groups of adds and of the reads that first contain them."""
    left = dict(adds)
    groups: list[list[Action]] = [[]]
    for read in reads:
        new = [left.pop(element) for element in _elements(read) if element in left]
        if new or len(groups) == 1:
            groups += new, [read]
        else:
            groups[-1].append(read)
    groups.append([action for action in left.values() if action.certain])
    return groups


def _in_groups(groups: Sequence[Sequence[Action]]) -> Outcome[Action]:
    latest: Action | None = None
    reads: list[Action] = []
    for group in groups:
        for action in group:
            if latest is not None and action.returned < latest.invoked and action.returned < PENDING:
                return Violation([action, latest, *_between(reads, action, latest)])
        reads += [action for action in group if action.call.f == "read"]
        latest = max([*group, *([latest] if latest is not None else [])], key=lambda a: a.invoked, default=None)
    return Linearizable([action for group in groups for action in sorted(group, key=lambda a: a.invoked)])


def _between(reads: Iterable[Action], later: Action, earlier: Action) -> list[Action]:
    """Returns a read that orders two adds by containing only the earlier one."""
    if later.call.f == earlier.call.f == "add":
        return [next(r for r in reads if earlier.call.input in _elements(r) and later.call.input not in _elements(r))]
    return []
