"""Plays scripted operations so that their requests are sent one at a time, in the order of their turns.

A request that gets no response while another operation is in progress is taken to wait for a lock. It stays pending
while the others go on, as in PostgreSQL's isolation tester. A wrong guess changes the order, but never the history.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from math import inf
from threading import Condition
from typing import Final

from msgspec.structs import replace

from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.units import NS
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.plugins.forms import FormChooser
from raftstorm.harness.plugins.generator.base import Context, Generator, Pending, Step
from raftstorm.harness.schedules import Script

BLOCKED_S: Final = 0.5
POLL_S: Final = 0.005


def turns_of(operation: Invocation) -> list[int]:
    return [turn for part in operation.parts for turn in part.turns] or [0]


def has_turns(operations: Iterable[Invocation]) -> bool:
    return any(operation.parts for operation in operations)


def forms_in(script: Script) -> list[str]:
    return sorted({name for each in script.operations for part in each.parts for name in part.forms})


def require_playable(script: Script, forms: FormChooser, threads: int) -> None:
    """A script that is played in another way could pass on a server that has its bug. Raises CannotRun."""
    if missing := {*forms_in(script)}.difference(*forms.names.values()):
        raise CannotRun(f"The schedule needs the form {min(missing)!r}, which the options or the server rule out.")
    if (needed := max(int(each.process) for each in script.operations) + 1) > threads:
        raise CannotRun(f"The schedule's operations take turns, so they need --concurrency {needed} or more.")


@dataclass(eq=False)
class _Running:
    awaited_turn: int | None = None
    sent_s: float = inf


class InTurn:
    """A generator with state. It lasts until all operations have completed, and at least until `ends_ns`."""

    def __init__(
        self,
        operations: Sequence[Invocation],
        concurrency: int,
        default_node: Callable[[], str | None],
        *,
        begins_ns: int = 0,
        ends_ns: int = 0,
        blocked_s: float = BLOCKED_S,
    ) -> None:
        ordered = sorted(operations, key=lambda each: turns_of(each)[0])
        self._waiting = [(turns_of(each)[0], int(each.process) % concurrency, each) for each in ordered]
        self._default_node, self._blocked_s = default_node, blocked_s
        self._begins_ns, self._ends_ns = begins_ns, ends_ns
        self._running: dict[int, _Running] = {}
        """By thread."""
        self._changed = Condition()
        self._completed_s = 0.0

    def next(self, context: Context) -> Step:
        with self._changed:
            if not (self._waiting or self._running):
                return None if context.time >= self._ends_ns else Pending(self._ends_ns)
            if first := self._next_to_start():
                turn, thread, operation = first
                is_ready = context.free >> thread & 1 and context.time >= self._begins_ns + operation.time
                if is_ready and self._is_due(turn):
                    self._waiting.remove(first)
                    self._running[thread] = _Running()
                    operation = replace(operation, time=context.time, process=context.processes[thread])
                    wait = partial(self._wait, self._running[thread])
                    return replace(operation, node=operation.node or self._default_node(), wait_for_turn=wait), self
            return Pending(context.time + round(POLL_S * NS))

    def update(self, context: Context, event: Event) -> Generator:
        if isinstance(event.process, int) and event.type is not EventType.INVOKE:
            with self._changed:
                self._running.pop(context.thread_of(event.process), None)
                self._completed_s = time.monotonic()
                self._changed.notify_all()
        return self

    def _wait(self, own: _Running, turn: int) -> None:
        """Runs on a client's thread, before each request."""
        with self._changed:
            own.awaited_turn = turn
            self._changed.notify_all()
            while own in self._running.values() and not self._is_due(turn):
                self._changed.wait(POLL_S)
            own.awaited_turn, own.sent_s = None, time.monotonic()

    def _next_to_start(self) -> tuple[int, int, Invocation] | None:
        return next((each for each in self._waiting if each[1] not in self._running), None)

    def _is_due(self, turn: int) -> bool:
        for each in self._running.values():
            if each.awaited_turn is None:
                # An operation that has just completed may have released the lock.
                silent_s = time.monotonic() - max(each.sent_s, self._completed_s)
                if len(self._running) == 1 or silent_s < self._blocked_s:
                    return False
            elif each.awaited_turn < turn:
                return False
        return (first := self._next_to_start()) is None or first[0] >= turn
