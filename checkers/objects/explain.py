"""Contradictions in words.

A shrunk contradiction (shrink.py) is examined as a person would: was something taken out that nobody had put in? Did
one element overtake another? Was something inside when somebody found nothing? If nothing of that applies, the
description is general: these operations, at these times, cannot be put in any order.

| kind | what happened |
|---|---|
| element-from-nowhere | nobody ever added what was taken or seen |
| element-of-failed-add | only operations that certainly failed would have added it |
| element-from-future | it was taken or seen before its first addition was sent |
| taken-twice | it was taken more often than it was added |
| seen-twice | a read of a set shows an element more than once |
| overtaken | FIFO: an element was dequeued before one that had been enqueued before it |
| lost-element | FIFO: a later element was dequeued, an earlier one never; set: one that had been added was missed |
| taken-from-below | LIFO: an element was popped while another was on top of it |
| not-empty | somebody found nothing, though something was inside the whole time |
| held-twice | a lock was acquired while somebody held it |
| foreign-release | a lock was released by another process than the one that had acquired it |
| token-did-not-grow | a lock was acquired with a token that is not above an earlier one |
| not-linearizable | anything else |
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from typing import cast

from raftstorm.checkers.canonical import canonical, from_canonical
from raftstorm.checkers.contradiction import MOST_TOLD, Case, Story, at_most, listed, together
from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import Operation
from raftstorm.checkers.linearizability.words import at, value
from raftstorm.checkers.models import Action, Model
from raftstorm.checkers.models.containers import ADDS, Container, asks_for_absence, found_empty, mentioned
from raftstorm.checkers.models.model import Value
from raftstorm.checkers.models.sets import shown_twice
from raftstorm.checkers.objects import words
from raftstorm.checkers.objects.beginnings import hint
from raftstorm.checkers.objects.shrink import Shrunk
from raftstorm.checkers.verdict import Anomaly


def explain(model: Model, shrunk: Shrunk, operations: Sequence[Operation], *, begun: bool = False) -> Anomaly:
    """The anomaly of one object.

    `operations` of the anomaly are those that contradict each other, each needed; `details` has `minimal` (False if it
    took too long to be sure), `also_told_of` (further operations that the text mentions), `possible` (operations that
    would explain what was seen if their times permitted it) and `cut` (the event before which everything was left out,
    or null). `begun`: the object's initial value was given."""
    case = _Case(shrunk, operations, model, begun)
    kind, text, also = case.tell()
    return Anomaly(
        kind=kind,
        text=text,
        operations=[action.invoked for action in shrunk.core],
        key=operations[0].key,
        details={
            "minimal": shrunk.minimal,
            "also_told_of": [op.invoked for op in also],
            "possible": [action.invoked for action in shrunk.context[:MOST_TOLD]],
            "cut": shrunk.cut,
        },
    )


@dataclass
class _Visit:
    """What is known of one element: the operations that added and took it, as far as they matter here."""

    element: Value
    add: Action | None = None
    take: Action | None = None


@dataclass(frozen=True)
class _Case(Case[Action]):
    shrunk: Shrunk
    model: Model
    begun: bool

    def tell(self) -> Story:
        stories = (
            self._shown_twice,
            self._alone,
            self._gone,
            self._too_often,
            self._not_empty,
            self._pair,
            self._missed,
            self._held,
        )
        return next((told for story in stories if (told := story())), None) or self._anything()

    def _alone(self) -> Story | None:
        """A single action that nothing explains: its element had not been added."""
        if len(self.core) > 1:
            return None
        op = self.op(self.core[0])
        for element in _needed(self.core[0]):
            adds = [o for o in self.operations if o.f in (*ADDS, "add") and canonical(words.asked(o)) == element]
            failed = [add for add in adds if add.outcome is EventType.FAIL and add.invoked < op.returned]
            possible = [add for add in adds if add.outcome is not EventType.FAIL]
            if possible and possible[0].invoked < op.returned:
                continue
            if failed:
                text = f"{words.did(op)}, but {words.sent(failed[0])} and certainly failed"
                return "element-of-failed-add", text, failed[:1]
            if possible:
                text = f"{words.did(op)}, before {words.sent(possible[0])}"
                return "element-from-future", text + self._perhaps_begun(op), possible[:1]
            text = f"{words.did(op)}, but nobody {'had' if adds else 'ever'} added {_shown(element)}"
            return "element-from-nowhere", text + " by then" * bool(adds) + self._perhaps_begun(op), ()
        return None

    def _perhaps_begun(self, op: Operation) -> str:
        return "" if self.begun else hint(self.model, op, self.operations)

    def _shown_twice(self) -> Story | None:
        element = shown_twice(self.core[0].call)
        if element is None:
            return None
        return "seen-twice", f"{words.did(self.op(self.core[0]))}, though a set has {_shown(element)} once at most", ()

    def _gone(self) -> Story | None:
        """A taking of an element that others had taken out before the cut."""
        cut, taken = self.shrunk.cut, mentioned(self.core[0].call)
        if cut is None or len(self.core) > 1 or len(taken) != 1 or self.core[0].call.f in ADDS:
            return None
        ended = [op for op in self.operations if op.outcome is EventType.OK and op.returned < cut and op.f not in ADDS]
        others = [op for op in ended if canonical(op.value) == taken[0]]
        sent = [op for op in self.operations if op.outcome is not EventType.FAIL and op.invoked < self.core[0].returned]
        times = sum(op.f in ADDS and canonical(words.asked(op)) == taken[0] for op in sent)
        if not 0 < times <= len(others):
            return None
        told = together([words.did(op) for op in (*others[:MOST_TOLD], self.op(self.core[0]))])
        return "taken-twice", f"{told}, though it was added {at_most(times)}", others

    def _too_often(self) -> Story | None:
        if len(self.core) < 2 or any(action.call.f in ADDS for action in self.core):
            return None
        taken = Counter(element for action in self.core for element in set(mentioned(action.call)))
        added = Counter(action.call.input for action in self.shrunk.context if action.call.f in ADDS)
        for element, times in taken.items():
            if added[element] < times == len(self.core):
                told = together([words.did(self.op(action)) for action in self.core])
                subject = _shown(element) if len(taken) > 1 else "it"
                return "taken-twice", f"{told}, though {subject} was added {at_most(added[element])}", ()
        return None

    def _visits(self) -> list[_Visit]:
        visits: dict[Value, _Visit] = {}
        for action in (*self.core, *self.shrunk.context):
            for element in mentioned(action.call):
                visit = visits.setdefault(element, _Visit(element))
                if action.call.f in ADDS:
                    visit.add = visit.add or action
                else:
                    visit.take = visit.take or action
        return list(visits.values())

    def _not_empty(self) -> Story | None:
        """Somebody found it empty, or drained only part of it, and another element of the core had been added and was
        inside."""
        empty = next((action for action in self.core if asks_for_absence(action.call)), None)
        if empty is None:
            return None
        visits = [visit for visit in self._visits() if visit.add in self.core]
        visits = [visit for visit in visits if visit.element not in mentioned(empty.call)]
        told = {empty.invoked, *(each.invoked for visit in visits for each in (visit.add, visit.take) if each)}
        if not visits or not all(action.invoked in told for action in self.core):
            return None
        inside = "; ".join(self._inside(visit) for visit in visits[:MOST_TOLD])
        also = self._outside(*(visit.take for visit in visits))
        what = "something" if found_empty(empty.call) else "more"
        return "not-empty", f"{words.between(self.op(empty))}, though there was {what} inside: {inside}", also

    def _inside(self, visit: _Visit) -> str:
        assert visit.add is not None
        text = words.had_been(self.op(visit.add))
        if visit.take is None:
            return f"{text}, and nobody is known to have taken it out"
        return f"{text}, and {words.sent(self.op(visit.take))}"

    def _pair(self) -> Story | None:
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
        order = f"though {words.had_been(self.op(first.add))}, before {words.sent(self.op(second.add))}"
        told = words.did(self.op(second.take))
        if first.take is second.take:
            return "overtaken", f"{told}, {order}", self._outside(second.add)
        if first.take is None:
            text = f"{told}, and nobody is known to have dequeued {_shown(first.element)} before, {order}"
            return "lost-element", text, ()
        text = f"{told}, before {words.sent(self.op(first.take))} (it {_answer(self.op(first.take))}), {order}"
        return "overtaken", text, self._outside(first.take, second.add)

    def _from_below(self, below: _Visit, above: _Visit) -> Story | None:
        if below.take is None or below.add is None or above.add is None or below.add.returned > above.add.invoked:
            return None
        if above.add.returned > below.take.invoked:
            return None
        gone = f"and {words.sent(self.op(above.take))}" if above.take else "and nobody is known to have popped it"
        order = f"{words.had_been(self.op(below.add))}, before {words.sent(self.op(above.add))}"
        text = (
            f"{words.did(self.op(below.take))}, while {_shown(above.element)} was on top of it: {order}; "
            f"that had been acknowledged before the pop was sent, {gone}"
        )
        return "taken-from-below", text, self._outside(above.take, below.add)

    def _outside(self, *actions: Action | None) -> list[Operation]:
        return [self.op(action) for action in actions if action is not None and action not in self.core]

    def _missed(self) -> Story | None:
        """For a set: an element that had been added, and was not there."""
        adds = [action for action in self.core if action.call.f == "add"]
        if self.model.name != "set" or len(self.core) != 2 or len(adds) != 1:
            return None
        look = next(action for action in self.core if action is not adds[0])
        if adds[0].returned > look.invoked or _saw(look, adds[0].call.input):
            return None
        without = "" if look.call.f == "contains" else f" without {_shown(adds[0].call.input)}"
        return "lost-element", f"{words.did(self.op(look))}{without}, after {words.had_been(self.op(adds[0]))}", ()

    def _held(self) -> Story | None:
        """For a lock: two operations that contradict each other, whatever came before."""
        if len(self.core) != 2 or self.core[0].call.f != "acquire":
            return None
        first, second = map(self.op, self.core)
        if second.f == "release":
            text = f"{words.did(second)}, though it was held since {words.did(first)}"
            return ("foreign-release", text, ()) if first.returned < second.invoked else None
        if second.f != "acquire":
            return None
        tokens = first.value, second.value
        if self.model.name == "fenced-mutex" and first.returned < second.invoked and tokens[0] >= tokens[1]:
            return "token-did-not-grow", f"{words.did(second)}, after {words.did(first)}", ()
        text = f"{words.between(first)} and {words.between(second)}, and nobody can have released it in between"
        return "held-twice", text, ()

    def _anything(self) -> Story:
        told = [words.between(self.op(action)) for action in self.core]
        if len(told) == 1:
            text = f"nothing explains that {told[0]}{self._perhaps_begun(self.op(self.core[0]))}{self._inside_before()}"
            return "not-linearizable", text, ()
        return "not-linearizable", f"no order explains these together: {listed(told)}{self._inside_before()}", ()

    def _inside_before(self) -> str:
        """The object's possible content, if its beginning was cut off."""
        cut = self.shrunk.cut
        if cut is None or (self.model.name not in ("counter", "set") and not isinstance(self.model, Container)):
            return ""
        moment = at(self.by_index[cut].invoke.time)
        if not isinstance(self.model, Container):
            return f" (whatever the {self.model.name} held {moment})"
        left = [_shown(a.call.input) for a in self.shrunk.context if a.call.f in ADDS and a.invoked < cut]
        return f" ({f'of these, only {together(left)}' if left else 'none of these'} can have been inside {moment})"


def _needed(action: Action) -> Sequence[Value]:
    """Elements that must have been added before the action."""
    call = action.call
    if call.f == "contains" and call.output:
        return (call.input,)
    if call.f == "read" and isinstance(call.output, frozenset):
        return tuple(call.output)
    return () if call.f in ADDS else mentioned(call)


def _saw(look: Action, element: Value) -> bool:
    if look.call.f == "contains":
        return look.call.output is True or look.call.input != element
    return isinstance(look.call.output, frozenset) and element in look.call.output


def _shown(element: Value) -> str:
    return value(from_canonical(element))


def _answer(op: Operation) -> str:
    return f"answered {value(op.value)}" if op.outcome is EventType.OK else "had no answer"
