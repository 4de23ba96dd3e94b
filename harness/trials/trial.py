"""A trial is one run of a search. This module defines its `TrialOutcome`, and runs a trial in the simulator.

A simulated trial is checked in memory, and only its outcome goes into the search's journal. Runs on real nodes have
outcomes too (trials/real_trial.py).
"""

from __future__ import annotations

import time
import traceback
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from raftstorm.checkers.coverage.fault_coverage import FaultCoverage
from raftstorm.checkers.coverage.form_coverage import FormCoverage
from raftstorm.checkers.faults.fault_event import fault_events
from raftstorm.checkers.history import History, decode
from raftstorm.checkers.raft.scenario_log import Play
from raftstorm.checkers.verdict import Result, Verdict, merge
from raftstorm.harness.batch.executors import Executor, WorkerDied
from raftstorm.harness.batch.pool import Pool
from raftstorm.harness.checking.verdict_json import serialize_anomalies
from raftstorm.harness.errors import BadInput, RaftstormError
from raftstorm.harness.node_coverage.tracing import Trace, simulate_with_trace
from raftstorm.harness.options.experiment import Experiment, run_command
from raftstorm.harness.options.plan import Plan, create_plan
from raftstorm.harness.provenance.fingerprint import Fingerprint
from raftstorm.harness.run.execute import execute_run
from raftstorm.harness.run.in_memory_check import check_simulated, explained
from raftstorm.harness.run.progress import Progress, quiet_display
from raftstorm.harness.run.record import RunRecord
from raftstorm.harness.schedules import Script
from raftstorm.harness.trials.reach import Reach
from raftstorm.results.analysis.failure_signature import FailureGroup, ObservedFailure
from raftstorm.results.analysis.fix_evidence import Witness
from raftstorm.results.analysis.same_failure import failure_groups, flatten_groups, restore_groups
from raftstorm.results.analysis.triggers import narrowest
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.journal_lines import LineFormat
from raftstorm.results.storage.migration import searches
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import decode_verdict

if TYPE_CHECKING:
    from raftstorm.harness.simulation.simulate import Simulated


DEFAULTS: Final[Mapping[str, Any]] = {"cluster": "sim", "workload": "all", "time-limit": 20.0, "rate": 60.0}
"""Searches default to shorter runs with less load than `raftstorm run`, so that they cover more seeds."""
FINAL_READS: Final = "final reads"
ENDED_EARLY: Final = "an expected failure ended the run"


@dataclass(frozen=True)
class Trial:
    experiment: Experiment
    number: int = 0
    script: Script | None = None
    """Replaces the randomly generated faults and operations."""
    coverage: bool = False
    """True to collect the cluster states that the run reaches."""
    choices: Mapping[str, Any] = field(default_factory=dict)
    """The options of `experiment` that the search chose for this trial."""
    is_traced: bool = False
    """True to record which of the `--node-source` it runs."""


class _Count(NamedTuple):
    """How many operations of one type succeeded in a run, or how many faults of one kind took effect.

    With too few, the run is unknown. Small runs often are, so a search only requires enough in all runs together."""

    name: str
    reached: int
    needed: int


def coverage_counts(results: Sequence[Result]) -> dict[str, int]:
    """Returns the number of successful operations of each type, and of effective faults of each kind."""
    return {count.name: count.reached for result in results for count in _counts(result)}


def shortfalls(results: Sequence[Result]) -> dict[str, int]:
    """Returns the minimums that a run did not reach, such as {"kill": 1} if no kill took effect.

    The result is empty if the run is unknown for another reason too, since further runs cannot make up for that."""
    minimums: dict[str, int] = {}
    for result in results:
        if result.verdict is Verdict.UNKNOWN:
            too_low = {count.name: count.needed for count in _counts(result) if count.reached < count.needed}
            if not too_low:
                return {}
            minimums |= too_low
    return minimums


def _counts(result: Result) -> Iterator[_Count]:
    details = result.details
    if "by_f" in details:  # a workload's statistics, by the type of operation (an event's `f`)
        workload = result.checker.partition(":")[0]
        for f, needed in details.get("minimum", {}).items():
            yield _Count(f"{workload} {f}", details["by_f"].get(f, {}).get("ok", 0), needed)
    if result.checker == FaultCoverage.name:
        yield from (_Count(row["kind"], row["effective"], 1) for row in details.get("faults", ()))


class TrialOutcome(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a trial, as stored in the journal of a search or hunt."""

    number: int = 0
    seed: int
    fork: tuple[str, ...] = ()
    choices: dict[str, Any] = {}
    """The options that the search chose for this trial."""
    verdict: Verdict
    findings: tuple[ObservedFailure, ...] = ()
    """On real nodes, a symptom has a record for each of its circumstances and sets of forms."""
    expected: tuple[ObservedFailure, ...] = ()
    """The findings that `--expected` covers. They do not make the verdict invalid."""
    reasons: tuple[str, ...] = ()
    """Why the verdict is unknown."""
    undecided: tuple[str, ...] = ()
    """The checkers of a simulation that reached no verdict."""
    counts: dict[str, int] = {}
    """The number of successful operations of each type, and of effective faults of each kind."""
    shortfalls: dict[str, int] = {}
    """The required value of each count that is too low, if nothing else makes the verdict unknown."""
    error: str | None = None
    """The traceback of a harness error that ended the trial."""
    virtual_s: float = 0.0
    cpu_s: float = 0.0
    wall_s: float = 0.0
    """A run on real nodes took this long, from starting its cluster to its verdict."""
    digest: str = ""
    faults: dict[str, int] = {}
    """The number of faults that took effect, by kind."""
    states: tuple[tuple[int, float], ...] = ()
    """The fingerprint of each cluster state, with the time in seconds at which it was first reached."""
    windows: dict[str, int] = {}
    """How often a simulated node entered each window, which is a step of a protocol such as an election (key WINDOW),
    and how often it was interrupted there (key WINDOW:INTERRUPTION)."""
    promises: dict[str, bool] = {}
    """On real nodes, whether the run checked each promise."""
    forms: FormCoverage | None = None
    reach: Reach | None = None
    """The figures of a run on real nodes."""
    witness: Witness | None = None
    """What a trial of a reduced schedule has done. Its directory is not kept if it passes."""
    fingerprint: Fingerprint | None = None
    """The test and the build of such a trial."""
    scenarios: tuple[Play, ...] = ()
    trace: Trace | msgspec.UnsetType = msgspec.UNSET
    """What the node has run, if the trial was traced. The search takes it out before it writes its journal."""

    @property
    def groups(self) -> list[FailureGroup]:
        return restore_groups(self.findings)

    @property
    def expected_circumstances(self) -> set[tuple[str, str]]:
        """Each `--expected` pattern that has covered a failure on real nodes, with what that failure came after."""
        return {(each.failure.pattern, narrowest(each.after)) for each in self.expected if each.after}


OUTCOME_LINES: Final = LineFormat[TrialOutcome](TrialOutcome, searches.OUTCOME_STEPS)


TrialRunner = Pool[Trial, TrialOutcome]


def trial_runner(executor: Executor) -> TrialRunner:
    return Pool(executor, run_trial, outcome_of_dead_worker)


def outcome_of_dead_worker(trial: Trial, error: RaftstormError) -> TrialOutcome:
    """Turns the death of a worker into a harness error, so that its batch continues. Raises any other error."""
    if not isinstance(error, WorkerDied):
        raise error
    return TrialOutcome(number=trial.number, seed=trial.experiment.seed or 0, verdict=Verdict.UNKNOWN, error=str(error))


def run_trial(trial: Trial) -> TrialOutcome:
    """Simulates and checks one trial.

    Raises BadInput if the node cannot be simulated; other errors go in the outcome."""
    seed = trial.experiment.seed
    assert seed is not None
    started_s = time.process_time()
    try:
        outcome = _simulate(trial, seed)
    except BadInput:
        raise
    except Exception:
        outcome = TrialOutcome(seed=seed, verdict=Verdict.UNKNOWN, error=traceback.format_exc())
    cpu_s = round(time.process_time() - started_s, 3)
    return msgspec.structs.replace(outcome, number=trial.number, fork=trial.experiment.fork, cpu_s=cpu_s)


def _simulate(trial: Trial, seed: int) -> TrialOutcome:
    # The simulator must be imported after the node source is loaded.
    from raftstorm.harness.simulation.coverage import Coverage
    from raftstorm.harness.simulation.simulate import simulate

    coverage = Coverage() if trial.coverage else None
    plan = create_plan(trial.experiment, trial.script)
    trace: Trace | msgspec.UnsetType = msgspec.UNSET
    if trial.is_traced:
        simulated, trace = simulate_with_trace(plan, observer=coverage, track_windows=trial.script is None)
    else:
        simulated = simulate(plan, observer=coverage, track_windows=trial.script is None)
    history = decode(b"".join(simulated.history))
    results = check_simulated(simulated, history)
    verdict, reasons = merge(result.verdict for result in results), unknown_reasons(results)
    findings = first_findings(results, simulated, history) if verdict is Verdict.INVALID else ()
    if findings and all(finding.failure.pattern for finding in findings):  # expected failures leave a trial valid
        if not any(phase["name"] == FINAL_READS for phase in simulated.phases):
            reasons = (ENDED_EARLY,)
        verdict = Verdict.UNKNOWN if reasons else Verdict.VALID
    is_unknown_to_checkers = verdict is Verdict.UNKNOWN and ENDED_EARLY not in reasons
    return TrialOutcome(
        seed=seed,
        verdict=verdict,
        findings=tuple(finding for finding in findings if not finding.failure.pattern),
        expected=tuple(finding for finding in findings if finding.failure.pattern),
        reasons=reasons,
        undecided=tuple(result.checker for result in results if result.verdict is Verdict.UNKNOWN),
        counts=coverage_counts(results),
        shortfalls=shortfalls(results) if is_unknown_to_checkers else {},
        windows=dict(sorted(simulated.windows.items())),
        virtual_s=round(simulated.end / 1e9, 3),
        digest=simulated.digest,
        faults=dict(_count_effective_faults(history)),
        states=tuple((state, round(at / 1e9, 6)) for state, at in coverage.fingerprints()) if coverage else (),
        trace=trace,
    )


def unknown_reasons(results: Iterable[Result]) -> tuple[str, ...]:
    return tuple(f"{result.checker}: {result.reason}" for result in results if result.verdict is Verdict.UNKNOWN)


def first_findings(results: Iterable[Result], simulated: Simulated, history: History) -> tuple[ObservedFailure, ...]:
    """Returns the findings of an invalid simulated run, after tracing its anomalies to their causes."""
    verdict = {"verdict": Verdict.INVALID.value, "anomalies": serialize_anomalies(results)}
    return findings_in(explained(verdict, simulated, history))


def findings_in(verdict: Mapping[str, Any]) -> tuple[ObservedFailure, ...]:
    """Returns a record for each symptom in the content of a verdict.json, with the text of its clearest anomaly.

    A search has many runs, so its journal leaves their causes to the run directories. Its failures name no system."""
    return tuple(
        ObservedFailure(
            msgspec.structs.replace(symptom.failure, system=""),
            symptom.text,
            symptom.group,
            returned=symptom.returned,
            errors=symptom.errors,
        )
        for symptom in flatten_groups(failure_groups(RunInfo(), decode_verdict(verdict)))
    )


def _count_effective_faults(history: History) -> Counter[str]:
    return Counter(each.kind for each in fault_events(history.nemesis) if each.confirms_injection)


def store_simulation(plan: Plan, folder: RunFolder, command: str | None = None) -> RunRecord:
    """Repeats a simulation that has run in memory as a stored run. Raises StoreError.

    The run records `command`, or else the one that has its options."""
    plan = plan.with_request(command=command or run_command(plan.experiment), runs_to_end=True)
    record = execute_run(plan, folder, quiet_display(Progress()))
    if record.folder is None:
        raise StoreError(record.content["not_kept"])
    return record
