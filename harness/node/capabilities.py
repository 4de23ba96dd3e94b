"""Nodes, and what can be done to them.

What a cluster (cluster.py) can do to its nodes, it offers as capabilities (`Network`, `Processes`, `Clocks`), which
faults ask for by name. Every method of a capability returns `Evidence` that was read from the thing that was hit, never
from what the harness meant to do.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Any, Final, NamedTuple, Protocol

import msgspec

from raftstorm.harness.on_nodes.hindrance import Hindrance

IN_FORCE: Final = "in_force_after_s"
"""A detail of evidence, for faults whose proof takes long: how soon after the request the fault was in force."""


class Evidence(msgspec.Struct, kw_only=True):
    """Proof that a fault took hold, or was lifted."""

    effective: bool
    details: dict[str, Any] = {}
    """JSON values, by node or link: probes, counters, process states, clock readings."""
    trouble: str | None = None
    """If not effective: why, in words, with the name of the node."""


class Link(NamedTuple):
    """Packets from `source` to `target` (node names). One direction only."""

    source: str
    target: str

    @property
    def words(self) -> str:
        """The link in evidence and events."""
        return f"{self.source}->{self.target}"


class Network(Protocol):
    async def cut(self, fault: str, links: Collection[Link]) -> Evidence:
        """Drops all packets on these links. Cuts of several faults add up."""

    async def heal(self, fault: str) -> Evidence:
        """Removes the cuts of this fault, and nothing else. Safe to call again."""

    async def verify_healed(self) -> Evidence:
        """Whether every node reaches every other, and no rule of any fault is left."""


class Processes(Protocol):
    async def kill(self, names: Collection[str]) -> Evidence: ...

    async def restart(self, names: Collection[str], *, prove: bool = True) -> Evidence:
        """Starts those that are down, and waits until all answer (unless `prove` is False)."""

    async def pause(self, names: Collection[str]) -> Evidence: ...
    async def resume(self, names: Collection[str]) -> Evidence: ...

    async def verify_healed(self) -> Evidence:
        """Whether every node's server runs and is not stopped."""


class Clocks(Protocol):
    """Each fault adds its own offset to the wall clock of a node's server process; the offsets of several faults add
    up, and the monotonic clock and the host's clock are never touched."""

    async def shift(self, fault: str, offsets_s: Mapping[str, float], *, prove: bool = True) -> Evidence:
        """Sets this fault's offset on these nodes (0.0 lifts it), and reads the clocks back unless `prove` is False, as
        for the many small steps of a drift."""

    async def verify_healed(self) -> Evidence:
        """Whether every node's server tells the true time."""


class Packets(Protocol):
    async def disturb(self, fault: str, links: Collection[Link], hindrance: Hindrance) -> Evidence:
        """If several faults disturb the same link, all their effects apply (`hindrance.together`)."""

    async def holds(self, fault: str) -> Evidence:
        """Whether the disturbances of this fault are still there."""

    async def calm(self, fault: str) -> Evidence:
        """Removes the disturbances of this fault, and nothing else. Safe to call again."""

    async def verify_healed(self) -> Evidence:
        """Whether no link is disturbed."""


class Power(Protocol):
    async def cut(self, names: Collection[str], *, after_effects: int | None = None, torn: bool = False) -> Evidence:
        """The machines lose power, and some or all of what was not durable yet. `after_effects`: not at once, but after
        so many more effects of the process. `torn`: while something is being made durable, so that only a part of it
        stays."""

    async def restore(self, names: Collection[str]) -> Evidence: ...
    async def verify_healed(self) -> Evidence: ...


class DiskFailure(StrEnum):
    """What a disk can no longer do."""

    FULL = "full"
    """Nothing more can be written: no space is left."""
    WRITES = "write-fails"
    SYNCS = "sync-fails"
    READS = "read-fails"
    """Servers read their files only when they start. So they are killed and started, and must not run without their
    files."""


class Harm(StrEnum):
    """Damage to a durable file."""

    BIT_FLIP = "bit-flip"
    TRUNCATION = "truncate"
    """The file is too short. This never hits the last file: if its end is missing, that looks like a write torn by a
    crash."""


class Stored(StrEnum):
    """The content of a server's file."""

    LOG = "log"
    SNAPSHOT = "snapshot"


class Disks(Protocol):
    async def slow(self, names: Collection[str], sync_s: float) -> Evidence: ...
    async def fail(self, names: Collection[str], failure: DiskFailure) -> Evidence: ...

    async def harm(self, names: Collection[str], harm: Harm, stored: Stored | None = None) -> Evidence:
        """Damages one file on each node (with this content, or any) while the process is down. It is started again, and
        must notice. Fewer than half of all nodes are damaged at a time, since the other copies have to be sound."""

    async def mend(self, names: Collection[str]) -> Evidence:
        """Repairs everything, and starts the servers that ended because of it."""

    async def verify_healed(self) -> Evidence: ...


class Membership(Protocol):
    """Which nodes are members, by the system's own means."""

    @property
    def leavers_end(self) -> bool:
        """Whether the server of a node that leaves ends, until the node comes back."""

    async def remove(self, fault: str, names: Collection[str]) -> Evidence:
        """These nodes leave. A node that several faults removed stays out until the last of them is lifted."""

    async def restore(self, fault: str) -> Evidence:
        """The nodes that this fault removed come back and catch up. Safe to call again."""

    async def transfer(self, to: str) -> Evidence:
        """The leader hands over to this node."""

    async def verify_healed(self) -> Evidence:
        """Whether every node is a member."""


class Replacements(Protocol):
    """Machines that are lost for good."""

    async def lose(self, fault: str, names: Collection[str]) -> Evidence:
        """Their servers end, they leave the cluster, and their data are deleted."""

    async def replace(self, fault: str, names: Collection[str]) -> Evidence:
        """Empty nodes join under the same names and catch up. If `lose` did not get as far as deleting the data, the
        old servers start again. Safe to call again."""

    async def verify_healed(self) -> Evidence: ...


class Resets(Protocol):
    """Connections between nodes."""

    async def begin(self, fault: str, links: Collection[Link], every_s: float) -> Evidence:
        """Resets the connections that a link's source has opened to its target, at once and repeatedly."""

    async def end(self, fault: str) -> Evidence:
        """No more resets. Safe to call again."""

    async def verify_healed(self) -> Evidence: ...


class Limits(Protocol):
    """How much of a machine a node may use: its server, and whatever runs beside it."""

    async def limit_cpu(self, names: Collection[str], share: float) -> Evidence:
        """Limits each node to this share of one processor."""

    async def unlimit_cpu(self, names: Collection[str]) -> Evidence: ...

    async def limit_memory(self, names: Collection[str]) -> Evidence:
        """Leaves so little memory that the kernel kills the servers."""

    async def unlimit_memory(self, names: Collection[str]) -> Evidence:
        """Removes the limit, and starts the servers that were killed."""

    async def verify_healed(self) -> Evidence:
        """Whether no node is limited."""


class Shell(Protocol):
    """Runs a user's own commands on nodes: as root, except on `local`. They find the node's server, ports and folders
    in variables (harness.nemesis.shell_fault lists them). A command that does not end in time raises ControlError."""

    async def run(self, names: Collection[str], command: str, *, timeout_s: float = 10.0) -> Evidence:
        """Effective if it succeeds on each of these nodes; the details are its exit code and its output."""

    async def in_force(self, fault: str, names: Collection[str], probe: str) -> Evidence:
        """Whether this command, which succeeds while the fault is in force, does so on each of these nodes."""

    async def lifted(self, fault: str, names: Collection[str], probe: str) -> Evidence:
        """Whether it exits with 1 on each of them, which means that the fault is over."""

    async def verify_healed(self) -> Evidence:
        """Whether every fault that was probed is over."""


@dataclass(frozen=True)
class Capabilities:
    """What can be done to the nodes of a cluster. None: not possible in this place."""

    network: Network | None = None
    processes: Processes | None = None
    clocks: Clocks | None = None
    packets: Packets | None = None
    power: Power | None = None
    disks: Disks | None = None
    membership: Membership | None = None
    replacements: Replacements | None = None
    resets: Resets | None = None
    limits: Limits | None = None
    shell: Shell | None = None

    def without(self, names: Iterable[str]) -> Capabilities:
        """The same without these, which the system's nodes do not support."""
        return replace(self, **dict.fromkeys(names))
