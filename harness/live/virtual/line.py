"""Between the process that has the door and the simulation's: what is said is answered in its order."""

from __future__ import annotations

import os
import select
import socket
from collections.abc import Mapping
from typing import Any

import msgspec

from raftstorm.harness.live.virtual.past import Way
from raftstorm.harness.run.config.experiment import Experiment


class Wanted(msgspec.Struct, frozen=True):
    """What a session begins with. `folder`: of its run, which holds the schedule, if there is one. `command`: what was
    typed. `opening`: where time is to stand still first; None: where the main phase begins."""

    experiment: Experiment
    folder: str
    command: str
    opening: Way | None = None


class Line:
    """The simulation's end. Nothing is read ahead, which a copy of this process would miss. When the other end is gone,
    this process ends."""

    def __init__(self, connection: socket.socket) -> None:
        self._connection = connection

    def receive(self) -> bytes:
        """One line."""
        data = b""
        while not data.endswith(b"\n"):
            there = self._connection.recv(65536, socket.MSG_PEEK)
            if not there:
                os._exit(0)
            data += self._connection.recv(there.find(b"\n") + 1 or len(there))
        return data

    def hears(self) -> bool:
        """Whether something was said that nobody has received."""
        return bool(select.select([self._connection], [], [], 0)[0])

    def send(self, message: Mapping[str, Any]) -> None:
        try:
            self._connection.sendall(msgspec.json.encode(message, enc_hook=str) + b"\n")
        except OSError:
            os._exit(0)
