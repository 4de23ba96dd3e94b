"""Finds out, in a search, whether a cluster has lost its tolerance of a fault (checkers/cluster/tolerance.py).

An episode heals its fault after a few seconds, which would hide that. So if writes have not resumed, the fault is held.
Since the episodes follow each other closely, a node may just not have caught up yet. The fault is then healed, and
repeated once the cluster has had the recovery limit to itself.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final

from raftstorm.harness.run.driver.recovery_wait import MARGIN_S, RecoveryWait

FIRST_HOLD_FACTOR: Final = 3
"""Repeating a fault takes long, so a slow election first gets this many times the length of a suspicious outage."""


async def is_loss_tolerated(
    recovery: RecoveryWait, limit_s: float, repeat_after: Callable[[float], Awaitable[None]]
) -> bool:
    """Returns False once the active fault has stopped writes for the limit, although one like it was tolerated."""
    tolerance, whole_limit_s = recovery.silences.tolerance, limit_s + MARGIN_S
    loss = tolerance.current
    if loss is None or loss.precedent is None or not recovery.silences.must_tolerate_loss:
        return True
    if loss.quiet_s < limit_s:
        if await recovery.writes_resume(min(FIRST_HOLD_FACTOR * loss.suspicious_s, limit_s)):
            return True
        await repeat_after(whole_limit_s)
    return await recovery.writes_resume(whole_limit_s)
