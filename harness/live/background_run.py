"""Starts a live run in a separate process, so that it survives the terminal that controls it."""

from __future__ import annotations

import signal
import subprocess
import tempfile
import time
from pathlib import Path
from typing import IO, Final

from raftstorm.harness.control_socket.client import ControlClient
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.options.experiment import Experiment, to_flags
from raftstorm.python_child import python_argv

CONNECT_TIMEOUT_S: Final = 30.0


class BackgroundRun:
    """The process of a live run. The experiment must already have a name and a seed."""

    def __init__(self, experiment: Experiment) -> None:
        assert experiment.name is not None
        self.folder = Path(experiment.results) / experiment.name
        self.is_virtual = experiment.simulated
        self._output: IO[bytes] = tempfile.TemporaryFile()  # noqa: SIM115 - open for the whole run
        self._process = subprocess.Popen(
            python_argv("-m", "raftstorm", "run", *to_flags(experiment)),
            stdin=subprocess.DEVNULL,
            stdout=self._output,
            stderr=subprocess.STDOUT,
            start_new_session=True,  # survives a terminal hangup
        )

    def connect(self) -> ControlClient:
        """Connects once the control socket is open. Raises CannotRun with the run's error if it exits first."""
        deadline_s = time.monotonic() + CONNECT_TIMEOUT_S
        while True:
            try:
                return ControlClient(self.folder)
            except CannotRun:
                if self._process.poll() is not None or time.monotonic() > deadline_s:
                    raise CannotRun(self.error().removeprefix("raftstorm: ")) from None
                time.sleep(0.02)

    def interrupt(self) -> None:
        """Sends SIGINT to the run. The first signal stops it gracefully, and the second aborts it."""
        self._process.send_signal(signal.SIGINT)

    def error(self) -> str:
        """Returns the error message that the process printed, which can span lines, or else its last line."""
        self._output.seek(0)
        lines = self._output.read().decode("utf-8", "replace").strip().splitlines()
        start = max((number for number, line in enumerate(lines) if line.startswith("raftstorm: ")), default=-1)
        return "\n".join(lines[start:]) or "The run's process exited without printing anything."

    def wait(self) -> int:
        """Waits for the process and returns its exit code."""
        return self._process.wait()
