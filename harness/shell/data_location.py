"""Finds out whether the data that servers return after the final power loss has come from their faulty disks."""

from __future__ import annotations

import json
import logging
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from raftstorm.checkers.coverage.run_outline import DataLocation
from raftstorm.harness.on_nodes import outside_files
from raftstorm.harness.on_nodes.archive import script
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import System, traits
from raftstorm.harness.shell.disk_faults import STATUS, ShellPower, request_disk
from raftstorm.harness.shell.execution import FaultError, run_python
from raftstorm.harness.shell.process_state import server_pids
from raftstorm.harness.world import World
from raftstorm.harness.world.sync import gather

log = logging.getLogger("raftstorm")


class LocatingPower(ShellPower):
    def __init__(self, world: World, nodes: Sequence[Node], system: System, in_use: set[str]) -> None:
        super().__init__(world, nodes, system, in_use)
        self._written: dict[str, dict[str, int | None]] = {}

    async def note_written_files(self, since_ns: int) -> None:
        searches = {name: self._recently_written(node, since_ns) for name, node in self._nodes.items()}
        self._written = await gather(self._world, searches, name="written files")

    async def locate_data(self) -> DataLocation:
        searches = {name: self._read_again(node) for name, node in self._nodes.items()}
        outside = await gather(self._world, searches, name="read files")
        requests = {name: _reread_bytes(node) for name, node in self._nodes.items()}
        reread_bytes = await gather(self._world, requests, name="disk reads")
        return DataLocation(reread_bytes, {name: paths for name, paths in outside.items() if paths})

    async def _recently_written(self, node: Node, since_ns: int) -> dict[str, int | None]:
        layout = node.layout
        ignored = [layout.logs, layout.state, layout.clock_directory, layout.assertions]
        service = traits(self._system).host_service
        if service is not None and service.log_file:
            ignored.append(service.log_file)
        search_from = "/" if node.server else layout.code  # only in a container of its own are all files the server's
        if pids := await server_pids(node):
            within_s = (self._world.now() - since_ns) / 1e9
            return dict(await _call(node, "recently_written", pids, layout.data, within_s, search_from, ignored) or {})
        return {}

    async def _read_again(self, node: Node) -> list[str]:
        written = self._written.get(node.name)
        if written and (pids := await server_pids(node)):
            return list(await _call(node, "read_again", pids[0], written) or ())
        return []


async def _call(node: Node, step: str, *arguments: Any) -> Any:
    """Returns None if the step has failed, as when the server has just exited."""
    try:
        return json.loads(await run_python(node, script(outside_files), step, json.dumps(arguments), imports=["json"]))
    except FaultError as error:
        log.warning("the files outside the faulty disk were not examined: %s", error)
        return None


async def _reread_bytes(node: Node) -> int:
    with suppress(FaultError):
        [status] = await request_disk(node, STATUS)
        return int(status["reread_bytes"])
    return 0
