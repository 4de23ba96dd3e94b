"""The cluster behind the pytest fixture: a `raftstorm run` subprocess, driven through its control socket.

Every pytest process loads this module, so the rest of raftstorm is imported only on demand.
"""

from __future__ import annotations

import json
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partialmethod
from pathlib import Path
from typing import Any, Final

from raftstorm.python_child import python_argv
from raftstorm.socket_address import socket_path

POLL_S: Final = 0.05
RESPONSE_TIMEOUT_S: Final = 120.0
WARM_UP_OPERATIONS: Final = 300
"""The successful operations to wait for before a test starts, since a nearly empty history proves nothing."""
WARM_UP_TIMEOUT_S: Final = 10.0
VIRTUAL_RATE: Final = 200
"""Operations per second in the simulator, where the default of `raftstorm live` is too low for tests."""
MAX_RUN_S: Final = 600.0
"""The most virtual time that one `run` command accepts."""
PROGRESS_AFTER_S: Final = 10.0
"""Progress is reported during waits longer than this."""

UNEXPECTED_EXIT: Final = "The run exited unexpectedly; `raftstorm clean` removes any leftovers. Last output"


class SessionOver(ConnectionError):
    """The run ended before the test did. Its verdict gives the reason."""


class Cluster:
    """A running cluster under load, with the commands of `raftstorm do` as methods.

    A fault is active when its method returns. It ends after `seconds` (default 30), or, with `hold=True`, when it is
    undone. An invalid command or a fault without a target raises ValueError.
    """

    def __init__(self, folder: Path, options: Mapping[str, object], home: Path, tell: Callable[[str], object]) -> None:
        self.folder = folder
        """The run directory, with the history, report and node logs."""
        self._report_progress = tell
        self._output = tempfile.TemporaryFile()  # noqa: SIM115 - open for the whole run
        self._keepalive: socket.socket | None = None
        """The run stops when this connection closes, even if pytest is killed."""
        self._verdict: dict[str, Any] | None = None
        self.is_virtual = options.get("cluster") == "sim"  # asking the backend would import the harness
        """True for a simulated cluster, whose time advances only in commands such as `sleep` and `wait_leader`."""
        if self.is_virtual:
            options = {"rate": VIRTUAL_RATE, **options}
        ours = {"name": folder.name, "results": folder.parent, "interactive": True, "idle_timeout": 0, "json": True}
        self._process = subprocess.Popen(
            python_argv("-m", "raftstorm", "run", *_flags({**options, **ours})),
            cwd=home,
            stdin=subprocess.DEVNULL,
            stdout=self._output,
            stderr=subprocess.STDOUT,
            start_new_session=True,  # Ctrl-C goes to pytest, which stops the run gracefully
        )

    def wait_until_up(self) -> None:
        """Waits until the clients have warmed up. Raises SessionOver if the run cannot start."""
        if not self._wait(self._is_ready):
            raise SessionOver(self._last_line())
        with suppress(SessionOver):  # an early violation is raised by the test's first command
            ends_s = self.status()["at_s"] + WARM_UP_TIMEOUT_S
            while (status := self.status())["ok"] < WARM_UP_OPERATIONS and status["at_s"] < ends_s:
                self.sleep(5 * POLL_S)

    def close(self) -> None:
        """Stops the run if necessary and releases all resources."""
        self._disconnect()
        if self._process.poll() is None:
            self._process.terminate()  # graceful, like Ctrl-C
            self._process.wait()
        self._output.close()

    def do(self, *words: object) -> dict[str, Any]:
        """Executes a `raftstorm do` command and returns its response. A list is a group of nodes.

        Raises SessionOver if the run has ended.
        """
        __tracebackhide__ = True
        request = json.dumps({"id": 1, "do": [*_command_words(words)]})
        try:
            with self._connect() as connection, connection.makefile("rb") as responses:
                connection.sendall(request.encode() + b"\n")
                line = responses.readline()
        except (ConnectionError, FileNotFoundError):
            line = b""
        response: dict[str, Any] = json.loads(line) if line else {"ended": True}
        if response.get("ended"):
            raise SessionOver(f"The session {self.folder.name} is over.")
        if "error" in response:
            raise ValueError(response["error"])
        return response

    def fault(
        self, kind: str, *words: object, seconds: float | None = None, hold: bool = False, **details: object
    ) -> dict[str, Any]:
        """Injects a fault of any kind, including plug-ins. `details` are schedule parameters such as `loss=0.3`."""
        __tracebackhide__ = True
        lasts = [] if seconds is None else ["--for", f"{seconds:f}s"]
        named = [f"{name}={_text(value)}" for name, value in details.items()]
        return self.do(kind, *words, *named, *lasts, *(["--hold"] if hold else []))

    kill = partialmethod(fault, "kill")
    pause = partialmethod(fault, "pause")
    terminate = partialmethod(fault, "terminate")
    upgrade = partialmethod(fault, "upgrade")
    downgrade = partialmethod(fault, "downgrade")
    restart = partialmethod(fault, "restart")
    power = partialmethod(fault, "power")
    cut = partialmethod(fault, "cut")
    isolate = partialmethod(fault, "isolate")
    partition = partialmethod(fault, "partition")
    delay = partialmethod(fault, "delay")
    packets = partialmethod(fault, "packets")
    reset = partialmethod(fault, "reset")
    clock = partialmethod(fault, "clock")
    disk = partialmethod(fault, "disk")
    cpu = partialmethod(fault, "cpu")
    memory = partialmethod(fault, "memory")
    membership = partialmethod(fault, "membership")
    replace = partialmethod(fault, "replace")
    again = partialmethod(fault, "again")
    undo = partialmethod(do, "undo")
    heal = partialmethod(do, "heal")
    load = partialmethod(do, "load")
    note = partialmethod(do, "note")

    def status(self) -> dict[str, Any]:
        """Returns the nodes, active faults and client statistics, as defined by the control protocol."""
        status: dict[str, Any] | None = self.do("status")["status"]
        if status is None:
            raise SessionOver(f"The session {self.folder.name} is not in its main phase.")
        return status

    def sleep(self, seconds: float) -> None:
        """Waits for `seconds`, in virtual time if the cluster is simulated."""
        __tracebackhide__ = True
        if not self.is_virtual:
            time.sleep(seconds)
            return
        now_s: float = self.do("status")["at_s"]
        ends_s = now_s + seconds
        while (left_s := round(ends_s - now_s, 6)) > 0:  # a slow simulation pauses early
            now_s = self.do("run", f"{min(left_s, MAX_RUN_S):f}s")["at_s"]

    @property
    def leader(self) -> str | None:
        """The known leader with the highest term, or None."""
        return next(iter(_leaders(self.status(), None)), None)

    def wait_leader(self, *, other_than: str | None = None, seconds: float = 30.0, group: str | None = None) -> str:
        """Waits for a leader and returns its name. Raises TimeoutError.

        In a sharded system, `group` is the name of a replication group, or "key:KEY" for the one that holds a key."""
        __tracebackhide__ = True
        status = self.status()
        ends_s = status["at_s"] + seconds
        group = None if group is None else self.do("status", group)["group"]
        if group is None and other_than is not None and len(groups := status.get("groups", ())) > 1:
            raise ValueError(f"Each group has its own leader: give group= with one of {', '.join(groups)}.")
        while (leader := next((name for name in _leaders(status, group) if name != other_than), None)) is None:
            if status["at_s"] > ends_s:
                raise TimeoutError(f"No leader{f' other than {other_than}' if other_than else ''} after {seconds:g} s.")
            self.sleep(POLL_S)
            status = self.status()
        return leader

    @property
    def addresses(self) -> dict[str, tuple[str, int]]:
        """The client host and port of each node. Empty for a simulated cluster."""
        if self.is_virtual:
            return {}
        nodes = json.loads((self.folder / "run.json").read_bytes())["nodes"]
        return {node["name"]: (node["host"], node["port"]) for node in nodes}

    def stop(self) -> dict[str, Any]:
        """Heals all faults, makes the final reads, checks the history and returns the content of verdict.json.

        The result is true only if the verdict is valid."""
        from raftstorm.outcomes import VerdictContent

        if self._verdict is None:
            with suppress(OSError, ValueError):  # it may have ended already
                self.do("stop")
            self._disconnect()
            self._wait(lambda: False)
            try:
                self._verdict = json.loads(self._last_line())
            except ValueError:
                self._verdict = {"verdict": "unknown", "remark": f"{UNEXPECTED_EXIT}: {self._last_line()}"}
        assert self._verdict is not None
        return VerdictContent(self._verdict)

    def _connect(self) -> socket.socket:
        connection = socket.socket(socket.AF_UNIX)
        try:
            with socket_path(self.folder) as path:
                connection.connect(path)
        except OSError:
            connection.close()
            raise
        connection.settimeout(RESPONSE_TIMEOUT_S)
        return connection

    def _disconnect(self) -> None:
        if self._keepalive is not None:
            self._keepalive.close()

    def _last_line(self) -> str:
        self._output.seek(0)
        lines = self._output.read().decode("utf-8", "replace").split("\n")
        return next((line for line in reversed(lines) if line.strip()), "no output")

    def _is_ready(self) -> bool:
        with suppress(OSError):  # the socket or the main phase is not ready
            self._keepalive = self._keepalive or self._connect()
            response = self.do("status")
            return bool(response["status"] or response.get("finished"))  # a violation can precede the main phase
        return False

    def _wait(self, condition: Callable[[], bool]) -> bool:
        """Polls a condition. Returns False if the run exits first."""
        reported, reported_s = "", time.monotonic()
        while self._process.poll() is None:
            if condition():
                return True
            time.sleep(POLL_S)
            if time.monotonic() - reported_s > PROGRESS_AFTER_S and (line := self._last_line()) != reported:
                reported, reported_s = line, time.monotonic()
                self._report_progress(f"{self.folder.name}: {line}")
        return False


def _leaders(status: Mapping[str, Any], group: str | None) -> list[str]:
    """Returns a group's leader, or else the leaders of the highest term."""
    if group is not None:
        return list(status["groups"].get(group, {}).get("leaders", ())[:1])
    terms = {node["name"]: node["term"] for node in status["nodes"] if node["role"] == "leader"}
    return [name for name, term in terms.items() if term == max(terms.values())]


def _flags(options: Mapping[str, object]) -> Iterator[str]:
    """Converts options to flags of `raftstorm run`."""
    for name, value in options.items():
        flag = f"--{name.replace('_', '-')}"
        if isinstance(value, Mapping):
            yield from (f"{flag}={key}={setting}" for key, setting in value.items())
        elif _text(value) == "true":
            yield flag
        elif _text(value) == "false":
            from raftstorm.harness.options.experiment import OPTIONS

            if (option := OPTIONS.get(flag[2:])) and option.type is bool and option.default is None:  # may be on
                yield f"--no-{flag[2:]}"
        elif value is not None:
            yield f"{flag}={_text(value)}"


def _command_words(words: Iterable[object]) -> Iterator[str]:
    """Converts arguments to command words, writing groups of nodes as `n1 n2 / n3`."""
    after_group = False
    for word in words:
        is_group = isinstance(word, list | tuple)
        if is_group and after_group:
            yield "/"
        yield from map(_text, word if isinstance(word, list | tuple) else [word])
        after_group = is_group


def _text(value: object) -> str:
    """Formats a value as on the command line."""
    if isinstance(value, bool):
        return str(value).lower()
    return ",".join(map(str, value)) if isinstance(value, list | tuple) else str(value)
