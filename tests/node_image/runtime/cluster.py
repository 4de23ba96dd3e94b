"""Node processes on loopback.

Each test process derives its own addresses within 127.0.0.0/8 from its pid, so parallel tests cannot take each other's
ports and a restarted node gets its port back.
"""

from __future__ import annotations

import itertools
import json
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Any, TypeVar

from raftstorm.node_image.raftctl import NoResponse, Unreachable, send_request

DEADLINE_S = 30.0
PAUSE_S = 0.01

_ports = itertools.count(8000, 2)
T = TypeVar("T")


def until(probe: Callable[[], T | None], description: str) -> T:
    """Polls `probe` until it returns neither None nor False, and returns that value."""
    deadline = time.monotonic() + DEADLINE_S
    while time.monotonic() < deadline:
        found = probe()
        if found is not None and found is not False:
            return found
        time.sleep(PAUSE_S)
    raise AssertionError(f"not within {DEADLINE_S:.0f} s: {description}")


def loopback(number: int) -> str:
    """Returns this process's address for node 1, 2 or 3."""
    bits = (os.getpid() % (1 << 22)) << 2 | number
    return f"127.{bits >> 16 & 255}.{bits >> 8 & 255}.{bits & 255}"


class NodeProcess:
    def __init__(self, folder: Path, name: str, host: str, port: int, members: dict[str, str], **options: Any) -> None:
        self.name, self.host, self.port = name, host, port
        self.data, self.trace, self.log = folder / name, folder / f"{name}.jsonl", folder / f"{name}.log"
        addresses = {"members": members, "peer": members[name], "client": f"{host}:{port}"}
        files = {"data": str(self.data), "trace": str(self.trace)}
        self._configuration = folder / f"{name}.json"
        self._configuration.write_text(json.dumps({"node": name, **addresses, **files, **options}))
        self._process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        command = [sys.executable, "-m", "raftstorm.node_image.runtime", "--config", str(self._configuration)]
        with open(self.log, "ab") as log:
            self._process = subprocess.Popen(command, stderr=log)

    def stop(self, number: int = signal.SIGTERM) -> int:
        assert self._process is not None
        self._process.send_signal(number)
        return self.wait()

    def wait(self) -> int:
        """Returns the exit code, which is negative for a signal."""
        assert self._process is not None
        code = self._process.wait(DEADLINE_S)
        self._process = None
        return code

    @property
    def running(self) -> bool:
        return self._process is not None

    def send(self, op: str, **fields: Any) -> dict[str, Any]:
        """Raises Unreachable, NoResponse."""
        return send_request(self.host, self.port, {"op": op, **fields}, DEADLINE_S)

    def status(self) -> dict[str, Any] | None:
        try:
            return self.send("status")
        except (Unreachable, NoResponse):
            return None

    def connect(self) -> socket.socket:
        return socket.create_connection((self.host, self.port), DEADLINE_S)

    def trace_lines(self) -> list[dict[str, Any]]:
        return [json.loads(line) for line in self.trace.read_text().splitlines()]


class Nodes:
    def __init__(self, nodes: Sequence[NodeProcess]) -> None:
        self.all = list(nodes)

    def leader(self) -> NodeProcess:
        """Waits until all running nodes agree on a leader, and returns it."""
        return until(self._agreed, "one leader")

    def followers(self) -> list[NodeProcess]:
        leader = self.leader()
        return [node for node in self.all if node is not leader and node.running]

    def _agreed(self) -> NodeProcess | None:
        running = [node for node in self.all if node.running]
        leaders = {status["leader"] if status else None for status in map(NodeProcess.status, running)}
        agreed = [node for node in running if leaders == {node.name}]
        return agreed[0] if agreed else None


@contextmanager
def nodes(folder: Path, count: int = 3, **options: Any) -> Iterator[Nodes]:
    """Starts the nodes and kills them on exit."""
    port = next(_ports)
    hosts = {f"n{number}": loopback(number) for number in range(1, count + 1)}
    members = {name: f"{host}:{port + 1}" for name, host in hosts.items()}
    cluster = Nodes([NodeProcess(folder, name, host, port, members, **options) for name, host in hosts.items()])
    try:
        for node in cluster.all:
            node.start()
        yield cluster
    finally:
        for node in cluster.all:
            if node.running:
                node.stop(signal.SIGKILL)


def one_node(folder: Path, **options: Any) -> AbstractContextManager[Nodes]:
    """Starts a single node with a short election timeout."""
    return nodes(folder, count=1, election_timeout_s=0.05, heartbeat_interval_s=0.02, **options)
