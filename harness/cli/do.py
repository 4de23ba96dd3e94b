"""`raftstorm do`: sends a command to a run in progress."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

import click

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.cli.options import EXIT_CODES, debug_option, json_option, results_option
from raftstorm.harness.cli.output import echo, echo_json
from raftstorm.harness.cli.spinner import spinner
from raftstorm.harness.control_socket.client import ControlClient, select_run
from raftstorm.harness.steering.help_text import COMMANDS, HELP_COMMANDS, REAL_COMMANDS, SIMULATOR_COMMANDS
from raftstorm.results.storage.phase_names import phase_label
from raftstorm.results.storage.sanitize import printable

FOLLOW: Final = "--follow"


@click.command(context_settings={"ignore_unknown_options": True, "help_option_names": ["--help"]})
@click.argument("words", nargs=-1, type=click.UNPROCESSED, metavar="COMMAND...")
@click.option("--run", help="The run to control.  [default: the only one in progress]")
@results_option
@json_option
@debug_option
def do(words: tuple[str, ...], run: str | None, results: Path, as_json: bool) -> None:
    """Inject faults into a run in progress, or inspect or stop it.

    \b
    raftstorm do kill leader --for 5s
    raftstorm do isolate n2 --hold
    raftstorm do undo
    raftstorm do status --follow
    raftstorm do stop

    `raftstorm do help` lists the commands, and `raftstorm docs live` explains them.
    """
    if "-h" in words:  # -h is not declared as an option, because click would also find it in the duration -3h
        click.echo(click.get_current_context().get_help())
        return
    if len(words) == 1 and words[0] in HELP_COMMANDS:  # needs no run
        _show({"text": f"{COMMANDS}\n{REAL_COMMANDS}\n{SIMULATOR_COMMANDS}"}, as_json)
        return
    with ControlClient(select_run(results, run)) as client:
        if list(words) == ["status", FOLLOW]:
            _follow(client, as_json)
        elif list(words) == ["stop"]:
            _stop(client, as_json)
        else:
            with spinner(printable(" ".join(words))[:60]):
                response = client.request(words)
            _show(response, as_json)


def _show(message: dict[str, Any], as_json: bool) -> None:
    if as_json:
        echo_json({name: value for name, value in message.items() if name != "id"})
    else:
        echo(message.get("summary") or message["text"])


def _follow(client: ControlClient, as_json: bool) -> None:
    """Prints events until the run ends."""
    client.request(["watch"])
    for event in client.events():
        if as_json:
            echo_json(event)
        else:
            echo(format_event(event))


def format_event(event: dict[str, Any]) -> str:
    at = "" if event.get("at_s") is None else f"{event['at_s']:8.3f} s  "
    return at + (phase_label(event["text"]) if event.get("event") == "phase" else str(event["text"]))


def _stop(client: ControlClient, as_json: bool) -> None:
    """Stops the run, prints its summary and exits with its exit code."""
    client.request(["watch"])
    response = client.request(["stop"])
    echo(response["text"], err=as_json)
    for event in client.events():
        if event["event"] == "end":
            _show(event, as_json)
            raise click.exceptions.Exit(EXIT_CODES[Verdict(event["verdict"])])
    raise click.exceptions.Exit(EXIT_CODES[Verdict.UNKNOWN])
