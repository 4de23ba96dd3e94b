"""Removes what runs left on the hosts of an inventory: `raftstorm clean --inventory`.

A claim names everything that a run created on a host, and nothing else is touched. A host whose owner is still alive is
in use and stays so, unless `force` is set. Only the owner's own machine knows whether it is alive; elsewhere it counts
as alive.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field

from raftstorm.harness.cluster.hosts.claim import held, read_claim, release
from raftstorm.harness.cluster.hosts.connections import HostConnections
from raftstorm.harness.cluster.hosts.inventory import Host, Inventory
from raftstorm.harness.cluster.hosts.preflight import base_of, look
from raftstorm.harness.control.ssh import SshControl
from raftstorm.harness.errors import CannotRun


@dataclass
class CleanedHosts:
    """Messages about the hosts that were cleaned, are still in use, or could not be cleaned."""

    removed: list[str] = field(default_factory=list)
    in_use: list[str] = field(default_factory=list)
    troubles: list[str] = field(default_factory=list)


def clean_hosts(inventory: Inventory, *, force: bool = False) -> CleanedHosts:
    """Cleans all hosts, even if one does not answer. Raises CannotRun if there are no keys to log in with."""
    return asyncio.run(_clean(inventory, force))


async def _clean(inventory: Inventory, force: bool) -> CleanedHosts:
    connections, cleaned = HostConnections(inventory.hosts), CleanedHosts()
    try:
        await asyncio.gather(
            *(_clean_host(connections.controls[host.name], host, force, cleaned) for host in inventory.hosts)
        )
    finally:
        await connections.close()
    return cleaned


async def _clean_host(control: SshControl, host: Host, force: bool, cleaned: CleanedHosts) -> None:
    try:
        base = base_of(await look(control, host), host)
        text = await held(control, base)
        if text is None:
            return
        claim = read_claim(text)
        if claim is None:
            cleaned.troubles.append(
                f"{host.name} has a claim in {base} that raftstorm did not write: check it yourself."
            )
        elif not (claim.abandoned or force):
            cleaned.in_use.append(f"{host.name}, by {claim.words}")
        else:
            removed = await release(control, base, text)
            killed = f", with {len(removed['processes'])} processes" if removed["processes"] else ""
            cleaned.removed.append(f"from {host.name} {claim.words}{killed}")
    except CannotRun as error:
        cleaned.troubles.append(str(error))
