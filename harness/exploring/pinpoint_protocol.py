"""The requests that `pinpoint` sends to its replay processes, and their responses.

Each response is appended to a file immediately, so the command can show progress and keep partial results on Ctrl-C.
"""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

import msgspec

from raftstorm.harness.execution.batch.journal import Journal
from raftstorm.harness.run.config.experiment import Experiment
from raftstorm.harness.schedules import Script
from raftstorm.results.analysis.failure_signature import Failure


class Baseline(msgspec.Struct, frozen=True, tag="baseline"):
    """The result of replaying the run without forks."""

    same_history: bool
    reproduced: bool


class ForkResult(msgspec.Struct, frozen=True, tag="fork"):
    at_ns: int
    salt: int
    reproduced: bool | None
    """None if the fork timed out or its process died."""


class ReplayError(msgspec.Struct, frozen=True, tag="error"):
    traceback: str


Response = Baseline | ForkResult | ReplayError


@dataclass(frozen=True)
class ReplayRequest:
    """Replay a run, forking once per salt at each fork time. Without fork times, verify it against its history."""

    experiment: Experiment
    script: Script | None
    failure: Failure
    until_ns: int | None
    """The deadline for the failure to occur; None means the end of the run."""
    fork_times_ns: tuple[int, ...]
    salts: tuple[int, ...]
    response_path: Path
    """Removing the directory of this file cancels the request."""
    history_path: Path

    @property
    def responses(self) -> Journal[Response]:
        return Journal(self.response_path, Response, sync=False)
