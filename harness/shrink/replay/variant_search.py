"""Answers whether a simulated failure is gone, after a replay that differs from the recording has not shown it.

Such a replay proves nothing: any change of timing gives another run, and most runs do not fail. So this simulates
*variants* of the recorded run, which have its settings and other random timing. They run on the new node, and on the
recorded one as a control. The control gives the failure's rate, and so the number of passes that luck cannot explain.

Only variants that could have failed count as passes, and those of a schedule or a short run may not (open_ended.py).
Such a run therefore has two series of variants: open-ended ones, which decide whether the failure is gone, and as many
that stay as recorded, which can only show that it remains.

The variants are numbered, and run in whole rounds. Repeating the command therefore gives the same answer.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import takewhile
from typing import Final

from msgspec.structs import replace

from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness import node_loader
from raftstorm.harness.batch.executors import Executor
from raftstorm.harness.batch.progress import BatchProgress
from raftstorm.harness.batch.simulation_task import ENDED_EARLY, SimulationTask, simulation_pool
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.world.random_streams import Fork
from raftstorm.results.analysis.failure_signature import FailureGroup
from raftstorm.results.analysis.likeness import is_same, may_be_same
from raftstorm.results.analysis.rates import RISK, Rate
from raftstorm.results.analysis.same_failure import restore_groups
from raftstorm.results.bugs.finished_run import FinishedRun
from raftstorm.results.bugs.fixes import Answer, FixEvidence, judge_fix, verdict_with

MAX_MINUTES: Final = 10
ROUND: Final = 4
"""A round has this many variants, or a quarter of those so far if that is more."""
MAX_UNCONTROLLED: Final = 100
"""Without a control, variants can only show that the failure remains. This many try to."""
MIN_FAILURES: Final = 4
"""The control runs until it has shown each failure this often."""
SIMULATED_RISK: Final = RISK / 10
"""Simulations are cheap, so a wrong "gone" can be much rarer than on real nodes."""
_TIMING: Final = ("network", "machine", "generator", "bit-flips")
VARIED_STREAMS: Final = (_TIMING, (*_TIMING, "nemesis"))
"""Variants take turns in keeping the recorded faults, and in drawing others of the same kinds."""


def variant(plan: Plan, number: int) -> Plan:
    """Returns a plan whose random streams are reseeded from the start, except those that choose the settings."""
    fork = Fork(0, number + 1, VARIED_STREAMS[number % len(VARIED_STREAMS)])
    if scenarios := plan.experiment.scenario:  # a violation ends the run, and would hide the next scenario's
        plan = plan.with_options(scenario=(scenarios[number % len(scenarios)],))
    plan = plan.with_options(fork=(*plan.experiment.fork, str(fork)))
    return plan.with_request(commands=None, same_seed=True)


@dataclass
class Variants:
    """The variants that one node has run."""

    plan: Plan
    outcomes: list[FinishedRun] = field(default_factory=list)

    def run(self, count: int, executor: Executor, progress: BatchProgress) -> None:
        numbers = range(len(self.outcomes), len(self.outcomes) + count)
        tasks = map(self._task, takewhile(lambda _: not progress.should_stop(), numbers))
        with node_loader.use_node_source(self.plan.experiment):
            self.outcomes += (outcome for _, outcome in simulation_pool(executor).run(tasks, progress.refresh))
        self.outcomes.sort(key=lambda outcome: outcome.number)

    def _task(self, number: int) -> SimulationTask:
        plan = variant(self.plan, number)
        return SimulationTask(plan.experiment, number, plan.script)

    def rate(self, failure: FailureGroup) -> Rate:
        failed = sum(any(is_same(failure, seen) for seen in outcome.groups) for outcome in self.outcomes)
        return Rate(failed, len(self.outcomes))

    def passes(self, failure: FailureGroup) -> int:
        """Counts the variants that ran to their end, and that the failure's checker has accepted.

        They need not be valid. A shrunk run, for example, has too few operations for that."""
        primary = failure.primary
        checker = f"{primary.workload}: {primary.checker}" if primary.workload else primary.checker
        complete = (
            each for each in self.outcomes if not (each.unexpected or each.error or ENDED_EARLY in each.reasons)
        )
        return sum(checker not in outcome.undecided for outcome in complete)

    @property
    def has_valid_variant(self) -> bool:
        return any(outcome.verdict is Verdict.VALID for outcome in self.outcomes)


@dataclass
class VariantSearch:
    """`changes` names what distinguishes the `new` node from the `control`. Without one, `obstacle` says why."""

    failures: Sequence[FailureGroup]
    new: Variants
    control: Variants | None
    changes: list[str]
    obstacle: str = ""
    is_futile: bool = False
    """True if the user has asked about another test of the same node. Its variants would say nothing about a fix."""
    as_recorded: Variants | None = None
    """The new node's variants with the recorded schedule and length, if `new` has others."""

    @property
    def _series_of_new_node(self) -> list[Variants]:
        return [self.new] if self.as_recorded is None else [self.as_recorded, self.new]

    @property
    def _outcomes_of_new_node(self) -> list[FinishedRun]:
        return [outcome for series in self._series_of_new_node for outcome in series.outcomes]

    def run(self, executor: Executor, progress: BatchProgress) -> None:
        progress.status = lambda: [f"{plural(len(self._outcomes_of_new_node), 'variant')} on the new node"]
        while not progress.should_stop():
            size = max(ROUND, len(self.new.outcomes) // 4)
            open_failures = [each for each in self.failures if not self._is_hopeless(each)]
            missing = max(map(self._missing_passes, open_failures), default=0)
            if not missing:
                return
            for series in self._series_of_new_node:
                series.run(min(size, missing), executor, progress)
            if self.control and any(map(self._needs_control, open_failures)):
                self.control.run(size, executor, progress)

    def _needs_control(self, failure: FailureGroup) -> bool:
        if self.control is None or self._lookalike(failure):
            return False
        return self.control.rate(failure).failed < MIN_FAILURES

    def _missing_passes(self, failure: FailureGroup) -> int:
        if self._lookalike(failure):
            return 0
        if self.control is None:
            return MAX_UNCONTROLLED - len(self.new.outcomes)
        if self._needs_control(failure):
            return max(ROUND, len(self.new.outcomes))
        return max(0, self._evidence(failure).passes_needed - self.new.passes(failure))

    def _is_hopeless(self, failure: FailureGroup) -> bool:
        """Returns True if something else ends nearly every variant."""
        return len(self.new.outcomes) >= 4 * ROUND + 10 * self.new.passes(failure)

    def _lookalike(self, failure: FailureGroup) -> FailureGroup | None:
        """Returns a failure of the new node that is, or may be, this one."""
        seen = (each for outcome in self._outcomes_of_new_node for each in outcome.groups)
        return next((each for each in seen if may_be_same(failure, each)), None)

    def _evidence(self, failure: FailureGroup) -> FixEvidence:
        seen = sum((series.rate(failure) for series in self._series_of_new_node), Rate())
        lookalike = self._lookalike(failure)
        return FixEvidence(
            changes=self.changes,
            before=self.control.rate(failure) if self.control else Rate(),
            after=seen if seen.failed else Rate(0, self.new.passes(failure)),
            has_recurred=bool(seen.failed),
            look_alike=lookalike.title if lookalike else "",
            obstacle=self._obstacle(failure),
            risk=SIMULATED_RISK,
        )

    def _obstacle(self, failure: FailureGroup) -> str:
        if self.control is None:
            return self.obstacle
        passes = self.new.passes(failure)
        if self._is_hopeless(failure):
            return f"only {passes} of {plural(len(self.new.outcomes), 'variant')} could be checked to the end"
        if self.control.has_valid_variant and not self.new.has_valid_variant:
            return "every variant was inconclusive"
        if self._needs_control(failure):
            before = self.control.rate(failure)
            return f"{plural(passes, 'variant')} without it may be luck: on the recorded node, it occurred in {before}"
        return ""

    def answer(self, failure: FailureGroup) -> Answer:
        # A user cannot ask for more variants, and repeating the command gives the same ones.
        return replace(judge_fix(self._evidence(failure)), runs_needed=0)

    def verdict(self, of_runs: Verdict) -> Verdict:
        """The answers decide, also if the replay itself is too short to be valid."""
        answers = [self.answer(failure) for failure in self.failures]
        return verdict_with(answers, Verdict.VALID if of_runs is Verdict.UNKNOWN else of_runs)

    def failing_plans(self) -> Iterator[Plan]:
        """Yields the first variant with each failure of the new node."""
        known: list[FailureGroup] = []
        for series in self._series_of_new_node:
            for outcome in series.outcomes:
                unknown = [
                    group
                    for group in restore_groups(outcome.unexpected)
                    if not any(is_same(each, group) for each in known)
                ]
                if unknown:
                    known += unknown
                    yield variant(series.plan, outcome.number)
