"""The interfaces of a fault: a kind with variants, and an injection that can be undone.

A `FaultKind` (`partition`, `kill`, ...) is registered in the entry point group `raftstorm.faults`. It does no I/O:
`plan` takes a `ClusterView` and an RNG and returns an `Injection`, which knows its targets before it touches them.
`exact` builds an injection from the details in a schedule, and `details_of` is its inverse, so that a run can be
replayed. Injections reach nodes only through the cluster's capabilities, so the same faults work on every backend.

An injection is used once: `begin`, optionally `sustain` in the background, then `end` until the evidence shows that it
is healed. `end` may be called more than once, and after a `begin` that failed halfway.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from random import Random
from typing import Any, Final, NamedTuple, Protocol, TypeVar

from raftstorm.harness.node.capabilities import Capabilities, Evidence
from raftstorm.harness.world import Future, World


class NoTarget(Exception):
    """There is nothing to hit at the moment; `str(error)` says what is missing. The fault is drawn again."""


@dataclass(frozen=True)
class ClusterView:
    """What is known of the cluster when a fault is planned."""

    nodes: tuple[str, ...]
    leader: str | None = None
    """The node that leads in the highest term, when last seen; None if unknown, or if it is busy."""
    busy: frozenset[str] = frozenset()
    """Nodes that are held by an exclusive fault (killed or paused): their process cannot be hit again."""
    leavers_end: bool = False
    """Whether the server of a node ends when the node leaves the cluster: then no other fault can hit it."""
    spared: bool = False
    """A quorum was lost and has not recovered yet, so no more nodes may be taken (quorum_recovery.py)."""
    deposed: str | None = None
    """The node that led before the last known leader, if there was one."""

    @property
    def free(self) -> tuple[str, ...]:
        return tuple(name for name in self.nodes if name not in self.busy)


class Variant(NamedTuple):
    """One form of a kind of fault."""

    weight: int
    """How many cards of a deck show it (harness.nemesis.weighted_shuffle)."""
    brief: bool = False
    """It takes away the quorum, so a schedule keeps it short: a cluster that stands still shows nothing new."""
    long: bool = False
    """It needs time, so a schedule never keeps it short."""
    simulated: bool = True
    """Whether simulated runs draw it too."""


SINGLE: Final = ("one", "leader", "deposed", "node", "link")
"""A variant's name ends with its target, and with one of these it hits one node or link."""


def hits_one(variant: str) -> bool:
    return variant.rpartition("-")[2] in SINGLE


Capability = TypeVar("Capability")


def require(capability: Capability | None) -> Capability:
    """A field of `Capabilities` that a kind `needs`."""
    assert capability is not None, "kinds are checked against the capabilities before a run"
    return capability


class Injection(Protocol):
    """One fault, planned: what it hits, and how."""

    @property
    def targets(self) -> tuple[str, ...]:
        """The nodes that are hit."""

    def describe(self) -> Mapping[str, Any]:
        """JSON values for the event, in addition to the targets: the groups of a partition, the seconds of a jump."""

    async def begin(self, fault: str, capabilities: Capabilities) -> Evidence:
        """Raises ControlError."""

    async def end(self, fault: str, capabilities: Capabilities) -> Evidence:
        """Lifts what `begin` and `sustain` did, and nothing else. Raises ControlError."""


class SustainedInjection(Injection, Protocol):
    """An injection that must be kept going while it is in force."""

    async def sustain(self, fault: str, capabilities: Capabilities, world: World, stop: Future[None]) -> None:
        """Runs in the background until shortly after `stop` is done. Raises ControlError."""


class HoldingInjection(Injection, Protocol):
    """An injection that holds nodes although its kind is not exclusive."""

    @property
    def held(self) -> tuple[str, ...]:
        """Nodes that no exclusive fault may hit while it is in force."""


class FaultKind(Protocol):
    @property
    def name(self) -> str: ...

    @property
    def needs(self) -> str:
        """The field of `Capabilities` that it works through."""

    @property
    def exclusive(self) -> bool:
        """Whether its targets are busy while it is in force."""

    @property
    def variants(self) -> Mapping[str, Variant]: ...

    def plan(self, variant: str, view: ClusterView, rng: Random) -> Injection:
        """Raises NoTarget."""

    def exact(self, details: Mapping[str, Any], view: ClusterView) -> Injection:
        """The injection with exactly these details, which depend on the kind: TOML values, as people write them
        (harness.nemesis.details reads the usual ones). Raises BadInput, with a sentence without its full stop that says
        which detail is wrong, and NoTarget while a node that it needs is busy."""

    def details_of(self, value: Mapping[str, Any]) -> Mapping[str, Any]:
        """The details with which `exact` makes the same injection again, from the value of its begin event. That has
        `targets` and what `describe` returned."""
