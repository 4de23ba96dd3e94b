"""Checkers of data types, such as sets, queues, banks and locks, which need no search for a linearization.

Each counts, compares or tracks bounds in near-linear time, and reports invalid only if no order of the operations could
explain them. Each module states what it decides and what it leaves to the linearizability and transaction checkers.
"""

from raftstorm.checkers.invariants.bank import Bank
from raftstorm.checkers.invariants.causal_reverse import CausalReverse
from raftstorm.checkers.invariants.claims import SingleOwner
from raftstorm.checkers.invariants.client_exceptions import UnhandledExceptions
from raftstorm.checkers.invariants.counter import CounterBounds
from raftstorm.checkers.invariants.exactly_once import ExactlyOnce
from raftstorm.checkers.invariants.fenced_locks import FencedLocks
from raftstorm.checkers.invariants.lease_expiry import LeaseExpiry
from raftstorm.checkers.invariants.lease_overlap import LeaseTimes
from raftstorm.checkers.invariants.log_order import LogOrder
from raftstorm.checkers.invariants.long_fork import LongFork
from raftstorm.checkers.invariants.monotonic import Monotonic
from raftstorm.checkers.invariants.set_full import SetFull
from raftstorm.checkers.invariants.total_queue import TotalQueue
from raftstorm.checkers.invariants.unique_ids import UniqueIds
from raftstorm.checkers.invariants.watches import WatchedEvents

__all__ = [
    "Bank",
    "CausalReverse",
    "CounterBounds",
    "ExactlyOnce",
    "FencedLocks",
    "LeaseExpiry",
    "LeaseTimes",
    "LogOrder",
    "LongFork",
    "Monotonic",
    "SetFull",
    "SingleOwner",
    "TotalQueue",
    "UnhandledExceptions",
    "UniqueIds",
    "WatchedEvents",
]
