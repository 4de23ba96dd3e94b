"""What happened in a run, as a script: the faults that took effect, with what they hit, and the operations.

A fault is replayed from the completion of its begin, when it was proven to hold, to the invocation of its end. One that
waits for a number of effects is replayed from the invocation of its begin, since it will wait again. Faults that never
took effect are left out. A fault that was never ended, or only by the final healing, lasts to the end of the main
phase.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any

from raftstorm.checkers.events import LOAD, NOTE, Event, EventType
from raftstorm.checkers.history import History
from raftstorm.harness import plugins
from raftstorm.harness.client import Invocation
from raftstorm.harness.errors import BadInput
from raftstorm.harness.generator.base import NS
from raftstorm.harness.nemesis.commands import Load, Note
from raftstorm.harness.nemesis.exact import WAITING
from raftstorm.harness.nemesis.fault import FaultKind
from raftstorm.harness.script.timeline import Script, ScriptedFault, TimedCommand

Roles = Callable[[int], Mapping[str, str]]
"""Each node's role at a time (ns), in the words of a schedule (nemesis/exact.py). Empty if nobody led."""


def script_from_history(
    history: History,
    *,
    begins_ns: int,
    ends_ns: int,
    operations: bool = False,
    roles: Roles = lambda time_ns: {},
) -> Script:
    """`begins_ns`, `ends_ns`: of the main phase; later operations (final reads) are left out. `roles`: faults hit the
    nodes with the same roles, not the same nodes. Raises BadInput for a kind of fault that is not installed, or a begin
    that does not say what it hit."""
    faults = sorted(_faults(history, begins_ns, ends_ns, roles), key=lambda fault: fault.at_s)
    played = tuple(_operations(history, begins_ns, ends_ns)) if operations else ()
    return Script(tuple(faults), played, tuple(_said(history, begins_ns, ends_ns)))


def _said(history: History, begins_ns: int, ends_ns: int) -> Iterator[TimedCommand]:
    for event in history.nemesis:
        if event.f in (LOAD, NOTE) and event.fault is None and begins_ns <= event.time < ends_ns:
            command = Load(event.value["per_second"]) if event.f == LOAD else Note(event.value["text"])
            yield TimedCommand((event.time - begins_ns) / NS, command)


def _faults(history: History, begins_ns: int, ends_ns: int, roles: Roles) -> Iterator[ScriptedFault]:
    asked = {
        str(event.fault): event.time
        for event in history.nemesis
        if event.fault is not None and event.type is EventType.INVOKE and _action(event) == "begin"
    }
    ended = {
        str(event.fault): event.time
        for event in reversed(history.nemesis)
        if event.fault is not None and event.type is EventType.INVOKE and _action(event) == "end"
    }
    for event in history.nemesis:
        begun = event.fault is not None and event.type is EventType.OK and _action(event) == "begin"
        if begun and begins_ns <= event.time < ends_ns:
            until_ns = min(ended.get(str(event.fault), ends_ns), ends_ns)
            times = asked.get(str(event.fault), event.time), event.time, max(until_ns, event.time + 1)
            names = roles(asked.get(str(event.fault), event.time))
            yield _fault(event, names, *(max(time - begins_ns, 0) for time in times))


def _fault(event: Event, names: Mapping[str, str], asked_ns: int, held_ns: int, until_ns: int) -> ScriptedFault:
    kind: FaultKind = plugins.load("fault", event.f)
    try:
        exact = {name: _in_roles(value, names) for name, value in kind.details_of(event.value).items()}
    except (KeyError, TypeError, ValueError) as error:
        raise BadInput(f"Event {event.index} does not say what the {event.f} hit: it cannot be replayed.") from error
    note = f"{event.fault} {event.value.get('variant', '')}".strip()
    at_ns = asked_ns if WAITING & exact.keys() else held_ns
    return ScriptedFault(at_ns / NS, until_ns / NS, event.f, exact=exact, note=note)


def _in_roles(value: Any, names: Mapping[str, str]) -> Any:
    """A detail with roles in place of nodes."""
    if isinstance(value, list | tuple):
        return [_in_roles(part, names) for part in value]
    return names.get(value, value) if isinstance(value, str) else value


def _action(event: Event) -> str:
    return str(event.value.get("action")) if isinstance(event.value, dict) else ""


def _operations(history: History, begins_ns: int, ends_ns: int) -> Iterator[Invocation]:
    for operation in history.operations:
        invoke = operation.invoke
        if begins_ns <= invoke.time < ends_ns:
            yield Invocation(
                f=invoke.f,
                key=invoke.key,
                value=invoke.value,
                read=invoke.read,
                time=invoke.time - begins_ns,
                process=operation.process,
            )
