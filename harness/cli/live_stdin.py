"""Drives a simulated `raftstorm live` from standard input, one command per line."""

from __future__ import annotations

import os
import shlex
import signal
from collections.abc import Iterator, Mapping
from pathlib import Path
from select import select
from typing import Any, Final, TextIO

from raftstorm.harness.cli.do import line_of
from raftstorm.harness.cli.output import echo
from raftstorm.harness.errors import BadInput, CannotRun, RaftstormError
from raftstorm.harness.live.control_client import Visitor
from raftstorm.harness.live.time_travel.reopen import stored_run
from raftstorm.results.store import DEFAULT_ROOT, find

ANSWERED: Final = ("status", "back")
"""Events that only repeat a response."""
MAY_HAVE: Final = {"results", "name", "unattended"}
"""The only options allowed with a stored run, which supplies all others."""


def opened(run: str, options: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the options that reopen a stored run. Raises BadInput or StoreError."""
    folder = find(Path(options.get("results", DEFAULT_ROOT)), run)
    if others := sorted(options.keys() - MAY_HAVE - {"cluster"}):
        raise BadInput(f"{folder.name} is replayed with its recorded options: remove --{others[0]}.")
    seed = stored_run(folder, folder, "").experiment.seed
    return {**options, "cluster": "sim", "opens": str(folder.path), "seed": seed}


def by_lines(client: Visitor, source: TextIO) -> dict[str, Any] | None:
    """Executes commands until the run ends, and returns its `end` event if it reached a verdict.

    The end of a nonempty input acts as `stop`, since a paused run would never finish. So does the first Ctrl-C.
    """
    previous_handler = signal.signal(signal.SIGINT, signal.default_int_handler)
    end = None
    try:
        client.ask(["watch"])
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


def _print_events(client: Visitor) -> dict[str, Any] | None:
    """Prints the remaining events and returns the `end` event."""
    for event in client.events():
        _show(event)
        if event.get("event") == "end":
            return event
    return None


def _show(event: dict[str, Any]) -> None:
    if event.get("event") not in (*ANSWERED, None):
        echo(line_of(event))


def _execute_all(client: Visitor, source: TextIO) -> dict[str, Any] | None:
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


def _lines_and_events(client: Visitor, source: TextIO) -> Iterator[str | dict[str, Any]]:
    """Yields input lines and events as they arrive."""
    rest = b""
    while True:
        ready = [client.fileno()] if client.is_ahead else select([source.fileno(), client.fileno()], [], [])[0]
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


def _execute(client: Visitor, line: str) -> list[str]:
    """Executes one line, prints its events and response, and returns its words."""
    try:
        words = shlex.split(line, comments=line.split()[:1] != ["note"])  # a note may contain "#"
        if not words:
            return []
        echo(f"> {line.strip()}")
        response = client.ask(words)["text"]
    except ValueError as error:
        words, response = [], f"Cannot parse this line ({error})."
    except RaftstormError as error:
        response = str(error)
    for event in client.heard():
        if event["event"] not in ANSWERED and event["text"] not in response:
            echo(line_of(event))
    echo(response)
    return words
