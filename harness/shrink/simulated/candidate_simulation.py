"""Simulates a candidate of `shrink` only until it is clear whether it shows its goal.

Findings only accumulate, so a violation ends the simulation at once. An anomaly of a workload is first looked for with
that workload's checkers alone. Only if they find it does the run finish and get all checks, which decide its cause.
"""

from __future__ import annotations

import traceback
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any

import msgspec

from raftstorm.checkers.history import decode
from raftstorm.checkers.units import NS
from raftstorm.checkers.verdict import Result
from raftstorm.harness.batch.simulation_task import FINAL_READS
from raftstorm.harness.checking.stored_run import simulation_result
from raftstorm.harness.driver.recovery.final_restart import wants_final_restart
from raftstorm.harness.errors import BadInput
from raftstorm.harness.options.plan import create_plan
from raftstorm.harness.run.in_memory_check import brief_verdict, check_simulated
from raftstorm.harness.shrink.first_failure import SIMULATION, reproduces
from raftstorm.harness.shrink.simulated.candidate import Candidate, CandidateOutcome
from raftstorm.harness.simulation.simulate import Simulated, Simulation
from raftstorm.results.analysis.same_failure import failures_in
from raftstorm.results.bugs.finished_run import FinishedRun, Outcome


class _Decided(BaseException):
    """Unwinds the simulation, past the handlers that turn errors into findings."""

    def __init__(self, outcome: FinishedRun) -> None:
        self.outcome = outcome


class CandidateSimulation(Simulation):
    def __init__(self, candidate: Candidate) -> None:
        self._goal = candidate.goal
        self._violations = {each.rule: each for each in self._goal.failures if each.checker == SIMULATION}
        self._decided = False
        super().__init__(create_plan(candidate.experiment, candidate.script))

    def decide(self) -> FinishedRun:
        try:
            return self._outcome(self.run())
        except _Decided as decided:
            return decided.outcome

    def _record_violation(self, kind: str, rule: str, text: str, **details: Any) -> None:
        super()._record_violation(kind, rule, text, **details)
        wanted = self._violations.get(rule)
        if wanted and wanted.kind == kind and bool(wanted.pattern) == self._is_expected(kind, rule, text):
            self._after_event(self._stop)

    def _phase(self, name: str, seconds: float | None = None) -> AbstractContextManager[None]:  # type: ignore[override]
        if self.outcome.phases and self.outcome.phases[-1]["name"] == FINAL_READS:
            self._after_event(self._stop_if_missed)
        return super()._phase(name, seconds)

    def _after_event(self, check: Callable[[], None]) -> None:
        """Runs a check outside the tasks, which would catch `_Decided`, unless the run has ended by then."""

        def run() -> None:
            if not (self._decided or self.cluster.safety.violation or self.cluster.error):
                check()

        self._world.call_soon(run)

    def _stop_if_missed(self) -> None:
        if self._violations:
            if self._goal.early:
                self._stop()
        elif self._goal.failures and not wants_final_restart(self._plan):  # the history is complete
            simulated = self._collect()
            anomalies = {msgspec.structs.replace(each, rule="", pattern="") for each in self._goal.failures}
            if not any(reproduces(simulated, anomaly) for anomaly in sorted(anomalies)):
                self._end_with(self._create_outcome(simulated, []))

    def _stop(self) -> None:
        self._end_with(self._outcome(self._collect()))

    def _end_with(self, outcome: FinishedRun) -> None:
        self._decided = True
        self._world.halt()  # errors while the remaining tasks are cancelled no longer matter
        raise _Decided(outcome)

    def _outcome(self, simulated: Simulated) -> FinishedRun:
        if not self._violations:
            return self._create_outcome(simulated, check_simulated(simulated, decode(b"".join(simulated.history))))
        if not any(finding.rule in self._violations for finding in simulated.findings):
            return self._create_outcome(simulated, [])
        return self._create_outcome(
            simulated, [simulation_result({"findings": msgspec.to_builtins(simulated.findings)})]
        )

    def _create_outcome(self, simulated: Simulated, results: list[Result]) -> FinishedRun:
        failed = any(result.anomalies for result in results)
        failures = failures_in(brief_verdict(results, simulated, decode(b"".join(simulated.history)))) if failed else ()
        main_ns = next((phase["begin"] for phase in simulated.phases if phase["name"] == "main"), simulated.end)
        times_s = [(each.time - main_ns) / NS for each in simulated.findings if each.rule in self._violations]
        return CandidateOutcome(
            seed=simulated.experiment.seed or 0,
            outcome=Outcome.INVALID if failed else Outcome.UNKNOWN,
            failures=failures,
            virtual_s=round(simulated.end / NS, 3),
            digest=simulated.digest,
            failed_after_s=min(times_s, default=None),
        )


def decide(candidate: Candidate, create: Callable[[Candidate], CandidateSimulation]) -> FinishedRun:
    """Simulates a candidate. Raises BadInput if the node cannot be simulated; other errors go in the outcome."""
    try:
        return create(candidate).decide()
    except BadInput:
        raise
    except Exception:
        return FinishedRun(seed=candidate.experiment.seed or 0, outcome=Outcome.UNKNOWN, error=traceback.format_exc())
