"""Reduces a failing simulated run to the smallest one that fails in the same way.

The run is first converted to a script of its operations and faults. Then time, faults, trigger steps,
node settings, operations and nodes are removed in rounds, for as long as the failure remains.

The script nearly always repeats the original event for event. If it does not fail, it is retried with different network
and disk timings (forks of the `network` and `machine` streams).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence, Set
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from hashlib import blake2b
from itertools import combinations, takewhile
from typing import TYPE_CHECKING, Final, TypeVar

import msgspec

from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.history import History, decode
from raftstorm.checkers.shrinking import minimize
from raftstorm.checkers.units import NS
from raftstorm.harness import plugins
from raftstorm.harness.batch.executors import Executor
from raftstorm.harness.batch.pool import Pool
from raftstorm.harness.batch.progress import BatchProgress
from raftstorm.harness.batch.simulation_task import FINAL_READS, outcome_of_dead_worker
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.fault_arguments import STEPS
from raftstorm.harness.nemesis.trigger import is_triggered, simpler_steps
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.options.plan import Plan, node_names
from raftstorm.harness.plugins.workload import owner
from raftstorm.harness.run.finished_run import finished_run
from raftstorm.harness.run.in_memory_check import brief_verdict, check_simulated
from raftstorm.harness.schedules import Script
from raftstorm.harness.schedules.from_history import exact_script
from raftstorm.harness.schedules.passes import with_details
from raftstorm.harness.shrink.first_failure import SIMULATION
from raftstorm.harness.shrink.simulated.candidate import Candidate, CandidateOutcome, Goal, worthwhile_prefix
from raftstorm.harness.shrink.simulated.scripted_run import ScriptedRun, restrict_to_nodes, skip_start, truncate
from raftstorm.results.analysis.failure_signature import Failure, ObservedFailure
from raftstorm.results.analysis.likeness import (
    is_same,
)
from raftstorm.results.bugs.finished_run import FinishedRun, Outcome
from raftstorm.results.bugs.totals import SearchTotals

if TYPE_CHECKING:
    from raftstorm.harness.simulation.simulate import Simulated

T = TypeVar("T")

TIMING_ATTEMPTS: Final = 24
"""The number of alternative timings to try if the script does not reproduce the failure."""
ATTEMPTS_PER_SUBSET: Final = 3
"""The number of timings to try per subset of nodes, since removing nodes changes every election."""
MIN_NODES: Final = 3
MARGIN_S: Final = 0.5
"""The time kept after the failure."""
TRUNCATION_FRACTIONS: Final = (0.25, 0.5, 0.75)
KEPT_ENDS_S: Final = (2.0, 4.0, 8.0)
"""The lengths to try when the start of a run is cut off."""
ATTEMPTS_PER_START: Final = 6
STRIDES: Final = (64, 16, 4, 2)
"""Thinning keeps one in this many operations, and at least `MIN_THINNED`."""
MIN_THINNED: Final = 8
ROUNDS: Final = 3
TIMING_STREAMS: Final = ("network", "machine")


@dataclass(frozen=True)
class FailingRun:
    """A failing run converted to a script."""

    scripted: ScriptedRun
    failures: frozenset[Failure]
    main_start_s: float
    failed_after_s: float | None
    """The time from the start of the main phase to the first violation of an invariant, if there was one."""
    goal: Goal = field(default_factory=Goal)
    """The subset of `failures` that candidates are checked for. Checking for all of them would take longer."""


def capture_failing_run(plan: Plan) -> FailingRun | None:
    """Simulates a plan and converts the failing run to a script.

    Returns None if the run is valid. Raises BadInput if it is inconclusive or cannot be scripted."""
    from raftstorm.harness.simulation.simulate import simulate  # must be imported after the node source is loaded

    simulated = simulate(plan)
    history = decode(b"".join(simulated.history))
    run = finished_run(brief_verdict(check_simulated(simulated, history), simulated, history))
    if run.outcome is not Outcome.INVALID:
        if reasons := run.reasons:
            raise BadInput(
                f"Only an invalid run can be shrunk, and this one is inconclusive: {reasons[0].rstrip('.')}."
            )
        return None
    begins_ns = _main_start(simulated)
    failures = {finding.failure for finding in run.failures}
    unexpected = {failure for failure in failures if not failure.pattern}
    failures = unexpected or failures
    rules = {failure.rule for failure in failures}
    violations_ns = [finding.time for finding in simulated.findings if finding.rule in rules]
    return FailingRun(
        scripted=to_scripted_run(simulated, history),
        failures=frozenset(failures),
        main_start_s=begins_ns / NS,
        failed_after_s=(min(violations_ns) - begins_ns) / NS if violations_ns else None,
        goal=_cheapest_goal(simulated, failures),
    )


def _cheapest_goal(simulated: Simulated, failures: Set[Failure]) -> Goal:
    """Selects the failures that are cheapest to detect.

    In order of preference: invariants violated by the end of the final reads, anomalies, and later violations."""
    reads_end_ns = next((phase["end"] for phase in simulated.phases if phase["name"] == FINAL_READS), simulated.end)
    rules_broken_early = {finding.rule for finding in simulated.findings if finding.time <= reads_end_ns}
    violations = frozenset(failure for failure in failures if failure.checker == SIMULATION)
    if any(failure.rule in rules_broken_early for failure in violations):
        return Goal(violations, early=True)
    if anomalies := frozenset(failure for failure in failures if failure.workload):
        return Goal(anomalies)
    if violations == failures:
        return Goal(violations)
    return Goal()  # check everything: the violations may only follow from another failure, such as a crash


def to_scripted_run(simulated: Simulated, history: History) -> ScriptedRun:
    """Returns the scripted run that repeats a simulated run."""
    experiment = simulated.experiment
    begins_ns = _main_start(simulated)
    script = exact_script(history, begins_ns=begins_ns, ends_ns=begins_ns + round(experiment.time_limit * NS))
    scripted = msgspec.structs.replace(experiment, schedule=None, nemesis=script.kinds, swarm=False, focus=())
    return ScriptedRun(scripted, script)


def _main_start(simulated: Simulated) -> int:
    """Returns the start of the main phase, or the end of a run that did not get that far."""
    return next((phase["begin"] for phase in simulated.phases if phase["name"] == "main"), simulated.end)


@dataclass
class Shrinker:
    """Searches for smaller scripted runs that still show at least one of `failures`."""

    runner: Pool[Candidate, FinishedRun]
    failures: frozenset[Failure]
    progress: BatchProgress = field(default_factory=BatchProgress)
    goal: Goal = field(default_factory=Goal)
    totals: SearchTotals = field(default_factory=SearchTotals)
    _cut_short: bool = field(default=False, init=False)
    _passed: set[bytes] = field(default_factory=set, init=False)
    """The fingerprints of the candidates that did not fail. Later rounds propose many of them again."""
    _failed_after_s: float | None = field(default=None, init=False)
    """When the smallest scripted run so far violates an invariant, if that is known."""
    _needs_nodes: bool = field(default=False, init=False)
    """True once removing nodes has failed. That takes many runs, so later rounds do not try again."""

    @property
    def caveat(self) -> str | None:
        """The reason why some candidates were not checked, if there is one."""
        if self.totals.errors:
            return self.totals.inconclusive_reason
        return "the search was interrupted or reached its time limit" if self._cut_short else None

    def reproduce(self, run: FailingRun) -> ScriptedRun | None:
        """Returns a variant of the scripted run that reproduces the failure, adjusting timings if necessary, or None if
        no variant fails."""
        self._show_progress("reproducing", run.scripted)
        candidates = [run.scripted, *_timing_variants(run.scripted, TIMING_ATTEMPTS, at_s=(0.0, run.main_start_s))]
        failing = self._first_failing(candidates)
        return None if failing is None else candidates[failing]

    def shrink(self, scripted: ScriptedRun, failed_after_s: float | None = None) -> ScriptedRun:
        """Minimizes a failing scripted run. If the search is stopped, the smallest one so far is returned."""
        short = scripted if failed_after_s is None else truncate(scripted, failed_after_s + MARGIN_S)
        # The final checks send their own requests, which could expose the bug in place of the script's.
        candidates = [short.without_final_checks()]
        if short is not scripted:
            candidates.append(short)
        scripted = self._try_candidates("reducing time", scripted, candidates)
        for _ in range(ROUNDS):
            before = scripted.size
            scripted = self._shrink_once(scripted)
            if scripted.size == before or self._cut_short:
                break
        return scripted

    def _try_candidates(self, phase: str, current: ScriptedRun, candidates: Sequence[ScriptedRun]) -> ScriptedRun:
        """Returns the first candidate that fails, or else `current` itself."""
        self._show_progress(phase, current)
        index = self._first_failing(candidates)
        return current if index is None else candidates[index]

    def _shrink_once(self, scripted: ScriptedRun) -> ScriptedRun:
        steps = (
            self._skip_start,
            self._thin_operations,
            self._shorten,
            self._remove_faults,
            self._shorten,
            self._skip_start,
            self._simplify_triggers,
            self._remove_settings,
            self._shorten,
            self._remove_operations,
        )
        for step in steps:
            scripted = step(scripted)
        if not self._needs_nodes:
            fewer = self._try_candidates("reducing nodes", scripted, list(_fewer_nodes(scripted)))
            self._needs_nodes = fewer is scripted
            scripted = fewer
        return self._shorten(scripted)

    def _skip_start(self, scripted: ScriptedRun) -> ScriptedRun:
        """Keeps only the last seconds, which makes every later candidate cheap."""
        return self._try_candidates("reducing time", scripted, [*_endings(scripted)])

    def _thin_operations(self, scripted: ScriptedRun) -> ScriptedRun:
        """Cuts the load, which takes most of the time to simulate. Many failures need no specific operations."""
        failing_workloads = {failure.workload for failure in self.goal.failures if failure.workload}
        scripted = self._try_candidates("reducing operations", scripted, [*_operations_of(failing_workloads, scripted)])
        return self._try_candidates("reducing operations", scripted, [*_thinned(scripted)])

    def _remove_faults(self, scripted: ScriptedRun) -> ScriptedRun:
        self._show_progress("reducing faults", scripted)
        return self._minimize(scripted.script.faults, scripted.with_faults)

    def _simplify_triggers(self, scripted: ScriptedRun) -> ScriptedRun:
        for position in range(len(scripted.script.faults)):
            while candidates := list(_simpler_triggers(scripted, position)):
                simpler = self._try_candidates("reducing trigger steps", scripted, candidates)
                if simpler is scripted:  # no candidate failed
                    break
                scripted = simpler
        return scripted

    def _remove_settings(self, scripted: ScriptedRun) -> ScriptedRun:
        if not scripted.experiment.node_settings:
            return scripted
        self._show_progress("reducing node settings", scripted)
        return self._minimize(scripted.experiment.node_settings, scripted.with_settings)

    def _remove_operations(self, scripted: ScriptedRun) -> ScriptedRun:
        """Removes as many client operations as possible.

        At least one is kept, because workloads generate their own operations for an empty script."""
        self._show_progress("reducing operations", scripted)
        return self._minimize(scripted.script.operations, scripted.with_operations, empty=False)

    def _shorten(self, scripted: ScriptedRun) -> ScriptedRun:
        while True:
            shorter = self._try_candidates("reducing time", scripted, [*_truncations(scripted, self._failed_after_s)])
            if shorter is scripted:
                return scripted
            scripted = shorter

    def _minimize(
        self, items: Sequence[T], make: Callable[[Sequence[T]], ScriptedRun], *, empty: bool = True
    ) -> ScriptedRun:
        """Returns the run that `make` builds from the fewest `items` that fail. With `empty`, that may be none."""

        def first_failing(smallest: list[T], candidates: Iterable[list[T]]) -> int | None:
            return self._first_failing(map(make, candidates), make(smallest))

        return make(minimize(items, first_failing, empty=empty))

    def _show_progress(self, phase: str, scripted: ScriptedRun) -> None:
        self.progress.begin(phase)
        self.progress.status = lambda: [f"{plural(self.totals.runs, 'run')}, smallest so far: {scripted.size}"]

    def _first_failing(self, scripted_runs: Iterable[ScriptedRun], base: ScriptedRun | None = None) -> int | None:
        """Simulates scripted runs in parallel, and returns the index of the first that fails.

        After a failure, it starts no more but waits for the running ones, so the result does not depend on --jobs."""
        failing: dict[int, tuple[Candidate, FinishedRun]] = {}
        until_failure = takewhile(lambda _: not failing, scripted_runs)
        for candidate, outcome in self.runner.run(self._untried(until_failure, base), self.progress.refresh):
            self.totals.add(outcome)
            if any(self.is_original(finding) for finding in outcome.unexpected):
                failing[candidate.number] = candidate, outcome
            elif outcome.error is None:
                self._passed.add(_fingerprint(candidate.experiment, candidate.script))
        if not failing:
            return None
        candidate, outcome = failing[min(failing)]
        assert candidate.script is not None
        self._failed_after_s = outcome.failed_after_s if isinstance(outcome, CandidateOutcome) else None
        self._show_progress(self.progress.phase, ScriptedRun(candidate.experiment, candidate.script))
        return candidate.number

    def _untried(self, scripted_runs: Iterable[ScriptedRun], base: ScriptedRun | None) -> Iterator[Candidate]:
        """Yields a candidate for each scripted run that has not passed before. Its number is that run's index."""
        for index, scripted in enumerate(scripted_runs):
            if _fingerprint(scripted.experiment, scripted.script) in self._passed:
                continue
            if self.progress.should_stop():
                self._cut_short = True
                return
            prefix = None  # the start that it has in common with `base` need not be simulated again
            if base is not None and base.experiment == scripted.experiment:
                prefix = worthwhile_prefix(base.script, scripted.script)
            yield Candidate(scripted.experiment, index, scripted.script, goal=self.goal, shared=prefix)

    def is_original(self, finding: ObservedFailure) -> bool:
        """Returns True if a finding is one of the symptoms of the original run.

        An unexpected crash must not turn into an expected one, although both have the same name."""
        seen = finding.failure
        return any(is_same(seen, each) and seen.pattern == each.pattern for each in self.failures)


def _fingerprint(experiment: Experiment, script: Script | None) -> bytes:
    return blake2b(repr((experiment, script)).encode(), digest_size=16).digest()


def _timing_variants(scripted: ScriptedRun, count: int, at_s: Sequence[float]) -> Iterator[ScriptedRun]:
    """Yields `count` copies whose network and disk timings are reseeded (--fork), at each of these times in turn."""
    for salt in range(1, count + 1):
        at = f"{at_s[salt % len(at_s)]:.6f}".rstrip("0").rstrip(".")
        yield scripted.with_fork(f"{at}:{salt}:{'+'.join(TIMING_STREAMS)}")


def _simpler_triggers(scripted: ScriptedRun, position: int) -> Iterator[ScriptedRun]:
    fault = scripted.script.faults[position]
    if fault.exact is not None and is_triggered(plugins.load("fault", fault.kind)):
        for steps in simpler_steps(fault.exact[STEPS]):
            yield replace(scripted, script=with_details(scripted.script, {fault.id: {STEPS: steps}}))


def _endings(scripted: ScriptedRun) -> Iterator[ScriptedRun]:
    """Yields ever longer ends of a scripted run. Each gets several timings, since another node may be elected in it."""
    limit_s = scripted.experiment.time_limit
    for kept_s in takewhile(lambda kept_s: kept_s <= 0.75 * limit_s, KEPT_ENDS_S):
        ending = skip_start(scripted, round(limit_s - kept_s, 3))
        if ending.script.operations:
            yield from (ending, *_timing_variants(ending, ATTEMPTS_PER_START - 1, at_s=(0.0,)))


def _operations_of(workloads: Set[str], scripted: ScriptedRun) -> Iterator[ScriptedRun]:
    """Yields the scripted run with only the operations of each of these workloads."""
    loaded = [plugins.load("workload", name) for name in scripted.experiment.workload]
    for number, workload in enumerate(loaded):
        if workload.name in workloads:
            own = [operation for operation in scripted.script.operations if owner(loaded, operation) == number]
            if 0 < len(own) < len(scripted.script.operations):
                yield scripted.with_operations(own)


def _thinned(scripted: ScriptedRun) -> Iterator[ScriptedRun]:
    operations = scripted.script.operations
    for stride in STRIDES:
        if len(operations) >= MIN_THINNED * stride:
            yield scripted.with_operations(operations[::stride])


def _truncations(scripted: ScriptedRun, failed_after_s: float | None) -> Iterator[ScriptedRun]:
    """Yields the scripted run with earlier ends, the shortest first. Each saves at least 5 % of its length."""
    limit_s = scripted.experiment.time_limit
    ends_s = [span.until_s for span in scripted.script.spans]
    ends_s += [operation.time / NS for operation in scripted.script.operations]
    limits_s = [share * limit_s for share in TRUNCATION_FRACTIONS] + [max(ends_s, default=0.0) + MARGIN_S]
    if failed_after_s is not None:
        limits_s.append(failed_after_s + MARGIN_S)
    for shorter_s in sorted(limits_s):
        candidate = truncate(scripted, shorter_s)
        if candidate.experiment.time_limit <= 0.95 * limit_s:
            yield candidate


def _fewer_nodes(scripted: ScriptedRun) -> Iterator[ScriptedRun]:
    """Yields the scripted run on each subset of three nodes, starting with the nodes that the most faults target."""
    names = node_names(scripted.experiment)
    if len(names) <= MIN_NODES:
        return
    # Each kind of fault lists its targets under other keys, so look for the quoted name in the text of its details.
    faults_on = {name: sum(repr(name) in repr(fault.exact) for fault in scripted.script.faults) for name in names}
    for subset in sorted(combinations(names, MIN_NODES), key=lambda subset: -sum(faults_on[name] for name in subset)):
        fewer = restrict_to_nodes(scripted, subset)
        yield from (fewer, *_timing_variants(fewer, ATTEMPTS_PER_SUBSET - 1, at_s=(0.0,)))


def run_candidate(candidate: Candidate) -> FinishedRun:
    """Raises BadInput if the node cannot be simulated; other errors go in the outcome."""
    # The simulator must be imported after the node source is loaded.
    from raftstorm.harness.shrink.simulated.candidate_simulation import CandidateSimulation, decide
    from raftstorm.harness.shrink.simulated.checkpoint import resume

    return decide(candidate, CandidateSimulation) if candidate.shared is None else resume(candidate)


@contextmanager
def candidate_runner(executor: Executor) -> Iterator[Pool[Candidate, FinishedRun]]:
    """Provides a batch runner for candidates, and ends this process's checkpoint afterwards."""
    from raftstorm.harness.shrink.simulated.checkpoint import discard

    try:
        yield Pool(executor, run_candidate, outcome_of_dead_worker)
    finally:
        discard()  # those of other processes end with them
