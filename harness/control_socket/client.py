"""A blocking client for the control socket, and discovery of the runs in progress."""

from __future__ import annotations

import socket
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, Self

import msgspec

from raftstorm.harness.control_socket.protocol import encode_request
from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.results.storage.store import RunFolder, list_runs
from raftstorm.socket_address import SOCKET_NAME, socket_path

RESPONSE_TIMEOUT_S: Final = 60.0
"""Exceeds the timeout of `heal`, the slowest command apart from the following."""
LONG_COMMANDS: Final = ("wait", "scenario")


class ControlClient:
    """A connection to a run. Raises CannotRun if the run is not running or ends during a request."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._socket = socket.socket(socket.AF_UNIX)
        try:
            with socket_path(folder) as path:
                self._socket.connect(path)
        except OSError as error:
            self._socket.close()
            raise CannotRun(f"The run {folder.name} is not running.") from error
        self._lines = self._socket.makefile("rb")
        self._events: deque[dict[str, Any]] = deque()
        self._request_id = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def fileno(self) -> int:
        return self._socket.fileno()

    def close(self) -> None:
        self._lines.close()
        self._socket.close()

    def request(
        self, words: Sequence[str], on_event: Callable[[dict[str, Any]], object] | None = None
    ) -> dict[str, Any]:
        """Sends a command and returns its response. Raises BadInput if the run refuses it.

        Events that arrive meanwhile go to `on_event`, or else are kept for `events`."""
        self._request_id += 1
        line = encode_request(self._request_id, words)
        is_wait = bool(words) and words[0] in LONG_COMMANDS
        self._socket.settimeout(None if is_wait else RESPONSE_TIMEOUT_S)
        handle_event = on_event or self._events.append
        try:
            self._socket.sendall(line)
            while (message := self._receive()).get("id") != self._request_id:
                if "event" in message:  # otherwise a late response to an abandoned request
                    handle_event(message)
        except TimeoutError as error:
            raise CannotRun(f"The run {self._folder.name} did not respond within {RESPONSE_TIMEOUT_S:g} s.") from error
        except OSError as error:
            raise CannotRun(f"The run {self._folder.name} has ended.") from error
        if "error" in message:
            raise BadInput(message["error"])
        return message

    def events(self) -> Iterator[dict[str, Any]]:
        """Yields events until the run ends. Send `watch` first."""
        self._socket.settimeout(None)
        while True:
            if self._events:
                yield self._events.popleft()
                continue
            try:
                yield self._receive()
            except OSError:
                return

    @property
    def has_buffered_input(self) -> bool:
        """True if messages are already buffered, which `select` would not report."""
        self._socket.settimeout(0)
        with suppress(OSError):  # the next real read will raise the same error
            return bool(self._events or self._lines.peek(1))
        return False

    def take_events(self) -> list[dict[str, Any]]:
        """Returns and clears the events that arrived before the last response."""
        events, self._events = list(self._events), deque()
        return events

    def _receive(self) -> dict[str, Any]:
        line = self._lines.readline()
        if not line.endswith(b"\n"):
            raise ConnectionError("the control socket was closed")
        message: dict[str, Any] = msgspec.json.decode(line)
        return message


def active_runs(results: Path) -> list[Path]:
    """Returns the directories of runs in progress, oldest first, and removes sockets left by killed runs."""
    return [path for run in list_runs(results) for path in _active_in(run)]


def _active_in(result: RunFolder) -> list[Path]:
    """Each cluster of a list of scenarios has a socket of its own."""
    found = []
    for run in result.parts() or [result]:
        if (run.path / SOCKET_NAME).exists():
            try:
                ControlClient(run.path).close()
                found.append(run.path)
            except CannotRun:
                with suppress(OSError):
                    (run.path / SOCKET_NAME).unlink()
    return found


def select_run(results: Path, run: str | None) -> Path:
    """Returns the named run, or else the only run in progress. Raises BadInput."""
    if run is None:
        runs = active_runs(results)
    else:
        folder = next((path for path in (Path(run), results / run) if path.is_dir()), None)
        if folder is None:
            raise BadInput(f"There is no run {run!r} in {results}.")
        named = RunFolder(folder.resolve())
        runs = (_active_in(named) if named.is_list else []) or [named.path]
    if not runs:
        raise BadInput(f"No run in {results} is running: start one with `raftstorm live` or `raftstorm run`.")
    if len(runs) > 1:
        names = (str(path.relative_to(RunFolder(path).whole.path.parent)) for path in runs)
        raise BadInput(f"{len(runs)} runs are in progress. Choose one with --run: {', '.join(names)}.")
    return runs[0]
