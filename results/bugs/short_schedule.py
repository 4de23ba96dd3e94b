"""What a search or a night remembers of a reproducer, without the files of its run."""

from __future__ import annotations

from typing import Any, Final

import msgspec
from msgspec.structs import replace

from raftstorm.results.analysis.failure_signature import Failure, FailureGroup, ObservedFailure
from raftstorm.results.analysis.rates import Rate
from raftstorm.results.analysis.triggers import harshest_class
from raftstorm.results.bugs.baseline import Baseline

UNCLASSIFIED: Final = "not-linearizable"
"""A checker gives this kind to the violations that fit none of its others."""


class ShortSchedule(msgspec.Struct, frozen=True, kw_only=True):
    """A failure on real nodes after shrinking. It showed the failure in `failed` of `runs` fresh runs."""

    failure: Failure
    text: str
    """The schedule file, or nothing if the failure needs no fault."""
    options: dict[str, Any]
    """The options that differ from those of the cell."""
    size: str
    failed: int
    runs: int
    recipe: str = ""
    """Its faults, in words. Only a schedule that a search has reduced has this and the following fields."""
    episodes: tuple[str, ...] = ()
    circumstances: tuple[str, ...] = ()
    """What the failure came after, such as "kill" and "failover" (results/analysis/triggers.py)."""
    symptoms: tuple[tuple[Failure, float], ...] = ()
    """Every symptom that it has caused, each with the share of its runs that showed it."""
    labels: dict[str, int] = {}
    """If the failure hides others in its run, the labels by which a search can avoid it."""
    needs_strict_power: bool = False
    needs_silent_drop: bool = False
    unconfirmed: bool = False
    """True if no experiment has shown that it needs its faults."""
    specific: Failure | None = None
    """The symptom for which it was reduced, if that is more specific than the `failure` that its runs report."""
    observation: ObservedFailure = msgspec.field(name="sighting")
    """What a run must show to count as the same failure."""
    needs: Baseline | None = None
    """What a replay must do to count towards a fix."""
    scenarios: tuple[str, ...] = ()
    """The Raft scenarios that it plays instead of a `text`."""
    journal: str = ""
    """The name of its reproducer's journal of attempts, which all commands share."""

    @property
    def rate(self) -> Rate:
        return Rate(self.failed, self.runs)

    @property
    def trigger(self) -> str:
        """The class of fault that the failure needs, such as "power failure"."""
        return harshest_class(self.circumstances) if self.circumstances else self.failure.trigger

    @property
    def group(self) -> FailureGroup:
        target_symptom = replace(self.specific or self.failure, trigger=self.trigger)
        kept_forms = self.forms if self.recipe else ()  # only a search separates bugs by them
        return FailureGroup((ObservedFailure(target_symptom, text="", kept_forms=kept_forms),))

    @property
    def forms(self) -> tuple[str, ...]:
        """The forms that the failure needs, or else those that it has used."""
        return self.observation.failure.forms or self.observation.forms

    @property
    def produced(self) -> set[tuple[str, ...]]:
        """The symptom for which it was reduced, and those that at least half of its runs have shown.

        Two different anomalies in one workload suggest that the faults set off two bugs. Then only the symptom for
        which it was reduced counts."""
        usual = [each for each, share in self.symptoms if share >= 1 / 2]
        anomalies = {(each.workload, each.symptom) for each in usual if each.workload and each.kind != UNCLASSIFIED}
        workloads = {workload for workload, _ in anomalies}
        if len(anomalies) > len(workloads):
            return {self.group.primary.symptom}
        return {self.group.primary.symptom, *(each.symptom for each in usual)}

    def of_system(self, system: str) -> ShortSchedule:
        """Returns a copy whose signatures name this system. A night needs the name, and a search leaves it empty."""
        specific = None if self.specific is None else replace(self.specific, system=system)
        return replace(self, failure=replace(self.failure, system=system), specific=specific)

    def share_of(self, failure: Failure) -> float:
        return max((share for own, share in self.symptoms if own.symptom == failure.symptom), default=0.0)

    def __str__(self) -> str:
        if not self.runs:
            return f"{self.size}; its rate was not measured"
        return f"{self.size}; fails in {self.rate}"
