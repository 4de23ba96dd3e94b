"""Finds out whether the data that servers return after the final power loss has come from their faulty disks."""

from __future__ import annotations

import logging
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress

from raftstorm.checkers.coverage.run_outline import DataLocation
from raftstorm.harness.on_nodes.outside_files import WrittenFile, read_again, recently_written
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import System, traits
from raftstorm.harness.shell.disk_faults import STATUS, ShellPower, request_disk
from raftstorm.harness.shell.execution import FaultError, call
from raftstorm.harness.shell.process_state import server_pids
from raftstorm.harness.world import World
from raftstorm.harness.world.sync import gather

log = logging.getLogger("raftstorm")


class LocatingPower(ShellPower):
    def __init__(self, world: World, nodes: Sequence[Node], system: System, in_use: set[str]) -> None:
        super().__init__(world, nodes, system, in_use)
        self._written: dict[str, list[WrittenFile]] = {}

    async def note_written_files(self, since_ns: int) -> None:
        searches = {name: self._recently_written(node, since_ns) for name, node in self._nodes.items()}
        self._written = await gather(self._world, searches, name="written files")

    async def locate_data(self) -> DataLocation:
        searches = {name: self._read_again(node) for name, node in self._nodes.items()}
        outside = await gather(self._world, searches, name="read files")
        requests = {name: _reread_bytes(node) for name, node in self._nodes.items()}
        reread_bytes = await gather(self._world, requests, name="disk reads")
        return DataLocation(reread_bytes, {name: paths for name, paths in outside.items() if paths})

    async def _recently_written(self, node: Node, since_ns: int) -> list[WrittenFile]:
        layout = node.layout
        ignored = [layout.logs, layout.state, layout.clock_directory, layout.assertions]
        service = traits(self._system).host_service
        if service is not None and service.log_file:
            ignored.append(service.log_file)
        search_from = "/" if node.server else layout.code  # only in a container of its own are all files the server's
        with _logging_failure():
            if pids := await server_pids(node):
                within_s = (self._world.now() - since_ns) / 1e9
                return await call(node, recently_written, pids, layout.data, within_s, search_from, ignored)
        return []

    async def _read_again(self, node: Node) -> list[str]:
        with _logging_failure():
            if self._written.get(node.name) and (pids := await server_pids(node)):
                return await call(node, read_again, pids[0], self._written[node.name])
        return []


@contextmanager
def _logging_failure() -> Iterator[None]:
    """A step fails if the server has just exited."""
    try:
        yield
    except FaultError as error:
        log.warning("the files outside the faulty disk were not examined: %s", error)


async def _reread_bytes(node: Node) -> int:
    with suppress(FaultError):
        [status] = await request_disk(node, STATUS)
        return int(status["reread_bytes"])
    return 0
