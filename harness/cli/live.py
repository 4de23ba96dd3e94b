"""`raftstorm live`: a cluster to break by hand, with a screen."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Mapping
from importlib import import_module
from pathlib import Path
from typing import Any, Final, NoReturn

import click

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.cli.do import follow
from raftstorm.harness.cli.options import EXIT_CODES
from raftstorm.harness.cli.output import echo
from raftstorm.harness.cli.run import run
from raftstorm.harness.cli.virtual import by_lines, opened
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.execution import dispatch
from raftstorm.harness.live.session import Session
from raftstorm.harness.live.visitor import Visitor, the_one
from raftstorm.harness.run.config.loading import load_file
from raftstorm.results.store import DEFAULT_ROOT


def _live(experiment: str | None, join: str | None, debug: bool, **given: Any) -> None:
    """Bring a cluster up, break it by hand, and have the session judged.

    Takes every option of `raftstorm run`. No faults come by themselves unless --nemesis says so. With --cluster sim,
    time stands still until you tell it to go on, and can go back; a stored simulated RUN opens just before its first
    contradiction. Without a terminal, events are printed as lines.
    """
    options = {name.replace("_", "-"): value for name, value in given.items() if value is not None}
    if join is not None:
        folder = the_one(Path(options.get("results", DEFAULT_ROOT)), join)
        with Visitor(folder):  # if it is over, this says so
            _watch(folder)
    if experiment and not experiment.endswith(".toml"):
        options = opened(experiment, options)
    elif experiment:
        options = load_file(experiment) | options
    options |= {"steered": True}
    chosen, sentence = dispatch.prepare_plan(options)
    if sentence:
        echo(sentence, err=True)
    session = Session(dispatch.with_seed_and_name(chosen.experiment))
    try:
        if _has_terminal():
            import_module("raftstorm.harness.live.screen.app")  # which takes about as long as a session's start
        present = session.visitor()
    except BaseException:  # it would go on with nobody there
        session.interrupt()
        raise
    with present:  # so that somebody is there until the screen is
        _watch(session.folder, session)


def _watch(folder: Path, session: Session | None = None) -> NoReturn:
    """To its end, and to its exit code. `session`: if it was started here."""
    end = _on_screen(folder, session) if _has_terminal() else _by_lines(folder, session)
    if end is not None:
        echo(end.get("summary") or end["text"])
        raise click.exceptions.Exit(EXIT_CODES[Verdict(end["verdict"])])
    if session is not None and (code := session.wait()) >= 0:
        echo(session.said().splitlines()[-1], err=True)
        raise click.exceptions.Exit(code)
    raise CannotRun(
        f"{folder.name} ended without a verdict. What it recorded is kept: raftstorm check {folder.name} judges it, "
        "and raftstorm clean removes what it left behind."
    )


def _has_terminal() -> bool:
    return sys.stdin.isatty() and sys.stdout.isatty() and os.environ.get("TERM") != "dumb"


def _by_lines(folder: Path, session: Session | None) -> Mapping[str, Any] | None:
    if session is not None:
        signal.signal(signal.SIGINT, lambda number, frame: session.interrupt())
    with Visitor(folder) as visitor:
        return by_lines(visitor, sys.stdin) if session is not None and session.is_virtual else follow(visitor)


def _on_screen(folder: Path, session: Session | None) -> Mapping[str, Any] | None:
    """Whoever leaves it leaves the program too, and the session goes on."""
    from raftstorm.harness.live.screen.app import LiveScreen  # Textual starts slowly

    screen = LiveScreen(folder, None if session is None else session.interrupt)
    screen.run(mouse=False)  # so that the terminal's own way to mark and copy text works
    if screen.end is None and not screen.lost:
        echo(f"{folder.name} goes on. To come back: raftstorm live --join {folder.name}")
        echo(f"To end it: raftstorm do --run {folder.name} stop")
        raise click.exceptions.Exit(0)
    return screen.end


NOT_TAKEN: Final = ("experiment", "runs", "steered", "as_json", "keep")
live = click.Command(
    "live",
    callback=_live,
    help=_live.__doc__,
    params=[
        click.Argument(["experiment"], metavar="[EXPERIMENT.toml | RUN]", required=False),
        *(option for option in run.params if option.name not in NOT_TAKEN),
        click.Option(["--join"], help="Join a session that is going on, by its name."),
    ],
)
