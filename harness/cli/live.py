"""`raftstorm live`: starts a cluster for interactive fault injection."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Mapping
from importlib import import_module
from pathlib import Path
from typing import Any, Final, NoReturn

import click

from raftstorm.checkers.durations import format_duration
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.cli.do import follow
from raftstorm.harness.cli.live_stdin import execute_lines, reopen_options
from raftstorm.harness.cli.options import EXIT_CODES, debug_option
from raftstorm.harness.cli.output import echo
from raftstorm.harness.cli.run_options import RunCommand, given_options, run_options
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.execution import dispatch
from raftstorm.harness.live.background_run import BackgroundRun
from raftstorm.harness.live.control_client import ControlClient, select_run
from raftstorm.harness.run.config.experiment import OPTIONS, STEERED_DEFAULTS, STEERED_SIM_DEFAULTS
from raftstorm.harness.run.config.loading import load_file, override
from raftstorm.results.storage.store import DEFAULT_ROOT

_SHOWN_DEFAULTS: Final = {
    **STEERED_DEFAULTS,
    "time-limit": format_duration(STEERED_DEFAULTS["time-limit"]),
    "rate": f"{OPTIONS['rate'].default:g}; {STEERED_SIM_DEFAULTS['rate']:g} in the simulator",
}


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
