"""The steps of a run that differ between real nodes and the simulator. execute.py takes them in order."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping
from typing import Any

import msgspec

from raftstorm.checkers.verdict import Result, Verdict
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.progress import CHECKING, Display, refresh_in_background
from raftstorm.harness.run.capacity import memory_advice
from raftstorm.results.storage.store import RunFolder


class Testbed(ABC):
    def __init__(self, plan: Plan, folder: RunFolder, display: Display) -> None:
        self.plan = plan
        self.folder = folder
        self.display = display

    @abstractmethod
    def deploy(self) -> None:
        """Starts the nodes, and waits until they serve. Raises RaftstormError if the run is not possible."""

    @abstractmethod
    def drive(self) -> None:
        """Records the history: load and faults, healing and the final reads (driver/coordinator.py)."""

    def collect(self) -> None:  # noqa: B027 - a simulation stores its own logs
        """Stores the nodes' logs and traces. It also follows an error in the steps before it."""

    def check(self) -> dict[str, Any]:
        """Runs the checkers, and writes the verdict and the reports. Returns the content of verdict.json."""
        return self._check_stored(None)

    def keep_data(self) -> None:  # noqa: B027 - simulated nodes have no files
        """Copies the servers' files into the run directory."""

    def tear_down(self) -> None:  # noqa: B027 - a simulation has no cluster
        """Removes the cluster, if it is still there."""

    @abstractmethod
    def close(self) -> None:
        """Tears down, and releases everything else."""

    @property
    def disk_problem(self) -> str | None:
        """Why the servers cannot work on the faulty disks that the run has only by default."""
        return None

    def _check_stored(self, run: Mapping[str, Any] | None) -> dict[str, Any]:
        """`run` is the content of run.json, which a full disk may have kept from being written."""
        from raftstorm.harness.checking.stored_run import check_run  # numpy is slow to import

        self.display.progress.begin(CHECKING)
        self.display.refresh()
        with memory_advice(self.folder.path, self.display.echo), refresh_in_background(self.display):
            return unknown_if_not_stored(check_run(self.folder, run=run))


def unknown_if_not_stored(verdict: dict[str, Any]) -> dict[str, Any]:
    """Makes a new run that could not be stored unknown, unless it has failed. A pass needs evidence."""
    if not verdict.get("not_kept") or verdict["verdict"] != Verdict.VALID:
        return verdict
    reason = "no anomaly was found, but the run could not be stored: free some space or use --results, and run again"
    lost = msgspec.to_builtins(Result(checker="run", verdict=Verdict.UNKNOWN, reason=reason))
    return {name: value for name, value in verdict.items() if name != "caveat"} | {
        "verdict": Verdict.UNKNOWN.value,
        "checkers": [*verdict["checkers"], lost],
    }
