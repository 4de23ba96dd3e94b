"""Reduces a failing simulated run to the smallest one that fails in the same way.

The run is first converted to a script of its operations and faults. Then time, faults, trigger steps,
node settings, operations and nodes are removed in rounds, for as long as the failure remains.

The script nearly always repeats the original event for event. If it does not fail, it is retried with different network
and disk timings (forks of the `network` and `machine` streams).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import combinations, takewhile
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from raftstorm.checkers.history import History, decode
from raftstorm.checkers.verdict import Verdict, merge
from raftstorm.harness.batch.progress import BatchProgress
from raftstorm.harness.client import Invocation
from raftstorm.harness.errors import BadInput
from raftstorm.harness.execution.in_memory_check import check_simulated, evidence_of
from raftstorm.harness.exploring.ddmin import ddmin
from raftstorm.harness.exploring.explorer import SearchTotals
from raftstorm.harness.exploring.trial import Finding, Trial, TrialRunner, first_findings, unknown_reasons
from raftstorm.harness.nemesis.fault_arguments import STEPS
from raftstorm.harness.nemesis.trigger import restrict_steps, simpler_steps
from raftstorm.harness.run.config.experiment import Experiment
from raftstorm.harness.run.config.plan import Plan, node_names
from raftstorm.harness.script import Script, ScriptedFault
from raftstorm.harness.script.from_history import exact_script
from raftstorm.results.failure_signature import Failure
from raftstorm.results.plural import plural

if TYPE_CHECKING:
    from raftstorm.harness.simulation.simulate import Simulated

NS: Final = 1_000_000_000
TIMING_ATTEMPTS: Final = 24
"""The number of alternative timings to try if the script does not reproduce the failure."""
ATTEMPTS_PER_SUBSET: Final = 3
"""The number of timings to try per subset of nodes, since removing nodes changes every election."""
MIN_NODES: Final = 3
MARGIN_S: Final = 0.5
"""The time kept after the failure."""
MIN_DURATION_S: Final = 1.0
TRUNCATION_FRACTIONS: Final = (0.25, 0.5, 0.75)
ROUNDS: Final = 3
TIMING_STREAMS: Final = ("network", "machine")


class ScenarioSize(NamedTuple):
    faults: int
    operations: int
    nodes: int
    time_limit_s: float

    def __str__(self) -> str:
        counts = map(plural, (self.faults, self.operations, self.nodes), ("fault", "operation", "node"))
        return f"{', '.join(counts)}, {self.time_limit_s:g} s"


@dataclass(frozen=True)
class Scenario:
    """A candidate for shrinking: a script of faults and operations, with the experiment that runs it."""

    experiment: Experiment
    script: Script

    @property
    def size(self) -> ScenarioSize:
        script, experiment = self.script, self.experiment
        return ScenarioSize(len(script.faults), len(script.operations), experiment.nodes, experiment.time_limit)

    def with_faults(self, faults: Iterable[ScriptedFault]) -> Scenario:
        return replace(self, script=replace(self.script, faults=tuple(faults)))

    def with_operations(self, operations: Iterable[Invocation]) -> Scenario:
        return replace(self, script=replace(self.script, operations=tuple(operations)))

    def with_settings(self, settings: Iterable[str]) -> Scenario:
        return replace(self, experiment=msgspec.structs.replace(self.experiment, node_settings=tuple(settings)))

    def without_final_checks(self) -> Scenario:
        return replace(self, experiment=msgspec.structs.replace(self.experiment, final_restart=False))

    def with_fork(self, fork: str) -> Scenario:
        experiment = msgspec.structs.replace(self.experiment, fork=(*self.experiment.fork, fork))
        return replace(self, experiment=experiment)


@dataclass(frozen=True)
class FailingRun:
    """A failing run converted to a script.

    `failed_after_s` counts from the start of the main phase. It is only known if an invariant violation ended the run.
    """

    scenario: Scenario
    failures: frozenset[Failure]
    main_start_s: float
    failed_after_s: float | None


def capture_failing_run(plan: Plan) -> FailingRun | None:
    """Simulates a plan and converts the failing run to a script.

    Returns None if the run is valid. Raises BadInput if it is inconclusive or cannot be scripted."""
    from raftstorm.harness.simulation.simulate import simulate  # must be imported after the node source is loaded

    simulated = simulate(plan)
    history = decode(b"".join(simulated.history))
    results = check_simulated(simulated, history)
    if merge(result.verdict for result in results) is not Verdict.INVALID:
        if reasons := unknown_reasons(results):
            raise BadInput(
                f"Only an invalid run can be shrunk, and this one is inconclusive: {reasons[0].rstrip('.')}."
            )
        return None
    begins_ns = _main_start(simulated)
    return FailingRun(
        scenario=to_scenario(simulated, history),
        failures=frozenset(finding.failure for finding in first_findings(results, evidence_of(simulated, history))),
        main_start_s=begins_ns / NS,
        failed_after_s=(simulated.end - begins_ns) / NS if _was_stopped(simulated) else None,
    )


def to_scenario(simulated: Simulated, history: History) -> Scenario:
    """Returns the scenario that repeats a simulated run."""
    experiment, begins_ns = simulated.experiment, _main_start(simulated)
    script = exact_script(history, begins_ns=begins_ns, ends_ns=begins_ns + round(experiment.time_limit * NS))
    return Scenario(msgspec.structs.replace(experiment, schedule=None, nemesis=script.kinds, swarm=False), script)


def _main_start(simulated: Simulated) -> int:
    """Returns the start of the main phase, or the end of a run that did not get that far."""
    return next((phase["begin"] for phase in simulated.phases if phase["name"] == "main"), simulated.end)


def _was_stopped(simulated: Simulated) -> bool:
    return any(finding.kind == "safety" for finding in simulated.findings)


@dataclass
class Shrinker:
    """Searches for smaller scenarios that still show at least one of `failures`."""

    runner: TrialRunner
    failures: frozenset[Failure]
    progress: BatchProgress = field(default_factory=BatchProgress)
    totals: SearchTotals = field(default_factory=SearchTotals)
    _cut_short: bool = field(default=False, init=False)
    _needs_nodes: bool = field(default=False, init=False)
    """True once removing nodes has failed. That takes many runs, so later rounds do not try again."""

    @property
    def caveat(self) -> str | None:
        """The reason why some candidates were not checked, if there is one."""
        if self.totals.errors:
            return self.totals.inconclusive_reason
        return "the search was interrupted or reached its time limit" if self._cut_short else None

    def reproduce(self, run: FailingRun) -> Scenario | None:
        """Returns a variant of the scenario that reproduces the failure, adjusting timings if necessary, or None if
        no variant fails."""
        self._begin("reproducing", run.scenario)
        candidates = [run.scenario, *_timing_variants(run.scenario, TIMING_ATTEMPTS, (0.0, run.main_start_s))]
        failing = self._first_failing(candidates)
        return None if failing is None else candidates[failing]

    def shrink(self, scenario: Scenario, failed_after_s: float | None = None) -> Scenario:
        """Minimizes a failing scenario. If the search is stopped, the smallest one so far is returned."""
        short = scenario if failed_after_s is None else truncate(scenario, failed_after_s + MARGIN_S)
        # The final checks send their own requests, which could expose the bug in place of the script's.
        candidates = [short.without_final_checks(), *([] if short is scenario else [short])]
        scenario = self._first_of("reducing time", scenario, candidates)
        for _ in range(ROUNDS):
            before = scenario.size
            scenario = self._shrink_once(scenario)
            if scenario.size == before or self._cut_short:
                break
        return scenario

    def _shrink_once(self, scenario: Scenario) -> Scenario:
        scenario = self._remove_faults(self._shorten(scenario))
        scenario = self._remove_settings(self._simplify_triggers(scenario))
        scenario = self._remove_operations(self._shorten(scenario))
        if not self._needs_nodes:
            fewer = self._first_of("reducing nodes", scenario, list(_fewer_nodes(scenario)))
            self._needs_nodes = fewer is scenario
            scenario = fewer
        return self._shorten(scenario)

    def _remove_faults(self, scenario: Scenario) -> Scenario:
        self._begin("reducing faults", scenario)
        return scenario.with_faults(ddmin(scenario.script.faults, self._ddmin_test(scenario.with_faults)))

    def _simplify_triggers(self, scenario: Scenario) -> Scenario:
        for position in range(len(scenario.script.faults)):
            while candidates := [*_simpler_triggers(scenario, position)]:
                simpler = self._first_of("reducing trigger steps", scenario, candidates)
                if simpler is scenario:
                    break
                scenario = simpler
        return scenario

    def _remove_settings(self, scenario: Scenario) -> Scenario:
        if not scenario.experiment.node_settings:
            return scenario
        self._begin("reducing node settings", scenario)
        return scenario.with_settings(
            ddmin(scenario.experiment.node_settings, self._ddmin_test(scenario.with_settings))
        )

    def _remove_operations(self, scenario: Scenario) -> Scenario:
        """Removes as many client operations as possible.

        At least one is kept, because workloads generate their own operations for an empty script."""
        self._begin("reducing operations", scenario)
        return scenario.with_operations(
            ddmin(scenario.script.operations, self._ddmin_test(scenario.with_operations), empty=False)
        )

    def _shorten(self, scenario: Scenario) -> Scenario:
        while True:
            shorter = self._first_of("reducing time", scenario, [*_truncations(scenario)])
            if shorter is scenario:
                return scenario
            scenario = shorter

    def _first_of(self, phase: str, scenario: Scenario, candidates: Sequence[Scenario]) -> Scenario:
        """Returns the first candidate that fails, or else the current scenario."""
        self._begin(phase, scenario)
        failing = self._first_failing(candidates)
        return scenario if failing is None else candidates[failing]

    def _ddmin_test(self, make: Callable[[Sequence[Any]], Scenario]) -> Callable[[Sequence[Sequence[Any]]], int | None]:
        return lambda candidates: self._first_failing([make(candidate) for candidate in candidates])

    def _begin(self, phase: str, scenario: Scenario) -> None:
        self.progress.begin(phase)
        self.progress.status = lambda: [f"{self.totals.runs} runs, smallest so far: {scenario.size}"]

    def _first_failing(self, candidates: Sequence[Scenario]) -> int | None:
        """Returns the index of the first failing candidate.

        It waits for all earlier candidates, so the result does not depend on --jobs."""
        failing: list[int] = []
        finished = 0
        trials = (Trial(scenario.experiment, index, scenario.script) for index, scenario in enumerate(candidates))
        needed = takewhile(lambda _: not failing and not self.progress.should_stop(), trials)
        for trial, outcome in self.runner.run(needed, self.progress.refresh):
            self.totals.add(outcome)
            finished += 1
            if any(map(self.is_original, outcome.findings)):
                failing.append(trial.number)
        if failing:
            self._begin(self.progress.phase, candidates[min(failing)])
        self._cut_short |= not failing and finished < len(candidates)
        return min(failing, default=None)

    def is_original(self, finding: Finding) -> bool:
        """Returns True if a finding is one of the symptoms of the original run."""
        return any(map(finding.failure.may_be, self.failures))


def _timing_variants(scenario: Scenario, count: int, at_s: Sequence[float]) -> Iterator[Scenario]:
    for salt in range(1, count + 1):
        at = f"{at_s[salt % len(at_s)]:.6f}".rstrip("0").rstrip(".")
        yield scenario.with_fork(f"{at}:{salt}:{'+'.join(TIMING_STREAMS)}")


def _simpler_triggers(scenario: Scenario, position: int) -> Iterator[Scenario]:
    faults = scenario.script.faults
    fault = faults[position]
    if fault.kind == "trigger" and fault.exact is not None:
        for steps in simpler_steps(fault.exact[STEPS]):
            simpler = replace(fault, exact={STEPS: steps})
            yield scenario.with_faults((*faults[:position], simpler, *faults[position + 1 :]))


def truncate(scenario: Scenario, limit_s: float) -> Scenario:
    """Cuts a scenario off at `limit_s`. It is returned unchanged if no operation would remain."""
    limit_s = max(MIN_DURATION_S, round(limit_s, 3))
    faults = tuple(
        replace(fault, until_s=min(fault.until_s, limit_s)) for fault in scenario.script.faults if fault.at_s < limit_s
    )
    operations = tuple(operation for operation in scenario.script.operations if operation.time < limit_s * NS)
    if limit_s >= scenario.experiment.time_limit or not operations:
        return scenario
    return Scenario(msgspec.structs.replace(scenario.experiment, time_limit=limit_s), Script(faults, operations))


def _truncations(scenario: Scenario) -> Iterator[Scenario]:
    limit_s = scenario.experiment.time_limit
    ends = [fault.until_s for fault in scenario.script.faults] + [
        operation.time / NS for operation in scenario.script.operations
    ]
    limits_s = [share * limit_s for share in TRUNCATION_FRACTIONS] + [max(ends, default=0.0) + MARGIN_S]
    for shorter_s in sorted(limits_s):
        candidate = truncate(scenario, shorter_s)
        if candidate.experiment.time_limit <= 0.95 * limit_s:
            yield candidate


def _fewer_nodes(scenario: Scenario) -> Iterator[Scenario]:
    """Yields the scenario on each subset of three nodes, starting with the nodes that the most faults target."""
    names = node_names(scenario.experiment)
    if len(names) <= MIN_NODES:
        return
    touched = [sum(repr(name) in repr(fault.exact) for fault in scenario.script.faults) for name in names]
    subsets = sorted(
        combinations(range(len(names)), MIN_NODES), key=lambda subset: -sum(touched[position] for position in subset)
    )
    for subset in subsets:
        fewer = restrict_to_nodes(scenario, [names[position] for position in subset])
        yield from (fewer, *_timing_variants(fewer, ATTEMPTS_PER_SUBSET - 1, (0.0,)))


def restrict_to_nodes(scenario: Scenario, kept: Sequence[str]) -> Scenario:
    """Removes all nodes except `kept`, which are renumbered from n1.

    Faults keep their remaining targets. Clients of removed nodes move to the first node.
    """
    experiment = scenario.experiment
    new_names = {name: f"n{number}" for number, name in enumerate(kept, start=1)}
    faults = [
        replace(fault, exact=exact)
        for fault in scenario.script.faults
        if (exact := _restrict_targets(fault.exact or {}, new_names)) is not None
    ]
    fewer = msgspec.structs.replace(experiment, nodes=len(kept))
    processes = _ProcessMap(experiment, fewer, [node_names(experiment).index(name) for name in kept])
    operations = [
        msgspec.structs.replace(operation, process=processes.renumber(int(operation.process)))
        for operation in scenario.script.operations
    ]
    return Scenario(fewer, Script(tuple(faults), tuple(operations)))


@dataclass(frozen=True)
class _ProcessMap:
    """Renumbers client processes. Process p and its replacements use node p mod n."""

    before: Experiment
    after: Experiment
    kept: Sequence[int]
    """The positions of the remaining nodes."""

    def renumber(self, process: int) -> int:
        workloads = len(self.before.workload)
        process %= self.before.processes * workloads
        lap, position = divmod(process, self.before.nodes)
        new_position = self.kept.index(position) if position in self.kept else 0
        count = self.after.processes * workloads
        return (lap * self.after.nodes + new_position) % count


def _restrict_targets(exact: Mapping[str, Any], names: Mapping[str, str]) -> Mapping[str, Any] | None:
    """Maps a fault's targets to the remaining nodes. Returns None if none are left."""
    targets = dict(exact)
    if STEPS in exact:
        targets[STEPS] = restrict_steps(exact[STEPS], names)
    if "nodes" in exact:
        targets["nodes"] = [names[node] for node in exact["nodes"] if node in names]
    if "groups" in exact:
        groups = [[names[node] for node in group if node in names] for group in exact["groups"]]
        targets["groups"] = [group for group in groups if group]
    if "links" in exact:
        targets["links"] = [
            [names[node] for node in link] for link in exact["links"] if all(node in names for node in link)
        ]
    empty = (
        any(name in targets and not targets[name] for name in ("nodes", "links", STEPS))
        or len(targets.get("groups", (0, 0))) < 2
    )
    return None if empty else targets
