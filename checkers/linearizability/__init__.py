"""Checks registers for linearizability: each operation must appear to take effect between its invocation and return.

Linearizability is compositional (Herlihy and Wing, 1990), so each key is checked separately. Reading order:

1. actions.py: the effect of each operation, given its outcome
2. zones.py, write_clusters.py: the O(n log n) algorithm for unique values, with its proof
3. frontier_search.py, frontier_sweep.py, open_actions.py, live_values.py, relaxations.py: the general search
4. register.py: chooses between the two, with refusals.py for compare-and-sets that returned only false
5. shortest_prefix.py, shrink.py, prefix_states.py: minimal counterexamples, using ../shrinking.py
6. explain.py: their descriptions
7. long_register.py, many_keys.py, column_actions.py, column_zones.py: vectorised versions for long histories
8. versioned_values.py: values of the form [version value]
9. checker.py: the entry point
"""

from raftstorm.checkers.linearizability.actions import NotARegister
from raftstorm.checkers.linearizability.checker import Linearizability
from raftstorm.checkers.linearizability.register import check_register

__all__ = ["Linearizability", "NotARegister", "check_register"]
