"""Exact decision of an isolation level, for histories in which the dependency graph shows no forbidden cycle.

The dependency graph has no edge between two versions whose order is unknown, so it can be acyclic although every
possible order closes a cycle. This package considers all orders.

1. problem.py         the committed transactions, the definitions of the levels, and the step limit
2. precedence.py      a graph of required orderings, each with its justification
3. search.py          a backtracking search for a valid order
4. decide.py          polynomial algorithms for the weak levels, inference of forced orders, and shrinking
5. counterexample.py  describes a violation
"""
