"""The general register search. It is exact, and its cost per event depends on concurrency rather than history length.

Wing and Gong ("Testing and Verifying Concurrent Objects", 1993) try every order. Lowe ("Testing for Linearizability",
2017) adds memoization and linearizes an action just in time, when one returns. This search keeps only the frontier: the
configurations after the current event, each a state and one bit per open action. An empty frontier proves that the
events so far are not linearizable.

Each pruning rule drops only configurations that another one covers:

- Greedy reads: an open read that matches the state is linearized immediately.
- Hidden writes: an open WRITE or APPEND could have taken effect unobserved, just before any WRITE linearized since its
  invocation. It becomes `free`: it may still take effect, but need not.
- Useful steps: a WRITE other than the returning action must be observed before the next WRITE, or it could be hidden.
- Twins: identical open actions are taken in order of return, with indeterminate ones last.
- Dominance: given the same state and compare-and-sets, a configuration dominates if it has more reads done, fewer
  indeterminate actions used, and more free writes.
- States that no later action observes are merged (live_values.py), and an append that leads to one is deferred.
- Indeterminate writes that are never observed are removed first (zones.py, step 1).

Indeterminate actions stay open forever and multiply the configurations. So a sweep (frontier_sweep.py) first runs
without them. When it is blocked, it backs up a few events and allows one more, then backs up further and allows more
(DETOURS).

If that fails, a sweep that may reuse indeterminate actions is tried. It has few configurations, and if it is blocked
the history is invalid. Remaining cases, and short histories, use beam searches of growing width, ending with an
unlimited one (WIDTHS). A frontier is trimmed round-robin across states, because the cheapest configurations overall are
too similar to each other.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from raftstorm.checkers.checker import Budget
from raftstorm.checkers.counterexample import Linearizable, Outcome, Violation
from raftstorm.checkers.linearizability.actions import Action, Value, drop_unobserved
from raftstorm.checkers.linearizability.frontier_sweep import NO_LIMIT, Sweep, unfold
from raftstorm.checkers.linearizability.shortest_prefix import prefix_until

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


DETOURS: Final = (
    Detour(16, 1, WIDTH),
    Detour(64, 1, WIDTH),
    Detour(64, 2, 2 * WIDTH),
    Detour(256, 1, 2 * WIDTH),
    Detour(256, 2, 4 * WIDTH),
    Detour(1024, 2, 8 * WIDTH),
    Detour(4096, 4, 16 * WIDTH),
)


def search(actions: Sequence[Action], initial: Value, budget: Budget) -> Outcome[Action]:
    """Searches for a linearization and returns it, or else a non-linearizable prefix. Raises OutOfTime."""
    return search_from((initial,), actions, budget)


def search_from(starts: Sequence[Value], actions: Sequence[Action], budget: Budget) -> Outcome[Action]:
    """Searches for a linearization that starts from any of the given initial values."""
    relevant = drop_unobserved(actions)
    if len(relevant) <= SHORT:
        return _widening_search(relevant, starts, budget, (WIDTH, *WIDTHS))
    return search_long(relevant, starts, budget)


def search_long(relevant: Sequence[Action], starts: Sequence[Value], budget: Budget) -> Outcome[Action]:
    """Searches a long history from which unobserved indeterminate actions have been removed."""
    lean = Sweep(relevant, starts, budget, width=WIDTH, max_spent=0)
    blocked = _with_detours(lean)
    if blocked is None:
        return _linearization(lean)
    if not lean.truncated:
        return Violation(prefix_until(relevant, blocked.returned))
    reuse_indeterminate = Sweep(relevant, starts, budget, reuse_indeterminate=True)
    if (
        blocked := reuse_indeterminate.advance(len(reuse_indeterminate))
    ) is not None and not reuse_indeterminate.truncated:
        return Violation(prefix_until(relevant, blocked.returned))
    return _widening_search(relevant, starts, budget, WIDTHS)


def _widening_search(
    actions: Sequence[Action], starts: Sequence[Value], budget: Budget, widths: Sequence[int]
) -> Outcome[Action]:
    for width in widths:
        sweep = Sweep(actions, starts, budget, width=width)
        if (blocked := sweep.advance(len(sweep))) is None:
            return _linearization(sweep)
        if not sweep.truncated:
            return Violation(prefix_until(actions, blocked.returned))
    raise AssertionError("the last width is unlimited")


def _linearization(sweep: Sweep) -> Linearizable[Action]:
    return Linearizable(unfold(sweep.frontier[0].path))


def _with_detours(sweep: Sweep) -> Action | None:
    """Runs the sweep to the end, backtracking to try indeterminate actions when it is blocked.

    Returns the blocking action if that fails.
    """
    while (blocked := sweep.advance(len(sweep))) is not None:
        at, spent = sweep.at, min(each.spent.bit_count() for each in sweep.frontier)
        if not sweep.truncated or not any(_detour(sweep, detour, at, spent) for detour in DETOURS):
            return blocked
        sweep.width, sweep.max_spent = WIDTH, 0
    return None


def _detour(sweep: Sweep, detour: Detour, at: int, spent: int) -> bool:
    sweep.back(at - detour.back)
    sweep.width, sweep.max_spent = detour.width, spent + detour.more
    return sweep.advance(at + 1) is None
