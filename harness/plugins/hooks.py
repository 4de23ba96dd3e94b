"""The optional methods of a system that prepare servers: after they have started, and for the final reads."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol, runtime_checkable

from raftstorm.harness.plugins.node import Node


@runtime_checkable
class HasStartHooks(Protocol):
    """A system whose servers need help before they serve requests.

    Both methods are called before the servers are ready, and only with nodes that clients connect to. They raise
    PluginError if they do not succeed within the system's `startup_timeout_s`."""

    async def setup_cluster(self, nodes: Sequence[Node]) -> None:
        """Runs once, as soon as the first of the nodes has started."""

    async def after_start(self, node: Node, pid: int) -> None:
        """Runs after every start of a node, but not before `setup_cluster`. It gives up if the process exits."""


@runtime_checkable
class UsesAllNodes(Protocol):
    """A system whose hooks may address any node."""

    def use_nodes(self, nodes: Sequence[Node]) -> None:
        """Receives all nodes of a cluster, before any hook runs."""


@runtime_checkable
class PreparesFinalReads(Protocol):
    """A system that has work to do after healing, such as starting a repair of its replicas."""

    async def before_final_reads(self, nodes: Sequence[Node]) -> None:
        """Runs before each round of final reads, with the nodes that clients connect to. Raises PluginError."""
