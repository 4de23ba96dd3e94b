"""Small built-in models that are written as step functions (see custom_model.py)."""

from __future__ import annotations

from collections.abc import Hashable
from typing import Any

import msgspec

from raftstorm.checkers.catalog.custom_model import Op
from raftstorm.checkers.operations.canonical_json import canonical


class BooleanCasRegister:
    """A register whose compare-and-set returns whether it matched."""

    read_only = ("read",)

    def __init__(self, initial: Any) -> None:
        self.initial = canonical(initial)

    def step(self, state: Hashable, op: Op) -> tuple[bool, Hashable]:
        if op.f == "read":
            return canonical(op.output) == state, state
        if op.f == "write":
            return True, canonical(op.input)
        expected, new = map(canonical, op.input)
        if op.actual is not msgspec.UNSET:
            return expected != state == canonical(op.actual), state
        return (state != expected, state) if op.output is False else (state == expected, new)


class BooleanSet:
    """A set whose add and remove return whether they changed it."""

    read_only = ("read", "contains")

    def __init__(self, initial: Any) -> None:
        self.initial = frozenset(map(canonical, initial or ()))

    def step(self, state: frozenset[Hashable], op: Op) -> tuple[bool, frozenset[Hashable]]:
        if op.f == "read":
            return len(op.output) == len(state) and {*map(canonical, op.output)} == state, state
        if op.f == "contains":
            element, present = op.output
            return present == (canonical(element) in state), state
        after = state | {canonical(op.input)} if op.f == "add" else state - {canonical(op.input)}
        return not isinstance(op.output, bool) or op.output == (after != state), after


class Echo:
    """Maelstrom's echo workload: each response repeats its request."""

    initial = None
    read_only = ("echo",)

    def step(self, state: None, op: Op) -> tuple[bool, None]:
        return op.input == (op.output.get("echo") if isinstance(op.output, dict) else op.output), state
