"""The bundled Raft node as a system under test (see docs/internals/client-protocol.md)."""

from raftstorm.harness.systems.raft.system import SYSTEM, RaftSystem

__all__ = ["SYSTEM", "RaftSystem"]
