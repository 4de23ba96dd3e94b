"""Notices that a host has restarted or stopped responding, so that its server does not get the blame."""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from typing import Final

from raftstorm.harness.backends.control.ssh import SshControl
from raftstorm.harness.errors import ControlError, HelperFailed

LOST_AFTER_S: Final = 20.0
INTERVAL_S: Final = 2.0
RETRY_INTERVAL_S: Final = 0.25
_BOOT: Final = (
    "echo $(cat /proc/sys/kernel/random/boot_id; cut -d' ' -f22 /proc/1/stat; "
    "[ -d /run/systemd/system ] && timeout 2 systemctl is-system-running | grep stopping)"
)
"""Prints a line that changes once the host shuts down. A container keeps its boot id, but not its first process.
systemd does not respond while it reloads its units."""


class HostWatch:
    """Watches over a connection of its own, because the commands that wait for a frozen host occupy `control`."""

    def __init__(self, label: str, control: SshControl) -> None:
        self._label = label
        self._control = control
        self._own = control.second_connection()
        self._boot: str | None = None
        self._failure: HelperFailed | None = None
        self.disk_pid: int | None = None
        self._task = asyncio.create_task(self._keep_checking())

    async def check(self) -> None:
        """Raises HelperFailed unless the host responds now, and has been up all along."""
        if self._failure is None and (failure := await self._find_failure()):
            self._failure = self._failure or failure
        if self._failure is not None:
            raise self._failure

    async def close(self) -> None:
        self._task.cancel()
        await self._own.close()

    async def _keep_checking(self) -> None:
        with suppress(HelperFailed):
            while True:
                await self.check()
                await asyncio.sleep(INTERVAL_S)

    async def _find_failure(self) -> HelperFailed | None:
        name, deadline = self._control.name, time.monotonic() + LOST_AFTER_S
        command = f"{_BOOT}; [ -e /proc/{self.disk_pid or 'self'}/cwd ]"
        while self._failure is None and (left_s := deadline - time.monotonic()) > 0:
            with suppress(ControlError):
                result = await self._own.run(command, timeout_s=left_s)
                if result.stdout and result.exit_code in (0, 1):
                    self._boot = self._boot or result.stdout
                    if result.stdout != self._boot:
                        return HelperFailed(f"{self._label} was restarted during the run, but not by a fault.")
                    lost_disk = HelperFailed(f"raftstorm's disk process on {name} exited.", disk_of=name)
                    return lost_disk if result.exit_code else None
            await asyncio.sleep(RETRY_INTERVAL_S)
        if self._failure is None:
            self._control.give_up("its host does not respond")
        return HelperFailed(f"{self._label} has not responded over SSH for {LOST_AFTER_S:g} s, which no fault caused.")
