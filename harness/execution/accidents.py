"""Tells the failures of the harness's own processes and containers from those of the system under test."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final

from raftstorm.checkers.servers.server_exits import ServerExit
from raftstorm.harness.errors import HelperFailed
from raftstorm.harness.plugins.backend import Cluster, HasHelpers
from raftstorm.harness.run.checking.accident import ERROR_REPORT_LINES, Accident
from raftstorm.harness.shell.disk_faults import describe_unsupported_calls

INTERVAL_NS: Final = 2_000_000_000
_NOT_SUPPORTED: Final = re.compile(r"not supported|unsupported|ENOTSUP|EOPNOTSUPP", re.IGNORECASE)


class AccidentDetector:
    """Each check raises HelperFailed if it finds an accident, and keeps the first one in `accident`."""

    def __init__(self, cluster: Cluster, now: Callable[[], int]) -> None:
        self._cluster = cluster
        self._now = now
        self._intact_ns = now()
        self.accident: Accident | None = None

    async def poll(self) -> None:
        if self._now() > self._intact_ns + INTERVAL_NS:
            await self.check()

    async def check(self) -> None:
        began_ns = self._now()
        try:
            if self.accident is None and isinstance(self._cluster, HasHelpers):
                await self._cluster.check_helpers()
        except HelperFailed as error:
            self.accident = Accident(self._intact_ns, error.disk_of)
            raise
        self._intact_ns = began_ns

    async def check_unsupported_calls(self, crash: ServerExit, log: str) -> None:
        """Blames a crash on a call that the faulty disk lacks, if the server's log ends with such an error.

        The call alone proves nothing, since many servers try one and then do without it."""
        if any(map(_NOT_SUPPORTED.search, log.splitlines()[-ERROR_REPORT_LINES:])):
            node = next(node for node in self._cluster.nodes if node.name == crash.node)
            if refused := await describe_unsupported_calls(node, within_s=(self._now() - crash.started) / 1e9):
                self.accident = Accident(crash.earliest, crash.node)
                raise HelperFailed(f"{refused} Then, {crash.describe()}")
