"""Detects that a live run has been abandoned by its control clients."""

from __future__ import annotations

import asyncio
import time
from typing import Final

from raftstorm.harness.live.control_server import ControlServer

FIRST_CLIENT_TIMEOUT_S: Final = 60.0
"""The minimum time allowed for the first client to connect."""
POLL_S: Final = 0.25


async def wait_until_idle(server: ControlServer, timeout_s: float) -> None:
    """Returns once no client has been connected for `timeout_s`."""
    opened_s = time.monotonic()
    while True:
        first_s = opened_s + max(timeout_s, FIRST_CLIENT_TIMEOUT_S)
        if not server.client_count and time.monotonic() > (
            first_s if server.last_activity_s is None else server.last_activity_s + timeout_s
        ):
            return
        await asyncio.sleep(POLL_S)
