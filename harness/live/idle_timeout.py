"""Detects that a live run has been abandoned by its control clients."""

from __future__ import annotations

import asyncio
import time
from typing import Final

from raftstorm.harness.live.control_server import Door

FIRST_VISIT_S: Final = 60.0
"""The minimum time allowed for the first client to connect."""
LOOK_S: Final = 0.25


async def until_deserted(server: Door, timeout_s: float) -> None:
    """Returns once no client has been connected for `timeout_s`."""
    opened_s = time.monotonic()
    while True:
        first_s = opened_s + max(timeout_s, FIRST_VISIT_S)
        if not server.guests and time.monotonic() > (first_s if server.left_s is None else server.left_s + timeout_s):
            return
        await asyncio.sleep(LOOK_S)
