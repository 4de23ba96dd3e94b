"""Drives the simulator process directly, without a control socket."""

from __future__ import annotations

import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, BinaryIO

import msgspec

from raftstorm.harness.run.planning import build_experiment
from raftstorm.harness.time_travel.simulator_connection import StartRequest
from raftstorm.results.storage.store import RunFolder


class Player:
    """A connection to the simulator process, which collects all events except `status`."""

    def __init__(self, connection: socket.socket, lines: BinaryIO, pid: int) -> None:
        self.pid = pid
        self.events: list[dict[str, Any]] = []
        self._connection = connection
        self._lines = lines

    def send(self, what: Any) -> dict[str, Any]:
        self._connection.sendall(msgspec.json.encode(what) + b"\n")
        return self.receive()

    def receive(self) -> dict[str, Any]:
        """Returns the next response."""
        while line := self._lines.readline():
            message = msgspec.json.decode(line)
            if "event" not in message:
                return message
            if message["event"] != "status":
                self.events.append(message)
        raise EOFError

    def execute(self, words: str) -> str:
        """Executes a command and returns its text or error."""
        response = self.send(words.split())
        return response.get("text") or response["error"]

    def digest(self) -> str:
        return self.execute("digest")


@contextmanager
def player(folder: Path, **options: Any) -> Iterator[Player]:
    RunFolder(folder).save_run({})
    experiment = build_experiment(
        {"cluster": "sim", "interactive": True, "seed": 3, "name": "played", **_named(options)}
    )
    ours, theirs = socket.socketpair()
    with theirs:
        process = subprocess.Popen([sys.executable, "-m", "raftstorm.harness.time_travel"], stdin=theirs)
    try:
        with ours, ours.makefile("rb") as lines:
            started = Player(ours, lines, process.pid)
            started.send(StartRequest(experiment, str(folder), "raftstorm live"))
            yield started
    finally:
        process.wait(60)


def _named(options: dict[str, Any]) -> dict[str, Any]:
    return {name.replace("_", "-"): value for name, value in options.items()}
