"""Finds out, in a search, whether a cluster keeps its promise of failover (checkers/cluster/tolerance.py).

An episode heals its fault after a few seconds, which would hide that. So if writes have not resumed, the fault is held.
Since the episodes follow each other closely, a node may just not have caught up yet. The fault is then healed, and
repeated once the cluster has had the recovery limit to itself.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from math import inf

from raftstorm.harness.driver.recovery.recovery_wait import MARGIN_S, RecoveryWait


async def is_loss_tolerated(recovery: RecoveryWait, repeat_after: Callable[[float], Awaitable[None]]) -> bool:
    """Returns False once the active fault has stopped writes for longer than the system has declared."""
    tolerance, loss = recovery.silences.tolerance, recovery.silences.tolerance.current
    if loss is None or loss.has_resumed or tolerance.limit_s == inf or recovery.silences.failover_excuse:
        return True
    if loss.quiet_s < tolerance.catch_up_s:
        if await recovery.writes_resume(tolerance.limit_s):
            return True
        await repeat_after(tolerance.catch_up_s + MARGIN_S)
    return await recovery.writes_resume(tolerance.limit_s + MARGIN_S)
