"""Checks transactional histories against isolation levels.

The method is that of Kingsbury and Alvaro, "Elle: Inferring Isolation Anomalies from Experimental Observations" (VLDB
2020), based on Adya, "Weak Consistency" (1999). If written values are unique, reads reveal dependencies between
transactions. A cycle of dependencies is an anomaly, classified by its edges. Reading order:

1. ../isolation_levels.py: anomalies, and the levels that forbid them
2. transaction_table.py: the history as columns; repeated_writes.py: what to drop if values are not unique
3. list_version_order.py, list_findings.py, list_edges.py: version order, anomalies and dependencies of lists
4. register_version_order.py, register_findings.py, register_edges.py: the same for registers
5. graph.py: the dependency graph; cycles.py, scalar_loops.py, compiled_loops.py: its shortest cycles
6. explain.py, findings.py, transaction_text.py: descriptions of anomalies
7. exact/: the exact decision when the graph has no forbidden cycle
8. checker.py: the entry points
"""

from raftstorm.checkers.isolation_levels import canonical_model
from raftstorm.checkers.transactions.checker import ListAppend, RwRegister

__all__ = ["ListAppend", "RwRegister", "canonical_model"]
