"""Disk faults: slow or full disks, I/O errors, single calls that stall or fail, and corrupted or truncated files.

A server must exit when a write or sync fails, since it no longer knows what is durable. It must refuse to start if its
files are unreadable or corrupt. Healing repairs the disk and restarts such a server. Only a minority is ever corrupted,
because no system can keep its guarantees otherwise.

A fault's *shape* says what goes wrong, such as "slow" or "bit-flip". A variant is named SHAPE-TARGET.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from random import Random
from typing import Any, Final

from raftstorm.checkers.faults.effects import Effect, Effects
from raftstorm.checkers.raft.catalog import APPLICATION
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.fault_arguments import (
    check_names,
    node_details,
    node_set,
    positive_seconds,
    require_free,
)
from raftstorm.harness.nemesis.targets import MINORITY_WEIGHTS, WEIGHTS, choose_nodes, spares_quorum, target_variants
from raftstorm.harness.plugins.fault import ClusterView, NoTarget, Variant, require
from raftstorm.harness.plugins.node.capabilities import (
    CallChoice,
    Capabilities,
    Corruption,
    DiskCalls,
    DiskFailure,
    Evidence,
    FileKind,
)
from raftstorm.harness.plugins.node.trigger_steps import CALL_ACTIONS

SLOW: Final = "slow"
FAILURES: Final = tuple(DiskFailure)
CORRUPTIONS: Final = tuple(Corruption)
SHAPES: Final = (SLOW, *FAILURES, *CORRUPTIONS, *CALL_ACTIONS)


@dataclass(frozen=True)
class FaultyDisks:
    targets: tuple[str, ...]
    shape: str
    sync_s: float = 0.0
    file_kind: FileKind | None = None
    """The kind of file to corrupt. If None, each disk picks any of its files."""
    choice: CallChoice | None = None
    """Which single call is affected, if not simply the next."""

    @property
    def effects(self) -> Effects:
        return _effects(self.shape)

    def describe(self) -> Mapping[str, Any]:
        details: dict[str, Any] = {"shape": self.shape}
        if self.shape == SLOW:
            details["sync_s"] = self.sync_s
        if self.file_kind is not None:
            details["file"] = self.file_kind
        if self.choice is not None:
            details |= {"other_than": list(self.choice.other_than), "within_s": self.choice.within_s}
        return details

    async def begin(self, fault: str, capabilities: Capabilities) -> Evidence:
        disks = require(capabilities.disks)
        if self.shape == SLOW:
            return await disks.slow(self.targets, self.sync_s)
        if self.shape in CORRUPTIONS:
            return await disks.corrupt(self.targets, Corruption(self.shape), self.file_kind)
        if self.shape in FAILURES:
            return await disks.fail(self.targets, DiskFailure(self.shape))
        if not isinstance(disks, DiskCalls):
            return Evidence.refused("only the faulty disk of a real node can affect a single call")
        return await disks.disturb_call(self.targets, self.shape, self.choice)

    async def end(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.disks).repair(self.targets)


def _effects(shape: str) -> Effects:
    return FAULT.effects if shape in CORRUPTIONS else frozenset({Effect.IMPAIRS_DISK})


_SHAPE_WEIGHTS: Final = {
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
    effects: Effects = frozenset({Effect.IMPAIRS_DISK, Effect.DAMAGES_FILES})

    @cached_property
    def variants(self) -> Mapping[str, Variant]:
        variants: dict[str, Variant] = {}
        for shape, weight in _SHAPE_WEIGHTS.items():
            targets = MINORITY_WEIGHTS if shape in CORRUPTIONS else WEIGHTS
            feature = APPLICATION if shape in CORRUPTIONS else None
            of_shape = target_variants(targets, shape=shape, times=weight, stops=shape != SLOW)
            variants |= {name: variant._replace(feature=feature) for name, variant in of_shape.items()}
        return variants

    def variant_effects(self, variant: str) -> Effects:
        return _effects(variant.rpartition("-")[0])

    def plan(self, variant: str, view: ClusterView, rng: Random) -> FaultyDisks:
        shape, _, target = variant.rpartition("-")
        sync_s = round(rng.uniform(0.02, 0.8), 3)
        targets = choose_nodes(target, view, rng)
        if shape in CORRUPTIONS and not spares_quorum(targets, view):
            raise NoTarget("too few intact copies would remain")
        return FaultyDisks(targets, shape, sync_s if shape == SLOW else 0.0)

    def from_schedule(self, details: Mapping[str, Any], view: ClusterView) -> FaultyDisks:
        """Builds a scripted disk fault from `nodes` and `shape`, plus `sync_s` for a slow disk, an optional `file`
        for a corruption, or optionally `other_than` and `within_s` for a single call."""
        check_names(details, ["nodes", "shape", "sync_s", "file", "other_than", "within_s"], "a disk fault")
        shape = details.get("shape")
        if shape not in SHAPES:
            given = f"not {shape!r}" if shape else "and is missing"
            raise BadInput(f"'shape' takes {', '.join(SHAPES)}, {given}")
        if (shape == SLOW) != ("sync_s" in details):
            raise BadInput("'sync_s' is required for the shape slow, and not allowed for other shapes")
        nodes = node_set(details, "nodes", view)
        if diskless := [node.name for node in view.topology or () if node.diskless and node.name in nodes]:
            raise BadInput(f"{diskless[0]} has no data directory, so disk faults do not apply to it")
        if shape in CORRUPTIONS and not spares_quorum(nodes, view):
            raise BadInput(f"{shape} must target fewer than half of all nodes, so that a majority stays intact")
        return FaultyDisks(
            require_free(nodes, view),
            shape,
            positive_seconds(details, "sync_s") if shape == SLOW else 0.0,
            _parse_file_kind(details, shape),
            _parse_choice(details, shape),
        )

    def to_schedule(self, value: Mapping[str, Any]) -> Mapping[str, Any]:
        return node_details(value, "shape", "sync_s", "file", "other_than", "within_s")


def _parse_choice(details: Mapping[str, Any], shape: str) -> CallChoice | None:
    if "other_than" not in details and "within_s" not in details:
        return None
    if shape not in CALL_ACTIONS:
        raise BadInput(f"'other_than' and 'within_s' are only for the shapes {', '.join(CALL_ACTIONS)}")
    points = details.get("other_than", [])
    if not isinstance(points, list) or not all(isinstance(point, str) for point in points):
        raise BadInput(f"'other_than' takes a list of crash points, not {points!r}")
    if "within_s" not in details:
        raise BadInput("'other_than' needs 'within_s', the longest wait for another call")
    return CallChoice(tuple(points), positive_seconds(details, "within_s"))


def _parse_file_kind(details: Mapping[str, Any], shape: str) -> FileKind | None:
    if "file" not in details:
        return None
    if shape not in CORRUPTIONS:
        raise BadInput(f"'file' is only for the shapes {' and '.join(CORRUPTIONS)}")
    if details["file"] not in tuple(FileKind):
        raise BadInput(f"'file' takes {' or '.join(FileKind)}, not {details['file']!r}")
    return FileKind(details["file"])


FAULT: Final = DiskFault()
