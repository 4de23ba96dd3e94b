"""A cluster: brings nodes up and down, and says what can be done to them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from raftstorm.harness.node import Node
from raftstorm.harness.node.capabilities import Capabilities
from raftstorm.harness.system import System
from raftstorm.harness.world import World


class Cluster(Protocol):
    """`name` is the run's id. Everything made carries the label raftstorm.run=<name>."""

    @property
    def nodes(self) -> Sequence[Node]: ...

    async def up(self) -> None:
        """Raises CannotRun."""

    async def down(self) -> None:
        """Removes what `up` made. Safe to call twice, and after a failed `up`."""

    @property
    def engine(self) -> str:
        """What the nodes run on, for the record. Known once the cluster is up."""

    def able(self, world: World, system: System) -> Capabilities:
        """What can be done to the nodes, on which `system` has been installed."""

    def leave(self) -> None:
        """Instead of `down`, where the cluster is to outlive the run."""

    def shell_command(self, node: Node) -> str:
        """What a person types to get a shell on the node (for --keep)."""
