"""The records of failing-steps.json: what the simulated nodes knew at each violation, and which of their code ran.

A *step* is one input of one node, such as a message or a timer. No verdict depends on this file.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

import msgspec

from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.file_bytes import read_limited

FILE: Final = "failing-steps.json"
MAX_BYTES: Final = 4 << 20

State = dict[str, str]
"""A node's role, term, indexes and so on, by name."""


class Change(msgspec.Struct):
    """A change of the node's state that one line has made."""

    line: int
    name: str
    old: str
    new: str


class Function(msgspec.Struct):
    """A function of the node that ran during the step."""

    file: str
    name: str
    depth: int
    """The number of the node's functions that were running when it was first called."""
    first_line: int
    source: list[str]
    arguments: str = ""
    result: str | None = None
    """The arguments and the result are those of its last call. A call that has not returned has no result."""
    executed: set[int] = set()
    changes: list[Change] = []


class FailingStep(msgspec.Struct):
    time: int
    rule: str
    states: dict[str, State]
    """Each running node's state when the violation was detected."""
    node: str | None = None
    """The node that took the step. None if the violation is about time passing, and belongs to no step."""
    before: State = {}
    """That node's state before the step."""
    functions: list[Function] = []
    """In the order of their first calls, up to the violation. The first one received the input."""


def read_failing_steps(run: Path) -> list[FailingStep]:
    """Returns none for a run without the file. Raises StoreError if it is damaged."""
    path = run / FILE
    if not path.is_file():
        return []
    try:
        return msgspec.json.decode(read_limited(path, MAX_BYTES), type=list[FailingStep])
    except (OSError, ValueError, RecursionError, msgspec.MsgspecError) as error:
        raise StoreError(f"{FILE} cannot be read: {error}.") from error
