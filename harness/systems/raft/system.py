"""Installs, starts and inspects the bundled node. The backend has already copied its sources to every node."""

from __future__ import annotations

import runpy
import shlex
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager, closing, suppress
from pathlib import Path
from typing import Any, Final

import msgspec

from raftstorm.checkers.checker import Checker
from raftstorm.checkers.raft.node_traces import ElectionSafety, LeaderSafety, StateMachineSafety
from raftstorm.checkers.servers.disk_fault_handling import DiskFaultResponse
from raftstorm.checkers.servers.node_logs import NodeLogs
from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins import unknown
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.bundle import (
    BUG_CATALOG,
    deployed_files,
    has_bug_setting,
    node_files,
    pack,
    shipped_source,
)
from raftstorm.harness.plugins.node.capabilities import FileKind, Membership, Processes
from raftstorm.harness.plugins.system import Bug, Definite, Indefinite, ReplicaSummary, Status
from raftstorm.harness.shell.server import log_path, remove_data, run_checked, server_pid, start_server
from raftstorm.harness.systems.poll_sessions import PollSessions
from raftstorm.harness.systems.raft.client import RaftSession
from raftstorm.harness.systems.raft.membership import RaftMembership
from raftstorm.harness.systems.raft.replacement import RaftReplacements
from raftstorm.harness.systems.raft.tracing import tracer_environment, tracer_files
from raftstorm.harness.world import World

CONFIG: Final = "node.json"
PACKAGE: Final = "node_image"
ENTRY_POINT: Final = ("-m", "node_image.runtime")
ENVIRONMENT: Final = {"PYTHONDONTWRITEBYTECODE": "1", "PYTHONUNBUFFERED": "1"}


SMALL_FILES: Final = {"segment_bytes": 32 << 10, "snapshot_every_entries": 500, "trailing_entries": 100}
"""Settings that produce a snapshot every few seconds and several log segments, for disk faults to hit."""

_POLLS: Final = PollSessions(lambda world, node, timeout_s: RaftSession(world, node, timeout_s=timeout_s, session=""))


class Digests(msgspec.Struct):
    """A node's response to the `state` request."""

    index: int
    digests: dict[str, str]


class RaftSystem:
    """The bundled node.

    Its options are `bug`, `source` (a directory with a modified node), `small_files` and `config` (overrides of the
    node's configuration, such as `election_timeout_s` or the initial `voters`).
    """

    name = "raft"
    failover_timeout_s = 20.0
    needs_majority = True
    episode_workloads: Final = ("counter", "append", "set", "claims")
    episode_settings: Final = ("snapshot_every_entries=40", "trailing_entries=10")
    """A node that is away for a second then needs a snapshot."""
    packages: Final[Sequence[str]] = ()
    read_modes: Final[Sequence[str]] = ("linearizable", "lease", "sequential", "stale")
    unsupported: Final[Mapping[str, str]] = {}
    sends_on_outbound_only: Final = True
    supports_clock_drift: Final = True
    simulated: Final = True
    tcp_user_timeout_s: Final = 1.5
    """The value that node_image/runtime/outbound_connections.py sets."""
    files: Final[Mapping[FileKind, str]] = {FileKind.LOG: "wal-*", FileKind.SNAPSHOT: "snapshot"}

    @property
    def source_directory(self) -> Path:
        return shipped_source()

    def checkers(self) -> Sequence[Checker]:
        return (ElectionSafety(), LeaderSafety(), StateMachineSafety(), NodeLogs(), DiskFaultResponse())

    def check(self, options: Mapping[str, Any]) -> None:
        """Validates the source directory and the bug name. Raises BadInput."""
        root = _root(options)
        node_files(root)
        bug = options.get("bug")
        known = read_bugs(root)
        if bug is not None and bug not in known:
            raise unknown("bug", bug, sorted(known))

    def prerequisites(self) -> Mapping[str, str]:
        return {"python3-msgpack": "python3 -c 'import msgpack'"}

    async def install(self, nodes: Sequence[Node], options: Mapping[str, Any]) -> None:
        self.check(options)
        changed = options.get("source") is not None
        code = deployed_files(_root(options)) if changed else {}
        if options.get("traced"):
            code |= tracer_files()
            for node in nodes:
                node.tracer_environment.update(tracer_environment(node.layout, PACKAGE))
        for node in nodes:
            layout = node.layout
            node.entry_point[:] = _entry_point(options)
            files = {f"{layout.code}/{PACKAGE}/{path}": data for path, data in code.items()}
            files[config_path(node)] = msgspec.json.encode(configuration(node, nodes, options))
            # Remove the old .pyc files too, because the archive's fixed timestamps would not invalidate them.
            clear = f"rm -rf {shlex.quote(f'{layout.code}/{PACKAGE}')} && " if changed else ""
            archive = pack({path.lstrip("/"): data for path, data in files.items()})
            await run_checked(node, "install the node", f"{clear}tar -x -C /", archive)
            if changed:  # otherwise each restart would compile it. The first start reports any syntax error
                package = f"{layout.code}/{PACKAGE}"
                await node.control.run(shlex.join([layout.python, "-m", "compileall", "-qq", package]))

    async def start(self, node: Node) -> int:
        command = [node.layout.python, *(node.entry_point or ENTRY_POINT), "--config", config_path(node)]
        return await start_server(node, command, environment=ENVIRONMENT | node.tracer_environment)

    async def pid(self, node: Node) -> int | None:
        return await server_pid(node)

    def connect(self, world: World, node: Node, *, timeout_s: float, session: str) -> RaftSession:
        return RaftSession(world, node, timeout_s=timeout_s, session=session)

    def membership(self, world: World, nodes: Sequence[Node]) -> RaftMembership:
        return RaftMembership(world, nodes)

    def replacements(
        self, world: World, nodes: Sequence[Node], processes: Processes, membership: Membership
    ) -> RaftReplacements:
        assert isinstance(membership, RaftMembership)
        return RaftReplacements(world, nodes, self, processes, membership)

    async def wipe(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, Any]:
        """Deletes the node's data and makes it a non-voter.

        Returns the number of files that it had, and any that remain.
        """
        config = msgspec.json.decode(await node.control.read_file(config_path(node)), type=dict[str, Any])
        config["voters"] = [other.name for other in nodes if other.name != node.name]
        await node.control.write_file(config_path(node), msgspec.json.encode(config))
        return await remove_data(node)

    def keeping_polls_open(self, world: World) -> AbstractContextManager[None]:
        return _POLLS.kept_open(world)

    async def status(self, world: World, node: Node, *, timeout_s: float) -> Status | None:
        try:
            with _POLLS.session(world, node, timeout_s) as client:
                response = await client.status()
                return msgspec.convert({**response, "id": response.get("node")}, Status)
        except (Definite, Indefinite, msgspec.ValidationError):
            return None

    async def log_entries(
        self, world: World, node: Node, first: int, last: int, *, group: str, timeout_s: float
    ) -> list[tuple[int, int, Any]] | None:
        with suppress(Definite, Indefinite), _POLLS.session(world, node, timeout_s) as client:
            return [*(await client.request({"op": "log", "first": first, "last": last}))["entries"]]
        return None

    async def transfer_leadership(self, world: World, node: Node, to: str, *, timeout_s: float) -> None:
        with closing(RaftSession(world, node, timeout_s=timeout_s, session="")) as client:
            await client.request({"op": "transfer", "to": to})

    async def state(self, world: World, node: Node, *, timeout_s: float) -> Mapping[str, ReplicaSummary] | None:
        """Returns digests of the node's state."""
        try:
            with closing(RaftSession(world, node, timeout_s=timeout_s, session="")) as client:
                digests = msgspec.convert(await client.request({"op": "state"}), Digests)
                return {"the log": ReplicaSummary(digests.index, dict(digests.digests))}
        except (Definite, Indefinite, msgspec.ValidationError):
            return None

    def log_files(self, node: Node) -> Mapping[str, str]:
        return {"node.log": log_path(node), "trace.jsonl": trace_path(node)}

    def bugs(self, options: Mapping[str, Any]) -> Mapping[str, Bug]:
        return read_bugs(_root(options))


def configuration(node: Node, nodes: Sequence[Node], options: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the node's configuration (node_image/runtime/config.py)."""
    layout = node.layout
    return {
        "node": node.name,
        "members": {member.name: member.peer_address for member in nodes},
        "client": f"{layout.listen}:{layout.client_port}",
        "peer": f"{layout.listen}:{layout.peer_port}",
        "data": layout.data,
        "trace": trace_path(node),
        **({"bug": options.get("bug")} if has_bug_setting(_root(options)) else {}),
        **(SMALL_FILES if options.get("small_files") else {}),
        **options.get("config", {}),
    }


def _entry_point(options: Mapping[str, Any]) -> Sequence[str]:
    bug = options.get("bug")
    if bug is None or has_bug_setting(_root(options)):
        return ENTRY_POINT
    return ("-m", "node_image.injected_bugs", bug)


def config_path(node: Node) -> str:
    return f"{node.layout.config}/{CONFIG}"


def trace_path(node: Node) -> str:
    return f"{node.layout.logs}/trace.jsonl"


def _root(options: Mapping[str, Any]) -> Path:
    source = options.get("source")
    return shipped_source() if source is None else Path(source)


# Reads the catalogue of deliberate bugs from a node's source directory, without importing the node.


def read_bugs(root: Path) -> dict[str, Bug]:
    """Returns the deliberate bugs in this directory, or else the installed ones, by name. Raises BadInput."""
    path = root / BUG_CATALOG
    if not path.is_file():
        path = shipped_source() / BUG_CATALOG
    try:
        # run_path leaves nothing in sys.modules.
        catalogue = runpy.run_path(str(path), run_name="raftstorm_bugs")["BUGS"]
        return {str(name): _bug(str(name), bug) for name, bug in catalogue.items()}
    except Exception as error:
        raise BadInput(f"The catalogue of bugs {path} cannot be read: {type(error).__name__}: {error}.") from error


def _bug(name: str, entry: Any) -> Bug:
    """Converts a catalogue entry, whose class in a user's node may leave out the optional fields."""
    fields = {field: getattr(entry, field) for field in Bug.__struct_fields__ if hasattr(entry, field)}
    if "found_by" in fields:
        fields["found_by"] = dict(fields["found_by"])
    return msgspec.convert({**fields, "name": name}, Bug)


SYSTEM: Final = RaftSystem()
