"""Summarizes a history's prefix as the states that were possible at its end.

Shortly before the failing return, only a few states are possible: a register value, and the open operations that had
taken effect. They replace all completed operations, which leaves a short counterexample.

The search drops dominated states, so the list is sufficient rather than complete: if the history is linearizable, its
remainder is linearizable from one of them.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from raftstorm.checkers.checker import Budget
from raftstorm.checkers.linearizability.actions import APPEND, READ, Action, Value, drop_unobserved, required_values
from raftstorm.checkers.linearizability.frontier_search import WIDTH
from raftstorm.checkers.linearizability.frontier_sweep import NO_LIMIT, Configuration, Sweep
from raftstorm.checkers.linearizability.live_values import UNOBSERVED
from raftstorm.checkers.linearizability.open_actions import events, slots


class PossibleState(NamedTuple):
    held: Value
    """The register's value, or UNOBSERVED if it is never observed."""
    happened: frozenset[int]
    """The invocation indexes of the open operations that had taken effect."""
    perhaps: frozenset[int]
    """The open writes that may have taken effect unobserved, or may still do so."""


@dataclass(frozen=True)
class PrefixStates:
    """The states that were possible just before `event`."""

    event: int
    states: Sequence[PossibleState]

    def remaining(self, actions: Sequence[Action]) -> list[Action]:
        """Returns the actions that had not returned before the event."""
        return [action for action in actions if action.returned >= self.event]

    def violates(self, actions: Sequence[Action], budget: Budget) -> bool:
        """Returns True if the actions are not linearizable from any of the states."""
        relevant = drop_unobserved(actions)
        for width in (WIDTH, NO_LIMIT):
            sweep = Sweep(relevant, (UNOBSERVED,), budget, width=width)
            sweep.advance(sum(action.invoked < self.event for action in relevant))
            sweep.frontier = list(dict.fromkeys(self._configurations(relevant)))
            if sweep.advance(len(sweep)) is None:
                return False
            if not sweep.truncated:
                return True
        raise AssertionError("the last width is unlimited")

    def _configurations(self, actions: Sequence[Action]) -> Iterator[Configuration]:
        slot = slots(events(actions))
        open_actions = [action for action in actions if action.invoked < self.event]
        for held, happened, perhaps in self.states:
            done = free = spent = 0
            for action in open_actions:
                bit = slot[action.invoked]
                if action.invoked in happened or (action.kind == READ and action.value == held):
                    done, spent = (done | bit, spent) if action.certain else (done, spent | bit)
                elif action.certain and action.invoked in perhaps:
                    free |= bit
            yield Configuration(held, done, free, spent, None)

    def project(self, core: Sequence[Action], context: Sequence[Action]) -> PrefixStates:
        """Projects the states onto the given actions, and drops dominated ones."""
        needed = {value for action in core for value in required_values(action)}
        appends = any(action.kind == APPEND for action in (*core, *context))
        inside = {action.invoked for action in core}
        either = inside | {action.invoked for action in context}
        found = {
            PossibleState(
                each.held if appends or each.held in needed else UNOBSERVED,
                each.happened & either,
                each.perhaps & inside,
            )
            for each in self.states
        }
        undominated = [each for each in found if not any(_covers(other, each, inside) for other in found)]
        return PrefixStates(self.event, sorted(undominated, key=lambda each: (str(each.held), sorted(each.happened))))


def _covers(one: PossibleState, other: PossibleState, core: set[int]) -> bool:
    """Returns True if state `one` permits strictly more continuations than state `other`."""
    return (
        one != other
        and one.held in (other.held, *([one.held] if other.held == UNOBSERVED else []))
        and one.happened & core == other.happened & core
        and one.happened <= other.happened
        and one.perhaps >= other.perhaps
    )


def states_before_failure(found: Sequence[Action], starts: Sequence[Value], budget: Budget) -> tuple[PrefixStates, int]:
    """Returns the possible states at the failing action's invocation, and the index of its return.

    If the sweep cannot back up that far, a later event is used. `found` must be invalid from every value in `starts`.
    """
    relevant = drop_unobserved(found)
    sweep = Sweep(relevant, starts, budget, reuse_indeterminate=True)
    blocked = sweep.advance(len(sweep))
    if blocked is None:
        sweep = Sweep(relevant, starts, budget)
        blocked = sweep.advance(len(sweep))
    assert blocked is not None
    all_events = events(relevant)
    sweep.back(next(at for at, event in enumerate(all_events) if event[0] == blocked.invoked))
    event = all_events[sweep.at][0]
    open_actions = [action for action in relevant if action.invoked < event <= action.returned]
    slot = slots(all_events)
    return PrefixStates(event, [_possible_state(each, open_actions, slot) for each in sweep.frontier]), blocked.returned


def _possible_state(
    configuration: Configuration, open_actions: Sequence[Action], slot: dict[int, int]
) -> PossibleState:
    happened = (
        a.invoked for a in open_actions if slot[a.invoked] & (configuration.done if a.certain else configuration.spent)
    )
    perhaps = (a.invoked for a in open_actions if a.certain and slot[a.invoked] & configuration.free)
    return PossibleState(configuration.state, frozenset(happened), frozenset(perhaps))
