"""What is asked about a failure, and what comes back: whether it comes again from some moment on, with other chances.

It is answered in another process (again.py), which appends each answer to a file as soon as it has it. So whoever asks
can show them as they come, and has those that there are when somebody ends it.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import msgspec

from raftstorm.harness.exploring.search_store import Lines
from raftstorm.harness.run.config.experiment import Experiment
from raftstorm.harness.script import Script
from raftstorm.results.failure import Failure


@dataclass(frozen=True)
class ReplayRequest:
    """One replay, which stops at some moments. `until_ns`: the failure has to come by then; None: by the end of the
    run. `moments_ns`: in their order; without any, the run is only compared with how it was. `salts`: of the forks that
    begin at each of them. `answers`: the file; once its folder is gone, nobody wants to know any more. `history`: what
    was recorded."""

    number: int
    experiment: Experiment
    script: Script | None
    failure: Failure
    until_ns: int | None
    moments_ns: tuple[int, ...]
    salts: tuple[int, ...]
    answers: Path
    history: Path


class Baseline(msgspec.Struct, frozen=True, tag="as-it-was"):
    """The run itself, played again."""

    same: bool
    """Whether the history is the one that was recorded."""
    came: bool


class ForkResult(msgspec.Struct, frozen=True, tag="try"):
    at_ns: int
    salt: int
    came: bool | None
    """None: it took too long to tell, or its process died."""


class ReplayError(msgspec.Struct, frozen=True, tag="trouble"):
    """An error in raftstorm itself that ended a replay."""

    text: str


Response = Baseline | ForkResult | ReplayError


class ResponseReader:
    """Those in a file that grows, each once."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._seen = 0

    def new(self) -> Iterator[Response]:
        lines: list[Response] = list(Lines(self.path).read(Response))  # type: ignore[arg-type]
        yield from lines[self._seen :]
        self._seen = len(lines)
