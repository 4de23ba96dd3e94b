"""`raftstorm live` in virtual time, without a screen: what is said comes in lines, and so do the answers."""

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
from raftstorm.harness.live.virtual.opening import stored_run
from raftstorm.harness.live.visitor import Visitor
from raftstorm.results.store import DEFAULT_ROOT, find

ANSWERED: Final = ("status", "back")
"""Events that say what the answer says too."""
MAY_HAVE: Final = {"results", "name", "unattended"}
"""Options beside a stored run: it has its own for all else."""


def opened(run: str, options: Mapping[str, Any]) -> dict[str, Any]:
    """The options of a session that goes on where a stored run contradicts itself. Raises BadInput and StoreError."""
    folder = find(Path(options.get("results", DEFAULT_ROOT)), run)
    if others := sorted(options.keys() - MAY_HAVE - {"cluster"}):
        raise BadInput(f"{folder.name} is played as it was, with its own options: leave out --{others[0]}.")
    seed = stored_run(folder, folder, "").experiment.seed
    return {**options, "cluster": "sim", "opens": str(folder.path), "seed": seed}


def by_lines(visitor: Visitor, source: TextIO) -> dict[str, Any] | None:
    """Until the run is over. Where lines were said and there are no more, it is stopped: time stands still, so nothing
    would ever happen. Ctrl-C is as good as `stop`, the first time. The event that ended it, if it came to its verdict.
    """
    usual = signal.signal(signal.SIGINT, signal.default_int_handler)
    end = None
    try:
        visitor.ask(["watch"])
        begun = next((event for event in visitor.events() if event.get("event") in ("still", "end")), None)
        if begun is not None and begun["event"] == "still":
            _show(begun)
            end = _say_all(visitor, source)
        else:
            end = begun
    except KeyboardInterrupt:
        _say(visitor, "stop")
    except CannotRun:  # it ended by itself, and says why
        return None
    finally:
        signal.signal(signal.SIGINT, usual)
    return end or _tell(visitor)


def _tell(visitor: Visitor) -> dict[str, Any] | None:
    """Of what happens, until the run is over. The event that ended it."""
    for event in visitor.events():
        _show(event)
        if event.get("event") == "end":
            return event
    return None


def _show(event: dict[str, Any]) -> None:
    if event.get("event") not in (*ANSWERED, None):
        echo(line_of(event))


def _say_all(visitor: Visitor, source: TextIO) -> dict[str, Any] | None:
    """The event that ended the run, if that happens meanwhile: others may speak to it too."""
    said = False
    for heard in _both(visitor, source):
        if isinstance(heard, dict):
            _show(heard)
            if heard.get("event") == "end":
                return heard
        elif _say(visitor, heard) == ["stop"]:
            return None
        else:
            said = said or bool(heard.strip())
    if said:
        _say(visitor, "stop")
    return None


def _both(visitor: Visitor, source: TextIO) -> Iterator[str | dict[str, Any]]:
    """Lines that are said, and events that come by themselves."""
    rest = b""
    while True:
        ready = [visitor.fileno()] if visitor.is_ahead else select([source.fileno(), visitor.fileno()], [], [])[0]
        if visitor.fileno() in ready:
            event = next(visitor.events(), None)
            if event is None:
                return
            yield event
        if source.fileno() in ready:
            data = os.read(source.fileno(), 65536)
            *lines, rest = (rest + data).split(b"\n")
            yield from (line.decode("utf-8", "replace") for line in (lines if data else [rest]))
            if not data:
                return


def _say(visitor: Visitor, line: str) -> list[str]:
    """What was said. Its answer comes after what happened until then."""
    try:
        words = shlex.split(line, comments=line.split()[:1] != ["note"])  # which may be about issue #5
        if not words:
            return []
        echo(f"> {line.strip()}")
        answer = visitor.ask(words)["text"]
    except ValueError as error:
        words, answer = [], f"This line makes no sense ({error})."
    except RaftstormError as error:
        answer = str(error)
    for event in visitor.heard():
        if event["event"] not in ANSWERED and event["text"] not in answer:
            echo(line_of(event))
    echo(answer)
    return words
