"""Drives `raftstorm live` from standard input, one command per line, and prints what happens."""

from __future__ import annotations

import os
import re
import shlex
import signal
from collections.abc import Iterator
from contextlib import suppress
from itertools import chain
from select import select
from typing import Any, Final, TextIO

from raftstorm.harness.cli.do import format_event
from raftstorm.harness.cli.output import echo
from raftstorm.harness.control_socket.client import LONG_COMMANDS, ControlClient
from raftstorm.harness.errors import BadInput, CannotRun

Event = dict[str, Any]

REDUNDANT_EVENTS: Final = ("status", "back")
"""Events that only repeat a response."""
CLOSING_COMMANDS: Final = ("wait until healed", "wait until serving --for 20s")
"""On real nodes, the last fault of a script lasts as long as the script asks, and clients see its aftermath."""
_HAS_NUMBER_SIGN: Final = re.compile(r"\s*(note\s|\w+(\s+#\d+)+\s*$)")
"""In a note, and in the label of a fault, "#" begins no comment."""
SIGNAL_CHECK_S: Final = 0.2
"""Python handles a signal that arrives just before `select` blocks only when `select` returns."""


class LiveScript:
    """Executes commands on real nodes. It describes each command that fails in `failed`, and continues."""

    _stops_without_commands = False

    def __init__(self, client: ControlClient, failed: list[str]) -> None:
        self._client = client
        self._failed = failed
        self._end: Event | None = None
        self._has_commands = False

    def execute(self, source: TextIO, *, stop_at_end: bool = True) -> Event | None:
        """Executes the input and follows the run to its end. Returns the `end` event if there is a verdict.

        The end of an input that had commands stops the run."""
        with suppress(CannotRun):  # the run has exited; the caller prints its error
            if self._execute_input(source) and stop_at_end:
                self._stop()
        if self._end is None:
            for event in self._client.events():
                self._show(event)
        return self._end

    def _wait_until_ready(self) -> None:
        if self._client.request(["watch"])["phase"] == "main":
            return
        for event in self._client.events():
            self._show(event)
            if (event.get("event"), event.get("text")) == ("phase", "main"):
                return

    def _execute_input(self, source: TextIO) -> bool:
        """Returns True if the input has ended, and the run is still to be stopped."""
        self._wait_until_ready()
        if self._end is not None:
            return False
        for item in _lines_and_events(self._client, source):
            if isinstance(item, dict):
                self._show(item)
            elif self._execute_line(item) == ["stop"]:
                return False
            if self._end is not None:
                return False
        return self._has_commands or self._stops_without_commands

    def _stop(self) -> None:
        for command in CLOSING_COMMANDS:
            with suppress(BadInput):  # the verdict reports a cluster that does not recover
                self._client.request(command.split(), self._show)
        with suppress(BadInput):  # the run has stopped meanwhile
            echo(self._client.request(["stop"], self._show)["text"])

    def _execute_line(self, line: str) -> list[str]:
        """Executes one line, prints its events and response, and returns its words."""
        words: list[str] = []
        try:
            words = _split(line)
            if not words:
                return []
            echo(f"> {line.strip()}")
            response = self._client.request(words, self._show if words[0] in LONG_COMMANDS else None)["text"]
        except (BadInput, CannotRun) as error:
            response = str(error)
            self._failed.append(f"`{line.strip()}`: {error}")
        self._has_commands = True
        for event in self._client.take_events():
            if event["event"] not in REDUNDANT_EVENTS and (event["event"] == "end" or event["text"] not in response):
                self._show(event)
        echo(response)
        return words

    def _show(self, event: Event) -> None:
        if event.get("event") == "end":  # the caller prints its summary
            self._end = event
        elif self._is_news(event.get("event")):
            echo(format_event(event))

    def _is_news(self, kind: str | None) -> bool:
        """Without a script, the status of every second is all that shows progress."""
        return kind is not None and (kind not in REDUNDANT_EVENTS or not self._has_commands)


class SimulatorScript(LiveScript):
    """The first Ctrl-C and an empty input also act as `stop`, since a paused simulation would never finish."""

    _stops_without_commands = True

    def _wait_until_ready(self) -> None:
        past = self._client.request(["watch"])["past"]
        ready = (event for event in chain(past, self._client.events()) if event.get("event") in ("still", "end"))
        self._show(next(ready, {}))

    def _execute_input(self, source: TextIO) -> bool:
        previous_handler = signal.signal(signal.SIGINT, signal.default_int_handler)
        try:
            return super()._execute_input(source)
        except KeyboardInterrupt:
            self._stop()
            return False
        finally:
            signal.signal(signal.SIGINT, previous_handler)

    def _stop(self) -> None:
        failed_before = len(self._failed)
        self._execute_line("stop")
        del self._failed[failed_before:]  # the run may have ended by itself, and this command is not the script's

    def _is_news(self, kind: str | None) -> bool:
        return kind not in (*REDUNDANT_EVENTS, None)


def _split(line: str) -> list[str]:
    try:
        return shlex.split(line, comments=not _HAS_NUMBER_SIGN.match(line))
    except ValueError as error:
        raise BadInput(f"Cannot parse this line ({error}).") from error


def _lines_and_events(client: ControlClient, source: TextIO) -> Iterator[str | Event]:
    """Yields input lines and events as they arrive."""
    rest = b""
    while True:
        if client.has_buffered_input:
            ready = [client.fileno()]
        else:
            ready, _, _ = select([source.fileno(), client.fileno()], [], [], SIGNAL_CHECK_S)
        if client.fileno() in ready:
            event = next(client.events(), None)
            if event is None:
                return
            yield event
        if source.fileno() in ready:
            data = os.read(source.fileno(), 65536)
            *lines, rest = (rest + data).split(b"\n")
            yield from (line.decode("utf-8", "replace") for line in (lines if data else [rest]))
            if not data:
                return
