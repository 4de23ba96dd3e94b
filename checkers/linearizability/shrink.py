"""Shrinks a register counterexample until every action in it is needed.

Deleting a write could create a false violation, by leaving a read without a source. So actions are only weakened, in
ways that preserve linearizability:

- a read, or a compare-and-set that did not match, is dropped;
- a write becomes indeterminate;
- a compare-and-set becomes an indeterminate write of its new value.

Weakening is monotonic, so one pass gives a minimal set. It starts with halves, because most actions are not needed.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

import msgspec

from raftstorm.checkers.checker import OutOfTime
from raftstorm.checkers.history import PENDING
from raftstorm.checkers.linearizability.actions import APPEND, IMPOSSIBLE, READ, WRITE, Action, Value, drop_unobserved
from raftstorm.checkers.linearizability.prefix_states import PrefixStates

GROUP_THRESHOLD: Final = 64
"""From this many actions on, whole groups are tried first."""
ViolationTest = Callable[[Sequence[Action]], bool]
"""Tests whether actions are invalid. If it raises OutOfTime, shrinking returns its best result so far."""


@dataclass(frozen=True)
class Counterexample:
    """A shrunk counterexample.

    `core` is not linearizable even with `context`, the optional writes of the values that it observes. `minimal` is
    False if shrinking stopped early. `cut` is explained in shrink_suffix.py, and `known` in prefix_states.py.
    """

    core: Sequence[Action]
    context: Sequence[Action]
    minimal: bool = True
    cut: int | None = None
    known: PrefixStates | None = None


def weaken(action: Action) -> Action | None:
    """Returns an optional (indeterminate) version of the action, or None if the action can be dropped."""
    if action.kind in (READ, IMPOSSIBLE):
        return None
    kind = APPEND if action.kind == APPEND else WRITE
    return msgspec.structs.replace(action, kind=kind, expected=None, certain=False, returned=PENDING)


def with_context(all_actions: Sequence[Action], core: Sequence[Action]) -> list[Action]:
    """Returns the core actions together with the relevant optional writes, in invocation order."""
    kept = {action.invoked: action for action in core}
    found = (kept.get(action.invoked) or weaken(action) for action in all_actions)
    return drop_unobserved([action for action in found if action is not None])


def shrink(all_actions: Sequence[Action], core: Sequence[Action], is_violation: ViolationTest) -> Counterexample:
    """Returns a minimal invalid subset of `core`.

    If the core comes from a prefix, some of its actions lack their returns. The result is shrunk again with these
    restored, since fewer actions may then suffice.
    """
    search = _Shrinker(all_actions, core, is_violation)
    search.run()
    left = {action.invoked for action in search.core}
    whole = [action for action in all_actions if action.invoked in left]
    if whole != search.core:
        again = _Shrinker(all_actions, whole, is_violation)
        again.run()
        again.minimal &= search.minimal
        search = again
    left = {action.invoked for action in search.core}
    return Counterexample(search.core, [action for action in search.all if action.invoked not in left], search.minimal)


class _Shrinker:
    def __init__(self, all_actions: Sequence[Action], core: Sequence[Action], is_violation: ViolationTest) -> None:
        self.core = sorted(core, key=lambda action: action.invoked)
        self.all = with_context(all_actions, self.core)
        self.minimal = True
        self._is_violation = is_violation

    def run(self) -> None:
        try:
            if len(self.core) > GROUP_THRESHOLD:
                self._drop_groups()
            size = len(self.core)
            while size > 1:
                size = min((size + 1) // 2, len(self.core))
                self._drop_chunks(size)
        except OutOfTime:
            self.minimal = False

    def _drop_groups(self) -> None:
        """Tries dropping all reads or all writes of each value at once, since usually only a few values matter."""
        groups: dict[tuple[bool, Value], set[int]] = {}
        for action in self.core:
            groups.setdefault((action.kind == READ, action.value), set()).add(action.invoked)
        for group in groups.values():
            smaller = [action for action in self.core if action.invoked not in group]
            if smaller:
                self._drop(smaller)

    def _drop_chunks(self, size: int) -> None:
        """Tries dropping each chunk of actions of the given size, oldest first."""
        at = 0
        while at < len(self.core) and len(self.core) > 1:
            smaller = self.core[:at] + self.core[at + size :]
            if not self._drop(smaller):
                at += size

    def _drop(self, smaller: list[Action]) -> bool:
        rest = with_context(self.all, smaller)
        if not self._is_violation(rest):
            return False
        self.core, self.all = smaller, rest
        return True
