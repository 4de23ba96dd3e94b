"""Routes the messages of one node.

Peers exchange whole messages, each on a connection that it opened itself. A client exchanges only bodies, after a
greeting with the node's status. The id of a client ends with the number of its node, since any node may reply to it.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
import signal
import socket
import sys
import time
from collections.abc import Callable
from contextlib import closing, suppress
from itertools import count
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple

from raftstorm.harness.on_nodes.maelstrom import PROTOCOL_ERROR, SEND_TIMEOUT_S

Message = dict[str, Any]

MAX_LINE_BYTES = 1 << 28
CONNECT_TIMEOUT_S = 1.0
INIT_HOLD_S = 1.0
"""How long messages wait for the node to answer `init`. It may need one of them, such as a service's response."""
CLIENTS_PER_START = 100_000
LEADER_TIMEOUT_S = 1.5
"""The protocol has no status request, so a node counts as leader for this long after it has sent AppendEntries."""
PROBES = 40
PROBE_INTERVAL_S = 0.25
KEY_DOES_NOT_EXIST = 20
SERVICE_HOST = "n0"
INIT_CLIENT = "c0"
PEER_GREETING = b"\n"
_APPEND_ENTRIES = re.compile(r"append[-_]?entries(?:[-_]?req(?:uest)?)?", re.IGNORECASE)

POLL_INTERVAL_S = 0.02

NAMES = ("lin-kv", "seq-kv", "lww-kv", "lin-tso")
Body = dict[str, Any]


class Config(NamedTuple):
    node_id: str
    peers: dict[str, tuple[str, int]]
    """The address of every node, by id."""
    listen: str
    client_port: int
    peer_port: int
    command: str
    """The name of the uploaded program on PATH."""
    originals: list[str]
    """The paths that the program may have been uploaded from."""
    probe: Message
    """The body of a read-only request that the node understands."""
    data: str
    state: str
    """A directory that survives restarts, has room for the services' journal, and is not touched by faults."""


class Link:
    """Sends lines to one peer, at most once each.

    Until the node has `started`, they wait for the peer to listen, since nodes do not start at the same moment."""

    def __init__(self, host: str, port: int, started: asyncio.Event | None = None) -> None:
        self._address = host, port
        self._started = started
        self._transport: asyncio.Transport | None = None
        self._connecting: asyncio.Task[None] | None = None
        self._waiting: list[bytes] = []

    def send(self, line: bytes) -> None:
        if self._transport is not None and not self._transport.is_closing():
            self._transport.write(line)
            return
        self._waiting.append(line)
        self._connecting = self._connecting or asyncio.create_task(self._connect())

    async def _connect(self) -> None:
        while self._started is not None and not self._started.is_set():
            if await self._is_listening():
                break
            await asyncio.sleep(PROBE_INTERVAL_S)
        await self._flush()
        self._waiting, self._connecting = [], None

    async def _is_listening(self) -> bool:
        """Only the peer's greeting shows that: the local backend's relay accepts connections for an absent peer too."""
        with suppress(OSError, asyncio.TimeoutError):
            reader, writer = await asyncio.wait_for(asyncio.open_connection(*self._address), CONNECT_TIMEOUT_S)
            with closing(writer):
                return await asyncio.wait_for(reader.readline(), CONNECT_TIMEOUT_S) == PEER_GREETING
        return False

    async def _flush(self) -> None:
        with suppress(OSError, asyncio.TimeoutError):
            # Unlike a stream, the plain protocol closes when the peer does, so the next line reaches a restarted peer.
            connecting = asyncio.get_running_loop().create_connection(asyncio.Protocol, *self._address)
            transport, _ = await asyncio.wait_for(connecting, CONNECT_TIMEOUT_S)
            timeout_ms = round(SEND_TIMEOUT_S * 1000)
            transport.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, timeout_ms)
            transport.write(b"".join(self._waiting))
            self._transport = transport


class Bridge:
    def __init__(self, config: Config, node: NodeProcess) -> None:
        self._config, self._node, self._id = config, node, config.node_id
        self._initialized = asyncio.Event()
        self._started = asyncio.Event()
        """Set once the node has served a read, or has had its time for that."""
        self._links = {
            peer: Link(*address, self._started) for peer, address in config.peers.items() if peer != self._id
        }
        self._clients: dict[str, Callable[[Message], object]] = {}
        self._services = Services(Path(config.state, "services.jsonl"))
        # A node that deduplicates requests must never see a client id again, even after a restart.
        with open(f"{config.state}/starts", "ab") as starts:
            self._client_numbers = count(starts.tell() * CLIENTS_PER_START + 1)
            starts.write(b".")
        self._leads_until, self._term = 0.0, 0
        self._reported: set[str] = set()

    async def run(self, to_node: BinaryIO, from_node: BinaryIO) -> None:
        """Initializes the node, and serves it until it exits."""
        loop, output = asyncio.get_running_loop(), asyncio.StreamReader(MAX_LINE_BYTES)
        await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(output), from_node)
        self._stdin, _ = await loop.connect_write_pipe(asyncio.Protocol, to_node)
        # The response to the node's first message must find this bridge listening.
        await asyncio.start_server(self._serve_peer, self._config.listen, self._config.peer_port, limit=MAX_LINE_BYTES)
        node_ids = sorted(self._config.peers, key=lambda peer: int(peer[1:]))
        init = {"type": "init", "msg_id": 1, "node_id": self._id, "node_ids": node_ids}
        self._route({"src": INIT_CLIENT, "dest": self._id, "body": init})
        tasks = [asyncio.create_task(each) for each in (self._node.follow(), self._read(output), self._listen())]
        for finished in asyncio.as_completed(tasks):
            await finished
            if tasks[0].done():
                return

    async def _listen(self) -> None:
        await self._initialized.wait()
        await asyncio.start_server(self._serve_client, self._config.listen, self._config.client_port)
        await self._wait_until_serving()

    async def _wait_until_serving(self) -> None:
        """Repeats a read until it is served, so that a run does not begin during the first election."""
        responses: list[Message] = []
        client = self._add_client(responses.append)
        for number in range(1, PROBES + 1):
            self._route({"src": client, "dest": self._id, "body": {**self._config.probe, "msg_id": number}})
            await asyncio.sleep(PROBE_INTERVAL_S)
            if any(body.get("type") != "error" or body.get("code") == KEY_DOES_NOT_EXIST for body in responses):
                break
        self._started.set()

    def _add_client(self, deliver: Callable[[Message], object]) -> str:
        client = f"c{next(self._client_numbers)}{int(self._id[1:]):02}"
        self._clients[client] = deliver
        return client

    async def _read(self, output: asyncio.StreamReader) -> None:
        while (line := await output.readline()).endswith(b"\n"):  # a kill may cut the last line short
            if message := _parse(line):
                self._observe(message["body"])
                self._route(message)
            elif line.strip():
                self._report("stdout is only for JSON objects with src, dest and body", line)

    def _observe(self, body: Message) -> None:
        if _APPEND_ENTRIES.fullmatch(str(body.get("type"))) and not body.get("in_reply_to"):
            self._leads_until = time.monotonic() + LEADER_TIMEOUT_S
            self._term = body["term"] if type(body.get("term")) is int else 0

    def _route(self, message: Message) -> None:
        destination, body = message["dest"], message["body"]
        host = _host_of(destination)
        if destination == INIT_CLIENT:
            if body.get("type") == "init_ok":
                self._initialized.set()
            else:
                self._report("the response to init must be init_ok", _encode(message))
        elif host in self._links:
            self._links[host].send(_encode(message))
        elif host != self._id:
            self._report("there is no such destination", _encode(message))
        elif destination == self._id:
            if not self._stdin.is_closing():
                self._stdin.write(_encode(message))
        elif destination in NAMES:
            response = {**self._services.handle(destination, body), "in_reply_to": body.get("msg_id")}
            self._route({"src": destination, "dest": message["src"], "body": response})
        elif destination in self._clients:
            self._clients[destination](body)

    def _report(self, rule: str, line: bytes) -> None:
        if rule not in self._reported:
            self._reported.add(rule)
            print(f"\n{PROTOCOL_ERROR}: {rule}: {line.decode(errors='replace').strip()[:200]!r}", file=sys.stderr)

    async def _serve_peer(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError):
            writer.write(PEER_GREETING)
            with suppress(asyncio.TimeoutError):
                await asyncio.wait_for(self._initialized.wait(), INIT_HOLD_S)
            async for line in reader:
                if message := _parse(line):
                    self._route(message)

    async def _serve_client(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        client = ""
        with closing(writer), suppress(OSError, ValueError):
            await self._node.running.wait()  # a paused node must not look responsive
            leads = time.monotonic() < self._leads_until
            writer.write(_encode({"starting": not self._started.is_set(), "leads": leads, "term": self._term}))
            async for line in reader:
                client = client or self._add_client(lambda body: writer.write(_encode(body)))
                self._route({"src": client, "dest": self._id, "body": json.loads(line)})
        self._clients.pop(client, None)


def _host_of(destination: str) -> str:
    """Returns the id of the node whose bridge delivers to a node, client or service."""
    if re.fullmatch(r"c[0-9]{3,}", destination):
        return f"n{int(destination[-2:])}"
    return SERVICE_HOST if destination in NAMES else destination


def _parse(line: bytes) -> Message | None:
    with suppress(ValueError, TypeError, KeyError, RecursionError):
        message: Message = json.loads(line)
        if isinstance(message["src"], str) and isinstance(message["dest"], str) and isinstance(message["body"], dict):
            return message
    return None


def _encode(message: Message) -> bytes:
    return json.dumps(message, separators=(",", ":")).encode() + b"\n"


# Follows the state of the node's process, and extends pauses and kills to its children.
#
# Many nodes are a script that starts the real program without `exec`, while faults signal only the first process.


class NodeProcess:
    """The parent of this process, which leads a process group."""

    def __init__(self, pid: int) -> None:
        self._pid = pid
        self.running = asyncio.Event()
        """Cleared while the process is paused."""
        self.running.set()

    async def follow(self) -> None:
        """Returns once the process has exited."""
        while os.getppid() == self._pid:
            if (paused := _is_stopped(self._pid)) == self.running.is_set():
                (self.running.clear if paused else self.running.set)()
                self._signal_children(signal.SIGSTOP if paused else signal.SIGCONT)
            await asyncio.sleep(POLL_INTERVAL_S)

    def kill_children(self) -> None:
        self._signal_children(signal.SIGKILL)

    def _signal_children(self, number: int) -> None:
        for pid in {int(name) for name in os.listdir("/proc") if name.isdecimal()} - {self._pid, os.getpid()}:
            with suppress(OSError):
                if os.getpgid(pid) == self._pid:
                    os.kill(pid, number)


def _is_stopped(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_bytes().rpartition(b") ")[2][:1] in (b"T", b"t")
    except OSError:
        return False


class Services:
    """The services that Maelstrom offers to nodes: three key-value stores and a timestamp oracle.

    All are linearizable here, which the weaker ones allow. A journal keeps them intact when their host's node is
    killed."""

    def __init__(self, journal: Path) -> None:
        self._journal = journal
        journal.touch()
        self._values: dict[str, Any] = {}
        for line in journal.read_bytes().splitlines():
            with suppress(ValueError):  # a record that a kill cut short was never acknowledged
                self._values.update([json.loads(line)])

    def handle(self, service: str, request: Body) -> Body:
        """Returns the body of the response, without `in_reply_to`."""
        kind, key = request.get("type"), json.dumps([service, request.get("key")], sort_keys=True)
        if kind not in (("ts",) if service == "lin-tso" else ("read", "write", "cas")):
            return _error(10, f"{service} does not support {kind}")
        if kind == "ts":
            self._set(key, self._values.get(key, -1) + 1)
            return {"type": "ts_ok", "ts": self._values[key]}
        if key not in self._values:
            if kind == "read" or (kind == "cas" and not request.get("create_if_not_exists")):
                return _error(20, "key does not exist")
        elif kind == "read":
            return {"type": "read_ok", "value": self._values[key]}
        elif kind == "cas" and self._values[key] != request.get("from"):
            return _error(22, f"current value {json.dumps(self._values[key])} is not {json.dumps(request.get('from'))}")
        self._set(key, request.get("to" if kind == "cas" else "value"))
        return {"type": f"{kind}_ok"}

    def _set(self, key: str, value: Any) -> None:
        with self._journal.open("a") as journal:
            journal.write("\n" + json.dumps([key, value]))  # never on the line of an incomplete record
        self._values[key] = value


def _error(code: int, text: str) -> Body:
    return {"type": "error", "code": code, "text": text}
