"""Records which lines of a node's source run during one step, and how each of them changes the node's state.

An invariant is checked when the node hands over its output, so the stack at a violation only shows the node's main
loop. The decision was made earlier in the same step. Tracing every step would be far too slow, but a simulation is
deterministic: record.py runs it again, and traces only the steps that have failed.
"""

from __future__ import annotations

import linecache
import reprlib
import sys
from collections.abc import Callable
from contextlib import suppress
from types import CodeType, FrameType
from typing import Any, Final

from raftstorm.harness.simulation.interface import Node
from raftstorm.results.storage.failing_steps import Change, FailingStep, Function, State

PACKAGE: Final = "raftstorm.node_image."
MAX_FUNCTIONS: Final = 150

_SHORT: Final = reprlib.Repr()
_SHORT.maxother = _SHORT.maxstring = 120


def state_of(node: Node) -> State:
    raft = node.raft
    fields = {
        "role": raft.role.value,
        "term": raft.term,
        "vote": raft.vote,
        "leader": raft.leader,
        "first index": raft.first_index,
        "last index": raft.last_index,
        "durable": raft.durable_index,
        "commit": raft.commit,
        "applied": node.replica.applied,
        "voters": " ".join(sorted(raft.configuration.voters)),
        "old voters": " ".join(sorted(raft.configuration.outgoing)),
        "learners": " ".join(sorted(raft.configuration.learners)),
        "reads granted": sum({**raft.reads, **node.replica.local_reads}.values()),
    }
    return {name: "" if value is None else str(value) for name, value in fields.items()}


def _is_in_node(frame: FrameType) -> bool:
    return str(frame.f_globals.get("__name__")).startswith(PACKAGE)


class StepTracer:
    """Fills in `before` and `functions` of a failing step, until `has_failed` returns True."""

    def __init__(self, step: FailingStep, has_failed: Callable[[], bool]) -> None:
        self._step = step
        self._has_failed = has_failed
        self._functions: dict[CodeType, Function] = {}
        self._stack: list[Function] = []
        self._lines: list[int] = []
        """For each function of the stack, the line that is running."""
        self._state: State = {}

    def trace(self, node: Node, take_step: Callable[[], None]) -> None:
        self._node = node
        self._step.before = self._state = state_of(node)
        previous = sys.gettrace()
        sys.settrace(self._on_call)
        try:
            take_step()
        finally:
            sys.settrace(previous)
            self._step.functions = [each for each in self._functions.values() if _is_worth_showing(each)]
            del self._step.functions[MAX_FUNCTIONS:]

    def _on_call(self, frame: FrameType, event: str, argument: Any) -> Any:
        is_anonymous = frame.f_code.co_name.startswith("<") or frame.f_code.co_filename.startswith("<")
        if self._has_failed() or is_anonymous or not _is_in_node(frame) or calling_machine(frame) is None:
            return None
        self._note_changes()
        if frame.f_code not in self._functions:
            self._functions[frame.f_code] = _function_of(frame, depth=len(self._stack))
        function = self._functions[frame.f_code]
        function.arguments = _arguments_of(frame)
        function.result = None
        self._stack.append(function)
        self._lines.append(frame.f_lineno)
        return self._on_event

    def _on_event(self, frame: FrameType, event: str, argument: Any) -> Any:
        if self._has_failed():
            return None
        self._note_changes()
        if event == "line":
            self._lines[-1] = frame.f_lineno
            self._stack[-1].executed.add(frame.f_lineno)
        elif event == "return":
            self._lines.pop()
            self._stack.pop().result = _describe(argument)
        return self._on_event

    def _note_changes(self) -> None:
        """Attributes the changes since the last event to the line that was running."""
        before = self._state
        with suppress(Exception):  # between two lines, the node's fields need not agree
            self._state = state_of(self._node)
        for name, value in self._state.items():
            if value != before[name] and self._stack:
                self._stack[-1].changes.append(Change(self._lines[-1], name, before[name], value))


_SIMULATOR: Final = f"{__package__}."
_MACHINE: Final = f"{_SIMULATOR}machine"
_PASSES_INPUTS: Final = (f"{_SIMULATOR}cluster", f"{_SIMULATOR}bundled.implementation")


def calling_machine(frame: FrameType | None) -> Any:
    """Returns the machine whose node is running in this frame, or None.

    The checks call the node's code too, for example to build the state that a snapshot should have. No node does that.
    """
    while frame is not None:
        module = str(frame.f_globals.get("__name__"))
        if module == _MACHINE and "self" in frame.f_locals:
            return frame.f_locals["self"]
        if module.startswith(_SIMULATOR) and module not in (_MACHINE, *_PASSES_INPUTS):
            return None
        frame = frame.f_back
    return None


def _function_of(frame: FrameType, depth: int) -> Function:
    code = frame.f_code
    last_line = max(end for _, end, _, _ in code.co_positions() if end is not None)
    linecache.checkcache(code.co_filename)
    source = linecache.getlines(code.co_filename)[code.co_firstlineno - 1 : last_line]
    file = frame.f_globals["__name__"].removeprefix(PACKAGE).replace(".", "/") + ".py"
    return Function(file, code.co_qualname, depth, code.co_firstlineno, [line.rstrip() for line in source])


def _arguments_of(frame: FrameType) -> str:
    code = frame.f_code
    names = code.co_varnames[: code.co_argcount + code.co_kwonlyargcount]
    values = {name: frame.f_locals[name] for name in names if name != "self" and name in frame.f_locals}
    return ", ".join(f"{name}={_describe(value)}" for name, value in values.items())


def _describe(value: object) -> str:
    has_only_an_address = type(value).__repr__ is object.__repr__
    return type(value).__name__ if has_only_an_address else _SHORT.repr(value)


def _is_worth_showing(function: Function) -> bool:
    """Leaves out properties, which are most of the calls."""
    is_property = any(line.strip() == "@property" for line in function.source[:1])
    return bool(function.changes) or not is_property
