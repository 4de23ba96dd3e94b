"""Waits until the status polls show a cluster that can serve, and otherwise says what they show."""

from __future__ import annotations

from collections.abc import Callable

from raftstorm.harness.driver.status_monitor import Monitor
from raftstorm.harness.errors import StartFailed
from raftstorm.harness.plugins.system import Status
from raftstorm.harness.world import World


async def wait_leader(
    world: World, monitor: Monitor, seconds: float, since_ns: int | None = None, or_until: Callable[[], bool] = bool
) -> None:
    """Waits for a leader, counting from now or `since_ns`. On timeout, raises StartFailed with each node's status."""
    began = world.now()
    deadline = (since_ns or began) + int(seconds * 1e9)
    while not monitor.is_ready():
        monitor.raise_error()
        if world.now() > deadline and not _has_outdated_status(monitor):
            began_late = (since_ns or began) < began
            raise StartFailed(_describe_not_ready(monitor, seconds, began_late=began_late), "ready")
        if or_until():
            return
        await monitor.wait_for_polls(began)


def _has_outdated_status(monitor: Monitor) -> bool:
    """After a stall of the harness, a node seems not to answer until its next poll has ended."""
    view = monitor.view()
    return any(sample.status is not None and view[name] is None for name, sample in monitor.samples.items())


def _describe_not_ready(monitor: Monitor, seconds: float, *, began_late: bool) -> str:
    """If the wait `began_late`, the cluster may have had leaders earlier within the limit."""
    reports_error = any(status is not None and status.detail for status in monitor.view().values())
    expects_leader = monitor.has_one_leader or monitor.leadership.reports_roles
    not_ready, no_leader, when = "The cluster did not become ready", "No leader was elected", f"within {seconds:g} s"
    if began_late:
        not_ready, no_leader, when = (
            "The cluster was not ready",
            "There was no leader",
            f"after an outage of {seconds:g} s",
        )
    if reports_error or not expects_leader:
        return f"{not_ready} {when}: {describe_nodes(monitor)}."
    for name, group in monitor.leadership.groups().items():
        if not group.leaders:
            return f"{no_leader} in group {name} {when}: {describe_nodes(monitor, name)}."
    return f"{no_leader} {when}: {describe_nodes(monitor)}."


def describe_nodes(monitor: Monitor, group: str | None = None) -> str:
    statuses = monitor.view() if group is None else monitor.leadership.group_statuses()[group]
    return ", ".join(f"{name} {describe_status(status)}" for name, status in statuses.items())


def describe_status(status: Status | None) -> str:
    if status is None:
        return "does not answer"
    term = f" in term {status.term}" if status.term else ""
    return f"is {status.role}{term}" + (f" ({status.detail})" if status.detail else "")
