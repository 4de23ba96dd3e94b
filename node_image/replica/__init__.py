"""The replicated key-value store on top of Raft, with client sessions and reads. Sans-IO.

Reading order: `command` (an entry's data), `objects` and `state` (what keys hold), `operations` and `transaction`
(applying commands), `session` (deduplicating retries), `machine` (entries in, results out), `expiry` (TTLs), `messages`
(request forwarding), `administration` (membership and leadership), `replica` (requests in, responses out).
"""

from .config import ReplicaConfig
from .machine import StateMachine
from .replica import Replica

__all__ = ["Replica", "ReplicaConfig", "StateMachine"]
