"""Sets the speed of a run's faulty disks, and stores the crash points that they have seen.

node_image/disk/crash_points.py says what a crash point is. Recording begins once the servers have been started, so a
few of the points may belong to their first start, and never occur again.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any, Final

import msgspec

from raftstorm.checkers.faults import crash_points
from raftstorm.harness.errors import ControlError
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.shell.disk_faults import request_disk
from raftstorm.harness.shell.execution import FaultError
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.masking import mask
from raftstorm.results.storage.migration.events import migrate_crash_points
from raftstorm.results.storage.store import RunFolder, make_folder, write_atomically

log = logging.getLogger("raftstorm")

FILE: Final = "crash-points.json"


class Occurrences(msgspec.Struct, frozen=True):
    """The occurrences of one crash point on one node."""

    node: str
    point: str
    count: int
    times_ns: tuple[int, ...]
    """The latest 50 occurrences, on the clock of the history."""
    record: crash_points.CrashPoint


@asynccontextmanager
async def recording_crash_points(
    nodes: Sequence[Node], sync_delay_s: float, folder: RunFolder | None
) -> AsyncIterator[None]:
    """Enter it once the servers have been started. Raises ControlError."""
    try:
        await asyncio.gather(*(request_disk(node, {"do": "begin", "sync_delay_s": sync_delay_s}) for node in nodes))
    except FaultError as error:
        raise ControlError(f"Could not prepare the faulty disk of {error}") from error
    yield
    if folder is not None:
        await asyncio.gather(*(_collect(node, folder) for node in nodes))


async def _collect(node: Node, folder: RunFolder) -> None:
    """Failures are only logged, because no verdict depends on these files."""
    try:
        [response] = await request_disk(node, {"do": "points"})
        received_ns, points = time.time_ns() - (folder.info().wall_base_ns or 0), []
        for seen in response["points"]:
            times_ns = tuple(received_ns - round(age_s * 1e9) for age_s in seen["ages_s"])
            point = crash_points.read_crash_point(seen["point"])
            points.append(Occurrences(node.name, str(point), seen["count"], times_ns, point))
        make_folder(folder.node_folder(node.name))
        write_atomically(folder.node_folder(node.name) / FILE, mask(msgspec.json.encode(points)))
    except (ControlError, FaultError, StoreError) as error:
        log.warning("the crash points of %s were not collected: %s", node.name, error)


def read_crash_points(directory: Path) -> list[Occurrences]:
    """Returns the crash points of a stored run. There are none if it had no faulty disks."""
    points = []
    for path in sorted(directory.glob(f"nodes/*/{FILE}")):
        with suppress(OSError, msgspec.DecodeError):
            stored = msgspec.json.decode(path.read_bytes(), type=list[dict[str, Any]])
            points += msgspec.convert(migrate_crash_points(stored), list[Occurrences])
    return points
