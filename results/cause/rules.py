"""The statements of the invariants, under their earlier name."""

from raftstorm.checkers.raft_invariants import INVARIANTS

DEMANDS = {rule: invariant.text for rule, invariant in INVARIANTS.items()}
