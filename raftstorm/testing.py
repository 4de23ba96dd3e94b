"""A cluster for a test: a session of `raftstorm run` in a process of its own, steered through its door
(docs/reference/control-protocol.md).

Nothing else of raftstorm is imported into the process of somebody's tests: a project may have a `results` of its own.
"""

from __future__ import annotations

import json
import os
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partialmethod
from pathlib import Path
from typing import Any, Final

LOOK_S: Final = 0.05
ANSWER_S: Final = 120.0
"""Longer than anything takes that can be asked for."""
UNDER_LOAD: Final = 300
"""Answers that clients have had when a test begins: a history with hardly a write in it proves nothing."""
UNDER_LOAD_S: Final = 10.0
"""A slow load is not waited for any longer."""
VIRTUAL_RATE: Final = 200
"""Operations a second in a simulated cluster: `raftstorm live` has few there, for people to follow."""
MOST_RUN_S: Final = 600.0
"""Of virtual time, that can be asked for at once."""
PATIENCE_S: Final = 10.0
"""Whoever waits longer is told what for."""
OVER: Final = "Time has come to its end"
"""A simulated run says so once it has broken a rule of Raft."""
BROKEN_OFF: Final = "The session broke off; `raftstorm clean` removes what it has left. Its last words"


class SessionOver(ConnectionError):
    """The session has ended before the test has: the verdict says why."""


class Cluster:
    """A running cluster under load, with the words of `raftstorm do` as methods.

    A fault is in force when its method returns, and ends by itself: after `seconds`, or 30, or with `hold=True` when it
    is undone. What makes no sense, or finds nobody to hit, raises ValueError.
    """

    def __init__(self, folder: Path, options: Mapping[str, object], home: Path, tell: Callable[[str], object]) -> None:
        self.folder = folder
        """Of the run: its history, its report, the logs of its nodes."""
        self._tell = tell
        self._said = tempfile.TemporaryFile()  # noqa: SIM115 - as long as the session
        self._present: socket.socket | None = None
        """Open as long as this process lives, however it ends: with nobody at its door, the session ends too."""
        self._verdict: dict[str, Any] | None = None
        self.is_virtual = options.get("cluster") == "sim"
        """Whether it is simulated: its time stands still except during `sleep` and `wait_leader`."""
        if self.is_virtual:
            options = {"rate": VIRTUAL_RATE, **options}
        ours = {"name": folder.name, "results": folder.parent, "steered": True, "unattended": 0, "json": True}
        self._process = subprocess.Popen(
            # -P: a folder of the project may be called like a package that raftstorm needs
            [sys.executable, "-P", "-m", "raftstorm", "run", *_flags({**options, **ours})],
            cwd=home,
            stdin=subprocess.DEVNULL,
            stdout=self._said,
            stderr=subprocess.STDOUT,
            start_new_session=True,  # Ctrl-C is for pytest, which ends the session in order
        )

    def wait_until_up(self) -> None:
        """Until its clients have done some work. Raises SessionOver with the reason why there is no session."""
        if not self._wait(self._is_open):
            raise SessionOver(self._last_line())
        with suppress(SessionOver):  # a rule is broken already: the test is told when it asks for something
            ends_s = self.status()["at_s"] + UNDER_LOAD_S
            while (status := self.status())["ok"] < UNDER_LOAD and status["at_s"] < ends_s:
                self.sleep(5 * LOOK_S)

    def close(self) -> None:
        """Leaves nothing behind, whatever came before."""
        self._leave()
        if self._process.poll() is None:
            self._process.terminate()  # in order, as with Ctrl-C
            self._process.wait()
        self._said.close()

    def do(self, *words: object) -> dict[str, Any]:
        """What `raftstorm do` does with these words; the answer is that of docs/reference/control-protocol.md. Lists
        are groups of nodes. Raises SessionOver."""
        __tracebackhide__ = True
        request = json.dumps({"id": 1, "do": [*_said(words)]})
        try:
            with self._visit() as door, door.makefile("rb") as answers:
                door.sendall(request.encode() + b"\n")
                line = answers.readline()
        except (ConnectionError, FileNotFoundError):
            line = b""
        answer: dict[str, Any] = json.loads(line) if line else {"error": OVER}
        if answer.get("error", "").startswith(OVER):
            raise SessionOver(f"The session {self.folder.name} is over.")
        if "error" in answer:
            raise ValueError(answer["error"])
        return answer

    def fault(
        self, kind: str, *words: object, seconds: float | None = None, hold: bool = False, **details: object
    ) -> dict[str, Any]:
        """A fault of any kind, those of plug-ins too. `details` are those of a schedule: `loss=0.3`."""
        __tracebackhide__ = True
        lasts = [] if seconds is None else ["--for", f"{seconds:f}s"]
        named = [f"{name}={_text(value)}" for name, value in details.items()]
        return self.do(kind, *words, *named, *lasts, *(["--hold"] if hold else []))

    kill = partialmethod(fault, "kill")
    pause = partialmethod(fault, "pause")
    restart = partialmethod(fault, "restart")
    power = partialmethod(fault, "power")
    cut = partialmethod(fault, "cut")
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
        """Nodes, faults in force, and what clients feel: the `status` of docs/reference/control-protocol.md."""
        status: dict[str, Any] | None = self.do("status")["status"]
        if status is None:
            raise SessionOver(f"The session {self.folder.name} is not in its main phase.")
        return status

    def sleep(self, seconds: float) -> None:
        """Lets time pass: the cluster's own, if it is simulated."""
        __tracebackhide__ = True
        if not self.is_virtual:
            time.sleep(seconds)
            return
        now_s: float = self.do("status")["at_s"]
        ends_s = now_s + seconds
        while (left_s := round(ends_s - now_s, 6)) > 0:  # a busy machine answers before it has come that far
            now_s = self.do("run", f"{min(left_s, MOST_RUN_S):f}s")["at_s"]

    @property
    def leader(self) -> str | None:
        """The node that leads in the highest term, as far as is known."""
        return _leader(self.status())

    def wait_leader(self, *, other_than: str | None = None, seconds: float = 30.0) -> str:
        """The leader, once there is one. Raises TimeoutError."""
        __tracebackhide__ = True
        status = self.status()
        ends_s = status["at_s"] + seconds
        while (leader := _leader(status)) is None or leader == other_than:
            if status["at_s"] > ends_s:
                raise TimeoutError(f"Nobody{f' but {other_than}' if other_than else ''} leads after {seconds:g} s.")
            self.sleep(LOOK_S)
            status = self.status()
        return leader

    @property
    def addresses(self) -> dict[str, tuple[str, int]]:
        """By node, where its clients connect. Simulated nodes have none."""
        if self.is_virtual:
            return {}
        nodes = json.loads((self.folder / "run.json").read_bytes())["nodes"]
        return {node["name"]: (node["host"], node["port"]) for node in nodes}

    def stop(self) -> dict[str, Any]:
        """Ends the session: faults are healed, final reads made. Its verdict is the object of verdict.json."""
        if self._verdict is None:
            with suppress(OSError, ValueError):  # it may have ended already
                self.do("stop")
            self._leave()
            self._wait(lambda: False)
            try:
                self._verdict = json.loads(self._last_line())
            except ValueError:
                self._verdict = {"verdict": "unknown", "remark": f"{BROKEN_OFF}: {self._last_line()}"}
        assert self._verdict is not None
        return self._verdict

    def _visit(self) -> socket.socket:
        """A connection to the door. The path of a socket has 107 bytes at most, that of a folder may have more."""
        door = socket.socket(socket.AF_UNIX)
        try:
            folder = os.open(self.folder, os.O_RDONLY)
            try:
                door.connect(f"/proc/self/fd/{folder}/door")
            finally:
                os.close(folder)
        except OSError:
            door.close()
            raise
        door.settimeout(ANSWER_S)
        return door

    def _leave(self) -> None:
        if self._present is not None:
            self._present.close()

    def _last_line(self) -> str:
        self._said.seek(0)
        lines = self._said.read().decode("utf-8", "replace").split("\n")
        return next((line for line in reversed(lines) if line.strip()), "it said nothing")

    def _is_open(self) -> bool:
        with suppress(OSError):  # no door yet, or no main phase
            self._present = self._present or self._visit()
            self.status()
            return True
        return False

    def _wait(self, enough: Callable[[], bool]) -> bool:
        """Whether it was enough before the session ended."""
        told, told_s = "", time.monotonic()
        while self._process.poll() is None:
            if enough():
                return True
            time.sleep(LOOK_S)
            if time.monotonic() - told_s > PATIENCE_S and (said := self._last_line()) != told:
                told, told_s = said, time.monotonic()
                self._tell(f"{self.folder.name}: {said}")
        return False


def _leader(status: Mapping[str, Any]) -> str | None:
    leaders = [node for node in status["nodes"] if node["role"] == "leader"]
    return max(leaders, key=lambda node: node["term"])["name"] if leaders else None


def _flags(options: Mapping[str, object]) -> Iterator[str]:
    """Of `raftstorm run`."""
    for name, value in options.items():
        flag = f"--{name.replace('_', '-')}"
        if _text(value) == "true":
            yield flag
        elif value is not None and _text(value) != "false":
            yield f"{flag}={_text(value)}"


def _said(words: Iterable[object]) -> Iterator[str]:
    """As in a terminal, where groups of nodes are `n1 n2 / n3`."""
    after_group = False
    for word in words:
        is_group = isinstance(word, list | tuple)
        if is_group and after_group:
            yield "/"
        yield from map(_text, word if isinstance(word, list | tuple) else [word])
        after_group = is_group


def _text(value: object) -> str:
    """As it is typed in a terminal."""
    if isinstance(value, bool):
        return str(value).lower()
    return ",".join(map(str, value)) if isinstance(value, list | tuple) else str(value)
