"""Uploads and runs a program from harness/on_nodes in a single command."""

from __future__ import annotations

import json
import shlex
from collections.abc import Mapping
from typing import Any, Final

from raftstorm.harness.control.atomic_write import receiving
from raftstorm.harness.node import Node
from raftstorm.harness.on_nodes.archive import archive
from raftstorm.harness.shell.execution import run

TIMEOUT_S: Final = 30.0
"""A generous timeout for a remote program."""


async def call(
    node: Node, program: str, command: str, given: Mapping[str, Any], *, before: str = "", after: str = ""
) -> tuple[dict[str, Any], str]:
    """Run a program between the shell commands `before` and `after`. Return its JSON result and any later output."""
    file, sent = f"{node.layout.state}/{program}.pyz", archive(program)
    steps = (
        receiving(file, len(sent)),
        before,
        shlex.join([node.layout.python, "-S", "-E", file, command, json.dumps(given)]),
        after,
    )
    output = await run(node, " && ".join(step for step in steps if step), input=sent, timeout_s=TIMEOUT_S)
    first, _, rest = output.partition("\n")
    response: dict[str, Any] = json.loads(first)
    return response, rest
