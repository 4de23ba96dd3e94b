"""`raftstorm do`: says something to a run that is going on, through its door."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

import click

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.cli.options import EXIT_CODES, debug_option, json_option, results_option
from raftstorm.harness.cli.output import echo, echo_json
from raftstorm.harness.live.visitor import Visitor, the_one

FOLLOW: Final = "--follow"


@click.command(context_settings={"ignore_unknown_options": True, "help_option_names": ["--help"]})  # -3h is a time
@click.argument("words", nargs=-1, type=click.UNPROCESSED, metavar="WHAT...")
@click.option("--run", help="The run that is meant.  [default: the one that is going on]")
@results_option
@json_option
@debug_option
def do(words: tuple[str, ...], run: str | None, results: Path, as_json: bool, debug: bool) -> None:
    """Say what is to happen in a run that is going on.

    \b
    raftstorm do kill leader --for 5s        raftstorm do undo            the last one; undo 7: that one
    raftstorm do cut n1 n2                   raftstorm do heal            everything
    raftstorm do partition n1 n2 / n3 n4 n5  raftstorm do again --for 20s
    raftstorm do clock n4 -30s               raftstorm do load 500        operations a second; 0 pauses clients
    raftstorm do delay n1 n2 100ms           raftstorm do note "second election is faster"
    raftstorm do status [--follow]           raftstorm do stop            final reads, verdict, report

    Every kind of fault, variant and detail of `--nemesis` and of schedules works too. A fault ends by itself after 30
    s: --for says how long, --hold until it is undone. In virtual time there are run, step, back, look and more.
    `raftstorm docs live` tells of all.
    """
    with Visitor(the_one(results, run)) as visitor:
        if list(words) == ["status", FOLLOW]:
            follow(visitor, as_json)
        elif list(words) == ["stop"]:
            _stop(visitor, as_json)
        else:
            _show(visitor.ask(words), as_json)


def _show(message: dict[str, Any], as_json: bool) -> None:
    if as_json:
        echo_json({name: value for name, value in message.items() if name != "id"})
    else:
        echo(message["text"])


def follow(visitor: Visitor, as_json: bool = False) -> dict[str, Any] | None:
    """Until the run is over. The event that ended it, if it came to its verdict."""
    event = None
    visitor.ask(["watch"])
    for event in visitor.events():
        if as_json:
            echo_json(event)
        else:
            echo(line_of(event))
    return event if event and event["event"] == "end" else None


def line_of(event: dict[str, Any]) -> str:
    """With its time, if it has one."""
    at = "" if event.get("at_s") is None else f"{event['at_s']:8.3f} s  "
    return f"{at}{event['text']}"


def _stop(visitor: Visitor, as_json: bool) -> None:
    """Waits for the verdict, and ends as the run does."""
    visitor.ask(["watch"])
    answer = visitor.ask(["stop"])
    echo(answer["text"], err=as_json)
    for event in visitor.events():
        if event["event"] == "end":
            _show(event, as_json)
            raise click.exceptions.Exit(EXIT_CODES[Verdict(event["verdict"])])
    raise click.exceptions.Exit(EXIT_CODES[Verdict.UNKNOWN])
