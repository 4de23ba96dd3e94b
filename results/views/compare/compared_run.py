"""Loads the parts of a run that are compared."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

import msgspec

from raftstorm.checkers.events import NEMESIS, Event
from raftstorm.results.model.fault_intervals import Fault, pair
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import (
    StoredVerdict,
    decode_verdict,
)
from raftstorm.results.storage.untrusted_values import plain

_EVENTS: Final = msgspec.json.Decoder(Event)


@dataclass(frozen=True)
class ComparedRun:
    name: str
    run: Mapping[str, Any]
    """The content of run.json."""
    verdict: StoredVerdict
    faults: Sequence[Fault]
    """The faults in injection order."""

    @property
    def why(self) -> str:
        """The explanation of the run's failure, or an empty string."""
        return plain(self.verdict.causes[0].text, 1200) if self.verdict.causes else ""


def load_compared_run(folder: RunFolder) -> ComparedRun:
    return ComparedRun(folder.name, folder.run(), decode_verdict(folder.verdict()), pair(_nemesis(folder)))


def _nemesis(folder: RunFolder) -> Iterator[Event]:
    """Decodes only the nemesis events, since the history may be long or still growing."""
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
