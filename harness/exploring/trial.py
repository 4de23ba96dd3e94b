"""A trial: one experiment with one seed, simulated and judged in memory, and its outcome in a few words."""

from __future__ import annotations

import shlex
import time
import traceback
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

import msgspec

from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import History, decode
from raftstorm.checkers.verdict import Result, Verdict, merge
from raftstorm.harness.errors import BadInput
from raftstorm.harness.execution.in_memory import evidence_of, judge_simulated
from raftstorm.harness.run.checking.verdict_json import serialize_anomalies
from raftstorm.harness.run.config.experiment import Experiment, to_flags
from raftstorm.harness.run.config.plan import create_plan
from raftstorm.harness.script import Script
from raftstorm.results.cause.evidence import Evidence
from raftstorm.results.cause.stored import with_causes
from raftstorm.results.failure import Failure, failure, with_rules

DEFAULTS: Final[Mapping[str, Any]] = {"cluster": "sim", "workload": "all", "time-limit": 20.0, "rate": 60.0}
"""The defaults of searches, where they differ from those of a run: shorter and calmer runs mean more runs, and more
beginnings; each run draws some of all workloads."""
OWN: Final = ("runs", "name", "results", "keep")
"""Options that do not influence what happens in a trial."""


@dataclass(frozen=True)
class Trial:
    """`experiment` has its seed. `script`: replaces what would be drawn. `coverage`: whether to collect the states that
    it reaches."""

    experiment: Experiment
    number: int = 0
    script: Script | None = None
    coverage: bool = False


class Finding(msgspec.Struct, frozen=True, omit_defaults=True):
    """The first anomaly of a failure."""

    checker: str
    kind: str
    text: str
    rule: str = ""
    """Which rule was broken, if that is known."""

    @property
    def failure(self) -> Failure:
        return failure("raft", self.checker, {"kind": self.kind, "text": self.text, "details": {"rule": self.rule}})


class Outcome(msgspec.Struct, frozen=True, kw_only=True):
    number: int = 0
    """The trial's number in its search."""
    parent: int | None = None
    """The number of the trial of which it was a variation, in searches of version 0.1.0 that learned."""
    seed: int
    fork: tuple[str, ...] = ()
    verdict: Verdict
    findings: tuple[Finding, ...] = ()
    """Empty if the verdict is unknown: too few operations, or a fault that never took effect, are not findings."""
    reasons: tuple[str, ...] = ()
    """Why it is unknown."""
    trouble: str | None = None
    """The traceback of an error in raftstorm itself that ended it."""
    virtual_s: float = 0.0
    cpu_s: float = 0.0
    """For simulating and judging."""
    digest: str = ""
    faults: dict[str, int] = {}
    """Those that took effect, by kind."""
    states: tuple[tuple[int, float], ...] = ()
    """Fingerprints of states (harness/simulation/coverage.py), each with the time (s) at which it was first
    reached, the oldest first."""


def run_trial(trial: Trial) -> Outcome:
    """Raises BadInput for a node that cannot be simulated; an error in the harness becomes the outcome's `trouble`."""
    seed = trial.experiment.seed
    assert seed is not None
    began = time.process_time()
    try:
        outcome = _simulated(trial, seed)
    except BadInput:
        raise
    except Exception:
        outcome = Outcome(seed=seed, verdict=Verdict.UNKNOWN, trouble=traceback.format_exc())
    return msgspec.structs.replace(
        outcome,
        number=trial.number,
        fork=trial.experiment.fork,
        cpu_s=round(time.process_time() - began, 3),
    )


def _simulated(trial: Trial, seed: int) -> Outcome:
    from raftstorm.harness.simulation.coverage import (
        Coverage,  # the node's code, which most commands do not need
    )
    from raftstorm.harness.simulation.simulate import simulate

    coverage = Coverage() if trial.coverage else None
    simulated = simulate(create_plan(trial.experiment, trial.script), witness=coverage)
    history = decode(b"".join(simulated.history))
    results = judge_simulated(simulated, history)
    verdict = merge(result.verdict for result in results)
    return Outcome(
        seed=seed,
        verdict=verdict,
        findings=first_findings(results, evidence_of(simulated, history)) if verdict is Verdict.INVALID else (),
        reasons=tuple(f"{result.checker}: {result.reason}" for result in results if result.verdict is Verdict.UNKNOWN),
        virtual_s=round(simulated.end / 1e9, 3),
        digest=simulated.digest,
        faults=dict(_effective(history)),
        states=tuple((state, round(at / 1e9, 6)) for state, at in coverage.fingerprints()) if coverage else (),
    )


def first_findings(results: Iterable[Result], evidence: Evidence | None = None) -> tuple[Finding, ...]:
    """The first of each failure, of an invalid run. Without the evidence, causes are not looked for, and only the
    simulator names rules."""
    verdict = {"verdict": Verdict.INVALID.value, "anomalies": serialize_anomalies(results)}
    return findings_in(verdict if evidence is None else with_causes(verdict, evidence))


def findings_in(verdict: Mapping[str, Any]) -> tuple[Finding, ...]:
    """The same, from the object of verdict.json."""
    return _firsts(
        Finding(anomaly["checker"], anomaly["kind"], anomaly["text"], anomaly.get("details", {}).get("rule") or rule)
        for anomaly, rule in with_rules(verdict)
    )


def _firsts(found: Iterable[Finding]) -> tuple[Finding, ...]:
    firsts: dict[Failure, Finding] = {}
    for one in found:
        firsts.setdefault(one.failure, one)
    return tuple(firsts.values())


def _effective(history: History) -> Counter[str]:
    return Counter(
        event.f
        for event in history.nemesis
        if event.type is EventType.OK and isinstance(event.value, dict) and event.value.get("action") == "begin"
    )


def run_command(experiment: Experiment, left_out: Sequence[str] = ()) -> str:
    """The command that repeats the run and stores it."""
    return shlex.join(["raftstorm", "run", *to_flags(experiment, (*OWN, *left_out))])
