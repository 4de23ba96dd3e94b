"""Classifies and describes a minimal register counterexample.

An old value seen on only one node is a stale read rather than a lost write, because that node may just be lagging.

| kind | meaning |
|---|---|
| read-of-never-written-value | the value had not been written |
| read-of-failed-write | only failed operations had tried to write the value |
| read-from-future | the first write of the value was invoked after the read returned |
| cas-conflict | two compare-and-sets replaced the same value |
| cas-circle | compare-and-sets replaced each other's values in a cycle |
| cas-refused-match | a compare-and-set reported a mismatch, but the register held the expected value |
| stale-read | an old value was read after it had been overwritten |
| lost-write | stale reads on several nodes (or processes), and the newer value never reappears |
| stale-cas | a compare-and-set replaced a value that had been overwritten |
| not-linearizable | anything else |
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import pairwise
from typing import Any, Final

from raftstorm.checkers.counterexample import MAX_DESCRIBED, Case, Description, at_most, join_and, join_limited
from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting import operation_text as fmt
from raftstorm.checkers.history import Operation
from raftstorm.checkers.linearizability.actions import (
    APPEND,
    CAS,
    IMPOSSIBLE,
    READ,
    READ_ONLY,
    REFUSED,
    Action,
    Value,
    all_required_values,
    has_appends,
    required_values,
)
from raftstorm.checkers.linearizability.live_values import UNOBSERVED
from raftstorm.checkers.linearizability.prefix_states import PrefixStates
from raftstorm.checkers.linearizability.shrink import Counterexample
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.operation import PUTS
from raftstorm.checkers.verdict import Anomaly

REGISTER: Final = "register"
"""The `model` in the details of these anomalies."""


def explain(
    counterexample: Counterexample, operations: Sequence[Operation], all_actions: Sequence[Action], initial: Any
) -> Anomaly:
    """Builds the anomaly for one key. `all_actions` holds the actions of all `operations`."""
    case = _Case(counterexample, operations, all_actions, initial)
    return case.to_anomaly(case.describe(), "possible_writes", known=case.known(), model=REGISTER, initial=initial)


def is_self_contained(anomaly: Anomaly) -> bool:
    """Returns True for a register's counterexample that needs no read other than those that it lists."""
    return anomaly.details.get("model") == REGISTER and anomaly.details["known"] is None


@dataclass(frozen=True)
class _Case(Case[Action]):
    counterexample: Counterexample
    all_actions: Sequence[Action]
    initial: Any

    def known(self) -> dict[str, Any] | None:
        known = self.counterexample.known
        if known is None:
            return None
        situations = [
            {
                **({} if each.held == UNOBSERVED else {"held": self._as_recorded(each.held)}),
                "happened": sorted(each.happened),
                "perhaps": sorted(each.perhaps),
            }
            for each in known.states
        ]
        return {"event": known.event, "situations": situations}

    def _as_recorded(self, value: Value) -> Any:
        """Converts a canonical value back to its recorded form, if the counterexample observes it."""
        return next(
            (fmt.observed_value(self.op(action)) for action in self.core if value in required_values(action)), value
        )

    def describe(self) -> Description:
        if self.counterexample.known is not None:
            return self._from_known(self.counterexample.known)
        if refusals := [action for action in self.core if action.kind == REFUSED]:
            return self._refusal(refusals[-1]) if self.counterexample.minimal else self._generic()
        if len(self.core) == 1:
            return self._single_operation(self.core[0])
        if all(action.kind == CAS for action in self.core):
            return self._compare_and_sets()
        return self._stale_value() or self._generic()

    def _from_known(self, known: PrefixStates) -> Description:
        """Describes the counterexample using only facts that hold in every possible prior state of the register."""
        held = {each.held for each in known.states}
        excluded = list(dict.fromkeys(value for a in self.core for value in required_values(a) if value not in held))
        latest = self._seen_instead(known.event, excluded)
        facts = f"given all responses up to {self._time(known.event)}, "
        seen = f" ({fmt.past_perfect(latest[0])})" if latest else ""
        facts += f"{self._excluded_values(excluded)}{seen}; " if excluded else ""
        happened = frozenset.intersection(*(each.happened for each in known.states))
        effects = [fmt.noun_phrase(self.by_index[at]) for at in sorted(happened)]
        facts += f"{join_limited(effects)} had taken effect; " if effects else ""
        parts = join_limited([fmt.with_interval(self.op(action)) for action in self.core])
        these = "this operation" if len(self.core) == 1 else "these operations"
        text = f"{facts}from that state, no valid order exists for {these}: {parts}"
        return "not-linearizable", text, latest

    def _excluded_values(self, excluded: Sequence[Value]) -> str:
        parts = [fmt.value(self._as_recorded(value)) for value in excluded]
        return (
            f"{parts[0]} cannot have been the value"
            if len(parts) == 1
            else f"none of {', '.join(parts[:MAX_DESCRIBED])} can have been the value"
        )

    def _seen_instead(self, event: int, excluded: Sequence[Value]) -> Sequence[Operation]:
        """Returns the latest operation completed before `event` that wrote or observed a different value."""
        others = [a for a in self.all_actions if a.returned < event and a.kind != APPEND and a.value not in excluded]
        return [self.op(max(others, key=lambda action: action.invoked))] if excluded and others else []

    def _time(self, event: int) -> str:
        events = (each for op in self.operations for each in (op.invoke, op.completion) if each is not None)
        return next(fmt.seconds(each.time) for each in events if each.index == event)

    def _refusal(self, refusal: Action) -> Description:
        """The rest of a minimal counterexample has valid orders, so none of them has room for the refusal."""
        op = self.op(refusal)
        text = f"{fmt.noun_phrase(op)} was refused {fmt.interval(op)}, though the register held "
        text += f"{fmt.value(op.value[0])}{self._if_initial(refusal.expected)} all that time"
        if others := [fmt.with_interval(self.op(action)) for action in self.core if action is not refusal]:
            text += f", given {join_limited(others)}"
        return "cas-refused-match", text, ()

    def _single_operation(self, action: Action) -> Description:
        op = self.op(action)
        if action.kind == IMPOSSIBLE:
            text = f"{fmt.noun_phrase(op)} reported a mismatch {_completed_at(op)}, but saw {fmt.value(op.value[0])}"
            return "cas-refused-match", text, ()
        if not required_values(action):
            return self._generic()
        value = required_values(action)[0]
        writers = self._writers(value)
        if self._appended:
            text = f"{fmt.past_tense(op)}, which the operations invoked by then cannot have produced"
            return "read-of-never-written-value", text + self._initial_hint(action, value), ()
        if writers and writers[0].invoked < action.returned:
            return self._generic()
        return self._never_written(action, value, writers)

    def _never_written(self, action: Action, value: Value, writers: Sequence[Operation]) -> Description:
        """Describes a read of a value that had not been written. Any `writers` were invoked after it."""
        op = self.op(action)
        sent = [each for each in self.operations if each.invoked < action.returned]
        failed = [each for each in sent if each.outcome is EventType.FAIL and _would_write(each, value)]
        if failed:
            text = f"{fmt.past_tense(op)}, but {fmt.noun_phrase(failed[0])}, which "
            text += f"was sent {fmt.when(failed[0])}, certainly failed"
            return "read-of-failed-write", text, failed[:1]
        hint = self._initial_hint(action, value)
        if writers:
            text = f"{fmt.past_tense(op)}, before {fmt.sent(writers[0])}, the first write of that value"
            return "read-from-future", text + hint, writers[:1]
        text = f"{fmt.past_tense(op)}, but no operation had written {fmt.value(fmt.observed_value(op))} by then"
        return "read-of-never-written-value", text + hint, ()

    @cached_property
    def _appended(self) -> bool:
        return has_appends(self.all_actions)

    def _initial_hint(self, action: Action, value: Value) -> str:
        """Suggests --initial if no operation had completed before the value was observed."""
        fits = isinstance(value, str) or not isinstance(self.initial, str)
        if not fits or any(each.certain and each.returned < action.invoked for each in self.all_actions):
            return ""
        return f" (if that is the initial value, use --initial {fmt.argument(fmt.observed_value(self.op(action)))})"

    def _writers(self, value: Value) -> list[Operation]:
        """Returns the operations that may have written the value, in invocation order."""
        return [self.op(a) for a in self.all_actions if a.kind not in READ_ONLY and a.value == value]

    def _compare_and_sets(self) -> Description:
        parts = [fmt.with_interval(self.op(action)) for action in self.core]
        expected = {action.expected for action in self.core}
        if len(expected) == 1:
            shown = fmt.value(self.op(self.core[0]).value[0])
            times = at_most(self._times(self.core[0].expected))
            text = f"{join_and(parts)} all succeeded, though the register held {shown} {times}"
            text += f" from {self._cut_time} on" if self._cut_time else ""
            return "cas-conflict", text.replace(" all ", " both ") if len(parts) == 2 else text, ()
        if expected == {action.value for action in self.core} and self.counterexample.cut is None:
            return "cas-circle", f"{join_and(parts)} all succeeded, each replacing the value that another wrote", ()
        return self._generic()

    def _times(self, value: Value) -> int:
        """Returns an upper bound on the number of writes of the value."""
        if self.counterexample.cut is None:
            return len(self._writers(value)) + (value == canonical(self.initial))
        return 1 + sum(action.value == value for action in (*self.core, *self.counterexample.context))

    @cached_property
    def _cut_time(self) -> str:
        """The formatted time at which the start of the history was cut off, or an empty string if it was not."""
        cut = self.counterexample.cut
        return "" if cut is None else fmt.seconds(self.by_index[cut].invoke.time)

    def _stale_value(self) -> Description | None:
        """Describes a sequence of operations whose last one observed an overwritten value."""
        last = max(self.core, key=lambda action: action.invoked)
        rest = sorted((a for a in self.core if a is not last), key=lambda action: -action.returned)
        old = required_values(last)
        if not old or not rest or rest[0].returned > last.invoked or rest[0].value == old[0]:
            return None
        if any(one.invoked < other.returned for one, other in pairwise(rest)):
            return None
        written = self._written_before_cut(old[0])
        text = f"{fmt.past_tense(self.op(last))}{'' if written else self._if_initial(old[0])}, after "
        text += f"{fmt.past_perfect(self.op(rest[0]))}"
        for newer, older in pairwise(rest[:MAX_DESCRIBED]):
            begun = fmt.at(self.op(newer).invoke.time)
            text += f"; that was invoked {begun}, after {fmt.past_perfect(self.op(older))}"
        text += f"; and {len(rest) - MAX_DESCRIBED} more before that" if len(rest) > MAX_DESCRIBED else ""
        if written:
            text += f"; the last write of that value before, {fmt.noun_phrase(written[0])}, "
            text += fmt.acknowledgement(written[0])
        elif self._cut_time and self._appended:
            text += f"; no operation open at {self._cut_time} or invoked later can have restored it"
        return self._stale_kind(last, old[0], {action.value for action in rest}), text, written

    def _written_before_cut(self, value: Value) -> Sequence[Operation]:
        """Returns the last write of the value that completed before the start of the retained suffix."""
        cut = self.counterexample.cut
        if cut is None or self._appended:
            return ()
        return sorted((op for op in self._writers(value) if op.returned < cut), key=lambda op: -op.returned)[:1]

    def _if_initial(self, value: Value) -> str:
        return " (the initial value)" if value == canonical(self.initial) else ""

    def _stale_kind(self, last: Action, old: Value, newer: Collection[Value]) -> str:
        if last.kind == CAS:
            return "stale-cas"
        since = [a for a in self.all_actions if a.certain and a.returned >= last.returned]
        showed_old = [a for a in since if old in required_values(a)]
        if len({self._server(a) for a in showed_old}) == 1:
            return "stale-read"
        written = {a.value for a in self.all_actions if a.kind != READ and a.returned < showed_old[-1].invoked}
        other_values = written - {old}
        later = [a for a in since if a.returned > showed_old[-1].returned]
        reappeared = not other_values.isdisjoint(all_required_values(later))
        return "lost-write" if not reappeared and self._was_replaced(old, newer) else "stale-read"

    def _was_replaced(self, old: Value, newer: Collection[Value]) -> bool:
        """Returns False if the writes overlapped. The value that stayed may then simply be the later one."""
        shown = (a.returned for a in self.all_actions if a.certain and old in (a.value, *required_values(a)))
        since = -1 if old == canonical(self.initial) else min(shown)
        updates = (a for a in self.all_actions if a.kind != READ and a.value in newer and a.value != old)
        return any(a.invoked > since or old in required_values(a) for a in updates)

    def _server(self, action: Action) -> object:
        """Returns the node that responded, or the process if nodes are not recorded."""
        op = self.op(action)
        return op.node or op.process

    def _generic(self) -> Description:
        parts = [fmt.with_interval(self.op(action)) for action in self.core]
        whatever = f"whatever the value was at {self._cut_time}, " if self._cut_time else ""
        return "not-linearizable", f"{whatever}these operations have no valid order: {join_limited(parts)}", ()


def _completed_at(op: Operation) -> str:
    return fmt.at((op.completion or op.invoke).time)


def _would_write(op: Operation, value: Value) -> bool:
    if op.f in (*PUTS, "append"):
        return canonical(op.value) == value
    return op.f == "cas" and canonical(op.value[1]) == value
