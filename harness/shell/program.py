"""Our programs on a node: sent along with the command that starts them, since nothing of ours is installed there."""

from __future__ import annotations

import json
import shlex
from collections.abc import Mapping
from typing import Any, Final

from raftstorm.harness.control.receiving import receiving
from raftstorm.harness.node import Node
from raftstorm.harness.on_nodes.archive import archive
from raftstorm.harness.shell.shell import run

TIMEOUT_S: Final = 30.0
"""Programs end by themselves long before this, except on a very busy machine."""


async def call(
    node: Node, program: str, command: str, given: Mapping[str, Any], *, before: str = "", after: str = ""
) -> tuple[dict[str, Any], str]:
    """The output of `python3 -m ...on_nodes.PROGRAM COMMAND`, and what was printed after it. `before`, `after`: shell
    commands of the same call. Raises Trouble if any of them fails, and ControlError."""
    file, sent = f"{node.layout.state}/{program}.pyz", archive(program)
    steps = (
        receiving(file, len(sent)),
        before,
        shlex.join([node.layout.python, "-S", "-E", file, command, json.dumps(given)]),
        after,
    )
    printed = await run(node, " && ".join(step for step in steps if step), input=sent, timeout_s=TIMEOUT_S)
    first, _, rest = printed.partition("\n")
    told: dict[str, Any] = json.loads(first)
    return told, rest
