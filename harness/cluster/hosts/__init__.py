"""Nodes on a user's own hosts: machines with an SSH daemon, listed in an inventory (docs/reference/backends.md).

Only what provably belongs to a run is touched: one folder on each host, a lock that names its owner, chains of the
packet filter with the run's own prefix, and server processes that were started from files in that folder. All of this
is removed when the run ends, and `raftstorm clean --inventory` removes what a killed harness left.
"""
