"""Installs, starts and inspects etcd."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, closing
from dataclasses import dataclass, replace
from typing import Any, Final

import msgspec

from raftstorm.checkers.checker import Budget, Checker, Recording
from raftstorm.checkers.servers.node_logs import NodeLogs
from raftstorm.checkers.verdict import Result
from raftstorm.harness.errors import ControlError
from raftstorm.harness.plugins.declarations import contributed_by, parameter
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import Membership, Processes
from raftstorm.harness.plugins.system import Definite, Indefinite, Program, ReplicaSummary, Status
from raftstorm.harness.shell.server import kill_server, remove_data, run_beside_server, start_server
from raftstorm.harness.systems.base_system import TunableSystem
from raftstorm.harness.systems.etcd.client import EtcdSession
from raftstorm.harness.systems.etcd.connection import VERSION
from raftstorm.harness.systems.etcd.key_operations import READ_MODES
from raftstorm.harness.systems.etcd.membership import EtcdMembership, EtcdReplacements, peer_url
from raftstorm.harness.systems.etcd.requester import Requester
from raftstorm.harness.systems.etcd.status import query_state, query_status, request_transfer, wait_until_applied
from raftstorm.harness.systems.poll_sessions import PollSessions
from raftstorm.harness.world import World
from raftstorm.harness.world.real import RealWorld
from raftstorm.harness.world.sync import gather

TOKEN: Final = "raftstorm"
APPLY_TIMEOUT_S: Final = 10.0
HEARTBEATS_PER_ELECTION: Final = 10
CATCH_UP: Final = "snapshot-catchup-entries"
CATCH_UP_KEYS: Final = ("SnapshotCatchUpEntries", "experimental-snapshot-catch-up-entries")
"""Its names in the configuration files of versions before 3.6, which ignore keys that they do not know."""
CATCH_UP_SINCE: Final = (3, 6)

REMOVED: Final = '"data-dir used by this member must be removed"'
BEGINS: Final = '"starting an etcd server"'

_POLLS: Final = PollSessions(lambda world, node, timeout_s: Requester(world, node, timeout_s=timeout_s))


class EtcdSystem(TunableSystem):
    name = "etcd"
    failover_timeout_s = 20.0
    needs_majority = True
    implements_raft = True
    program: Final = Program("etcd", package="etcd-server")
    packages: Sequence[str] = (program.package,)
    read_modes: Sequence[str] = READ_MODES
    client_ports: Sequence[int] = (2379,)
    peer_ports: Sequence[int] = (2380,)
    watches_changes = True
    renews_leases = True
    deletes_keys = True
    max_value_bytes = 256 * 1024
    unsupported: Mapping[str, str] = {
        "disks": "etcd panics when a disk fails, which cannot be told apart from a crash caused by a bug",
    }

    snapshot_count = parameter(100_000, safe=(20, 50))
    snapshot_catchup_entries = parameter(5000, safe=(5, 1))
    election_timeout = parameter(1000, safe=(250, 500))
    pre_vote = parameter("default", choices=("true", "false"))
    backend_batch_limit = parameter(10_000, safe=(10, 1))

    _names_by_url: Mapping[str, str] = {}

    def use_nodes(self, nodes: Sequence[Node]) -> None:
        self._names_by_url = {**self._names_by_url, **{peer_url(node): node.name for node in nodes}}

    @property
    def server_environment(self) -> Mapping[str, str]:
        flags = self._flags()
        if CATCH_UP in flags:  # an image's version is not known yet, and both 3.5 and 3.6 accept this name
            flags[f"experimental-{CATCH_UP}"] = flags.pop(CATCH_UP)
        return {f"ETCD_{flag.upper().replace('-', '_')}": str(value) for flag, value in flags.items()}

    def _flags(self) -> dict[str, int]:
        flags = {name.replace("_", "-"): value for name, value in self.changed_parameters().items()}
        if "election-timeout" in flags:
            flags["heartbeat-interval"] = self.election_timeout // HEARTBEATS_PER_ELECTION
        return flags

    def _configuration(self, node: Node, nodes: Sequence[Node], version: tuple[int, ...] = ()) -> dict[str, Any]:
        flags = self._flags()
        if CATCH_UP in flags and version < CATCH_UP_SINCE:  # 3.6 refuses both names
            flags |= dict.fromkeys(CATCH_UP_KEYS, flags.pop(CATCH_UP))
        if "pre-vote" in flags:
            flags["pre-vote"] = self.pre_vote == "true"
        return configuration(node, nodes) | flags

    async def _installed_version(self, node: Node) -> tuple[int, ...]:
        if CATCH_UP not in self._flags():  # nothing else depends on it
            return ()
        result = await run_beside_server(node, [self.program.command, "--version"], timeout_s=30.0)
        match = re.search(r"(\d+)\.(\d+)", result.stdout)
        return (int(match[1]), int(match[2])) if match else ()

    def contributions(self) -> Sequence[tuple[str, Any]]:
        return contributed_by(EtcdSession)

    def checkers(self) -> Sequence[Checker]:
        return (EtcdLogs(),)

    def prerequisites(self) -> Mapping[str, str]:
        return {"etcd (install etcd-server)": self.program.test}

    async def install(self, nodes: Sequence[Node], options: Mapping[str, Any]) -> None:
        self.check(options)
        for node in nodes:
            config = self._configuration(node, nodes, await self._installed_version(node))
            await node.control.write_file(config_path(node), msgspec.json.encode(config))

    async def start(self, node: Node) -> int:
        return await start_server(node, [self.program.command, "--config-file", config_path(node)])

    def connect(self, world: World, node: Node, *, timeout_s: float, session: str) -> EtcdSession:
        return EtcdSession(world, node, timeout_s=timeout_s, session=session)

    def membership(self, world: World, nodes: Sequence[Node]) -> EtcdMembership:
        return EtcdMembership(world, nodes, self)

    def replacements(
        self, world: World, nodes: Sequence[Node], processes: Processes, membership: Membership
    ) -> EtcdReplacements:
        assert isinstance(membership, EtcdMembership)
        return EtcdReplacements(world, nodes, processes, membership)

    async def renew(self, node: Node, members: Sequence[Node]) -> None:
        """Stops the server, deletes its data and configures it to join `members`. Raises ControlError."""
        await kill_server(node)
        if remaining := (await remove_data(node))["left"]:
            raise ControlError(f"Could not remove the data of {node.name}: {', '.join(remaining)} are still there.")
        config = self._configuration(node, members, await self._installed_version(node))
        config["initial-cluster-state"] = "existing"
        await node.control.write_file(config_path(node), msgspec.json.encode(config))

    def keeping_polls_open(self, world: World) -> AbstractContextManager[None]:
        return _POLLS.kept_open(world)

    async def status(self, world: World, node: Node, *, timeout_s: float) -> Status | None:
        try:
            with _POLLS.session(world, node, timeout_s) as requester:
                return await query_status(requester, node.name, self._names_by_url)
        except (Definite, Indefinite):
            return None

    async def transfer_leadership(self, world: World, node: Node, to: str, *, timeout_s: float) -> None:
        with closing(Requester(world, node, timeout_s=timeout_s)) as requester:
            await request_transfer(requester, to)

    async def before_final_reads(self, nodes: Sequence[Node]) -> None:
        world = RealWorld(0)

        async def wait(node: Node) -> None:
            with closing(Requester(world, node, timeout_s=APPLY_TIMEOUT_S)) as requester:
                await wait_until_applied(requester)

        await gather(world, {node.name: wait(node) for node in nodes}, name="applied")

    async def version(self, world: World, node: Node, *, timeout_s: float) -> str | None:
        try:
            with closing(Requester(world, node, timeout_s=timeout_s)) as requester:
                return str((await requester.call(VERSION, None))["etcdserver"])
        except (Definite, Indefinite):
            return None

    async def state(self, world: World, node: Node, *, timeout_s: float) -> Mapping[str, ReplicaSummary] | None:
        try:
            with closing(Requester(world, node, timeout_s=timeout_s)) as requester:
                state = await query_state(requester)
                return None if state is None else {"the store": state}
        except (Definite, Indefinite):
            return None


def config_path(node: Node) -> str:
    return f"{node.layout.config}/etcd.json"


def configuration(node: Node, nodes: Sequence[Node]) -> dict[str, Any]:
    """Returns the contents of etcd's configuration file. It is written as JSON, which is valid YAML."""
    layout = node.layout
    host = node.peer_address.rpartition(":")[0]
    return {
        "name": node.name,
        "data-dir": f"{layout.data}/etcd",
        "listen-client-urls": f"http://{layout.listen}:{layout.client_port}",
        "advertise-client-urls": f"http://{host}:{layout.client_port}",
        "listen-peer-urls": f"http://{layout.listen}:{layout.peer_port}",
        "initial-advertise-peer-urls": peer_url(node),
        "initial-cluster": ",".join(f"{member.name}={peer_url(member)}" for member in nodes),
        "initial-cluster-token": TOKEN,
        # This check rejects changes for five seconds after any connection breaks. It guards against members that never
        # start, which `EtcdMembership` already does.
        "strict-reconfig-check": False,
        "enable-grpc-gateway": True,  # off by default if options come in a file, otherwise on
        "logger": "zap",
        "log-outputs": ["stderr"],
    }


@dataclass(frozen=True)
class EtcdLogs:
    """Checks etcd's logs, ignoring what a server writes after it was removed from the cluster.

    A removed server closes its store while still serving reads and may panic (etcd issues 14256 and 17223). Reporting
    that known, harmless crash would hide other findings."""

    name: str = NodeLogs.name
    judges = NodeLogs.judges

    def check(self, recording: Recording, budget: Budget) -> Result:
        logs = {node: "\n".join(_lines_while_member(log)) for node, log in recording.logs.items()}
        return NodeLogs().check(replace(recording, logs=logs), budget)


def _lines_while_member(log: str) -> Iterator[str]:
    """Yields the log's lines, blanking those between a removal and the next start."""
    removed = False
    for line in log.split("\n"):
        removed = (removed or REMOVED in line) and BEGINS not in line
        yield "" if removed else line


SYSTEM: Final = EtcdSystem()
