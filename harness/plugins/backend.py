"""The interface of a backend, which provides the nodes of a run (docs/reference/backends.md).

An entry point in the group raftstorm.backends names a subclass of `Backend`. Its class attributes and class methods
describe the backend and this machine. An instance is the backend of one plan, and creates a `Cluster` for each run.
Planning imports the module of the subclass, so that module should import slow libraries only when it uses them.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from pathlib import Path
from tarfile import TarFile, TarInfo
from typing import Any, ClassVar, Final, NamedTuple, Protocol, runtime_checkable

import msgspec

from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import Capabilities
from raftstorm.harness.plugins.system import System, traits
from raftstorm.harness.plugins.topology import Topology, TopologyNode, numbered_nodes
from raftstorm.harness.world import World

DEFAULT_NODES: Final = 5
DISK_CAPABILITIES: Final = frozenset({"power", "disks"})
"""The capabilities that use faulty disks, which are slower than real ones and need privileges."""

StartHook = Callable[[Node, Sequence[Node]], Coroutine[Any, Any, None]]


class ProbeResult(Enum):
    """What the system's client makes of one port of a node."""

    WORKS = auto()
    REJECTS = auto()
    FAILS = auto()
    BROKEN = auto()
    """The client raised a programming error."""


ClientProbe = Callable[[Node], Coroutine[Any, Any, ProbeResult]]


class Limitation(NamedTuple):
    """Why a run lacks a capability, as parts of the message "{subject} cannot do ... faults: {reason}"."""

    subject: str
    reason: str
    here: bool = False
    """True if this machine is the cause, so that the same run could have the capability elsewhere."""


class Row(msgspec.Struct, frozen=True, kw_only=True):
    """The result of one check of `raftstorm doctor`."""

    item: str
    ok: bool
    found: str
    hint: str = ""
    place: str = ""
    """The backend that needs the item, or empty if all do. `doctor` fills it in."""


@dataclass
class Cleanup:
    """What `raftstorm clean` did on one backend, as phrases for the user."""

    removed: list[str] = field(default_factory=list)
    in_use: list[str] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)
    """Sentences that make the command fail."""
    warnings: list[str] = field(default_factory=list)
    kept_by_others: list[str] = field(default_factory=list)
    """The clusters that other users have left with --keep."""


@dataclass(frozen=True, kw_only=True)
class ClusterSpec:
    """What a run needs from its cluster."""

    name: str
    """The run's name. Tag every resource with it, so that cleanup touches nothing else."""
    topology: Topology
    faults: Mapping[str, str]
    """Maps each of the run's fault kinds to the capability that it needs."""
    optional: Collection[str]
    """The capabilities that the user of an interactive run may ask for later."""
    faulty_disks: bool
    clock_rates: Mapping[str, float]
    """The rate of each node's monotonic clock. It is empty unless clocks drift."""
    keep: bool
    packages: Sequence[str]
    """The Debian packages to install, on a backend that builds its nodes."""
    prerequisites: Mapping[str, str]
    """A shell test for each thing that the system needs, on a backend whose machines already exist."""
    notify: Callable[[str], None]
    """Shows a line to the user."""
    build: Callable[[str, Callable[[Callable[[str], None]], Any]], Awaitable[Any]]
    """`await build(phase, function)` calls a blocking function in a thread, and passes it a progress callback."""
    on_start: StartHook | None = None
    """A backend that starts servers and waits until they are ready runs `on_start(node, nodes)` while it waits, since
    the system's hooks may be what makes them ready. Other backends ignore it."""
    probe: ClientProbe | None = None
    """Tries the client on a node's `port`, to check a guessed topology. If that is wrong, `up` raises WrongGuess."""
    standby_probe: ClientProbe | None = None
    """The same, for asking whether a node that does not listen stands by. It is set for every start."""
    node_source: str | None = None
    """The directory of a copy of the bundled node, whose Dockerfile a backend with images builds."""

    def report_removed(self, leftovers: Sequence[str]) -> None:
        if leftovers:
            self.notify(f"removed leftovers of a killed run: {', '.join(leftovers)}")


class Cluster(Protocol):
    """The nodes of one run."""

    @property
    def nodes(self) -> Sequence[Node]: ...

    @property
    def engine(self) -> str:
        """A description of the platform, for run.json. It is available once the cluster is up."""

    async def up(self) -> None:
        """Creates the nodes. Raises CannotRun."""

    async def finish_startup(self) -> None:
        """Called once, when the system is ready to serve and before any client or fault starts."""
        return

    async def down(self) -> None:
        """Removes everything that `up` created. Safe to call twice, and after a failed `up`."""

    def detach(self) -> None:
        """Detaches from a cluster that should outlive the run (--keep). Called instead of `down`."""

    def capabilities(self, world: World, system: System) -> Capabilities:
        """Returns the fault injection capabilities of the cluster. `system` must already be installed."""

    def shell_command(self, node: Node) -> str:
        """Returns the command that opens a shell on the node."""

    def images(self) -> dict[str, dict[str, Any]]:
        """Returns the name, id and registry digests of the image of each node and supporting service."""
        return {}

    async def container_logs(self) -> dict[str, bytes]:
        """Returns the output of each service that the backend runs itself."""
        return {}


@runtime_checkable
class StampsLogs(Protocol):
    """A cluster that knows when its services wrote each line."""

    async def stamped_logs(self) -> dict[str, bytes]:
        """Returns the lines of `container_logs`, each after the time at which it was written and a space."""


class ServerSetup(NamedTuple):
    command: Sequence[str]
    """Its variables, as NAME=VALUE, and then its arguments."""
    files: Mapping[str, str | Path]
    """By their paths on the node, the text or the local source of the files that may configure it."""
    inputs: Sequence[Path] = ()
    """The local files and directories that it is built from or mounts."""


FileContent = bytes | tuple[TarInfo, TarFile | None]
"""An entry of an archive can also be a directory or a link. A file without its archive is older than the run."""


@runtime_checkable
class ProvidesServers(Protocol):
    """A cluster whose servers have their settings and their data outside the nodes' layout."""

    def server_setups(self) -> dict[str, ServerSetup]: ...

    async def read_data(
        self, name: str, admits: Callable[[str, int], bool], add: Callable[[str, FileContent], None]
    ) -> None:
        """Passes each of a node's files to `add`: as bytes only if `admits` takes its size. Raises CannotRun."""


@runtime_checkable
class BlocksOutbound(Protocol):
    """A cluster that keeps its servers from reaching anything outside the run."""

    async def describe_blocked(self) -> str:
        """Returns sentences about what they have tried to reach and how to allow it, or "". It works after `down`."""


@runtime_checkable
class HasHelpers(Protocol):
    """A cluster with processes or containers of its own, whose failure must not be blamed on the system."""

    async def check_helpers(self) -> None:
        """Raises HelperFailed if one of them is gone. It is called every few seconds, and before a crash counts."""


class Backend:
    """A source of nodes. A subclass must define `name`, `capabilities` and `create`."""

    name: ClassVar[str]
    capabilities: ClassVar[Sequence[str]]
    """The fields of `Capabilities` that its clusters can provide."""
    accepts: ClassVar[Collection[str]] = ()
    """Which of the backends' options, such as compose, image and tcpdump, it understands. The others are refused."""
    shares_clock: ClassVar[bool] = False
    """True if all nodes read the harness's clocks, so that times in their logs can be compared with the history."""
    provides_servers: ClassVar[bool] = False
    """True if `Cluster.up` also starts the servers, so that the system neither installs nor starts them."""
    runs_on_workers: ClassVar[bool] = False
    """True if a Dask worker can execute its runs, because they need no files or credentials from this machine."""
    builds_dockerfile: ClassVar[bool] = False
    """True if it builds the Dockerfile in a copy of the bundled node."""
    simulated: ClassVar[bool] = False
    """True only for the simulator, which executes a plan in virtual time and creates no `Cluster`."""
    has_fixed_addresses = False
    """True if two of its clusters on one machine would need the same addresses."""
    has_guesses = False
    """True if the backend had to guess part of the topology, such as a client port. Starting the cluster may correct
    the guesses, so a run then stores `selection` only once the cluster is up."""

    def __init__(self, options: Mapping[str, Any], system: System) -> None:
        """Validates the run's options and reads the files that they name. Raises BadInput or CannotRun.

        The keys are the names of the flags. `options["nodes"]` is None if the user left the size open."""
        self.options = options
        self.system = system
        self.size: int = DEFAULT_NODES if options["nodes"] is None else options["nodes"]

    def node_names(self) -> Sequence[str]:
        return numbered_nodes(self.size)

    def topology(self) -> Iterable[TopologyNode]:
        """Describes the nodes. By default they have one role and the system's ports, and all serve clients."""
        declared = traits(self.system)
        return [
            TopologyNode(name, client_ports=declared.client_ports, peer_ports=declared.peer_ports)
            for name in self.node_names()
        ]

    def selection(self) -> Sequence[str]:
        """Returns the value of `--services` that a run stores: an entry for each node, then those left out."""
        return self.node_names() if "services" in self.accepts else ()

    def other_services(self) -> Mapping[str, str]:
        """Returns the services that are not nodes, each with the reason."""
        return {}

    def inputs(self) -> Sequence[Path]:
        """Returns the files and directories from which it builds and configures the servers, the main source first."""
        return ()

    def limitations(self) -> Mapping[str, Limitation]:
        """Returns those of `capabilities` that these options rule out."""
        return {}

    def uses_faulty_disks(self, needed: Collection[str], optional: Collection[str]) -> bool:
        """Returns whether the nodes' data must be on faulty disks, for a run that needs or may use capabilities."""
        return not DISK_CAPABILITIES.isdisjoint(needed) or self.options.get("sync-delay") is not None

    @classmethod
    def unavailable(cls) -> Mapping[str, str]:
        """Returns those of `capabilities` that this machine does not support, each with a lower-case reason."""
        return {}

    @classmethod
    def variants(cls, *, faulty_disks: bool) -> Mapping[str, tuple[str, ...]]:
        """Returns the prefixes of the supported fault variants, for each capability that is offered only in part."""
        return {}

    async def create(self, spec: ClusterSpec) -> Cluster:
        """Prepares images and the like, and returns a cluster that is not up yet. Raises BadInput or CannotRun."""
        raise NotImplementedError(f"the backend {self.name} does not define create()")

    @classmethod
    def probe(cls) -> None:
        """Raises CannotRun if this machine cannot use the backend at all. It must be quick."""

    @classmethod
    def diagnose(cls) -> Iterable[Row]:
        """Checks this machine's prerequisites for `raftstorm doctor`. Failures become rows, not exceptions."""
        return ()

    @classmethod
    def remove_crashed(cls, options: Mapping[str, Any]) -> Cleanup:
        """Removes the clusters whose process was killed, except for those of `--keep`. Raises CannotRun.

        It looks where a run with these options has its nodes."""
        return Cleanup()

    @classmethod
    def clean(cls, *, force: bool, images: bool, inventory: str | None) -> Cleanup:
        """Removes what killed runs and `--keep` left behind. The arguments are the options of `raftstorm clean`."""
        return Cleanup()
