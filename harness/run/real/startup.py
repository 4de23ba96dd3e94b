"""The start-up sequence of `run` and `doctor`: wait for the whole cluster, then make its first boot durable.

A fault that begins while members are still joining tests a smaller cluster than the one that the user described.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Final

from raftstorm.harness.driver.coordinator import LEADER_DEADLINE_S
from raftstorm.harness.driver.readiness import describe_nodes
from raftstorm.harness.driver.status_monitor import Monitor
from raftstorm.harness.errors import StartFailed
from raftstorm.harness.nemesis.catch_up import Lag, wait_caught_up
from raftstorm.harness.plugins.backend import Cluster
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import UNAVAILABLE, System, traits
from raftstorm.harness.run.real.exit_watcher import ExitWatcher
from raftstorm.harness.shell.node_status import protocol_servers
from raftstorm.harness.world import World

JOIN_INTERVAL_S: Final = 0.25


def startup_timeout_s(system: System) -> float:
    return max(traits(system).startup_timeout_s, LEADER_DEADLINE_S)


async def complete_startup(
    world: World, system: System, cluster: Cluster, monitor: Monitor, watcher: ExitWatcher
) -> str | None:
    """Returns None, or why the cluster was still not whole at the timeout. Raises if a server exits meanwhile."""
    problem = await watcher.guard_startup(partial(wait_whole, world, monitor, startup_timeout_s(system)))
    problem = problem or await watcher.guard_startup(partial(_wait_joined, world, system, cluster.nodes, monitor))
    await cluster.finish_startup()
    return problem


async def _wait_joined(world: World, system: System, nodes: Sequence[Node], monitor: Monitor) -> str | None:
    """A server may respond, and report no position, long before it replicates."""
    servers = [node for node in protocol_servers(system, nodes) if node.name not in monitor.unawaited]
    why_not_joined = traits(system).why_not_joined
    if why_not_joined is None or len(servers) < 2:
        return None
    problem = None

    async def have_joined() -> bool:
        nonlocal problem
        while servers:
            if reason := await why_not_joined(world, servers[0], nodes):
                problem = f"{servers[0].name} has not joined ({reason})"
                return False
            del servers[0]
        return True

    if await world.until(have_joined, startup_timeout_s(system), every_s=JOIN_INTERVAL_S):
        return None
    return problem


def require_formed(cluster: Cluster, monitor: Monitor, timeout_s: float) -> None:
    """Raises StartFailed if a node has not come up, since a verdict would only describe a mistake in the set-up.

    A compose file may have services that stand by, so there it takes most of the nodes."""
    statuses = monitor.view()
    missing = [name for name, status in statuses.items() if status is None or status.role == UNAVAILABLE]
    tolerated = len(statuses) // 2 if any(node.server for node in cluster.nodes) else 0
    if len(missing) > tolerated:
        raise StartFailed(
            f"The cluster did not form within {timeout_s:g} s ({describe_nodes(monitor)}): see the log of "
            f"{missing[0]}, and check that `peer_ports` lists the ports on which the nodes reach each other.",
            "ready",
        )


async def wait_whole(world: World, monitor: Monitor, timeout_s: float) -> str | None:
    """Waits until every node responds and has caught up, and each group serves. Returns what is missing, or None."""
    began = world.now()

    def lagging() -> list[Lag]:
        monitor.raise_error()
        if lags := monitor.lagging(began):
            return lags
        if problem := monitor.why_not_one_cluster():
            return [Lag("", problem)]
        return [] if monitor.is_ready() else [Lag("", f"a leader is missing: {describe_nodes(monitor)}")]

    behind = await wait_caught_up(world, lagging, partial(monitor.wait_for_polls, began), timeout_s)
    return behind and behind.lags[0].text
