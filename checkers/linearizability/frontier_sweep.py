"""One pass of the frontier search over a register's events.

A sweep may limit the frontier's width and the number of indeterminate actions used. If a limit drops a configuration,
the sweep is `truncated`. Otherwise, a blocked sweep proves the history invalid. With `reuse_indeterminate`,
indeterminate actions may be reused; this over-approximates, so only a blocked sweep is conclusive.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from itertools import zip_longest
from typing import Final, TypeAlias

import msgspec
from msgspec.structs import astuple

from raftstorm.checkers.checker import Budget
from raftstorm.checkers.linearizability.actions import (
    APPEND,
    CAS,
    IMPOSSIBLE,
    READ,
    REFUSED,
    WRITE,
    Action,
    Value,
    has_refusals,
)
from raftstorm.checkers.linearizability.live_values import UNOBSERVED, LiveValues, append
from raftstorm.checkers.linearizability.open_actions import OpenActions, events, slots

STEPS_PER_EVENT: Final = 32
"""The number of nodes explored per event and unit of width."""
CHECK_INTERVAL: Final = 2048
"""The number of steps between checks of the time limit."""
MAX_COMPARED: Final = 64
"""The maximum number of dominance tests per configuration. Skipping the rest is safe."""
NO_LIMIT: Final = 1 << 62
MAX_REWIND: Final = 4096
"""The number of events that a sweep can undo."""

Path: TypeAlias = "tuple[Path, Action, bool] | None"
"""A linked list of linearized actions, latest first. The flag marks an action hidden before the preceding WRITE."""


class Configuration(msgspec.Struct, frozen=True):
    """A state with three bit sets: linearized actions (`done`), optional writes (`free`) and used indeterminate actions
    (`spent`).
    """

    state: Value
    done: int
    free: int
    spent: int
    path: Path


Node: TypeAlias = tuple[Configuration, bool]
"""A configuration, and a flag that is True if its latest steps are unobserved, which makes another WRITE useless."""


class Sweep:
    """A resumable pass over a register's events.

    `at` counts the processed events; `width` and `max_spent` may change between calls.
    """

    def __init__(
        self,
        actions: Sequence[Action],
        starts: Sequence[Value],
        budget: Budget,
        *,
        width: int = NO_LIMIT,
        max_spent: int = NO_LIMIT,
        reuse_indeterminate: bool = False,
    ) -> None:
        self.at = 0
        self.truncated = max_spent < NO_LIMIT and not all(action.certain for action in actions)
        self.width = width
        self.max_spent = max_spent
        self._reuse_indeterminate = reuse_indeterminate
        self._live_values = LiveValues(actions)
        self._events = events(_as_twins(actions, self._live_values) if has_refusals(actions) else actions)
        self._open = OpenActions(slots(self._events))
        self._budget = budget
        self._steps = 0
        self.frontier = [Configuration(start, 0, 0, 0, None) for start in starts]
        self._before: deque[list[Configuration]] = deque(maxlen=MAX_REWIND)
        """The frontiers before the last events."""

    def __len__(self) -> int:
        return len(self._events)

    def advance(self, end: int) -> Action | None:
        """Processes events up to position `end`. Returns the action whose return blocks the sweep, if any."""
        while self.at < end:
            _, is_return, action = self._events[self.at]
            after = self._return(action) if is_return else self._invoke(action)
            if not after:
                return action
            self._before.append(self.frontier)
            self.frontier = after
            self.at += 1
        return None

    def back(self, to: int) -> None:
        """Rewinds the sweep to event position `to`, or as far back as the saved frontiers allow."""
        while self.at > to and self._before:
            self.at -= 1
            self.frontier = self._before.pop()
            _, is_return, action = self._events[self.at]
            if is_return:
                self._live_values.restore(action)
                self._open.add(action)
            else:
                self._open.remove(action)

    def _invoke(self, action: Action) -> list[Configuration]:
        self._open.add(action)
        if action.kind not in (READ, REFUSED):
            return self.frontier
        bit = self._open.slot[action.invoked]
        if action.kind == REFUSED:
            return [each if each.state == action.expected else _with_read(each, action, bit) for each in self.frontier]
        return [_with_read(each, action, bit) if each.state == action.value else each for each in self.frontier]

    def _return(self, action: Action) -> list[Configuration]:
        bit = self._open.slot[action.invoked]
        after: list[Configuration] = []
        todo: list[Node] = []
        for each in self.frontier:
            if each.done & bit:
                after.append(_released(each, bit))
                continue
            if each.free & bit:
                after.append(
                    Configuration(each.state, each.done, each.free & ~bit, each.spent, (each.path, action, True))
                )
            todo.append((each, False))
        if todo:
            after += [_released(each, bit) for each in self._explore(todo, action)]
        if after:
            self._open.remove(action)
            self._live_values.returned(action)
        return self._narrow(after) if len(after) > 1 else after

    def _explore(self, todo: list[Node], goal: Action) -> Iterator[Configuration]:
        """Yields the configurations that end by linearizing `goal`.

        The search is breadth-first, so paths that use unnecessary indeterminate actions are found later and pruned.
        """
        if goal.kind == IMPOSSIBLE:
            return
        goal_bit = self._open.slot[goal.invoked]
        seen: dict[tuple[Value, int, int, bool], list[int]] = {}
        queue = deque(todo)
        end = self._steps + self.width * STEPS_PER_EVENT
        while queue:
            if self._steps >= end:
                self.truncated = True
                return
            self._count()
            node = queue.popleft()
            for action in self._steps_from(node, goal):
                successor, unseen = self._step(node[0], action)
                if successor.done & goal_bit:
                    yield successor
                elif action.kind != APPEND or successor.state != UNOBSERVED:
                    cheaper = seen.setdefault((successor.state, successor.done, successor.free, unseen), [])
                    if not any(not spent & ~successor.spent for spent in cheaper):
                        cheaper.append(successor.spent)
                        queue.append((successor, unseen))

    def _count(self) -> None:
        if self._steps % CHECK_INTERVAL == 0:
            self._budget.spend()
        self._steps += 1

    def _steps_from(self, node: Node, goal: Action) -> list[Action]:
        """Returns the candidate next actions: `goal` if it is enabled, and one action from each group of identical
        actions that may precede it.
        """
        current, unseen = node
        steps = [goal] if goal.kind == APPEND or (goal.kind == WRITE and not unseen) else []
        may_spend = current.spent.bit_count() < self.max_spent
        for twins in self._open.cas.get(current.state, {}).values():
            if cas := self._first(twins, current, 0, may_spend):
                steps.append(cas)  # noqa: PERF401 (there are few, so setting up a comprehension costs more)
        for twins in self._open.appends.values():
            # Optional and mandatory appends are not interchangeable, so try one of each.
            found = dict.fromkeys(self._first(twins, current, free, may_spend) for free in (0, current.free))
            steps += [action for action in found if action and action is not goal]
        if not unseen:
            for value, twins in self._open.writes.items():
                write = self._first(twins, current, 0, may_spend) if self._is_useful(value, current) else None
                if write and write is not goal:
                    steps.append(write)
        return steps

    def _is_useful(self, written: Value, current: Configuration) -> bool:
        """A refusal that is still waiting expects the current state, so a write of any other value serves it."""
        waiting = (self._open.reads.get(written, 0) | self._open.all_refusals) & ~current.done
        return bool(waiting or written in self._open.cas or self._open.appends)

    def _first(self, twins: Sequence[Action], current: Configuration, free: int, may_spend: bool) -> Action | None:
        """Returns the first of the identical actions that has not been linearized. Indeterminate ones come last."""
        slot, done = self._open.slot, current.done | free
        for twin in twins:
            if twin.certain:
                if not done & slot[twin.invoked]:
                    return twin
            elif not may_spend:
                return None
            elif self._reuse_indeterminate or not current.spent & slot[twin.invoked]:
                return twin
        return None

    def _step(self, current: Configuration, action: Action) -> Node:
        """Linearizes the action, followed by all open reads and refusals that the new state satisfies."""
        state, done, free, spent, path = astuple(current)
        bit = self._open.slot[action.invoked]
        if action.certain:
            done |= bit
            free &= ~bit
        elif not self._reuse_indeterminate:
            spent |= bit
        if action.kind == WRITE:
            free |= self._open.blind & ~done
        state = self._live_values.normalize(append(state, action.value) if action.kind == APPEND else action.value)
        path = (path, action, False)
        waiting = self._open.reads.get(state, 0) & ~done
        if self._open.all_refusals:
            waiting |= self._open.all_refusals & ~self._open.refusals.get(state, 0) & ~done
        if waiting:
            for read in self._open.reads_in(waiting):
                path = (path, read, False)
        unseen = not waiting and not (action.kind == CAS and action.certain)
        return Configuration(state, done | waiting, free, spent, path), unseen

    def _narrow(self, found: list[Configuration]) -> list[Configuration]:
        """Drops repeated and dominated configurations, and truncates the rest to the maximum frontier width."""
        found = self._undominated(sorted(_distinct(found), key=self._cost))
        if len(found) > self.width:
            self.truncated = True
            del found[self.width :]
        return found

    def _cost(self, each: Configuration) -> tuple[int, int]:
        reads = (each.done & self._open.all_reads).bit_count()
        return each.spent.bit_count() - reads, -each.free.bit_count()

    def _undominated(self, found: Sequence[Configuration]) -> list[Configuration]:
        reads, blind = self._open.all_reads, self._open.blind
        buckets: dict[tuple[Value, int], list[Configuration]] = {}
        kept: list[Configuration] = []
        for each in found:
            bucket = buckets.setdefault((each.state, each.done & ~reads & ~blind), [])
            if not any(_covers(other, each, reads, blind) for other in bucket[:MAX_COMPARED]):
                bucket.append(each)
                kept.append(each)
        if len(kept) <= self.width:
            return kept
        # Interleave the buckets, so that trimming keeps the frontier diverse.
        rounds = zip_longest(*buckets.values())
        return [each for row in rounds for each in row if each is not None]


def _as_twins(actions: Sequence[Action], live_values: LiveValues) -> list[Action]:
    """Gives one value to all indeterminate updates whose own values nothing compares, so that only one is tried."""
    return [
        action if action.certain else msgspec.structs.replace(action, value=live_values.normalize(action.value))
        for action in actions
    ]


def _covers(one: Configuration, other: Configuration, reads: int, blind: int) -> bool:
    """Returns True if `one` dominates `other`, given equal states and compare-and-sets."""
    return not (
        (other.done & ~one.done & reads)
        or (one.spent & ~other.spent)
        or (((one.done ^ other.done) & blind | other.free) & ~one.free)
    )


def _with_read(current: Configuration, read: Action, bit: int) -> Configuration:
    return Configuration(current.state, current.done | bit, current.free, current.spent, (current.path, read, False))


def _released(current: Configuration, bit: int) -> Configuration:
    """Frees the bit of an action that has returned."""
    return Configuration(current.state, current.done & ~bit, current.free, current.spent, current.path)


def _distinct(configurations: Sequence[Configuration]) -> Iterable[Configuration]:
    """Keeps the first of those that differ only in their paths."""
    found: dict[tuple[Value, int, int, int], Configuration] = {}
    for each in configurations:
        found.setdefault((each.state, each.done, each.free, each.spent), each)
    return found.values()


def unfold(path: Path) -> list[Action]:
    """Converts a search path to a list of actions in order, placing each unobserved write just before the write that
    overwrites it.
    """
    steps: list[tuple[Action, bool]] = []
    while path is not None:
        path, action, hidden = path
        steps.append((action, hidden))
    order: list[Action] = []
    last_write = 0
    for action, hidden in reversed(steps):
        if hidden:
            order.insert(last_write, action)
            last_write += 1
        else:
            if action.kind == WRITE:
                last_write = len(order)
            order.append(action)
    return order
