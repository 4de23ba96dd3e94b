"""Checks Raft's invariants, which can reveal violations that no client observed.

catalog.py lists the invariants. node_traces.py checks them on the bundled node's traces, and polled_invariants.py on
the status polls of a user's nodes. Both use the rules in the other modules.
"""
