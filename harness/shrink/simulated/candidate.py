"""A candidate of `shrink`: a run that only has to tell whether it still shows a given failure."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import zip_longest
from math import inf
from typing import Final, NamedTuple

from raftstorm.checkers.units import NS
from raftstorm.harness.batch.simulation_task import SimulationTask
from raftstorm.harness.nemesis.program import sleeps_s
from raftstorm.harness.schedules import Script
from raftstorm.results.analysis.failure_signature import Failure
from raftstorm.results.bugs.finished_run import FinishedRun

MIN_SHARED_S: Final = 1.0
"""A shorter prefix is simulated in less time than a fork takes."""


class Goal(NamedTuple):
    """The failures that a candidate is watched for. If they are empty, it runs to the end and is fully checked."""

    failures: frozenset[Failure] = frozenset()
    """Either violations that the simulator finds, or anomalies of workloads."""
    early: bool = False
    """True if a candidate that has not shown them by the end of the final reads is given up."""


class Prefix(NamedTuple):
    """The start of a script: the operations that are due before `until_ns`, and the first `steps` of its program."""

    until_ns: float = inf
    steps: float = inf

    def includes(self, other: Prefix) -> bool:
        return self.until_ns >= other.until_ns and self.steps >= other.steps

    def duration_s(self, script: Script) -> float:
        slept_s = inf if self.steps == inf else sleeps_s(script.program()[: int(self.steps)])
        return min(self.until_ns / NS, slept_s)


@dataclass(frozen=True, kw_only=True)
class Candidate(SimulationTask):
    goal: Goal = field(default_factory=Goal)
    shared: Prefix | None = None
    """What its script has in common with those of the next candidates, if that is worth a checkpoint."""


class CandidateOutcome(FinishedRun, frozen=True, kw_only=True):
    """Its findings may be incomplete, and without any its verdict is unknown."""

    failed_after_s: float | None = None
    """When the simulator found a violation of the goal, counted from the start of the main phase."""


def common_prefix(one: Script, other: Script) -> Prefix:
    operations = (sorted(script.operations, key=lambda operation: operation.time) for script in (one, other))
    different = next((pair for pair in zip_longest(*operations) if pair[0] != pair[1]), ())
    until_ns = min((operation.time for operation in different if operation is not None), default=inf)
    return Prefix(until_ns, _first_difference(one.program(), other.program()))


def _first_difference(one: Sequence[object], other: Sequence[object]) -> float:
    return next((index for index, pair in enumerate(zip_longest(one, other)) if pair[0] != pair[1]), inf)


def worthwhile_prefix(base: Script, script: Script) -> Prefix | None:
    """Returns the prefix from which a variant of `base` should be resumed, or None to run it from the start."""
    if script.kinds != base.kinds:  # they determine how the cluster is set up and healed
        return None
    prefix = common_prefix(base, script)
    return prefix if MIN_SHARED_S <= prefix.duration_s(script) < inf else None
