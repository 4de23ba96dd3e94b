"""The earlier names of `checkers.raft_invariants`."""

from raftstorm.checkers.raft_invariants import INVARIANTS as RULES
from raftstorm.checkers.raft_invariants import Invariant as Rule
from raftstorm.checkers.raft_invariants import describe_violation as told

__all__ = ["RULES", "Rule", "told"]
