"""The general register search. It is exact, and its cost per event depends on concurrency rather than history length.

Wing and Gong ("Testing and Verifying Concurrent Objects", 1993) try every order. Lowe ("Testing for Linearizability",
2017) adds memoization and linearizes an action just in time, when one returns. This search keeps only the frontier: the
configurations after the current event, each a state and one bit per open action. An empty frontier proves that the
events so far are not linearizable.

Each pruning rule drops only configurations that another one covers:

- Greedy reads: an open read or refusal that the state allows is linearized immediately.
- Hidden writes: an open WRITE or APPEND could have taken effect unobserved, just before any WRITE linearized since its
  invocation. It becomes `free`: it may still take effect, but need not.
- Useful steps: a WRITE other than the returning action must be observed before the next WRITE, or it could be hidden.
- Twins: identical open actions are taken in order of return, with indeterminate ones last.
- Dominance: given the same state and compare-and-sets, a configuration dominates if it has more reads done, fewer
  indeterminate actions used, and more free writes.
- States that no later action observes are merged (live_values.py), and an append that leads to one is deferred.
- Indeterminate writes that are never observed are removed first (zones.py, step 1), unless a refusal may need them.

Indeterminate actions stay open forever and multiply the configurations. So a sweep (frontier_sweep.py) first runs
without them. When it is blocked, it backs up a few events and allows one more, then backs up further and allows more
(`Detour`).

No detour gets past a violation, and the long ones are slow. So before them come three tests that can only prove a
violation, and whose cost does not grow with the number of indeterminate actions (relaxations.py): the values that were
written once, the last actions before the block from any state, and a sweep that may reuse indeterminate actions.

Remaining cases, and short histories, use beam searches of growing width, ending with an unlimited one (WIDTHS). A
frontier is trimmed round-robin across states, because the cheapest configurations overall are too similar to each
other.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Final, NamedTuple

from raftstorm.checkers.checker import Budget
from raftstorm.checkers.counterexample import Linearizable, Outcome, Violation
from raftstorm.checkers.linearizability import zones
from raftstorm.checkers.linearizability.actions import APPEND, Action, Value, drop_unobserved, has_refusals
from raftstorm.checkers.linearizability.frontier_sweep import NO_LIMIT, Sweep, unfold
from raftstorm.checkers.linearizability.refusals import with_proven_updates
from raftstorm.checkers.linearizability.relaxations import observing_unique_values, possible_starts, suffix_from
from raftstorm.checkers.linearizability.shortest_prefix import first_violation, known_at, prefix_until

WIDTH: Final = 24
SHORT: Final = 200
"""Histories of up to this many actions go directly to the beam search."""
WIDTHS: Final = (96, 512, NO_LIMIT)


class Detour(NamedTuple):
    back: int
    """The number of events to back up."""
    more: int
    """How many more indeterminate actions may happen."""
    width: int


SHORT_DETOURS: Final = (Detour(16, 1, WIDTH), Detour(64, 1, WIDTH), Detour(64, 2, 2 * WIDTH))
LONG_DETOURS: Final = (
    Detour(256, 1, 2 * WIDTH),
    Detour(256, 2, 4 * WIDTH),
    Detour(1024, 2, 8 * WIDTH),
    Detour(4096, 4, 16 * WIDTH),
)
WINDOWS: Final = (4, 16, 64)
"""The numbers of actions before a block that are checked from any state."""
PROOF_WIDTH: Final = 512
"""A test for a violation gives up if it needs a wider frontier."""


def search(actions: Sequence[Action], initial: Value, budget: Budget) -> Outcome[Action]:
    """Searches for a linearization and returns it, or else a non-linearizable prefix. Raises OutOfTime."""
    return search_from((initial,), actions, budget)


def search_from(starts: Sequence[Value], actions: Sequence[Action], budget: Budget) -> Outcome[Action]:
    """Searches for a linearization that starts from any of the given initial values."""
    relevant = drop_unobserved(actions)
    if not has_refusals(relevant):
        return _search_relevant(relevant, starts, budget)
    outcome = _search_relevant(with_proven_updates(relevant, starts), starts, budget)
    if isinstance(outcome, Violation):
        # An irrelevant compare-and-set belongs to the violation: if it were weakened, it could explain a refusal.
        return Violation(prefix_until(actions, max(map(known_at, outcome.actions))))
    return outcome


def _search_relevant(relevant: Sequence[Action], starts: Sequence[Value], budget: Budget) -> Outcome[Action]:
    if len(relevant) <= SHORT:
        return _widening_search(relevant, starts, budget, (WIDTH, *WIDTHS), _Refuter(relevant, starts, budget))
    return search_long(relevant, starts, budget)


def search_long(relevant: Sequence[Action], starts: Sequence[Value], budget: Budget) -> Outcome[Action]:
    """Searches a long history from which unobserved indeterminate actions have been removed."""
    lean = Sweep(relevant, starts, budget, width=WIDTH, max_spent=0)
    refuter = _Refuter(relevant, starts, budget)
    while (blocked := lean.advance(len(lean))) is not None:
        if not lean.truncated:
            return Violation(prefix_until(relevant, blocked.returned))
        at, spent = lean.at, min(each.spent.bit_count() for each in lean.frontier)
        if not any(_detour(lean, detour, at, spent) for detour in SHORT_DETOURS):
            if (violation := refuter.refute(blocked)) is not None:
                return violation
            if not any(_detour(lean, detour, at, spent) for detour in LONG_DETOURS):
                return refuter.with_reuse(NO_LIMIT) or _widening_search(relevant, starts, budget, WIDTHS, refuter)
        lean.width, lean.max_spent = WIDTH, 0
    return _linearization(lean)


class _Refuter:
    """Runs the tests that can only prove a violation. Each returns an invalid prefix, or None."""

    def __init__(self, actions: Sequence[Action], starts: Sequence[Value], budget: Budget) -> None:
        self._actions = actions
        self._starts = starts
        self._budget = budget
        self._tried_whole_history = False

    def refute(self, blocked: Action) -> Violation[Action] | None:
        violation = self._in_window(blocked)
        if violation is None and not self._tried_whole_history:
            self._tried_whole_history = True
            return self._among_unique_values() or self.with_reuse(PROOF_WIDTH)
        return violation

    def with_reuse(self, width: int) -> Violation[Action] | None:
        sweep = Sweep(self._actions, self._starts, self._budget, width=width, reuse_indeterminate=True)
        blocked = _proven_block(sweep)
        return None if blocked is None else Violation(prefix_until(self._actions, blocked.returned))

    def _in_window(self, blocked: Action) -> Violation[Action] | None:
        prefix = prefix_until(self._actions, blocked.returned)
        cuts = [action.invoked for action in prefix if action.certain and action.invoked <= blocked.invoked]
        for size in WINDOWS:
            window = drop_unobserved(suffix_from(prefix, cuts[-size:][0]))
            if _proven_block(Sweep(window, possible_starts(window), self._budget, width=PROOF_WIDTH)) is not None:
                return Violation(prefix)
        return None

    def _among_unique_values(self) -> Violation[Action] | None:
        if len(self._starts) > 1 or any(action.kind == APPEND for action in self._actions):
            return None
        relaxed = observing_unique_values(self._actions, self._starts)
        decide = partial(zones.decide, initial=self._starts[0])
        outcome = decide(relaxed)
        if not isinstance(outcome, Violation):
            return None
        first = first_violation(relaxed, outcome, decide, self._budget)
        return Violation(prefix_until(self._actions, max(map(known_at, first.actions))))


def _proven_block(sweep: Sweep) -> Action | None:
    """Returns the action that blocks the sweep, or None if it ends or drops a configuration first."""
    while sweep.at < len(sweep) and not sweep.truncated:
        if (blocked := sweep.advance(sweep.at + 1)) is not None:
            return None if sweep.truncated else blocked
    return None


def _widening_search(
    actions: Sequence[Action], starts: Sequence[Value], budget: Budget, widths: Sequence[int], refuter: _Refuter
) -> Outcome[Action]:
    for width in widths:
        sweep = Sweep(actions, starts, budget, width=width)
        if (blocked := sweep.advance(len(sweep))) is None:
            return _linearization(sweep)
        if not sweep.truncated:
            return Violation(prefix_until(actions, blocked.returned))
        if (violation := refuter.refute(blocked)) is not None:
            return violation
    raise AssertionError("the last width is unlimited")


def _linearization(sweep: Sweep) -> Linearizable[Action]:
    return Linearizable(unfold(sweep.frontier[0].path))


def _detour(sweep: Sweep, detour: Detour, at: int, spent: int) -> bool:
    sweep.back(at - detour.back)
    sweep.width, sweep.max_spent = detour.width, spent + detour.more
    return sweep.advance(at + 1) is None
