"""Gives every start of a server a new file for the assertions of an Antithesis SDK, most of which truncate it.

The path never changes, because a container's environment cannot. The previous file is renamed before each start.
"""

from __future__ import annotations

from typing import Final

from raftstorm.harness.on_nodes import files
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.layout import Layout
from raftstorm.harness.shell.execution import call, required

VARIABLE: Final = "ANTITHESIS_SDK_LOCAL_OUTPUT"


def output_environment(layout: Layout) -> dict[str, str]:
    return {VARIABLE: f"{layout.assertions}/{files.CURRENT_ASSERTIONS}"}


async def rotate_assertions(node: Node) -> list[str]:
    """Prepares for the next start, and returns the names of the earlier files. Raises ControlError."""
    with required("keep the assertion files"):
        return await call(node, files.rotate_assertions, node.layout.assertions)


async def list_outputs(node: Node) -> dict[str, str]:
    """Maps the names of the servers' files to their paths, once the run is over. Raises ControlError."""
    return {name: f"{node.layout.assertions}/{name}" for name in await rotate_assertions(node)}
