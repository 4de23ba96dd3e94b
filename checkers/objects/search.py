"""The general linearizability search, which is exact for every model whose operations are atomic.

This is the frontier search of ../linearizability/frontier_search.py, with its pruning rules expressed through the Model
protocol:

- Observations: an open read-only action is linearized as soon as the state allows it.
- Dominance: given the same certain updates, a configuration dominates if its state covers the other's, it has more
  observations done, and it has used no other indeterminate actions.
- Independence: an action is not taken directly after an independent one that returns later, unless the state between
  them was observed. Each swap removes an inversion, so every order has an equivalent that is not skipped. Other actions
  therefore wait until needed: additions to a set are not guessed before it is read.
- Direction: if the model can name the updates that an observation needs (`Directed`), indeterminate actions are taken
  only for that purpose, and all at once.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from itertools import zip_longest
from typing import Final, NamedTuple, Protocol, TypeAlias, runtime_checkable

from raftstorm.checkers.checker import Budget
from raftstorm.checkers.counterexample import Linearizable, Outcome, Violation
from raftstorm.checkers.models import Action, Call, Model, State

WIDTHS: Final = (24, 96, 512, 1 << 62)
STEPS_PER_EVENT: Final = 32
"""The number of nodes explored per event and unit of width."""
CHECK_INTERVAL: Final = 512
"""The number of steps between checks of the time limit."""
MAX_COMPARED: Final = 64
"""The maximum number of dominance tests per configuration. Skipping the rest is safe."""

Path: TypeAlias = "tuple[Path, Action] | None"
"""A linked list of linearized actions, latest first."""


@runtime_checkable
class Directed(Protocol):
    """A model in which an update can be delayed until it is observed, or else dropped."""

    def updates_before(self, state: State, observation: Call) -> Iterable[Call]:
        """Returns the one minimal set of updates after which the observation is legal."""

    def has_condition(self, update: Call) -> bool:
        """Returns True if the update is also an observation."""


class Configuration(NamedTuple):
    """A state with two bit sets: linearized open actions (`done`) and used indeterminate actions (`spent`)."""

    state: State
    done: int
    spent: int
    path: Path


Node: TypeAlias = tuple[Configuration, Action | None]
"""A configuration, with the last action if its effect has not been observed."""


def search(model: Model, actions: Sequence[Action], budget: Budget, starts: Sequence[State] = ()) -> Outcome[Action]:
    """Returns a linearization, or the completed actions of the shortest invalid prefix. Raises OutOfTime.

    `starts` overrides the model's initial state with several alternatives.
    """
    for width in WIDTHS:
        run = _Run(model, width, budget, starts or (model.start,))
        blocked = run.process(actions)
        if blocked is None:
            return Linearizable(unfold(run.best_path()))
        if not run.truncated:
            return Violation([a for a in actions if a.certain and a.returned <= blocked.returned])
    raise AssertionError("the last width is unlimited")


class _Run:
    """One pass of the search through the events, with a fixed maximum frontier width."""

    def __init__(self, model: Model, width: int, budget: Budget, starts: Sequence[State]) -> None:
        self.truncated = False
        self._model = model
        self._directed = model if isinstance(model, Directed) else None
        self._open = OpenActions(model, defer=self._directed is not None)
        self._width = width
        self._budget = budget
        self._steps = 0
        self._frontier = [Configuration(state, 0, 0, None) for state in starts]

    def process(self, actions: Sequence[Action]) -> Action | None:
        """Processes all events. Returns the action whose return empties the frontier, if any."""
        for _, is_return, action in _events(actions):
            if not is_return:
                self._invoke(action)
            else:
                self._return(action)
                if not self._frontier:
                    return action
        return None

    def best_path(self) -> Path:
        return self._frontier[0].path

    def _invoke(self, action: Action) -> None:
        self._open.add(action)
        if self._model.observes(action.call):
            self._frontier = [self._observed(each) for each in self._frontier]

    def _return(self, action: Action) -> None:
        bit = self._open.slot[action.invoked]
        after: dict[tuple[State, int, int], Configuration] = {}
        todo: list[Node] = []
        for each in self._frontier:
            if each.done & bit:
                _keep(after, each._replace(done=each.done & ~bit))
            else:
                todo.append((each, None))
        for each in self._explore(todo, bit):
            _keep(after, each._replace(done=each.done & ~bit))
        self._open.remove(action)
        self._frontier = self._narrow(list(after.values()))

    def _explore(self, todo: list[Node], goal_bit: int) -> Iterator[Configuration]:
        """Yields the configurations that end by linearizing the goal.

        The search is breadth-first, so paths that use unnecessary indeterminate actions are found later and pruned.
        """
        seen: dict[tuple[State, int, Call | None], list[int]] = {}
        queue = deque(todo)
        end = self._steps + self._width * STEPS_PER_EVENT
        while queue:
            if self._steps >= end:
                self.truncated = True
                return
            self._count()
            current, last = queue.popleft()
            for successor, unseen in self._successors(current, last):
                if successor.done & goal_bit:
                    yield successor
                elif _is_new(seen, successor, unseen):
                    queue.append((successor, unseen))

    def _successors(self, current: Configuration, last: Action | None) -> Iterator[Node]:
        for action in self._steps_from(current, last):
            yield from self._step(current, action)
        if self._directed is not None and self._open.deferred:
            for observer in self._observers(self._directed, current):
                successor = self._spend(current, self._directed.updates_before(current.state, observer.call))
                if successor is not None:
                    yield self._observed(successor), None

    def _observers(self, model: Directed, current: Configuration) -> list[Action]:
        """Returns the open actions that may need indeterminate updates before them."""
        observers = [action for _, action in self._open.waiting(current.done)]
        for call, twins in self._open.twins.items():
            if model.has_condition(call) and (update := self._open.first(twins, current.done)):
                observers.append(update)
        return observers

    def _spend(self, current: Configuration, calls: Iterable[Call]) -> Configuration | None:
        """Linearizes one indeterminate action for each call, or returns None if one is missing."""
        spent = current.spent
        actions = []
        for call in calls:
            action = self._open.first(self._open.deferred.get(call, ()), spent)
            if action is None:
                return None
            actions.append(action)
            spent |= self._open.slot[action.invoked]
        state, path = current.state, current.path
        for action in actions:
            (state,) = self._model.step(state, action.call)
            path = (path, action)
        return Configuration(state, current.done, spent, path) if actions else None

    def _count(self) -> None:
        if self._steps % CHECK_INTERVAL == 0:
            self._budget.spend()
        self._steps += 1

    def _steps_from(self, current: Configuration, last: Action | None) -> Iterator[Action]:
        """Yields one of each group of identical actions, unless the independence rule skips it."""
        taken = current.done | current.spent
        for twins in self._open.twins.values():
            action = self._open.first(twins, taken)
            if action is not None and not (last is not None and self._belongs_before(action, last)):
                yield action

    def _belongs_before(self, action: Action, last: Action) -> bool:
        first = (action.returned, action.invoked) < (last.returned, last.invoked)
        return first and self._model.independent(last.call, action.call)

    def _step(self, current: Configuration, action: Action) -> Iterator[Node]:
        """Linearizes the action, followed by all open read-only actions that the new state satisfies."""
        bit = self._open.slot[action.invoked]
        done, spent = (current.done | bit, current.spent) if action.certain else (current.done, current.spent | bit)
        for state in self._model.step(current.state, action.call):
            successor = Configuration(state, done, spent, (current.path, action))
            observed = self._observed(successor)
            yield observed, action if observed is successor else None

    def _observed(self, current: Configuration) -> Configuration:
        done, path = current.done, current.path
        for bit, action in self._open.waiting(done):
            if any(True for _ in self._model.step(current.state, action.call)):
                done, path = done | bit, (path, action)
        return current if done == current.done else current._replace(done=done, path=path)

    def _narrow(self, found: list[Configuration]) -> list[Configuration]:
        """Drops dominated configurations, and truncates the rest to the maximum frontier width."""
        if len(found) > 1:
            found.sort(key=self._cost)
            found = self._undominated(found)
        if len(found) > self._width:
            self.truncated = True
            del found[self._width :]
        return found

    def _cost(self, each: Configuration) -> int:
        return each.spent.bit_count() - (each.done & self._open.all_observers).bit_count()

    def _undominated(self, found: Sequence[Configuration]) -> list[Configuration]:
        observers, model = self._open.all_observers, self._model
        buckets: dict[object, list[Configuration]] = {}
        for each in found:
            bucket = buckets.setdefault((model.group(each.state), each.done & ~observers), [])
            if not any(self._covers(other, each, observers) for other in bucket[:MAX_COMPARED]):
                bucket.append(each)
        # Interleave the buckets, so that trimming keeps the frontier diverse.
        rounds = zip_longest(*buckets.values())
        return [each for row in rounds for each in row if each is not None]

    def _covers(self, one: Configuration, other: Configuration, observers: int) -> bool:
        if other.done & ~one.done & observers or one.spent & ~other.spent:
            return False
        return one.state == other.state or self._model.covers(one.state, other.state)


def _events(actions: Sequence[Action]) -> list[tuple[int, bool, Action]]:
    """Returns (event index, is_return, action) tuples in recorded order."""
    found = [(action.invoked, False, action) for action in actions]
    found += [(action.returned, True, action) for action in actions if action.certain]
    found.sort(key=lambda event: event[:2])
    return found


def _is_new(
    seen: dict[tuple[State, int, Call | None], list[int]], successor: Configuration, unseen: Action | None
) -> bool:
    """Records the configuration and returns True, unless a dominating one was already visited."""
    spent = successor.spent
    key = (successor.state, successor.done, unseen.call if unseen is not None else None)
    for known in {key, (successor.state, successor.done, None)}:
        if any(not cheaper & ~spent for cheaper in seen.get(known, ())):
            return False
    seen.setdefault(key, []).append(spent)
    return True


def _keep(found: dict[tuple[State, int, int], Configuration], each: Configuration) -> None:
    found.setdefault((each.state, each.done, each.spent), each)


def unfold(path: Path) -> list[Action]:
    """Converts a path to a list of actions in linearization order."""
    order: list[Action] = []
    while path is not None:
        path, action = path
        order.append(action)
    order.reverse()
    return order


# Tracks the open actions of the general search, and assigns each a bit for use in bit sets.


class OpenActions:
    """The actions that are invoked and have not returned. Indeterminate ones stay open forever."""

    def __init__(self, model: Model, *, defer: bool) -> None:
        self.slot: dict[int, int] = {}
        """The bit of each open action, by invocation index."""
        self.twins: dict[Call, list[Action]] = {}
        """The state-changing actions, grouped by call and sorted by return."""
        self.deferred: dict[Call, list[Action]] = {}
        """With `defer`, the indeterminate actions are here instead of in `twins`."""
        self.observers: dict[int, Action] = {}
        """The read-only actions, by bit."""
        self.all_observers = 0
        self._model = model
        self._defer = defer
        self._unused: list[int] = []
        self._next = 1

    def add(self, action: Action) -> int:
        bit = self._unused.pop() if self._unused else self._new_bit()
        self.slot[action.invoked] = bit
        if self._model.observes(action.call):
            self.observers[bit] = action
            self.all_observers |= bit
        elif self._defer and not action.certain:
            self.deferred.setdefault(action.call, []).append(action)
        else:
            twins = self.twins.setdefault(action.call, [])
            twins.append(action)
            twins.sort(key=lambda twin: (twin.returned, twin.invoked))
        return bit

    def remove(self, action: Action) -> None:
        bit = self.slot.pop(action.invoked)
        self._unused.append(bit)
        if bit in self.observers:
            del self.observers[bit]
            self.all_observers &= ~bit
            return
        twins = self.twins[action.call]
        twins.remove(action)
        if not twins:
            del self.twins[action.call]

    def first(self, twins: Sequence[Action], taken: int) -> Action | None:
        for twin in twins:
            if not taken & self.slot[twin.invoked]:
                return twin
        return None

    def waiting(self, done: int) -> Iterator[tuple[int, Action]]:
        """Yields the open read-only actions that have not been linearized, each with its slot in the bit set."""
        for bit, action in self.observers.items():
            if not done & bit:
                yield bit, action

    def _new_bit(self) -> int:
        bit = self._next
        self._next <<= 1
        return bit
