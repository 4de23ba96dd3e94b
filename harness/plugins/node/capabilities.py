"""The fault injection interfaces that backends implement.

Each fault names the capability that it needs. Every method returns `Evidence` observed on the target, never derived
from what the harness intended. `fault` arguments are fault ids, and `names` are node names.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from copy import copy
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Any, Final, Literal, NamedTuple, Protocol, runtime_checkable

from raftstorm.checkers.coverage.run_outline import DataLocation
from raftstorm.checkers.faults.crash_points import LINUX_ANY_BYTE
from raftstorm.checkers.faults.outcomes import Done, Obstacle
from raftstorm.checkers.raft.member_changes import ChangeKind
from raftstorm.harness.on_nodes.link_impairment import Impairment
from raftstorm.harness.plugins.node.trigger_steps import TriggerStep
from raftstorm.harness.world import Future

IN_FORCE: Final = "in_force_after_s"
"""The evidence key for how soon a fault became active, used when verification takes much longer."""


@dataclass(kw_only=True)
class Evidence:
    """The observations that show whether injecting or healing a fault worked."""

    effective: bool
    details: dict[str, Any] = field(default_factory=dict)
    """JSON values, by node or link: probes, counters, process states, clock readings."""
    reason: str | None = None
    """Why it was not effective, naming the node."""
    done: dict[str, Done] | None = field(default=None, compare=False)
    """What an ineffective injection did nevertheless, by node. With None, it may have done anything to its targets."""
    obstacles: dict[str, Obstacle] = field(default_factory=dict)
    """The nodes or links on which it cannot work."""
    lapsed: str | None = field(default=None, compare=False)
    """Of a healing: what showed that the fault had already stopped holding."""

    @staticmethod
    def refused(reason: str) -> Evidence:
        """Returns the evidence of an injection that did nothing at all."""
        return Evidence(effective=False, reason=reason, done={})


class Link(NamedTuple):
    """One direction of the network between two nodes."""

    source: str
    target: str

    @property
    def label(self) -> str:
        """The link as it appears in events, such as `n1->n2`."""
        return f"{self.source}->{self.target}"


class Network(Protocol):
    async def cut(self, fault: str, links: Collection[Link]) -> Evidence:
        """Drops all packets on these links. Cuts from different faults are independent."""

    async def heal(self, fault: str) -> Evidence:
        """Removes only this fault's cuts. Idempotent."""

    async def verify_healed(self) -> Evidence:
        """Verifies that all nodes reach each other and that no rules are left."""


@runtime_checkable
class SeesRetransmissions(Protocol):
    """An optional part of `Network`."""

    async def is_backing_off(self) -> bool:
        """Returns True while TCP waits for many seconds before it resends what a cut between two nodes has dropped."""


@runtime_checkable
class ReportsAppliedCuts(Protocol):
    """An optional part of `Network`."""

    def has_applied(self, fault: str) -> bool:
        """Returns True once all rules of a cut are in place, while `cut` may still be verifying them."""


class Clients(Protocol):
    """Disturbs the traffic of clients. Each link leads from a group of clients (client_access.py) to a node."""

    async def cut(self, fault: str, links: Collection[Link]) -> Evidence: ...

    async def drop_responses(self, fault: str, links: Collection[Link], probability: float) -> Evidence:
        """Lets requests arrive, and loses each response with this probability, together with its connection."""

    async def heal(self, fault: str) -> Evidence: ...
    async def verify_healed(self) -> Evidence: ...


class Processes(Protocol):
    async def kill(self, names: Collection[str]) -> Evidence: ...

    async def restart(self, names: Collection[str], *, prove: bool = True) -> Evidence:
        """Starts the servers that are down. If `prove` is set, also waits until they respond."""

    async def pause(self, names: Collection[str]) -> Evidence: ...
    async def resume(self, names: Collection[str]) -> Evidence: ...

    async def verify_healed(self) -> Evidence:
        """Verifies that every server is running and not paused."""


@runtime_checkable
class NoticesSupervisors(Protocol):
    async def wait_for_supervisor(self, names: Collection[str]) -> bool:
        """Returns True once something else has restarted one of these stopped servers, or False if nothing can."""


@runtime_checkable
class KillsChildren(Protocol):
    """An optional part of `Processes`."""

    async def kill_child(self, names: Collection[str]) -> Evidence:
        """Kills one process that each server has started."""


class Shutdowns(Protocol):
    async def stop(self, names: Collection[str]) -> Evidence:
        """Sends each server its stop signal, and kills it if it outlasts its grace period."""

    async def verify_healed(self) -> Evidence: ...


class Version(StrEnum):
    """Which of a run's two versions a node has."""

    OLD = "old"
    NEW = "new"
    SWITCHING = "switching"


class Upgrades(Protocol):
    """Switches nodes between the version that they started with and that of `--upgrade-to`. Their data stays."""

    @property
    def versions(self) -> Mapping[str, Version]:
        """The version of each node that can be upgraded."""

    async def switch(self, names: Collection[str], to: Version) -> Evidence:
        """Stops the servers gracefully, and selects the version for their next start."""

    async def start(self, names: Collection[str]) -> Evidence:
        """Starts the servers that are down, and waits until they respond."""

    async def verify_healed(self) -> Evidence: ...


class Clocks(Protocol):
    """Skews the wall clock of server processes. Offsets add up; the monotonic and host clocks never change."""

    async def shift(self, fault: str, offsets_s: Mapping[str, float], *, prove: bool = True) -> Evidence:
        """Sets this fault's clock offset for each node; 0 removes it.

        If `prove` is set, also reads the clocks back to verify them."""

    async def verify_healed(self) -> Evidence:
        """Verifies that every server reports the true time."""


class Packets(Protocol):
    async def impair(self, fault: str, links: Collection[Link], impairment: Impairment) -> Evidence:
        """Impairs these links. The effects of several faults on one link are combined."""

    async def verify_active(self, fault: str) -> Evidence:
        """Verifies that this fault is still active."""

    async def heal(self, fault: str) -> Evidence:
        """Removes only this fault's impairments. Idempotent."""

    async def verify_healed(self) -> Evidence:
        """Verifies that no link is impaired."""


Torn = bool | Literal["sector"]


class Power(Protocol):
    async def cut(self, names: Collection[str], *, after_effects: int | None = None, torn: Torn = False) -> Evidence:
        """Cuts the power, losing some or all unsynced data.

        `after_effects` delays the cut by that many disk operations. `torn` cuts in the middle of a sync. If it is
        "sector", the last write lacks a sector rather than its end, provided that the disk has sectors.
        """

    async def restore(self, names: Collection[str]) -> Evidence: ...
    async def verify_healed(self) -> Evidence: ...


@runtime_checkable
class PowerSemantics(Power, Protocol):
    """Power failures that lose only what ext4 or XFS can lose, unless they are made strict."""

    semantics: str

    def strict(self) -> Power:
        """Returns a capability whose failures lose whatever POSIX allows."""


@runtime_checkable
class LosesAllUnsynced(Power, Protocol):
    def losing_all(self) -> Power:
        """Returns a capability whose failures lose everything that they may lose, instead of a random part."""


@runtime_checkable
class LocatesData(Power, Protocol):
    """Finds out whether a power failure could have reached the servers' data. Both methods may raise ControlError."""

    async def note_written_files(self, since_ns: int) -> None:
        """Call it before the power fails. The servers must have acknowledged a write since then."""

    async def locate_data(self) -> DataLocation:
        """Call it once the restarted servers have returned their data."""


class DiskFailure(StrEnum):
    """The ways in which a disk can fail."""

    FULL = "full"
    """Writes fail with ENOSPC."""
    WRITES = "write-fails"
    SYNCS = "sync-fails"
    READS = "read-fails"
    """Reads fail. The server is restarted, because it reads its files only at startup."""


class Corruption(StrEnum):
    """The ways in which a synced file can be corrupted."""

    BIT_FLIP = "bit-flip"
    TRUNCATION = "truncate"
    """Shortens a file. The newest file is exempt, because that would look like an ordinary torn write."""


class FileKind(StrEnum):
    """The kinds of data file that a disk fault can target."""

    LOG = "log"
    SNAPSHOT = "snapshot"


RESUME_WAIT_S: Final = 10
"""How long a server that has outlived a disk error has to respond again, once the disk is repaired."""


class Disks(Protocol):
    async def slow(self, names: Collection[str], sync_s: float) -> Evidence: ...
    async def fail(self, names: Collection[str], failure: DiskFailure) -> Evidence: ...

    async def corrupt(
        self, names: Collection[str], corruption: Corruption, file_kind: FileKind | None = None
    ) -> Evidence:
        """Kills each server, corrupts one of its files and restarts it. Only a minority may be corrupt at once."""

    async def repair(self, names: Collection[str]) -> Evidence:
        """Repairs the disks, and restarts the servers that are down."""

    async def verify_healed(self) -> Evidence: ...


class CallChoice(NamedTuple):
    """Chooses the next call that is at none of some crash points, which are given as text."""

    other_than: tuple[str, ...]
    within_s: float


@runtime_checkable
class DiskCalls(Protocol):
    """An optional part of `Disks`, for disks that see each of the server's calls."""

    async def disturb_call(self, names: Collection[str], outcome: str, choice: CallChoice | None = None) -> Evidence:
        """Applies one of `CALL_ACTIONS` to the call that a trigger holds, or else to the next change or sync.

        A stall lasts until the disk is repaired."""


class Membership(Protocol):
    """Changes the cluster's membership through the system's own API."""

    @property
    def exits_on_removal(self) -> bool:
        """True if a server exits when its node is removed."""

    async def remove(self, fault: str, names: Collection[str]) -> Evidence:
        """Removes these nodes. A node stays out until every fault that removed it is healed."""

    async def restore(self, fault: str) -> Evidence:
        """Adds back the nodes that this fault removed, and waits until they catch up. Idempotent."""

    async def transfer(self, to: str) -> Evidence:
        """Transfers leadership to this node."""

    async def verify_healed(self) -> Evidence:
        """Verifies that every node is a member."""


@runtime_checkable
class RequestsChanges(Protocol):
    """An optional part of `Membership`, with which a scenario takes each step of a change itself."""

    @property
    def change_kinds(self) -> Collection[ChangeKind]: ...

    async def request(self, via: str, kind: ChangeKind, name: str, *, timeout_s: float) -> None:
        """Sends one change to the node `via`, once, and returns when it is committed. Raises Definite or Indefinite."""

    async def readmit(self, name: str) -> Evidence:
        """Makes a node a voter, whatever has been requested for it."""


@runtime_checkable
class EmptiesNodes(Protocol):
    """An optional part of `Membership`."""

    @property
    def rejoins_empty(self) -> bool:
        """True if a removed node can return only after `empty`."""

    async def empty(self, name: str) -> None:
        """Stops a removed node, deletes its data, and lets it join at its next start. Raises ControlError."""


class Replacements(Protocol):
    """Simulates the permanent loss and replacement of machines."""

    async def lose(self, fault: str, names: Collection[str]) -> Evidence:
        """Simulates losing these machines: stops the nodes, removes them from the cluster and deletes their data."""

    async def replace(self, fault: str, names: Collection[str]) -> Evidence:
        """Adds empty nodes under the same names, or restarts the old ones if they still have data. Idempotent."""

    async def verify_healed(self) -> Evidence: ...


class TriggerChain(Protocol):
    """The armed steps of one trigger fault."""

    @property
    def targets(self) -> tuple[str, ...]:
        """The nodes that its steps have hit so far."""

    @property
    def held(self) -> tuple[str, ...]:
        """The nodes that no exclusive fault may hit at the moment."""

    async def wait_first_step(self, timeout_s: float) -> Evidence: ...

    async def stop(self) -> Evidence:
        """Disarms the remaining steps and undoes the active ones. Idempotent."""


class Triggers(Protocol):
    """Injects faults at protocol events, which only the simulator can observe."""

    def arm(self, fault: str, steps: Sequence[TriggerStep]) -> TriggerChain: ...

    async def verify_healed(self) -> Evidence: ...


class NodeEvent(NamedTuple):
    """A log line, a disk call or a change of status on a real node."""

    node: str
    details: Mapping[str, Any]
    frozen: tuple[int, ...] = ()
    """The pids of the processes that were stopped because of it."""
    held: str | None = None
    """The file on the node whose creation releases the disk call that is being held."""


@runtime_checkable
class NodeEvents(Protocol):
    """What real backends offer instead of `Triggers`. They observe events, and the nemesis applies the actions."""

    async def wait(self, name: str, step: TriggerStep, stop: Future[None], *, freeze: bool) -> NodeEvent | None:
        """Waits for the step's event on one node, and for its delay. Returns None once `stop` is done.

        With `freeze`, a log line stops the server until `thaw` is called. A disk call is always held until then."""

    async def thaw(self, event: NodeEvent) -> None: ...
    async def verify_healed(self) -> Evidence: ...


class Resets(Protocol):
    """Resets TCP connections between nodes."""

    async def begin(self, fault: str, links: Collection[Link], every_s: float) -> Evidence:
        """Resets the connections from each link's source to its target, now and every `every_s` seconds."""

    async def end(self, fault: str) -> Evidence:
        """Stops resetting connections. Idempotent."""

    async def verify_healed(self) -> Evidence: ...


@runtime_checkable
class SilencesConnections(Protocol):
    """An optional part of `Resets`."""

    async def silence(self, fault: str, links: Collection[Link]) -> Evidence:
        """Drops all further packets of the connections from each link's source to its target. New ones work."""


class Limits(Protocol):
    """Restricts the CPU time and memory of a whole node."""

    async def limit_cpu(self, names: Collection[str], share: float) -> Evidence:
        """Limits each node to this share of one processor."""

    async def unlimit_cpu(self, names: Collection[str]) -> Evidence: ...

    async def limit_memory(self, names: Collection[str]) -> Evidence:
        """Lowers the nodes' memory limit until the kernel kills their servers."""

    async def unlimit_memory(self, names: Collection[str]) -> Evidence:
        """Removes the limit, and starts the servers that were killed."""

    async def verify_healed(self) -> Evidence:
        """Verifies that no limit is left."""


class Shell(Protocol):
    """Runs user-defined commands on nodes, with environment variables that describe each node.

    A timeout raises ControlError."""

    async def run(self, names: Collection[str], command: str, *, timeout_s: float = 10.0) -> Evidence:
        """Runs a command on each node. The evidence is effective if the command exits with 0 everywhere."""

    async def call_method(
        self,
        names: Collection[str],
        method: str,
        arguments: Mapping[str, Any],
        *,
        timeout_s: float,
        stops: bool = False,
    ) -> Evidence:
        """Calls a method of the system's client on each node. With `stops`, also waits until the servers exit."""

    async def verify_active(self, fault: str, names: Collection[str], probe: str) -> Evidence:
        """Verifies that a fault is active: `probe` must exit with 0 on each node."""

    async def verify_inactive(self, fault: str, names: Collection[str], probe: str) -> Evidence:
        """Verifies that a fault is healed: `probe` must exit with 1 on each node."""

    async def verify_healed(self) -> Evidence:
        """Verifies that every fault with a probe is healed."""


@dataclass(frozen=True)
class Capabilities:
    """The faults that a cluster supports. A field is None if it is unsupported."""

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
    triggers: Triggers | NodeEvents | None = None
    shutdowns: Shutdowns | None = None
    upgrades: Upgrades | None = None
    clients: Clients | None = None

    @property
    def versions(self) -> Mapping[str, Version] | None:
        return None if self.upgrades is None else self.upgrades.versions

    def with_power_semantics(self, *, strict: bool, any_byte: bool = False) -> Capabilities:
        """Returns capabilities whose power failures may lose more than usual, if the backend offers that choice.

        With `strict`, they lose whatever POSIX allows. With only `any_byte`, they may cut a write at any byte."""
        if not isinstance(self.power, PowerSemantics) or not (strict or any_byte):
            return self
        if strict:
            return replace(self, power=self.power.strict())
        power = copy(self.power)
        power.semantics = LINUX_ANY_BYTE
        return replace(self, power=power)

    def without(self, names: Iterable[str]) -> Capabilities:
        """Returns a copy with the named capabilities removed."""
        return replace(self, **dict.fromkeys(names))
