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
import msgspec

from raftstorm.checkers.formatting.durations import format_duration
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.cli.live_script import LiveScript, SimulatorScript
from raftstorm.harness.cli.options import EXIT_CODES, debug_option
from raftstorm.harness.cli.output import echo
from raftstorm.harness.cli.run_options import RunCommand, choose_node, given_options, run_options
from raftstorm.harness.control_socket.client import ControlClient, select_run
from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.harness.live.background_run import BackgroundRun
from raftstorm.harness.options.experiment import INTERACTIVE_DEFAULTS, INTERACTIVE_SIM_DEFAULTS, OPTIONS
from raftstorm.harness.options.loading import load_file, normalize, override
from raftstorm.harness.run.naming import with_seed_and_name
from raftstorm.harness.run.planning import prepare_plan
from raftstorm.harness.time_travel.reopen_at_anomaly import reopen_request
from raftstorm.results.storage.store import DEFAULT_ROOT, find

_SHOWN_DEFAULTS: Final = {
    **INTERACTIVE_DEFAULTS,
    "time-limit": format_duration(INTERACTIVE_DEFAULTS["time-limit"]),
    "rate": f"{OPTIONS['rate'].default:g}; {INTERACTIVE_SIM_DEFAULTS['rate']:g} in the simulator",
}

REOPEN_OPTIONS: Final = {"results", "name", "idle-timeout", "node-command", "node-source", "system"}
"""The only options allowed with a stored run, which supplies all others."""
USUAL_OPTIONS: Final = ("compose", "system", "param", "workload", "nemesis", "rate", "cluster", "nodes", "name", "join")


@click.command(cls=RunCommand, usual=USUAL_OPTIONS)
@click.argument("experiment", metavar="[EXPERIMENT.toml | RUN]", required=False)
@click.option("--join", metavar="NAME", help="Connect to the run in progress with this name.")
@run_options(OPTIONS.keys() - {"runs", "interactive", "keep"}, _SHOWN_DEFAULTS)
@debug_option
def live(experiment: str | None, join: str | None, **given: Any) -> None:
    """Start a cluster, inject faults interactively, and check the history.

    \b
    raftstorm live --compose docker-compose.yml --system system.py

    Accepts the options of `raftstorm run`, but injects no faults of its own unless --nemesis is given. With --cluster
    sim you can step and rewind time, and a stored simulated RUN opens just before its first anomaly. Without a
    terminal, commands are read from standard input, and events are printed as lines.
    """
    options = given_options(given)
    if join is not None:
        folder = select_run(Path(options.get("results", DEFAULT_ROOT)), join)
        with ControlClient(folder):  # raises if the run has ended
            _watch_and_exit(folder)
    if experiment and not experiment.endswith(".toml"):
        options = reopen_options(experiment, options)
    elif experiment:
        options = override(load_file(experiment), options)
    options |= choose_node(normalize(options), experiment) | {"interactive": True}
    plan, notice = prepare_plan(options)
    if notice:
        echo(notice, err=True)
    requested = msgspec.structs.replace(plan.experiment, nemesis=plan.requested_faults)
    background_run = BackgroundRun(with_seed_and_name(requested))
    try:
        if _has_terminal():
            import_module("raftstorm.harness.live.screen.app")  # slow, so overlap it with the run's startup
        connection = background_run.connect()
    except BaseException:  # do not leave the run unattended
        background_run.interrupt()
        raise
    with connection:  # holds off the idle timeout
        _watch_and_exit(background_run.folder, background_run)


def _watch_and_exit(folder: Path, background_run: BackgroundRun | None = None) -> NoReturn:
    """Follows a run and exits with its exit code. `background_run` is set if this process started the run."""
    failed_commands: list[str] = []
    if _has_terminal():
        end_event = _show_screen(folder, background_run)
    else:
        end_event, failed_commands = _run_script(folder, background_run)
    if end_event is not None:
        echo(end_event.get("summary") or end_event["text"])
        if failed_commands and end_event["verdict"] != Verdict.INVALID:
            commands = plural(len(failed_commands), "command")
            raise BadInput(f"The run did not follow its script: {commands} failed. {failed_commands[0]}")
        raise click.exceptions.Exit(EXIT_CODES[Verdict(end_event["verdict"])])
    if background_run is not None:
        exit_code = background_run.wait()
        if exit_code >= 0:  # otherwise a signal killed the run
            echo(background_run.error(), err=True)
            raise click.exceptions.Exit(exit_code)
    raise CannotRun(
        f"{folder.name} ended without a verdict. Check its stored history with raftstorm check {folder.name}, "
        "and remove its leftovers with raftstorm clean."
    )


def _has_terminal() -> bool:
    return sys.stdin.isatty() and sys.stdout.isatty() and os.environ.get("TERM") != "dumb"


def _run_script(folder: Path, background_run: BackgroundRun | None) -> tuple[Mapping[str, Any] | None, list[str]]:
    """Executes the commands on standard input. Returns the run's end event, if one came, and the failed commands."""
    failed_commands: list[str] = []
    with ControlClient(folder) as client:
        if background_run is not None:
            signal.signal(signal.SIGINT, lambda number, frame: background_run.interrupt())
            if background_run.is_virtual:
                return SimulatorScript(client, failed_commands).execute(sys.stdin), failed_commands
        end_event = LiveScript(client, failed_commands).execute(sys.stdin, stop_at_end=background_run is not None)
    return end_event, failed_commands


def _show_screen(folder: Path, background_run: BackgroundRun | None) -> Mapping[str, Any] | None:
    """Shows the live screen. Returns the run's last event, or None if the connection was lost before it.

    If the user detaches, this process exits and the run continues."""
    from raftstorm.harness.live.screen.app import LiveScreen  # Textual starts slowly

    screen = LiveScreen(folder, None if background_run is None else background_run.interrupt)
    screen.run(mouse=False)  # keeps the terminal's text selection working
    if screen.end is None and not screen.lost:
        echo(f"{folder.name} is still running. To reconnect: raftstorm live --join {folder.name}")
        echo(f"To stop it: raftstorm do --run {folder.name} stop")
        raise click.exceptions.Exit(0)
    return screen.end


def reopen_options(run: str, options: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the options that reopen a stored run. Raises BadInput or StoreError."""
    folder = find(Path(options.get("results", DEFAULT_ROOT)), run)
    folder.require_one_history()
    if others := sorted(options.keys() - REOPEN_OPTIONS - {"cluster"}):
        raise BadInput(f"{folder.name} is replayed with its recorded options: remove --{others[0]}.")
    # Only the seed of this request is used, so its new directory and its command do not matter.
    seed = reopen_request(folder, into=folder, command="", named=options).experiment.seed
    return {**options, "cluster": "sim", "opens": str(folder.path), "seed": seed}
