"""Detects failures of the harness's own helper processes and containers, such as a node's faulty disk.

They must not be blamed on the system under test.
"""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import Final

from raftstorm.checkers.coverage.helper_failure import ERROR_REPORT_LINES, HelperFailure
from raftstorm.checkers.servers.server_exits import ServerExit
from raftstorm.harness.errors import AgentExited, ControlError, HelperFailed
from raftstorm.harness.on_nodes import disk_client, files
from raftstorm.harness.plugins.backend import Cluster, HasHelpers
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.shell.disk_faults import STATUS, describe_unsupported_calls, request_disk
from raftstorm.harness.shell.execution import FaultError, call

INTERVAL_NS: Final = 2_000_000_000
"""The time between checks. What happened after the last good check does not count against the system."""
PROBE_INTERVAL_NS: Final = 10_000_000_000
"""The time between the checks that also ask every node's disk, to find one that hangs."""
AGENT_MARGIN_S: Final = 0.5
"""An agent may have died this long before its channel was seen to end."""
HUNG_AFTER_S: Final = 25.0
"""A disk process that takes longer to respond has hung. The request's own timeout is longer, and its error would not
distinguish a hang from a broken connection."""
_NOT_SUPPORTED: Final = re.compile(r"not supported|unsupported|ENOTSUP|EOPNOTSUPP", re.IGNORECASE)


class HelperWatcher:
    """Each check raises HelperFailed if it finds a helper failure, and keeps the first one in `failure`."""

    def __init__(self, cluster: Cluster, now: Callable[[], int], *, faulty_disks: bool = False) -> None:
        self._cluster = cluster
        self._now = now
        self._faulty_disks = faulty_disks
        self._last_good_check_ns = self._last_probe_ns = now()
        self.failure: HelperFailure | None = None
        self.refusal: str | None = None
        """Set if the helper failure is that a server has failed over a call that the faulty disk lacks."""

    async def poll(self) -> None:
        if self._now() > self._last_good_check_ns + INTERVAL_NS:
            await self.check(probe=self._now() > self._last_probe_ns + PROBE_INTERVAL_NS)

    async def check(self, *, probe: bool = True) -> None:
        """Asks the backend about its helpers, and each node's agent. With `probe`, it also asks each node's disk."""
        if self.failure is not None:
            return
        began_ns = self._now()
        if isinstance(self._cluster, HasHelpers):
            with self._recording_helper_failure(since_ns=self._last_good_check_ns):
                await self._cluster.check_helpers()
        await asyncio.gather(*map(self._check_agent, self._cluster.nodes))
        if probe and self._faulty_disks:
            with self._recording_helper_failure(since_ns=self._last_probe_ns):  # only a probe could have noticed it
                self._last_probe_ns = began_ns
                for failure in await asyncio.gather(*map(self._probe_disk, self._cluster.nodes)):
                    if failure is not None:
                        raise failure
        self._last_good_check_ns = began_ns

    @contextmanager
    def _recording_helper_failure(self, since_ns: int) -> Iterator[None]:
        try:
            yield
        except HelperFailed as error:
            self.failure = HelperFailure(since_ns, error.disk_of)
            raise

    async def _check_agent(self, node: Node) -> None:
        """The end of its channel shows when an agent died, so all that happened before still counts."""
        try:
            await call(node, files.exists, node.layout.state)
        except AgentExited as error:
            dead_for_ns = round((time.monotonic() - error.noticed_s + AGENT_MARGIN_S) * 1e9)
            with self._recording_helper_failure(since_ns=self._now() - dead_for_ns):
                raise HelperFailed(str(error)) from error
        except ControlError:  # a fault can cause that
            return

    async def _probe_disk(self, node: Node) -> HelperFailed | None:
        """Returns the failure of the disk process, if any. A failed call is ignored, since a fault can cause one."""
        with suppress(ControlError, FaultError):
            try:
                await asyncio.wait_for(request_disk(node, STATUS), HUNG_AFTER_S)
            except TimeoutError:
                # Unless the hung process is killed, everything that touches the disk waits for a timeout.
                with suppress(ControlError, FaultError):
                    await call(node, disk_client.kill, node.layout.state)
                message = f"raftstorm's disk process on {node.name} did not respond within {HUNG_AFTER_S:g} s."
                return HelperFailed(message, disk_of=node.name)
        return None

    async def check_unsupported_calls(self, crash: ServerExit, log: str) -> None:
        """Blames a crash on a call that the faulty disk lacks, if the server's log ends with such an error.

        The call alone proves nothing, since many servers try one and then do without it."""
        if any(map(_NOT_SUPPORTED.search, log.splitlines()[-ERROR_REPORT_LINES:])):
            node = next(node for node in self._cluster.nodes if node.name == crash.node)
            if refused := await describe_unsupported_calls(node, within_s=(self._now() - crash.started) / 1e9):
                self.failure = HelperFailure(crash.earliest, crash.node)
                self.refusal = refused
                raise HelperFailed(f"{refused} Then, {crash.describe()}")

    async def check_failed_service(
        self, read_log: Callable[[str], Awaitable[str | None]], errors: Iterable[str]
    ) -> None:
        """Does the same for servers that have stopped serving. The error may also be among those of the clients."""
        have_clients_seen_it = any(map(_NOT_SUPPORTED.search, errors))
        for node in self._cluster.nodes if self.failure is None else ():
            if refused := await describe_unsupported_calls(node):
                last_lines = (await read_log(node.name) or "").splitlines()[-ERROR_REPORT_LINES:]
                if have_clients_seen_it or any(map(_NOT_SUPPORTED.search, last_lines)):
                    self.failure = HelperFailure(0)  # the disk does not record when it first refused the call
                    self.refusal = refused
                    raise HelperFailed(refused)
