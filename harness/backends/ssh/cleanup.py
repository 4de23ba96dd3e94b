"""Removes the leftovers of runs from the hosts of an inventory, for `raftstorm clean` or after a worker has died.

Only the resources that a claim lists are touched. Unless `force` is set, a host is skipped if its owner is alive, or
if another user has kept it. An owner on another machine always counts as alive.
"""

from __future__ import annotations

import asyncio
import sys

from raftstorm.harness.backends.control.ssh import SshControl
from raftstorm.harness.backends.ssh.connections import HostConnections
from raftstorm.harness.backends.ssh.host_lock import current_claim, read_claim, release
from raftstorm.harness.backends.ssh.inventory import Host, Inventory
from raftstorm.harness.backends.ssh.preflight import base_directory, query_host
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.plugins.backend import Cleanup


def clean_hosts(inventory: Inventory, *, force: bool = False, spare_kept: bool = False) -> Cleanup:
    """Cleans every host, even if some are unreachable. Raises CannotRun if no login key is available."""
    return asyncio.run(_clean(inventory, force, spare_kept))


async def _clean(inventory: Inventory, force: bool, spare_kept: bool) -> Cleanup:
    connections, cleaned = HostConnections(inventory.hosts), Cleanup()
    try:
        await asyncio.gather(
            *(
                _clean_host(connections.controls[host.name], host, force, spare_kept, cleaned)
                for host in inventory.hosts
            )
        )
    finally:
        await connections.close()
    return cleaned


async def _clean_host(control: SshControl, host: Host, force: bool, spare_kept: bool, cleaned: Cleanup) -> None:
    try:
        base = base_directory(await query_host(control, host), host)
        text = await current_claim(control, base)
        if text is None:
            return
        claim = read_claim(text)
        if claim is None:
            cleaned.errors.append(
                f"{host.name} has a lock file in {base} that raftstorm did not write: inspect and remove it manually."
            )
        elif not (claim.abandoned or force) or (claim.keep and spare_kept):
            cleaned.in_use.append(f"{host.name}, by {claim.description}")
        elif claim.is_kept_by_other and not force:
            cleaned.kept_by_others.append(f"{host.name}, by {claim.description}")
        else:
            sys.stderr.write(f"cleaning {host.description}\n")
            removed = await release(control, base, text)
            killed = f", with {len(removed['processes'])} processes" if removed["processes"] else ""
            cleaned.removed.append(f"from {host.name} {claim.description}{killed}")
            cleaned.warnings += [f"On {host.name}, {note}" for note in removed.get("notes", ())]
    except CannotRun as error:
        cleaned.errors.append(str(error))
