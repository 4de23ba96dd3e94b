"""Classifies and describes a minimal counterexample for a queue, stack, set, lock or counter.

| kind | meaning |
|---|---|
| element-from-nowhere | an element was returned but never added |
| element-of-failed-add | only failed operations had tried to add it |
| element-from-future | it was returned before its first addition was invoked |
| taken-twice | it was removed more often than it was added |
| seen-twice | a read of a set contains it twice |
| overtaken | it was dequeued before an element that was enqueued earlier |
| lost-element | a FIFO queue skipped it, or a set lookup missed it |
| taken-from-below | it was popped while another element was above it |
| not-empty | a container was found empty while it held an element |
| held-twice | a lock was acquired while it was held |
| foreign-release | a lock was released by a process that did not hold it |
| token-did-not-grow | a fencing token did not exceed an earlier one |
| not-linearizable | anything else |
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final, cast

from raftstorm.checkers.checker import Budget, OutOfTime
from raftstorm.checkers.counterexample import (
    MAX_DESCRIBED,
    Case,
    Counterexample,
    Description,
    HasInvocation,
    Linearizable,
    at_most,
    join_and,
    join_limited,
)
from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting import operation_text as fmt
from raftstorm.checkers.formatting.operation_text import argument, at, value
from raftstorm.checkers.history import Operation
from raftstorm.checkers.models import Action, Model
from raftstorm.checkers.models.model import Value, argument_of, initial_actions, read_actions
from raftstorm.checkers.models.queues_and_stacks import (
    ADDS,
    Container,
    found_empty,
    known_elements,
    observes_absence,
)
from raftstorm.checkers.models.sets import duplicate_element
from raftstorm.checkers.objects.algorithm_selection import decide
from raftstorm.checkers.operations.canonical_json import canonical, from_canonical
from raftstorm.checkers.operations.operation import REMOVALS
from raftstorm.checkers.verdict import Anomaly

MAX_BUDGET_CHECKS: Final = 20
"""The maximum number of budget checks spent on verifying a hint."""


def explain(
    model: Model, counterexample: Counterexample[Action], operations: Sequence[Operation], *, has_initial: bool = False
) -> Anomaly:
    """Builds the anomaly for one object. `has_initial` is True if an initial value was given."""
    case = _Case(counterexample, operations, model, has_initial)
    return case.to_anomaly(case.describe(), "possible")


@dataclass
class _ElementHistory:
    """The addition and removal of one element within the counterexample."""

    element: Value
    add: Action | None = None
    take: Action | None = None


@dataclass(frozen=True)
class _Case(Case[Action]):
    model: Model
    has_initial: bool

    def op(self, action: HasInvocation) -> Operation:
        operation = super().op(action)
        return fmt.with_sorted_set(operation) if self.model.name == "set" else operation

    def describe(self) -> Description:
        patterns = (
            self._shown_twice,
            self._single_operation,
            self._already_removed,
            self._removed_twice,
            self._not_empty,
            self._pair,
            self._missed,
            self._lock_conflict,
            self._too_few_releases,
        )
        return next((described for pattern in patterns if (described := pattern())), None) or self._generic()

    def _single_operation(self) -> Description | None:
        """Describes a single operation that returned an element that had not been added."""
        if len(self.core) > 1:
            return None
        op = self.op(self.core[0])
        for element in _needed(self.core[0]):
            adds = [o for o in self.operations if o.f in (*ADDS, "add") and argument_of(o) == element]
            failed = [add for add in adds if add.outcome is EventType.FAIL and add.invoked < op.returned]
            possible = [add for add in adds if add.outcome is not EventType.FAIL]
            if possible and possible[0].invoked < op.returned:
                continue
            if failed:
                text = f"{fmt.past_tense(op)}, but {fmt.sent(failed[0])} and certainly failed"
                return "element-of-failed-add", text, failed[:1]
            if possible:
                text = f"{fmt.past_tense(op)}, before {fmt.sent(possible[0])}"
                return "element-from-future", text + self._initial_hint(op), possible[:1]
            text = (
                f"{fmt.past_tense(op)}, but no operation {'had' if adds else 'ever'} added {_format_element(element)}"
            )
            return "element-from-nowhere", (f"{text} by then" if adds else text) + self._initial_hint(op), ()
        return None

    def _initial_hint(self, op: Operation) -> str:
        return "" if self.has_initial else hint(self.model, op, self.operations)

    def _shown_twice(self) -> Description | None:
        element = duplicate_element(self.core[0].call)
        if element is None:
            return None
        return (
            "seen-twice",
            f"{fmt.past_tense(self.op(self.core[0]))}, though a set can contain {_format_element(element)} only once",
            (),
        )

    def _already_removed(self) -> Description | None:
        """Describes the removal of an element that was already removed in the omitted start of the history."""
        cut, taken = self.counterexample.cut, known_elements(self.core[0].call)
        if cut is None or len(self.core) > 1 or len(taken) != 1 or self.core[0].call.f in ADDS:
            return None
        ended = [op for op in self.operations if op.outcome is EventType.OK and op.returned < cut and op.f not in ADDS]
        others = [op for op in ended if canonical(op.value) == taken[0]]
        sent = [op for op in self.operations if op.outcome is not EventType.FAIL and op.invoked < self.core[0].returned]
        times = sum(op.f in ADDS and argument_of(op) == taken[0] for op in sent)
        if not 0 < times <= len(others):
            return None
        described = join_and([fmt.past_tense(op) for op in (*others[:MAX_DESCRIBED], self.op(self.core[0]))])
        return "taken-twice", f"{described}, though it was added {at_most(times)}", others

    def _removed_twice(self) -> Description | None:
        if len(self.core) < 2 or any(action.call.f in ADDS for action in self.core):
            return None
        taken = Counter(element for action in self.core for element in set(known_elements(action.call)))
        added = Counter(action.call.input for action in self.counterexample.context if action.call.f in ADDS)
        for element, times in taken.items():
            if added[element] < times == len(self.core):
                described = join_and([fmt.past_tense(self.op(action)) for action in self.core])
                subject = _format_element(element) if len(taken) > 1 else "it"
                return "taken-twice", f"{described}, though {subject} was added {at_most(added[element])}", ()
        return None

    def _visits(self) -> list[_ElementHistory]:
        visits: dict[Value, _ElementHistory] = {}
        for action in (*self.core, *self.counterexample.context):
            for element in known_elements(action.call):
                visit = visits.setdefault(element, _ElementHistory(element))
                if action.call.f in ADDS:
                    visit.add = visit.add or action
                else:
                    visit.take = visit.take or action
        return list(visits.values())

    def _not_empty(self) -> Description | None:
        """Describes an empty response, or an incomplete drain, while an element was present."""
        empty = next((action for action in self.core if observes_absence(action.call)), None)
        if empty is None:
            return None
        visits = [visit for visit in self._visits() if visit.add in self.core]
        visits = [visit for visit in visits if visit.element not in known_elements(empty.call)]
        described = {empty.invoked, *(each.invoked for visit in visits for each in (visit.add, visit.take) if each)}
        if not visits or not all(action.invoked in described for action in self.core):
            return None
        inside = "; ".join(self._inside(visit) for visit in visits[:MAX_DESCRIBED])
        also = self._outside(*(visit.take for visit in visits))
        what = "an element" if found_empty(empty.call) else "other elements"
        return "not-empty", f"{fmt.with_interval(self.op(empty))}, though it held {what}: {inside}", also

    def _inside(self, visit: _ElementHistory) -> str:
        assert visit.add is not None
        text = fmt.past_perfect(self.op(visit.add))
        if visit.take is None:
            return f"{text}, and no operation is known to have removed it"
        return f"{text}, and {fmt.sent(self.op(visit.take))}"

    def _pair(self) -> Description | None:
        visits = [visit for visit in self._visits() if visit.add is not None]
        if len(visits) != 2 or self.model.name not in ("fifo-queue", "stack"):
            return None
        first, second = sorted(visits, key=lambda visit: cast(Action, visit.add).returned)
        assert first.add is not None
        assert second.add is not None
        if self.model.name == "stack":
            return self._from_below(first, second)
        if second.take is None or first.add.returned > second.add.invoked:
            return None
        order = f"though {fmt.past_perfect(self.op(first.add))}, before {fmt.sent(self.op(second.add))}"
        described = fmt.past_tense(self.op(second.take))
        if first.take is second.take:
            return "overtaken", f"{described}, {order}", self._outside(second.add)
        if first.take is None:
            text = f"{described}, and no known dequeue returned {_format_element(first.element)} before, {order}"
            return "lost-element", text, ()
        removal = self.op(first.take)
        text = f"{described}, before {fmt.sent(removal)} (it {_format_response(removal)}), {order}"
        return "overtaken", text, self._outside(first.take, second.add)

    def _from_below(self, below: _ElementHistory, above: _ElementHistory) -> Description | None:
        if below.take is None or below.add is None or above.add is None or below.add.returned > above.add.invoked:
            return None
        if above.add.returned > below.take.invoked:
            return None
        gone = f"and {fmt.sent(self.op(above.take))}" if above.take else "and no known pop returned it"
        order = f"{fmt.past_perfect(self.op(below.add))}, before {fmt.sent(self.op(above.add))}"
        text = (
            f"{fmt.past_tense(self.op(below.take))}, while {_format_element(above.element)} was on top of it: {order}; "
            f"that had been acknowledged before the pop was sent, {gone}"
        )
        return "taken-from-below", text, self._outside(above.take, below.add)

    def _outside(self, *actions: Action | None) -> list[Operation]:
        return [self.op(action) for action in actions if action is not None and action not in self.core]

    def _missed(self) -> Description | None:
        """Describes a set lookup that missed an element added earlier."""
        adds = [action for action in self.core if action.call.f == "add"]
        if self.model.name != "set" or len(self.core) != 2 or len(adds) != 1:
            return None
        lookup = next(action for action in self.core if action is not adds[0])
        if not self.model.observes(lookup.call):  # it is an update that reports a change
            return None
        if adds[0].returned > lookup.invoked or _saw(lookup, adds[0].call.input):
            return None
        without = "" if lookup.call.f == "contains" else f" without {_format_element(adds[0].call.input)}"
        return (
            "lost-element",
            f"{fmt.past_tense(self.op(lookup))}{without}, after {fmt.past_perfect(self.op(adds[0]))}",
            (),
        )

    def _lock_conflict(self) -> Description | None:
        """Describes two lock operations that conflict regardless of earlier ones."""
        if len(self.core) != 2 or self.core[0].call.f != "acquire":
            return None
        first, second = map(self.op, self.core)
        if second.f == "release":
            text = f"{fmt.past_tense(second)}, though it was held since {fmt.past_tense(first)}"
            return ("foreign-release", text, ()) if first.returned < second.invoked else None
        if second.f != "acquire":
            return None
        tokens = first.value, second.value
        if self.model.name == "fenced-mutex" and first.returned < second.invoked and tokens[0] >= tokens[1]:
            return "token-did-not-grow", f"{fmt.past_tense(second)}, after {fmt.past_tense(first)}", ()
        text = f"{fmt.with_interval(first)} and {fmt.with_interval(second)}, with no possible release in between"
        return "held-twice", text, ()

    def _too_few_releases(self) -> Description | None:
        """Describes a chain of acquires together with the releases that may separate them."""
        if len(self.core) < 3 or any(action.call.f != "acquire" for action in self.core):
            return None
        acquires = [*map(self.op, self.core)]
        start, end = min(op.invoked for op in acquires), max(op.returned for op in acquires)
        possible = (op for op in self.operations if op.f == "release" and op.outcome is not EventType.FAIL)
        releases = [op for op in possible if op.invoked < end and op.returned > start]
        chain = sorted([*acquires, *releases], key=lambda op: op.invoked)
        shown = "; ".join(map(fmt.with_interval, chain[-MAX_DESCRIBED:]))
        ending = ", ending with" if len(chain) > MAX_DESCRIBED else ""
        between = f"{len(releases)} possible {'release' if len(releases) == 1 else 'releases'}"
        text = f"{len(acquires)} acquires with {between} between them have no valid order{ending}: {shown}"
        return "not-linearizable", text, releases

    def _generic(self) -> Description:
        described = [fmt.with_interval(self.op(action)) for action in self.core]
        if len(described) == 1:
            notes = self._initial_hint(self.op(self.core[0])) + self._contents_at_cut()
            text = f"{described[0]}, which no valid order allows{notes}"
            return "not-linearizable", text, ()
        return (
            "not-linearizable",
            f"these operations have no valid order: {join_limited(described)}{self._contents_at_cut()}",
            (),
        )

    def _contents_at_cut(self) -> str:
        """Describes the object's possible contents at the point where the start of the history was cut off, if
        it was.
        """
        cut = self.counterexample.cut
        if cut is None or (self.model.name not in ("counter", "set") and not isinstance(self.model, Container)):
            return ""
        moment = at(self.by_index[cut].invoke.time)
        if not isinstance(self.model, Container):
            return f" (whatever the {self.model.name} held {moment})"
        left = [
            _format_element(a.call.input) for a in self.counterexample.context if a.call.f in ADDS and a.invoked < cut
        ]
        return f" ({f'of these, only {join_and(left)}' if left else 'none of these'} can have been present {moment})"


def _needed(action: Action) -> Sequence[Value]:
    """Returns elements that must have been added before the action."""
    call = action.call
    if call.f == "contains" and call.output:
        return (call.input,)
    if call.f == "read" and isinstance(call.output, frozenset):
        return tuple(call.output)
    return () if call.f in ADDS else known_elements(call)


def _saw(lookup: Action, element: Value) -> bool:
    if lookup.call.f == "contains":
        return lookup.call.output is True or lookup.call.input != element
    return isinstance(lookup.call.output, frozenset) and element in lookup.call.output


def _format_element(element: Value) -> str:
    return value(from_canonical(element))


def _format_response(op: Operation) -> str:
    return f"returned {value(op.value)}" if op.outcome is EventType.OK else "got no response"


# Suggests an --initial value when an operation observed something that was never added.
#
# The hint is given only if that value makes the history up to the operation linearizable.


def hint(model: Model, op: Operation, operations: Sequence[Operation]) -> str:
    """Returns a sentence that suggests an --initial value for `op`, or an empty string.

    `operations` are all operations on the object.
    """
    before = [other for other in operations if other.invoked < op.returned]
    value = _guess_initial(model, op, before)
    if value is None or not _explains(model, value, before, op):
        return ""
    return f" (if that is the initial value, use --initial {argument(value)})"


def _guess_initial(model: Model, op: Operation, before: Sequence[Operation]) -> Any:
    """Guesses the initial value from one operation."""
    if op.f == "release":
        return op.process if model.name.endswith("mutex") and model.name != "fenced-mutex" else None
    if model.name == "counter":
        return op.value
    if model.name == "multi-register":
        return {key: value for f, key, value in op.value if f in ("r", "read") and value is not None} or None
    sent = {canonical(other.invoke.value) for other in before if other.f in (*ADDS, "add")}
    return [
        element for element in _returned_elements(op) if element is not None and canonical(element) not in sent
    ] or None


def _returned_elements(op: Operation) -> Sequence[Any]:
    """Returns the elements in the response of a container or set operation."""
    if op.f in REMOVALS:
        return [op.value]
    if op.f == "contains":
        return [op.value[0]]
    return op.value if op.f in ("read", "drain") else []


def _explains(model: Model, value: Any, before: Sequence[Operation], op: Operation) -> bool:
    checks = iter(range(MAX_BUDGET_CHECKS))
    budget = Budget(seconds_left=lambda: float(next(checks, None) is not None))
    known = [action for action in read_actions(model, before) if not action.certain or action.returned <= op.returned]
    try:
        actions = initial_actions(model, value) + known
        return isinstance(decide(model, actions, budget).outcome, Linearizable)
    except (OutOfTime, ValueError):
        return False
