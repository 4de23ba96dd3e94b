"""Waits for a settled leader, so that `raftstorm doctor` does not blame a client for an election.

The first leader of a new cluster often lasts only until the slowest node has started, or serves only once it has
committed an entry of its term.
"""

from __future__ import annotations

from typing import Final

from raftstorm.checkers.units import NS
from raftstorm.harness.doctor import Check
from raftstorm.harness.driver.status_monitor import Monitor
from raftstorm.harness.world import World

SETTLED_S: Final = 1.5
TIMEOUT_S: Final = 20.0
MOVED_HINT: Final = (
    "the leader changed meanwhile, so the client may be correct: run doctor again, and if this recurs, raise the "
    "servers' election timeout"
)


async def wait_settled(world: World, monitor: Monitor) -> Check | None:
    """Waits until the leaders have stayed the same for a while. Returns a warning if they never do.

    It is no failure, because some systems move their leader by design."""
    leaders = monitor.claims()
    if not leaders and monitor.is_ready():  # the system reports no leader
        return None
    began_ns = changed_ns = world.now()
    while not leaders or world.now() < changed_ns + SETTLED_S * NS:
        if world.now() >= began_ns + TIMEOUT_S * NS:
            found = (
                f"no leader lasted {SETTLED_S:g} s within {TIMEOUT_S:g} s, so a call may fail through no fault of the "
                "client. Raise the servers' election timeout, or correct status()"
            )
            return Check("leader", None, found, is_warning=True)
        await monitor.wait_for_polls(began_ns)
        latest = monitor.claims()
        if latest != leaders:
            leaders = latest
            changed_ns = world.now()
    return None
