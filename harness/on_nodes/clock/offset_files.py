"""The files through which the harness sets a node's clock offset, and the stub records that it was applied."""

from __future__ import annotations

import mmap
import os
import time

PAGE = "control"
"""The file that every skewed process maps. Its 64-bit words begin with `%control` of clock_stub.ll."""
OFFSET, STATE, TRUE_TIME, RETURNED_TIME, CLIENT_PORT = range(5)
RECORDED, REQUESTED = 0, 1
FAKETIME_OFFSET = "faketime"
"""The same offset as text, for libfaketime."""
LOG = "tracer.log"
_POLL_INTERVAL_S = 0.002


class Control:
    """The control files in a launcher's directory."""

    def __init__(self, directory: str) -> None:
        self._directory = directory
        with open(f"{directory}/{PAGE}", "r+b") as file:
            self._words = memoryview(mmap.mmap(file.fileno(), mmap.PAGESIZE)).cast("q")

    @classmethod
    def create(cls, directory: str, client_port: int) -> Control:
        with open(f"{directory}/{PAGE}", "wb") as file:
            file.write(bytes(mmap.PAGESIZE))
        control = cls(directory)
        control._words[CLIENT_PORT] = client_port
        control.set_offset(0)
        return control

    @property
    def client_port(self) -> int:
        return self._words[CLIENT_PORT]

    def set_offset(self, offset_ns: int) -> None:
        path = f"{self._directory}/{FAKETIME_OFFSET}"
        with open(f"{path}.new", "w") as file:
            file.write(f"{offset_ns / 1e9:+.6f}\n")
        os.chmod(f"{path}.new", 0o644)
        os.replace(f"{path}.new", path)
        self._words[OFFSET] = offset_ns

    def request_record(self) -> None:
        """Asks the server's next clock read to record both the true and the skewed time."""
        self._words[STATE] = REQUESTED

    def wait_record(self, timeout_s: float) -> int | None:
        """Returns the recorded offset in nanoseconds, or None if the server does not read a clock in time."""
        deadline = time.monotonic() + timeout_s
        while self._words[STATE] != RECORDED:
            if time.monotonic() > deadline:
                return None
            time.sleep(_POLL_INTERVAL_S)
        return self._words[RETURNED_TIME] - self._words[TRUE_TIME]
