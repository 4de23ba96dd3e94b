"""The connection between the control process and the simulator process. Responses follow request order."""

from __future__ import annotations

import os
import select
import socket
from collections.abc import Mapping
from typing import Any

import msgspec

from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.time_travel.checkpoints import SeekTarget


class StartRequest(msgspec.Struct, frozen=True):
    """The first message to the simulator.

    `folder` is the run directory, which holds any schedule, and `command` is the user's command line. The simulation
    first pauses at `opening`, or else at the start of the main phase.
    """

    experiment: Experiment
    folder: str
    command: str
    opening: SeekTarget | None = None


class SimulatorConnection:
    """The simulator's end of the connection. The process exits when the other end closes.

    It never reads ahead, because a checkpoint that takes over would miss the buffered data.
    """

    def __init__(self, connection: socket.socket) -> None:
        self._connection = connection

    def receive(self) -> bytes:
        """Blocks until one line has been read."""
        data = b""
        while not data.endswith(b"\n"):
            available = self._connection.recv(65536, socket.MSG_PEEK)
            if not available:
                os._exit(0)
            data += self._connection.recv(available.find(b"\n") + 1 or len(available))
        return data

    def has_input(self) -> bool:
        """Returns whether a command is waiting to be read."""
        return bool(select.select([self._connection], [], [], 0)[0])

    def send(self, message: Mapping[str, Any]) -> None:
        try:
            self._connection.sendall(msgspec.json.encode(message, enc_hook=str) + b"\n")
        except OSError:
            os._exit(0)
