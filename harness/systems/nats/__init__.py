"""NATS JetStream as a system under test: one stream, replicated by a Raft group of all nodes."""

from raftstorm.harness.systems.nats.system import SYNCED, SYSTEM, NatsSystem

__all__ = ["SYNCED", "SYSTEM", "NatsSystem"]
