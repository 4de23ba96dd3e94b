"""Gives every start of a server a new file for the assertions of an Antithesis SDK, most of which truncate it.

The path never changes, because a container's environment cannot. The previous file is renamed before each start.
"""

from __future__ import annotations

import shlex
from typing import Final

from raftstorm.harness.errors import ControlError
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.layout import Layout

VARIABLE: Final = "ANTITHESIS_SDK_LOCAL_OUTPUT"
_CURRENT: Final = "current"


def output_environment(layout: Layout) -> dict[str, str]:
    return {VARIABLE: f"{layout.assertions}/{_CURRENT}"}


def rotate_command(layout: Layout) -> str:
    """Returns a shell command that keeps the last start's file, and lets a server of any user create the next one.

    The server must own the file, or the C++ SDK cannot change its mode and writes nothing. A start without a file
    leaves a placeholder, so that the files count the starts."""
    directory = shlex.quote(layout.assertions)
    keep = f'set -- *; if [ -e {_CURRENT} ]; then mv {_CURRENT} "assertions-$(($# - 1)).jsonl"; else : > "none-$#"; fi'
    first = "if [ ! -e started ]; then chmod 1777 . && : > started"
    return f"(mkdir -p {directory} && cd {directory} && {first}; else {keep}; fi)"


async def list_outputs(node: Node) -> dict[str, str]:
    """Maps the names of the servers' files to their paths, once the run is over. Raises ControlError."""
    directory = node.layout.assertions
    listing = f"find {shlex.quote(directory)} -name 'assertions-*.jsonl'"
    result = await node.control.run(f"{rotate_command(node.layout)} && {listing}")
    if result.exit_code != 0:
        raise ControlError(f"Could not list the assertion files on {node.name}: {result.stderr.strip()}")
    return {path.rpartition("/")[2]: path for path in result.stdout.splitlines()}
