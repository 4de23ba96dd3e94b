"""Checks linearizability of queues, stacks, sets, counters, locks and any other object with a model (../models).

Single registers have their own package, ../linearizability. Reading order:

1. search.py: the general search
2. element_lifetimes.py, empty_intervals.py, segment_tree.py: element lifetimes, and when a container can be empty
3. fifo.py, lifo.py, unordered_queue.py, set_membership.py, counter_bounds.py: log-linear algorithms, with proofs
4. greedy.py, fifo_search.py, lifo_search.py, lifo_moves.py, unordered_search.py: searches for repeated elements
5. algorithm_selection.py: chooses the algorithm
6. shrink.py, prefix_removal.py: minimal counterexamples, using ../shrinking.py
7. explain.py: their descriptions
8. checker.py: the entry point
"""

from raftstorm.checkers.objects.checker import ObjectLinearizability, check_object

__all__ = ["ObjectLinearizability", "check_object"]
