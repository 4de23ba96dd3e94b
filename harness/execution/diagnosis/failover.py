"""Shows who leads for `raftstorm doctor`, measures one failover, and derives a pace of faults that causes failovers."""

from __future__ import annotations

from collections.abc import AsyncIterator
from math import ceil
from typing import Final

from raftstorm.checkers.replication_groups import DECLARE_GROUPS
from raftstorm.harness.execution.diagnosis import Check
from raftstorm.harness.nemesis.leadership import Leadership
from raftstorm.harness.nemesis.partition import FAULT as PARTITION
from raftstorm.harness.nemesis.process import Kill
from raftstorm.harness.nemesis.schedule import INTERVAL_S
from raftstorm.harness.plugins.fault import ClusterView, Injection
from raftstorm.harness.plugins.node.capabilities import Capabilities
from raftstorm.harness.plugins.system import LocatesKeys, System
from raftstorm.harness.run.driver.status_monitor import FAST_INTERVAL_S, Monitor
from raftstorm.harness.systems.readiness import KEY
from raftstorm.harness.world import World

ITEM: Final = "failover"
TIMEOUT_S: Final = 60.0
FAILOVERS_PER_INTERVAL: Final = 4
"""Most faults last 0.2 to 0.5 intervals, so with this ratio five in six outlast a failover."""
INTERVALS_PER_RUN: Final = 12
"""Few faults hit the leader, so a run needs this many of each kind."""


async def check_leadership(system: System, leadership: Leadership) -> AsyncIterator[Check]:
    """Describes any arrangement other than one leader. The polls count as healthy up to this point."""
    leadership.expect_faults()
    if leadership.leaderless:
        yield Check("status", None, "reports no leader; faults choose their targets at random")
    if leadership.several_leaders:
        yield Check("leaders", None, f"{', '.join(leadership.leaders())} lead without any fault. {DECLARE_GROUPS}")
    if not (groups := leadership.groups()):
        return
    rows = [
        f"{name} on {', '.join(each.members)}, led by {', '.join(each.leaders) or 'none'}"
        for name, each in groups.items()
    ]
    yield Check("groups", True, "; ".join(rows))
    if not isinstance(system, LocatesKeys):
        yield Check("group_of", None, "not implemented; outages and failovers are not measured per group")
        return
    await leadership.locate([KEY])
    found = leadership.key_groups.get(KEY)
    text = f"gave no group for the key {KEY}" if found is None else f"the key {KEY} is in group {found}"
    yield Check("group_of", found in groups, text, "it must return one of the names that status() reports")


async def check_failover(world: World, view: ClusterView, capabilities: Capabilities, monitor: Monitor) -> Check:
    """Removes the leader, waits for the next one, and heals the fault. Raises RaftstormError.

    Isolation is preferred to a kill, whose closed connections let some systems react before their timeout."""
    old = view.leader
    followers = [name for name in view.members_only().replicas if name not in (old, *view.leaders)]
    if old is None or not followers or not (capabilities.network or capabilities.processes):
        return Check(ITEM, None, "not measured: it takes a leader, a follower, and partition or kill faults")
    fault: Injection = PARTITION.from_schedule({"groups": [[old]]}, view) if capabilities.network else Kill((old,))
    action, began_ns = "isolated" if capabilities.network else "killed", world.now()
    try:
        if not (begun := await fault.begin(ITEM, capabilities)).effective:
            return Check(ITEM, None, f"not measured: {old} could not be {action}: {begun.reason}")
        while (new := _successor(monitor, view, followers)) is None and world.now() - began_ns < TIMEOUT_S * 1e9:
            monitor.poll_faster(1.0)
            await world.sleep(FAST_INTERVAL_S)
        seconds = (world.now() - began_ns) / 1e9
    finally:
        await fault.end(ITEM, capabilities)
    if new is None:
        return Check(ITEM, None, f"no other node led within {TIMEOUT_S:g} s after {old} was {action}")
    interval_s, limit_s = recommend_pace(seconds)
    advice = f"use --nemesis-interval {interval_s} --time-limit {limit_s}"
    where = f" in group {view.group}" if view.group else ""
    return Check(ITEM, True, f"{seconds:.1f} s{where} after {old} was {action}; {advice}")


def recommend_pace(failover_s: float) -> tuple[int, int]:
    """Returns a fault interval and a time limit in seconds. The interval is a multiple of the default."""
    interval_s = round(INTERVAL_S * max(1, ceil(FAILOVERS_PER_INTERVAL * failover_s / INTERVAL_S)))
    return interval_s, INTERVALS_PER_RUN * interval_s


def _successor(monitor: Monitor, view: ClusterView, followers: list[str]) -> str | None:
    statuses = monitor.leadership.group_statuses().get(view.group, {}) if view.group else monitor.view()
    return next((name for name in followers if (status := statuses.get(name)) and status.role == "leader"), None)
