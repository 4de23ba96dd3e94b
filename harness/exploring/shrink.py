"""Shrinking: from a simulated run that fails to the smallest one that fails in the same way.

First the run is written down as a script: the faults that took effect, with what they hit, and the operations. Played
with the same seed, the script must fail in the same way. Then parts are removed as long as it still does: whatever
comes after the failure, faults and operations (ddmin), nodes, and time; and again, until nothing more can go.

A run that is played from a script differs slightly: faults that never took effect are missing with all their traces,
and operations end differently. If it therefore does not fail, a few other fates of messages and disks are tried (forks
of the streams `network` and `machine`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import combinations
from typing import TYPE_CHECKING, Any, Final

import msgspec

from raftstorm.checkers.history import decode
from raftstorm.checkers.verdict import Verdict, merge
from raftstorm.harness.batch.runner import Pool
from raftstorm.harness.client import Invocation
from raftstorm.harness.execution.in_memory import evidence_of, judge_simulated
from raftstorm.harness.exploring.ddmin import ddmin
from raftstorm.harness.exploring.trial import Outcome, Trial, first_findings
from raftstorm.harness.run.config.experiment import Experiment
from raftstorm.harness.run.config.plan import Plan, node_names
from raftstorm.harness.script import Script, ScriptedFault, script_from_history
from raftstorm.results.failure import Failure

if TYPE_CHECKING:
    from raftstorm.harness.simulation.simulate import Simulated

NS: Final = 1_000_000_000
FATES: Final = 24
"""How many other fates are tried if a script does not fail by itself."""
NODE_FATES: Final = 3
"""The same for fewer nodes, where all elections are different."""
FEWEST_NODES: Final = 3
MARGIN_S: Final = 0.5
"""After the failure."""
LEAST_S: Final = 1.0
"""Of a main phase."""
SHARES: Final = (0.25, 0.5, 0.75)
ROUNDS: Final = 3
FATEFUL: Final = ("network", "machine")


@dataclass(frozen=True)
class Scenario:
    """A script with its experiment."""

    experiment: Experiment
    script: Script

    def __str__(self) -> str:
        script, experiment = self.script, self.experiment
        counts = ((len(script.faults), "fault"), (len(script.operations), "operation"), (experiment.nodes, "node"))
        words = [f"{count} {word}{'' if count == 1 else 's'}" for count, word in counts]
        return ", ".join([*words, f"{experiment.time_limit:g} s"])

    @property
    def size(self) -> tuple[int, int, int, float]:
        return len(self.script.faults), len(self.script.operations), self.experiment.nodes, self.experiment.time_limit

    def with_faults(self, faults: Iterable[ScriptedFault]) -> Scenario:
        return replace(self, script=replace(self.script, faults=tuple(faults)))

    def with_operations(self, operations: Iterable[Invocation]) -> Scenario:
        return replace(self, script=replace(self.script, operations=tuple(operations)))

    def with_fate(self, fork: str) -> Scenario:
        experiment = msgspec.structs.replace(self.experiment, fork=(*self.experiment.fork, fork))
        return replace(self, experiment=experiment)


@dataclass(frozen=True)
class FailingRun:
    """A run that fails, completely simulated. `after_s`: when it failed, since its main phase began, if that is known:
    a finding of the simulator ends a run. `begins_s`: the start of its main phase, in run time."""

    story: Scenario
    failures: frozenset[Failure]
    begins_s: float
    after_s: float | None


def capture_failing_run(plan: Plan) -> FailingRun | None:
    """Simulates it; None if it does not fail. Raises BadInput for faults that a script cannot describe."""
    from raftstorm.harness.simulation.simulate import simulate  # the node's code, which other commands do not need

    simulated = simulate(plan)
    history = decode(b"".join(simulated.history))
    results = judge_simulated(simulated, history)
    if merge(result.verdict for result in results) is not Verdict.INVALID:
        return None
    begins_ns, ends_ns = _main_phase(simulated)
    script = script_from_history(history, begins_ns=begins_ns, ends_ns=ends_ns, operations=True)
    scripted = msgspec.structs.replace(simulated.experiment, schedule=None, nemesis=script.kinds, swarm=False)
    return FailingRun(
        story=Scenario(scripted, script),
        failures=frozenset(found.failure for found in first_findings(results, evidence_of(simulated, history))),
        begins_s=begins_ns / NS,
        after_s=(simulated.end - begins_ns) / NS if _was_stopped(simulated) else None,
    )


def _main_phase(simulated: Simulated) -> tuple[int, int]:
    """A run that ended before its main phase has none, and no faults either."""
    phase = next((phase for phase in simulated.phases if phase["name"] == "main"), None)
    return (phase["begin"], phase["end"]) if phase else (simulated.end, simulated.end)


def _was_stopped(simulated: Simulated) -> bool:
    return any(finding.kind == "safety" for finding in simulated.findings)


@dataclass
class Shrinker:
    """`failures`: one of them must remain. `stops`: whether to stop and return the smallest so far. `tick` gets the
    current attempt, and the smallest so far."""

    pool: Pool
    failures: frozenset[Failure]
    stops: Callable[[], bool] = lambda: False
    tick: Callable[[str, Scenario | None], object] = lambda phase, story: None
    runs: int = 0
    virtual_s: float = 0.0
    _needs_nodes: bool = field(default=False, init=False)
    """It did not fail on fewer nodes. That takes many runs, which are not repeated for a few operations less."""
    _phase: str = field(default="", init=False)
    _smallest: Scenario | None = field(default=None, init=False)

    def reproduce(self, run: FailingRun) -> Scenario | None:
        """The first that fails: the story as it is, or with another fate. None if none of them does."""
        self._phase = "reproducing"
        stories = [run.story, *_with_fates(run.story, FATES, (0.0, run.begins_s))]
        failing = self._first_failing(stories)
        return None if failing is None else stories[failing]

    def shrink(self, story: Scenario, after_s: float | None = None) -> Scenario:
        """`story` fails."""
        if after_s is not None:
            story = self._first_of("time", story, [truncate(story, after_s + MARGIN_S)])
        for _ in range(ROUNDS):
            before = story.size
            story = self._smaller(story)
            if story.size == before or self.stops():
                break
        return story

    def _smaller(self, story: Scenario) -> Scenario:
        story = self._some_faults(self._shorter(story))
        story = self._some_operations(self._shorter(story))
        if not self._needs_nodes:
            fewer = self._first_of("nodes", story, list(_fewer_nodes(story)))
            self._needs_nodes = fewer is story
            story = fewer
        return self._shorter(story)

    def _some_faults(self, story: Scenario) -> Scenario:
        self._begin("faults", story)
        return story.with_faults(ddmin(story.script.faults, self._among(story.with_faults)))

    def _some_operations(self, story: Scenario) -> Scenario:
        """At least one operation remains: without any, the workloads would generate their own."""
        self._begin("operations", story)
        return story.with_operations(ddmin(story.script.operations, self._among(story.with_operations), empty=False))

    def _shorter(self, story: Scenario) -> Scenario:
        """Up to its last event, or up to a fraction of that."""
        while True:
            shorter = self._first_of("time", story, [*_shorter(story)])
            if shorter is story:
                return story
            story = shorter

    def _first_of(self, phase: str, story: Scenario, candidates: Sequence[Scenario]) -> Scenario:
        """The first that fails; `story` if none does."""
        self._begin(phase, story)
        failing = self._first_failing(candidates)
        return story if failing is None else candidates[failing]

    def _among(self, make: Callable[[Sequence[Any]], Scenario]) -> Callable[[Sequence[Sequence[Any]]], int | None]:
        return lambda candidates: self._first_failing([make(candidate) for candidate in candidates])

    def _begin(self, phase: str, story: Scenario) -> None:
        self._phase, self._smallest = phase, story

    def _first_failing(self, stories: Sequence[Scenario]) -> int | None:
        """Nothing counts as failing once the user has stopped the search. The answer does not depend on how many are
        tried in parallel: all those before the first one are awaited."""
        failing: list[int] = []
        waiting = iter(enumerate(stories))

        def next_trial() -> Trial | None:
            if failing or self.stops():
                return None
            number, story = next(waiting, (0, None))
            return None if story is None else Trial(story.experiment, number, script=story.script)

        for trial, outcome in self.pool.run(next_trial, lambda: self.tick(self._phase, self._smallest)):
            self.runs += 1
            self.virtual_s += outcome.virtual_s
            if self.fails(outcome):
                failing.append(trial.number)
        if failing:
            self._smallest = stories[min(failing)]
        return min(failing, default=None)

    def fails(self, outcome: Outcome) -> bool:
        """Whether it fails in the same way."""
        return any(found.failure.may_be(failure) for found in outcome.findings for failure in self.failures)


def _with_fates(story: Scenario, count: int, at_s: Sequence[float]) -> Iterator[Scenario]:
    for salt in range(1, count + 1):
        at = f"{at_s[salt % len(at_s)]:.6f}".rstrip("0").rstrip(".")
        yield story.with_fate(f"{at}:{salt}:{'+'.join(FATEFUL)}")


def truncate(story: Scenario, limit_s: float) -> Scenario:
    """Only what begins before the limit; what lasts longer ends there. Returns the story itself if no operation would
    be left: without any, the workloads would generate their own."""
    limit_s = max(LEAST_S, round(limit_s, 3))
    faults = tuple(
        replace(fault, until_s=min(fault.until_s, limit_s)) for fault in story.script.faults if fault.at_s < limit_s
    )
    operations = tuple(operation for operation in story.script.operations if operation.time < limit_s * NS)
    if limit_s >= story.experiment.time_limit or not operations:
        return story
    return Scenario(msgspec.structs.replace(story.experiment, time_limit=limit_s), Script(faults, operations))


def _shorter(story: Scenario) -> Iterator[Scenario]:
    limit_s = story.experiment.time_limit
    ends = [fault.until_s for fault in story.script.faults] + [
        operation.time / NS for operation in story.script.operations
    ]
    wanted = [share * limit_s for share in SHARES] + [max(ends, default=0.0) + MARGIN_S]
    for shorter_s in sorted(wanted):
        candidate = truncate(story, shorter_s)
        if candidate.experiment.time_limit <= 0.95 * limit_s:
            yield candidate


def _fewer_nodes(story: Scenario) -> Iterator[Scenario]:
    """Groups of three nodes, with a few fates each; first those to which most happens."""
    names = node_names(story.experiment)
    if len(names) <= FEWEST_NODES:
        return
    touched = [sum(repr(name) in repr(fault.exact) for fault in story.script.faults) for name in names]
    subsets = sorted(
        combinations(range(len(names)), FEWEST_NODES), key=lambda subset: -sum(touched[place] for place in subset)
    )
    for subset in subsets:
        fewer = restrict_to_nodes(story, [names[place] for place in subset])
        yield from (fewer, *_with_fates(fewer, NODE_FATES - 1, (0.0,)))


def restrict_to_nodes(story: Scenario, kept: Sequence[str]) -> Scenario:
    """The same on these nodes only, which get the first names. Faults hit those of their targets that remain. Processes
    keep talking to the same node, and those of removed nodes talk to the first one."""
    experiment = story.experiment
    new_names = {name: f"n{number}" for number, name in enumerate(kept, start=1)}
    faults = [
        replace(fault, exact=exact)
        for fault in story.script.faults
        if (exact := _exact_on(fault.exact or {}, new_names)) is not None
    ]
    fewer = msgspec.structs.replace(experiment, nodes=len(kept))
    processes = _Processes(experiment, fewer, [node_names(experiment).index(name) for name in kept])
    operations = [
        msgspec.structs.replace(operation, process=processes.new(int(operation.process)))
        for operation in story.script.operations
    ]
    return Scenario(fewer, Script(tuple(faults), tuple(operations)))


@dataclass(frozen=True)
class _Processes:
    """Processes belong to node p mod n, and so does a process's replacement."""

    before: Experiment
    after: Experiment
    kept: Sequence[int]
    """The positions of the remaining nodes."""

    def new(self, process: int) -> int:
        workloads = len(self.before.workload)
        process %= self.before.processes * workloads
        lap, place = divmod(process, self.before.nodes)
        new_place = self.kept.index(place) if place in self.kept else 0
        count = self.after.processes * workloads
        return (lap * self.after.nodes + new_place) % count


def _exact_on(exact: Mapping[str, Any], names: Mapping[str, str]) -> Mapping[str, Any] | None:
    """The details of a fault on fewer nodes; None if it has no targets left."""
    left = dict(exact)
    if "nodes" in exact:
        left["nodes"] = [names[node] for node in exact["nodes"] if node in names]
    if "groups" in exact:
        groups = [[names[node] for node in group if node in names] for group in exact["groups"]]
        left["groups"] = [group for group in groups if group]
    if "links" in exact:
        left["links"] = [
            [names[node] for node in link] for link in exact["links"] if all(node in names for node in link)
        ]
    empty = any(name in left and not left[name] for name in ("nodes", "links")) or len(left.get("groups", (0, 0))) < 2
    return None if empty else left
