"""Checks sequential consistency across all keys.

It requires one order of all operations that respects each process's order, and in which every read returns the latest
write (Lamport 1979).

- `SequentialByIndex` trusts the log indexes that the nodes report, and decides exactly. Other read modes use
  `LinearizableByIndex` and `StaleByIndex`.
- `SequentialByValue` trusts nothing but the values. That is NP-complete (Gibbons and Korach 1997, theorem 4.9), so it
  looks for a witness, then for a refutation in polynomial time, then searches within its budget, and is otherwise
  unknown.
"""

from raftstorm.checkers.sequential.by_index import LinearizableByIndex, SequentialByIndex, StaleByIndex
from raftstorm.checkers.sequential.by_value import SequentialByValue

__all__ = ["LinearizableByIndex", "SequentialByIndex", "SequentialByValue", "StaleByIndex"]
