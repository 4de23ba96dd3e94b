"""Records what the servers of a stuck or stalled cluster are doing, in nodes/NAME/stacks.log.

Go and the JVM print their stacks on SIGQUIT. A Go program then exits, so it gets the signal only after the run's logs
and exits have been stored, where it cannot be taken for a crash. All nodes are examined, as one may wait for another.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from raftstorm.harness.errors import CannotRun
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.run.real.log_collection import save_log
from raftstorm.harness.shell.execution import FaultError
from raftstorm.harness.shell.process_state import server_pids
from raftstorm.results.storage.store import STACKS, RunFolder

log = logging.getLogger("raftstorm")

POLL_INTERVAL_S: Final = 0.3
MAX_POLLS: Final = 10
_CATCHES_SIGQUIT: Final = "grep -qs '^SigCgt:.*[4-7c-f]$' /proc/$pid/status"
_GO: Final = f"{_CATCHES_SIGQUIT} && LC_ALL=C grep -qsaF ' Go buildinf:' /proc/$pid/exe"
_JVM: Final = f"{_CATCHES_SIGQUIT} && grep -qsF /libjvm.so /proc/$pid/maps"
_DESCRIBE: Final = Path(__file__).with_name("describe_process.sh").read_text("utf-8").removesuffix("\n")


@dataclass
class StackCapture:
    nodes: Sequence[Node]
    folder: RunFolder
    read_log: Callable[[str], Awaitable[str | None]]

    async def would_end_a_server(self) -> bool:
        return any(await asyncio.gather(*(_for_each_process(node, f"{_GO} && echo $pid") for node in self.nodes)))

    async def take(self, *, may_end_servers: bool) -> None:
        """Failures are only logged, because no verdict depends on the stacks."""
        prints_stacks = f"{{ {_JVM} || {{ {_GO}; }}; }}" if may_end_servers else _JVM
        # The first server that exits could release the others, so all are inspected before any gets the signal.
        inspected = await asyncio.gather(*(self._inspect(node, prints_stacks) for node in self.nodes))
        await asyncio.gather(*(self._dump(node, *found) for node, found in zip(self.nodes, inspected, strict=True)))

    async def _inspect(self, node: Node, prints_stacks: str) -> tuple[str, str, int]:
        pids = await _for_each_process(node, f"{prints_stacks} && printf '%s ' $pid")
        log_length = len(await self.read_log(node.name) or "") if pids else 0
        return await _for_each_process(node, _DESCRIBE), pids, log_length

    async def _dump(self, node: Node, text: str, pids: str, log_length: int) -> None:
        if pids:
            await _run(node, f"kill -QUIT {pids}")
            output = ""
            for _ in range(MAX_POLLS):
                await asyncio.sleep(POLL_INTERVAL_S)
                previous, output = output, (await self.read_log(node.name) or "")[log_length:]
                if output and output == previous:
                    break
            text += f"\nOutput after raftstorm sent SIGQUIT:\n{output or 'none'}"
        if text:
            save_log(self.folder.node_folder(node.name) / STACKS, text.encode())


async def _for_each_process(node: Node, command: str) -> str:
    try:
        pids = " ".join(map(str, await server_pids(node)))
    except (CannotRun, FaultError) as error:
        log.warning("the stacks of %s were not taken: %s", node.name, error)
        return ""
    return await _run(node, f"for pid in {pids}; do {command}; done")


async def _run(node: Node, command: str) -> str:
    try:
        return (await node.control.run(command)).stdout
    except CannotRun as error:
        log.warning("the stacks of %s were not taken: %s", node.name, error)
        return ""
