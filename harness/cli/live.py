"""`raftstorm live`: starts a cluster for interactive fault injection."""

from __future__ import annotations

import os
import shlex
import signal
import sys
from collections.abc import Iterator, Mapping
from importlib import import_module
from pathlib import Path
from select import select
from typing import Any, Final, NoReturn, TextIO

import click

from raftstorm.checkers.formatting.durations import format_duration
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.cli.do import follow, format_event
from raftstorm.harness.cli.options import EXIT_CODES, debug_option
from raftstorm.harness.cli.output import echo
from raftstorm.harness.cli.run_options import RunCommand, given_options, run_options
from raftstorm.harness.errors import BadInput, CannotRun, RaftstormError
from raftstorm.harness.execution import dispatch
from raftstorm.harness.live.background_run import BackgroundRun
from raftstorm.harness.live.control_client import ControlClient, select_run
from raftstorm.harness.live.time_travel.reopen_at_anomaly import reopen_request
from raftstorm.harness.run.config.experiment import OPTIONS, STEERED_DEFAULTS, STEERED_SIM_DEFAULTS
from raftstorm.harness.run.config.loading import load_file, override
from raftstorm.results.storage.store import DEFAULT_ROOT, find

_SHOWN_DEFAULTS: Final = {
    **STEERED_DEFAULTS,
    "time-limit": format_duration(STEERED_DEFAULTS["time-limit"]),
    "rate": f"{OPTIONS['rate'].default:g}; {STEERED_SIM_DEFAULTS['rate']:g} in the simulator",
}

REDUNDANT_EVENTS: Final = ("status", "back")
"""Events that only repeat a response."""
REOPEN_OPTIONS: Final = {"results", "name", "unattended", "node-command", "node-source", "system"}
"""The only options allowed with a stored run, which supplies all others."""


@click.command(cls=RunCommand)
@click.argument("experiment", metavar="[EXPERIMENT.toml | RUN]", required=False)
@click.option("--join", metavar="NAME", help="Connect to the run in progress with this name.")
@run_options(OPTIONS.keys() - {"runs", "steered", "keep"}, _SHOWN_DEFAULTS)
@debug_option
def live(experiment: str | None, join: str | None, debug: bool, **given: Any) -> None:
    """Start a cluster, inject faults interactively, and check the history.

    Accepts the options of `raftstorm run`, but injects no faults of its own unless --nemesis is given. With --cluster
    sim you can step and rewind time, and a stored simulated RUN opens just before its first anomaly. Without a
    terminal, events are printed as lines.
    """
    options = given_options(given)
    if join is not None:
        folder = select_run(Path(options.get("results", DEFAULT_ROOT)), join)
        with ControlClient(folder):  # raises if the run has ended
            _watch(folder)
    if experiment and not experiment.endswith(".toml"):
        options = reopen_options(experiment, options)
    elif experiment:
        options = override(load_file(experiment), options)
    options |= {"steered": True}
    plan, notice = dispatch.prepare_plan(options)
    if notice:
        echo(notice, err=True)
    session = BackgroundRun(dispatch.with_seed_and_name(plan.experiment))
    try:
        if _has_terminal():
            import_module("raftstorm.harness.live.screen.app")  # slow, so overlap it with the run's startup
        connection = session.connect()
    except BaseException:  # do not leave the run unattended
        session.interrupt()
        raise
    with connection:  # holds off the idle timeout
        _watch(session.folder, session)


def _watch(folder: Path, session: BackgroundRun | None = None) -> NoReturn:
    """Follows a run and exits with its exit code. `session` is set if this process started the run."""
    end = _on_screen(folder, session) if _has_terminal() else _without_screen(folder, session)
    if end is not None:
        echo(end.get("summary") or end["text"])
        raise click.exceptions.Exit(EXIT_CODES[Verdict(end["verdict"])])
    if session is not None and (code := session.wait()) >= 0:
        echo(session.error(), err=True)
        raise click.exceptions.Exit(code)
    raise CannotRun(
        f"{folder.name} ended without a verdict. Check its stored history with raftstorm check {folder.name}, "
        "and remove its leftovers with raftstorm clean."
    )


def _has_terminal() -> bool:
    return sys.stdin.isatty() and sys.stdout.isatty() and os.environ.get("TERM") != "dumb"


def _without_screen(folder: Path, session: BackgroundRun | None) -> Mapping[str, Any] | None:
    if session is not None:
        signal.signal(signal.SIGINT, lambda number, frame: session.interrupt())
    with ControlClient(folder) as client:
        return execute_lines(client, sys.stdin) if session is not None and session.is_virtual else follow(client)


def _on_screen(folder: Path, session: BackgroundRun | None) -> Mapping[str, Any] | None:
    """Shows the live screen. If the user detaches, this process exits and the run continues."""
    from raftstorm.harness.live.screen.app import LiveScreen  # Textual starts slowly

    screen = LiveScreen(folder, None if session is None else session.interrupt)
    screen.run(mouse=False)  # keeps the terminal's text selection working
    if screen.end is None and not screen.lost:
        echo(f"{folder.name} is still running. To reconnect: raftstorm live --join {folder.name}")
        echo(f"To stop it: raftstorm do --run {folder.name} stop")
        raise click.exceptions.Exit(0)
    return screen.end


# Drives a simulated `raftstorm live` from standard input, one command per line.


def reopen_options(run: str, options: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the options that reopen a stored run. Raises BadInput or StoreError."""
    folder = find(Path(options.get("results", DEFAULT_ROOT)), run)
    if others := sorted(options.keys() - REOPEN_OPTIONS - {"cluster"}):
        raise BadInput(f"{folder.name} is replayed with its recorded options: remove --{OPTIONS[others[0]].name}.")
    seed = reopen_request(folder, folder, "", options).experiment.seed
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
