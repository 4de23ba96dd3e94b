"""A live session: a steered run as a process of its own, so that whoever steers may die and the run goes on.

Whoever started it speaks to it through its door, like everybody else.
"""

from __future__ import annotations

import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import IO, Final

from raftstorm.harness.errors import CannotRun
from raftstorm.harness.live.visitor import Visitor
from raftstorm.harness.run.config.experiment import Experiment, to_flags

OPEN_S: Final = 30.0


class Session:
    """Starts one. `experiment` has a name and a seed."""

    def __init__(self, experiment: Experiment) -> None:
        assert experiment.name is not None
        self.folder = Path(experiment.results) / experiment.name
        self.is_virtual = experiment.cluster == "sim"
        self._said: IO[bytes] = tempfile.TemporaryFile()  # noqa: SIM115 - as long as the session
        self._process = subprocess.Popen(
            [sys.executable, "-m", "raftstorm", "run", *to_flags(experiment)],
            stdin=subprocess.DEVNULL,
            stdout=self._said,
            stderr=subprocess.STDOUT,
            start_new_session=True,  # what ends a terminal does not end it
        )

    def visitor(self) -> Visitor:
        """A connection to its door, once that is open. Raises CannotRun with what the session said, where it ended."""
        ends_s = time.monotonic() + OPEN_S
        while True:
            try:
                return Visitor(self.folder)
            except CannotRun:
                if self._process.poll() is not None or time.monotonic() > ends_s:
                    raise CannotRun(self.said().splitlines()[-1].removeprefix("raftstorm: ")) from None
                time.sleep(0.02)

    def interrupt(self) -> None:
        """As Ctrl-C does it to `raftstorm run`: the first time it ends in order, the second time at once."""
        self._process.send_signal(signal.SIGINT)

    def said(self) -> str:
        """What it has said to people."""
        self._said.seek(0)
        return self._said.read().decode("utf-8", "replace").strip() or "The session ended without a word."

    def wait(self) -> int:
        """Its exit code, once it has ended."""
        return self._process.wait()
