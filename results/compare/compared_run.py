"""What is compared of a run."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

import msgspec

from raftstorm.checkers.events import NEMESIS, Event
from raftstorm.results.errors import StoreError
from raftstorm.results.report.faults import Fault, pair
from raftstorm.results.report.untrusted_values import mapping, plain
from raftstorm.results.store import RunFolder

_EVENTS: Final = msgspec.json.Decoder(Event)


@dataclass(frozen=True)
class Side:
    name: str
    run: Mapping[str, Any]
    """run.json."""
    verdict: Mapping[str, Any]
    """verdict.json; empty for a run without."""
    faults: Sequence[Fault]
    """In the order in which they were begun."""

    @property
    def why(self) -> str:
        """The cause, as far as it is known."""
        return plain(mapping(self.verdict.get("cause")).get("text") or "", 1200)


def read_side(folder: RunFolder) -> Side:
    """Raises StoreError."""
    return Side(folder.name, folder.run(), folder.verdict() or {}, pair(_nemesis(folder)))


def _nemesis(folder: RunFolder) -> Iterator[Event]:
    """Only these lines of the history are read: it may be long, or be written just now."""
    mark = msgspec.json.encode(NEMESIS)
    try:
        with folder.history_path.open("rb") as file:
            for line in file:
                if mark in line:
                    try:
                        event = _EVENTS.decode(line)
                    except msgspec.MsgspecError:
                        continue
                    if event.process == NEMESIS:
                        yield event
    except FileNotFoundError:
        return
    except OSError as error:
        raise StoreError(f"{folder.history_path} cannot be read: {error.strerror}.") from error
