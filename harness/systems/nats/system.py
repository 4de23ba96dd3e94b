"""Install, start and inspect NATS.

Servers find each other by their routes. What clients publish goes through one stream, whose Raft group all nodes belong
to; until there is one, the group that all servers share for JetStream's own affairs says who leads.

Servers tell about themselves when a user of the system account asks them, by messages. `cluster.advertise` is the
address at which a place lets other nodes in: servers tell each other where they are, and would otherwise connect past
our cuts.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping, Sequence
from hashlib import sha256
from typing import Any, Final

import msgspec

from raftstorm.harness.base_system import BaseSystem
from raftstorm.harness.errors import BadInput, ControlError
from raftstorm.harness.node import Node
from raftstorm.harness.shell.server import PROGRAMS, start_server
from raftstorm.harness.system import Definite, Held, Indefinite, Program, Status
from raftstorm.harness.systems.nats.connection import NO_RESPONDERS, Message, NatsConnection, dial
from raftstorm.harness.systems.nats.errors import decoded
from raftstorm.harness.systems.nats.message_store import read_messages
from raftstorm.harness.systems.nats.session import LINEARIZABLE, STALE, STREAM, USER, NatsSession
from raftstorm.harness.world import Disconnected, Unreachable, World

MOST_REPLICAS: Final = 5
"""Of a stream."""
ACCOUNT: Final = "CLIENTS"
SYSTEM_ACCOUNT: Final = "SYS"
OBSERVER: Final = "observer"
"""The user of the system account."""
META: Final = "_meta_"
"""The group that all servers belong to."""


class Group(msgspec.Struct, frozen=True):
    """What a server tells about a Raft group that it belongs to."""

    state: str = ""
    leader: str = ""
    id: str = ""
    term: int = 0
    committed: int = 0
    applied: int = 0
    peers: dict[str, dict[str, Any]] = {}


class Members(msgspec.Struct, frozen=True):
    """Who leads, by name: all that servers before 2.11 tell of a group."""

    leader: str = ""


class StreamState(msgspec.Struct, frozen=True):
    messages: int = 0
    first_seq: int = 0
    last_seq: int = 0


class Stream(msgspec.Struct, frozen=True):
    name: str
    state: StreamState
    stream_raft_group: str = ""
    cluster: Members = Members()


class Account(msgspec.Struct, frozen=True):
    stream_detail: list[Stream] = []


class Server(msgspec.Struct, frozen=True):
    account_details: list[Account] = []
    meta_cluster: Members = Members()


class NatsSystem(BaseSystem):
    """`sync_interval`: how often servers sync what they have written; None: NATS's own default."""

    program: Final = Program("nats-server", package="nats-server")
    packages: Sequence[str] = (program.package,)
    read_modes: Sequence[str] = (LINEARIZABLE, STALE)
    client_ports: Sequence[int] = (4222,)
    peer_ports: Sequence[int] = (6222,)
    workloads: Sequence[str] = ("stream",)
    lacks: Mapping[str, str] = {
        "clocks": "NATS is a Go program and asks the kernel for the time, so libfaketime does not reach it",
    }

    def __init__(self, name: str, sync_interval: str | None = None) -> None:
        self.name = name
        self._sync_interval = sync_interval
        self._replicas = 1
        """Of the stream, which the first session makes: as many as there are nodes."""

    def demands(self) -> Mapping[str, str]:
        return {"nats-server (or give --server)": self.program.test}

    async def install(self, nodes: Sequence[Node], options: Mapping[str, Any]) -> None:
        self.check(options)
        if len(nodes) > MOST_REPLICAS:
            raise BadInput(f"A stream of NATS has at most {MOST_REPLICAS} replicas: give --nodes {MOST_REPLICAS}.")
        self._replicas = len(nodes)
        for node in nodes:
            if self._sync_interval is not None:
                await self._require_sync_interval(node)
            await node.control.write_file(config_path(node), configuration(node, nodes, self._sync_interval))

    async def _require_sync_interval(self, node: Node) -> None:
        programs = shlex.quote(f"{node.layout.code}/{PROGRAMS}")
        output = await node.control.run(f'PATH={programs}:"$PATH" {self.program.command} --version')
        version = re.search(r"(\d+)\.(\d+)\.\d+", output.stdout)
        if version and (int(version[1]), int(version[2])) < (2, 10):
            raise BadInput(
                f"--system {self.name} needs nats-server 2.10 or later for sync_interval, but {node.name} has "
                f"{version[0]}: pass a newer executable with --server."
            )

    async def start(self, node: Node) -> int:
        return await start_server(node, [self.program.command, "--config", config_path(node)])

    def connect(self, world: World, node: Node, *, timeout_s: float, session: str) -> NatsSession:
        return NatsSession(world, node, timeout_s=timeout_s, session=session, replicas=self._replicas)

    async def status(self, world: World, node: Node, *, timeout_s: float) -> Status | None:
        told = await self._look(world, node, timeout_s)
        if told is None or told[0] is None:
            return None
        group = told[0]
        names = {group.id: node.name} | {peer: str(facts.get("name")) for peer, facts in group.peers.items()}
        return Status(
            id=node.name,
            term=group.term,
            role=group.state.lower(),
            leader=names.get(group.leader),
            commit=group.committed,
            applied=group.applied,
        )

    async def state(self, world: World, node: Node, *, timeout_s: float) -> Mapping[str, Held] | None:
        told = await self._look(world, node, timeout_s)
        if told is None:
            return None
        group, stream = told
        if group is None or stream is None:
            return {}
        try:
            messages = await read_messages(node, f"{node.layout.data}/nats/jetstream/{ACCOUNT}/streams/{STREAM}/msgs")
        except ControlError:
            return None
        return {"the stream": _replica_state(group.applied, stream.state, messages)}

    async def version(self, world: World, node: Node, *, timeout_s: float) -> str | None:
        try:
            async with world.timeout(timeout_s):
                connection = await dial(world, node.host, node.port, OBSERVER, timeout_s=timeout_s)
        except (TimeoutError, Unreachable):
            return None
        connection.close()
        return connection.version

    async def _look(self, world: World, node: Node, timeout_s: float) -> tuple[Group | None, Stream | None] | None:
        """The stream and its group, or else the group of all servers. None if the node does not answer in time."""
        connection = None
        try:
            async with world.timeout(timeout_s):
                connection = await dial(world, node.host, node.port, OBSERVER, timeout_s=timeout_s)
                return await _ask(connection, node.name)
        except (TimeoutError, Unreachable, Disconnected, Definite, Indefinite):
            return None
        finally:
            if connection is not None:
                connection.close()


async def _ask(connection: NatsConnection, name: str) -> tuple[Group | None, Stream | None]:
    """The group after the stream: what it has applied by then is in the stream, or the next look differs. `name`: the
    node's."""
    server: Server = (
        await _told(connection, "JSZ", {"accounts": True, "streams": True, "raft": True}, Server) or Server()
    )
    streams = [stream for account in server.account_details for stream in account.stream_detail]
    stream = next((stream for stream in streams if stream.name == STREAM), None)
    account, which = (SYSTEM_ACCOUNT, META) if stream is None else (ACCOUNT, stream.stream_raft_group)
    told: dict[str, dict[str, Group]] | None = await _told(
        connection, "RAFTZ", {"account": account, "group": which}, dict[str, dict[str, Group]]
    )
    if told is None:
        return _guessed(server.meta_cluster if stream is None else stream.cluster, stream, name), stream
    return next((by_name[which] for by_name in told.values() if which in by_name), None), stream


def _guessed(members: Members, stream: Stream | None, name: str) -> Group:
    """Of a server that does not tell: no term, and the stream's length in the place of indexes."""
    state = "LEADER" if members.leader == name else "FOLLOWER"
    last = 0 if stream is None else stream.state.last_seq
    leader = {members.leader: {"name": members.leader}} if members.leader else {}
    return Group(state, members.leader, name, committed=last, applied=last, peers=leader)


async def _told(connection: NatsConnection, what: str, options: Mapping[str, Any], type_: Any) -> Any:
    """None from a server that does not know this question."""
    connection.ask(f"$SYS.REQ.SERVER.{connection.server_id}.{what}", msgspec.json.encode(options))
    message: Message = await connection.answer()
    if message.status == NO_RESPONDERS:
        return None
    return msgspec.convert(decoded(message.body, dict[str, Any]).get("data") or {}, type_)


def _replica_state(applied: int, state: StreamState, messages: Mapping[int, str]) -> Held:
    entries = {f"message {seq}": messages[seq] for seq in sorted(messages) if state.first_seq <= seq <= state.last_seq}
    digest = sha256(msgspec.json.encode(entries)).hexdigest()[:16]
    counts = {"messages": state.messages, "first": state.first_seq, "last": state.last_seq}
    return Held(applied, {**counts, "hash": digest}, entries)


def config_path(node: Node) -> str:
    return f"{node.layout.config}/nats.json"


def configuration(node: Node, nodes: Sequence[Node], sync_interval: str | None) -> bytes:
    """The options that NATS reads (JSON will do)."""
    layout = node.layout
    jetstream: dict[str, Any] = {"store_dir": f"{layout.data}/nats", "max_file_store": 2**33, "max_memory_store": 2**26}
    if sync_interval is not None:
        jetstream["sync_interval"] = sync_interval
    return msgspec.json.encode(
        {
            "server_name": node.name,
            "listen": f"{layout.listen}:{layout.client_port}",
            "jetstream": jetstream,
            "cluster": {
                "name": "raftstorm",
                "listen": f"{layout.listen}:{layout.peer_port}",
                "advertise": node.peer_address,
                "routes": [f"nats://{other.peer_address}" for other in nodes if other is not node],
            },
            "accounts": {
                SYSTEM_ACCOUNT: {"users": [{"user": OBSERVER, "password": OBSERVER}]},
                ACCOUNT: {"jetstream": "enabled", "users": [{"user": USER, "password": USER}]},
            },
            "system_account": SYSTEM_ACCOUNT,
        }
    )


SYSTEM: Final = NatsSystem("nats")
SYNCED: Final = NatsSystem("nats-synced", sync_interval="always")
