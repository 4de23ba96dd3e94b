"""Who makes runs: long-lived workers for virtual time, a process each for those on real nodes. Both are handed to an
executor of the standard library, as functions of what can be sent to another machine."""

from __future__ import annotations

import os
from abc import ABC, abstractmethod
from collections.abc import Set
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from types import TracebackType
from typing import Protocol, Self

from raftstorm.harness.batch.local_executors import ProcessExecutor
from raftstorm.harness.nightly.pace import Pace
from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.harness.nightly.real_run import AT_ONCE, execute_real_run
from raftstorm.harness.nightly.run_result import RunResult
from raftstorm.harness.nightly.simulated_run import simulate_run
from raftstorm.harness.run.provenance import identify_system
from raftstorm.results.failure import Failure
from raftstorm.results.nightly.journal_entry import Revision


class Crew(ABC):
    """A context manager. `width`: how many runs go beside each other."""

    def __init__(self, executor: Executor, width: int) -> None:
        self.width = width
        self._executor = executor
        self._tested: dict[tuple[str, str | None], Revision] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._executor.shutdown(cancel_futures=True)

    @abstractmethod
    def begin(self, run: PlannedRun) -> Future[RunResult]: ...

    def learn(self, made: RunResult) -> None:  # noqa: B027 - most have nothing to learn
        """From a run that has ended."""

    def tested(self, run: PlannedRun) -> Revision:
        """What is under test in all runs of this session with these sources."""
        experiment = run.experiment
        key = (experiment.system, experiment.node_source)
        if key not in self._tested:
            self._tested[key] = identify_system(experiment)
        return self._tested[key]


class SimulatingCrew(Crew):
    """`kept`: failures of which there is a folder; it may grow."""

    def __init__(self, kept: Set[Failure], executor: Executor, width: int) -> None:
        super().__init__(executor, width)
        self._kept = kept

    def begin(self, run: PlannedRun) -> Future[RunResult]:
        return self._executor.submit(simulate_run, run, self.tested(run), frozenset(self._kept))


class RealCrew(Crew):
    """`most`: runs that go beside each other on each of the `machines`."""

    def __init__(self, keeps_valid: bool, executor: Executor, most: int, machines: int = 1) -> None:
        super().__init__(executor, machines)
        self._keeps_valid = keeps_valid
        self._pace = Pace(most)
        self._machines = machines
        AT_ONCE.clear()

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if kind is not None:
            AT_ONCE.set()
        super().__exit__(kind, error, trace)

    def begin(self, run: PlannedRun) -> Future[RunResult]:
        return self._executor.submit(execute_real_run, run, self.tested(run), self._keeps_valid)

    def learn(self, made: RunResult) -> None:
        self._pace.ended(made.lag_ms)
        self.width = self._pace.width * self._machines


class Crews(Protocol):
    """Where the runs are made."""

    def simulating(self, kept: Set[Failure]) -> SimulatingCrew: ...

    def real(self, keeps_valid: bool) -> RealCrew: ...


class CrewsHere:
    """On this machine."""

    def simulating(self, kept: Set[Failure]) -> SimulatingCrew:
        count = os.cpu_count() or 1
        return SimulatingCrew(kept, ProcessExecutor(count), count)

    def real(self, keeps_valid: bool) -> RealCrew:
        count = os.cpu_count() or 1
        return RealCrew(keeps_valid, ThreadPoolExecutor(count, thread_name_prefix="run"), count)
