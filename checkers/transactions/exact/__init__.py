"""Exact decision of an isolation level, for histories in which the dependency graph shows no forbidden cycle.

The dependency graph has no edge between two versions whose order is unknown, so it can be acyclic although every
possible order closes a cycle. This package considers all orders.

1. problem.py         the committed transactions, the definitions of the levels, and the step limit
2. precedence.py      a graph of required orderings, each with its justification
3. visibility.py      polynomial algorithms for monotonic atomic view, read atomic and causal consistency
4. inference.py       version orders that serializability or snapshot isolation force, to a fixed point
5. search.py          a backtracking search for a valid order
6. decide.py          combines these, and shrinks a violation
7. counterexample.py  describes a violation
"""
