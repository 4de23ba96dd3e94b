"""Drives a simulated `raftstorm live` from standard input, one command per line."""

from __future__ import annotations

import os
import shlex
import signal
from collections.abc import Iterator, Mapping
from pathlib import Path
from select import select
from typing import Any, Final, TextIO

from raftstorm.harness.cli.do import format_event
from raftstorm.harness.cli.output import echo
from raftstorm.harness.errors import BadInput, CannotRun, RaftstormError
from raftstorm.harness.live.control_client import ControlClient
from raftstorm.harness.live.time_travel.reopen_at_anomaly import reopen_request
from raftstorm.harness.run.config.experiment import OPTIONS
from raftstorm.results.storage.store import DEFAULT_ROOT, find

REDUNDANT_EVENTS: Final = ("status", "back")
"""Events that only repeat a response."""
REOPEN_OPTIONS: Final = {"results", "name", "unattended", "node-command"}
"""The only options allowed with a stored run, which supplies all others."""


def reopen_options(run: str, options: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the options that reopen a stored run. Raises BadInput or StoreError."""
    folder = find(Path(options.get("results", DEFAULT_ROOT)), run)
    if others := sorted(options.keys() - REOPEN_OPTIONS - {"cluster"}):
        raise BadInput(f"{folder.name} is replayed with its recorded options: remove --{OPTIONS[others[0]].name}.")
    seed = reopen_request(folder, folder, "", options.get("node-command")).experiment.seed
    return {**options, "cluster": "sim", "opens": str(folder.path), "seed": seed}


def execute_lines(client: ControlClient, source: TextIO) -> dict[str, Any] | None:
    """Executes commands from standard input until the run ends, and returns its `end` event if it reached a verdict.

    The end of a nonempty input and the first Ctrl-C both act as `stop`, since a paused run would never finish."""
    previous_handler = signal.signal(signal.SIGINT, signal.default_int_handler)
    end = None
    try:
        client.request(["watch"])
        ready = next((event for event in client.events() if event.get("event") in ("still", "end")), None)
        if ready is not None and ready["event"] == "still":
            _show(ready)
            end = _execute_all(client, source)
        else:
            end = ready
    except KeyboardInterrupt:
        _execute(client, "stop")
    except CannotRun:  # the run has exited; the caller prints its error
        return None
    finally:
        signal.signal(signal.SIGINT, previous_handler)
    return end or _print_events(client)


def _print_events(client: ControlClient) -> dict[str, Any] | None:
    """Prints the remaining events and returns the `end` event."""
    for event in client.events():
        _show(event)
        if event.get("event") == "end":
            return event
    return None


def _show(event: dict[str, Any]) -> None:
    if event.get("event") not in (*REDUNDANT_EVENTS, "end", None):  # the summary follows `end`
        echo(format_event(event))


def _execute_all(client: ControlClient, source: TextIO) -> dict[str, Any] | None:
    """Executes all input lines. Returns the `end` event if another client stops the run first."""
    has_commands = False
    for item in _lines_and_events(client, source):
        if isinstance(item, dict):
            _show(item)
            if item.get("event") == "end":
                return item
        elif _execute(client, item) == ["stop"]:
            return None
        else:
            has_commands = has_commands or bool(item.strip())
    if has_commands:
        _execute(client, "stop")
    return None


def _lines_and_events(client: ControlClient, source: TextIO) -> Iterator[str | dict[str, Any]]:
    """Yields input lines and events as they arrive."""
    rest = b""
    while True:
        ready = (
            [client.fileno()] if client.has_buffered_input else select([source.fileno(), client.fileno()], [], [])[0]
        )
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


def _execute(client: ControlClient, line: str) -> list[str]:
    """Executes one line, prints its events and response, and returns its words."""
    try:
        words = shlex.split(line, comments=line.split()[:1] != ["note"])  # a note may contain "#"
        if not words:
            return []
        echo(f"> {line.strip()}")
        response = client.request(words)["text"]
    except ValueError as error:
        words, response = [], f"Cannot parse this line ({error})."
    except RaftstormError as error:
        response = str(error)
    for event in client.take_events():
        if event["event"] not in REDUNDANT_EVENTS and event["text"] not in response:
            echo(format_event(event))
    echo(response)
    return words
