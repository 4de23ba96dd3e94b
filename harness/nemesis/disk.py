"""Disks that are slow or full, that fail to write, sync or read, and that return something else than was written: a
flipped bit, or a shorter file.

A server whose write or sync fails has to end, since nobody knows what is durable; one that cannot read its files, or
finds them damaged, must not start. Ending the fault repairs the disk and starts such a server. Files are damaged on
fewer than half of all nodes: no system can keep its promises if a majority of the copies is damaged.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from random import Random
from typing import Any, Final

from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.details import check_names, node_set, positive_seconds, require_free
from raftstorm.harness.nemesis.fault import ClusterView, NoTarget, Variant, require
from raftstorm.harness.nemesis.targets import FEWER_THAN_HALF, WEIGHTS, aimed, choose, spares_quorum
from raftstorm.harness.node.capabilities import Capabilities, Corruption, DiskFailure, Evidence, FileKind

SLOW: Final = "slow"
FAILURES: Final = tuple(DiskFailure)
HARMS: Final = tuple(Corruption)
SHAPES: Final = (SLOW, *FAILURES, *HARMS)


@dataclass(frozen=True)
class FaultyDisks:
    targets: tuple[str, ...]
    shape: str
    sync_s: float = 0.0
    stored: FileKind | None = None
    """Which kind of file to damage; None: each disk draws one of its files."""

    def describe(self) -> Mapping[str, Any]:
        slow = {"sync_s": self.sync_s} if self.shape == SLOW else {}
        return {"shape": self.shape, **slow, **({} if self.stored is None else {"file": self.stored})}

    async def begin(self, fault: str, capabilities: Capabilities) -> Evidence:
        disks = require(capabilities.disks)
        if self.shape == SLOW:
            return await disks.slow(self.targets, self.sync_s)
        if self.shape in HARMS:
            return await disks.corrupt(self.targets, Corruption(self.shape), self.stored)
        return await disks.fail(self.targets, DiskFailure(self.shape))

    async def end(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.disks).repair(self.targets)


_TIMES: Final = {
    SLOW: 2,
    DiskFailure.FULL: 2,
    DiskFailure.WRITES: 1,
    DiskFailure.SYNCS: 2,
    DiskFailure.READS: 1,
    Corruption.BIT_FLIP: 1,
    Corruption.TRUNCATION: 1,
}


@dataclass(frozen=True)
class DiskFault:
    name: str = "disk"
    needs: str = "disks"
    exclusive: bool = True

    @cached_property
    def variants(self) -> Mapping[str, Variant]:
        return {
            name: variant
            for shape, times in _TIMES.items()
            for name, variant in aimed(
                FEWER_THAN_HALF if shape in HARMS else WEIGHTS, shape=shape, times=times, stops=shape != SLOW
            ).items()
        }

    def plan(self, variant: str, view: ClusterView, rng: Random) -> FaultyDisks:
        shape, _, target = variant.rpartition("-")
        sync_s = round(rng.uniform(0.02, 0.8), 3)
        targets = choose(target, view, rng)
        if shape in HARMS and not spares_quorum(targets, view):
            raise NoTarget("too few sound copies would be left")
        return FaultyDisks(targets, shape, sync_s if shape == SLOW else 0.0)

    def exact(self, details: Mapping[str, Any], view: ClusterView) -> FaultyDisks:
        """`nodes`, and `shape`: slow (with `sync_s`, the seconds that a sync takes), or one of `FAILURES` and `HARMS`
        (for fewer than half of all nodes, and optionally with `file`: log or snapshot)."""
        check_names(details, ["nodes", "shape", "sync_s", "file"], "a disk fault")
        shape = details.get("shape")
        if shape not in SHAPES:
            given = f"not {shape!r}" if shape else "and is missing"
            raise BadInput(f"'shape' takes {', '.join(SHAPES)}, {given}")
        if (shape == SLOW) != ("sync_s" in details):
            raise BadInput("'sync_s' is for the shape slow, which needs it, and for no other")
        nodes = node_set(details, "nodes", view)
        if shape in HARMS and not spares_quorum(nodes, view):
            raise BadInput(f"{shape} can hit only fewer than half of all nodes: the other copies have to be sound")
        return FaultyDisks(
            require_free(nodes, view),
            shape,
            positive_seconds(details, "sync_s") if shape == SLOW else 0.0,
            _stored(details, shape),
        )

    def details_of(self, value: Mapping[str, Any]) -> Mapping[str, Any]:
        shape = {name: value[name] for name in ("shape", "sync_s", "file") if name in value}
        return {"nodes": list(value["targets"]), **shape}


def _stored(details: Mapping[str, Any], shape: str) -> FileKind | None:
    """The detail `file`. Raises BadInput."""
    if "file" not in details:
        return None
    if shape not in HARMS:
        raise BadInput(f"'file' is only for the shapes {' and '.join(HARMS)}")
    if details["file"] not in tuple(FileKind):
        raise BadInput(f"'file' takes {' or '.join(FileKind)}, not {details['file']!r}")
    return FileKind(details["file"])


FAULT: Final = DiskFault()
