"""Installs, starts and inspects NATS.

The status is that of the stream's Raft group, or of JetStream's meta group until the stream exists. It is queried
through the system account. Servers gossip their addresses, so `cluster.advertise` must be the backend's peer address,
or traffic would bypass partitions.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence
from hashlib import sha256
from struct import Struct
from typing import Any, Final

import msgspec

from raftstorm.harness.errors import BadInput, ControlError
from raftstorm.harness.plugins.declarations import parameter
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import Definite, Indefinite, Program, ReplicaSummary, Status
from raftstorm.harness.shell.server import PROGRAMS, run_checked, start_server
from raftstorm.harness.systems.base_system import TunableSystem
from raftstorm.harness.systems.nats.connection import NO_RESPONDERS, Message, NatsConnection, dial
from raftstorm.harness.systems.nats.errors import decode
from raftstorm.harness.systems.nats.session import LINEARIZABLE, STALE, STREAM, USER, NatsSession
from raftstorm.harness.world import Disconnected, Unreachable, World

MAX_REPLICAS: Final = 5
"""NATS allows at most this many replicas per stream."""
ACCOUNT: Final = "CLIENTS"
SYSTEM_ACCOUNT: Final = "SYS"
OBSERVER: Final = "observer"
"""The user of the system account."""
META: Final = "_meta_"
"""The group that all servers belong to."""

RECORD_HEADER: Final = Struct("<IQqH")
"""A record starts with its length, sequence number, timestamp and subject length."""
CHECKSUM_BYTES: Final = 8
HAS_HEADERS: Final = 1 << 31
"""This flag in the length field means that message headers, with a 4-byte length, follow the subject."""
DELETED: Final = 0b11 << 62
"""These flags in the sequence number mark erased messages and tombstones."""


class RaftGroup(msgspec.Struct, frozen=True):
    """A server's view of one of its Raft groups (RAFTZ)."""

    state: str = ""
    leader: str = ""
    id: str = ""
    term: int = 0
    committed: int = 0
    applied: int = 0
    peers: dict[str, dict[str, Any]] = {}


class ClusterInfo(msgspec.Struct, frozen=True):
    """The leader's name, which is all that servers before 2.11 report about a group."""

    leader: str = ""


class StreamState(msgspec.Struct, frozen=True):
    messages: int = 0
    first_seq: int = 0
    last_seq: int = 0


class Stream(msgspec.Struct, frozen=True):
    name: str
    state: StreamState
    stream_raft_group: str = ""
    cluster: ClusterInfo = ClusterInfo()


class Account(msgspec.Struct, frozen=True):
    stream_detail: list[Stream] = []


class Server(msgspec.Struct, frozen=True):
    account_details: list[Account] = []
    meta_cluster: ClusterInfo = ClusterInfo()


class NatsSystem(TunableSystem):
    """NATS JetStream. `sync_interval` sets how often servers fsync; None keeps the default."""

    program: Final = Program("nats-server", package="nats-server")
    packages: Sequence[str] = (program.package,)
    broker_operations: Final = ("poll", "commit_offset")
    read_modes: Sequence[str] = (LINEARIZABLE, STALE)
    client_ports: Sequence[int] = (4222,)
    peer_ports: Sequence[int] = (6222,)
    needs_install: Final = True
    strict_logs: Final = True
    failover_timeout_s = 60.0
    needs_majority = True
    workloads: Sequence[str] = ("stream",)

    # NATS has no settings for its election timeout or snapshot threshold. These decide how soon a silent peer is
    # disconnected, and in how many rounds a replica catches up.
    ping_interval = parameter("2m", safe=("1s",))
    write_deadline = parameter("10s", safe=("500ms",))
    max_outstanding_catchup = parameter(64 * 2**20, safe=(1024,))

    def __init__(self, name: str, sync_interval: str | None = None) -> None:
        self.name = name
        self._sync_interval = sync_interval
        self._replicas = 1
        """The first session creates the stream with one replica per node."""

    def prerequisites(self) -> Mapping[str, str]:
        return {"nats-server (or use --server)": self.program.test}

    async def install(self, nodes: Sequence[Node], options: Mapping[str, Any]) -> None:
        self.check(options)
        if len(nodes) > MAX_REPLICAS:
            raise BadInput(f"A NATS stream has at most {MAX_REPLICAS} replicas: use --nodes {MAX_REPLICAS}.")
        self._replicas = len(nodes)
        for node in nodes:
            if self._sync_interval is not None:
                await self._require_sync_interval(node)
            config = configuration(node, nodes, self._sync_interval, self.changed_parameters())
            await node.control.write_file(config_path(node), config)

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
        response = await self._inspect(world, node, timeout_s)
        if response is None or response[0] is None:
            return None
        group = response[0]
        names = {group.id: node.name} | {peer: str(details.get("name")) for peer, details in group.peers.items()}
        return Status(
            id=node.name,
            term=group.term,
            role=group.state.lower(),
            leader=names.get(group.leader),
            commit=group.committed,
            applied=group.applied,
        )

    async def state(self, world: World, node: Node, *, timeout_s: float) -> Mapping[str, ReplicaSummary] | None:
        response = await self._inspect(world, node, timeout_s)
        if response is None:
            return None
        group, stream = response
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

    async def _inspect(
        self, world: World, node: Node, timeout_s: float
    ) -> tuple[RaftGroup | None, Stream | None] | None:
        """Returns the node's Raft group and stream, or None if it does not respond in time."""
        connection = None
        try:
            async with world.timeout(timeout_s):
                connection = await dial(world, node.host, node.port, OBSERVER, timeout_s=timeout_s)
                return await _query_stream(connection, node.name)
        except (TimeoutError, Unreachable, Disconnected, Definite, Indefinite):
            return None
        finally:
            if connection is not None:
                connection.close()


async def _query_stream(connection: NatsConnection, name: str) -> tuple[RaftGroup | None, Stream | None]:
    """Queries the stream's state, then its Raft group.

    Entries applied between the two queries show up as a difference at the next poll."""
    server: Server = (
        await _monitoring_request(connection, "JSZ", {"accounts": True, "streams": True, "raft": True}, Server)
        or Server()
    )
    streams = [stream for account in server.account_details for stream in account.stream_detail]
    stream = next((stream for stream in streams if stream.name == STREAM), None)
    account, group_name = (SYSTEM_ACCOUNT, META) if stream is None else (ACCOUNT, stream.stream_raft_group)
    response: dict[str, dict[str, RaftGroup]] | None = await _monitoring_request(
        connection, "RAFTZ", {"account": account, "group": group_name}, dict[str, dict[str, RaftGroup]]
    )
    if response is None:
        return _approximate_group(server.meta_cluster if stream is None else stream.cluster, stream, name), stream
    return next((by_name[group_name] for by_name in response.values() if group_name in by_name), None), stream


def _approximate_group(cluster: ClusterInfo, stream: Stream | None, name: str) -> RaftGroup:
    """Approximates the Raft group's state for a server without the RAFTZ endpoint, with no term and the stream
    length as the index."""
    state = "LEADER" if cluster.leader == name else "FOLLOWER"
    last = 0 if stream is None else stream.state.last_seq
    leader = {cluster.leader: {"name": cluster.leader}} if cluster.leader else {}
    return RaftGroup(state, cluster.leader, name, committed=last, applied=last, peers=leader)


async def _monitoring_request(connection: NatsConnection, endpoint: str, options: Mapping[str, Any], type_: Any) -> Any:
    """Sends a monitoring request. Returns None if the server does not support it."""
    connection.send_request(f"$SYS.REQ.SERVER.{connection.server_id}.{endpoint}", msgspec.json.encode(options))
    message: Message = await connection.receive_reply()
    if message.status == NO_RESPONDERS:
        return None
    return msgspec.convert(decode(message.body, dict[str, Any]).get("data") or {}, type_)


def _replica_state(applied: int, state: StreamState, messages: Mapping[int, str]) -> ReplicaSummary:
    entries = {f"message {seq}": messages[seq] for seq in sorted(messages) if state.first_seq <= seq <= state.last_seq}
    digest = sha256(msgspec.json.encode(entries)).hexdigest()[:16]
    counts = {"messages": state.messages, "first": state.first_seq, "last": state.last_seq}
    return ReplicaSummary(applied, {**counts, "hash": digest}, entries)


def config_path(node: Node) -> str:
    return f"{node.layout.config}/nats.json"


def configuration(
    node: Node, nodes: Sequence[Node], sync_interval: str | None, settings: Mapping[str, Any] = {}
) -> bytes:
    """Returns the contents of the server's configuration file."""
    layout = node.layout
    jetstream: dict[str, Any] = {"store_dir": f"{layout.data}/nats", "max_file_store": 2**33, "max_memory_store": 2**26}
    if sync_interval is not None:
        jetstream["sync_interval"] = sync_interval
    general = dict(settings)
    if "max_outstanding_catchup" in general:
        jetstream["max_outstanding_catchup"] = general.pop("max_outstanding_catchup")
    return msgspec.json.encode(
        {
            **general,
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


# Reads the messages that one replica has on disk.
#
# No API addresses a particular replica: a direct get goes to a random one. To compare replicas we therefore parse their
# block files, whose record format is defined by `msgFromBuf` in NATS's server/filestore.go.


async def read_messages(node: Node, directory: str) -> dict[int, str]:
    """Returns the messages in a stream's block directory, by sequence number. Raises ControlError."""
    names = (await run_checked(node, "list the stream's files", f"ls {shlex.quote(directory)}")).split()
    numbers = sorted(int(name.removesuffix(".blk")) for name in names if name.endswith(".blk"))
    return parse_blocks([await node.control.read_file(f"{directory}/{number}.blk") for number in numbers])


def parse_blocks(blocks: Iterable[bytes]) -> dict[int, str]:
    """Returns "subject payload" by sequence number. Later records override earlier ones."""
    messages: dict[int, str] = {}
    for block in blocks:
        for sequence, message in _records(block):
            if sequence & DELETED:
                messages.pop(sequence & ~DELETED, None)
            else:
                messages[sequence] = message
    return messages


def _records(block: bytes) -> Iterator[tuple[int, str]]:
    """Yields the records of a block, up to the first incomplete one."""
    offset = 0
    while offset + RECORD_HEADER.size <= len(block):
        length, sequence, _, subject_length = RECORD_HEADER.unpack_from(block, offset)
        start, end = offset + RECORD_HEADER.size, offset + (length & ~HAS_HEADERS)
        if not start + subject_length + CHECKSUM_BYTES <= end <= len(block):
            return
        subject, payload = block[start : start + subject_length], block[start + subject_length : end - CHECKSUM_BYTES]
        if length & HAS_HEADERS:
            payload = payload[4 + int.from_bytes(payload[:4], "little") :]
        yield sequence, (subject + b" " + payload).decode(errors="backslashreplace")
        offset = end


SYSTEM: Final = NatsSystem("nats")
SYNCED: Final = NatsSystem("nats-synced", sync_interval="always")
