"""Decides whether a failure still occurs, is gone, or whether the runs have shown nothing.

"Gone" needs a changed system, no failure that may be the same bug, and more passes than luck explains at the failure's
earlier rate. Each command collects its `FixEvidence` from the runs that it has, and `judge_fix` decides for all:

    a replay or a search of real nodes   the journal of a reproducer   harness/shrink/replay/confirmation.py
    a replay in the simulator            variants of the run           harness/shrink/replay/variant_search.py
    a night                              earlier nights                results/nightly/failure_period.py
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import StrEnum
from functools import partial

import msgspec

from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.verdict import Verdict
from raftstorm.results.analysis.failure_signature import ObservedFailure
from raftstorm.results.analysis.rates import ENOUGH_FAILURES, RISK, Rate, clean_runs_needed
from raftstorm.results.storage.untrusted_values import plain


class Fix(msgspec.Struct, frozen=True):
    """The evidence with which a command has called a failure gone from a build."""

    observation: ObservedFailure = msgspec.field(name="sighting")
    before: Rate
    after: Rate


class FixEvidence(msgspec.Struct, frozen=True, kw_only=True):
    changes: list[str]
    """What has changed since the failing build."""
    before: Rate
    """The failure's rate on that build. A run that was chosen for failing must be no part of it."""
    after: Rate
    """Its rate in those runs of this build that did what it needs."""
    has_recurred: bool = False
    look_alike: str = ""
    """Describes a failure of this build that may be the same bug."""
    obstacle: str = ""
    """Why no number of passes would show anything."""
    risk: float = RISK
    """The accepted probability of a wrong "gone"."""
    is_certain: bool = False
    """True if no run can miss the failure, as when the system does not build."""
    hiding: int = 0
    """The runs that do not count for a reason that the bug itself may have caused."""
    ended_by_other_bug: int = 0
    """Those of them that a violation of another rule has ended."""
    confirmed: Fix | None = None
    """Set if another test of the same failure has confirmed that it is gone from this build."""

    @property
    def passes_needed(self) -> int:
        needed = 1 if self.is_certain else clean_runs_needed(self.before.failed, self.before.runs, self.risk)
        # The bug itself may be what keeps a run from being checked, so passes must outweigh each such run.
        # A second bug may end so many that this would never happen. Its runs need only be outnumbered.
        to_outweigh = self.hiding - self.ended_by_other_bug + bool(self.ended_by_other_bug)
        return max(needed + max(2, needed // 2) * to_outweigh, self.ended_by_other_bug + 1)


class Conclusion(StrEnum):
    FAILS = "still-fails"
    GONE = "gone"
    NOTHING = "nothing-shown"


class Answer(msgspec.Struct):
    """What the runs say about one failure. `before` counts those of the failing build, and `after` this one's."""

    conclusion: Conclusion
    changes: list[str]
    before: Rate
    after: Rate
    reason: str = ""
    runs_needed: int = 0
    needs_control: bool = False
    """True if more runs of the failing build would help."""
    errors: tuple[tuple[str, ...], tuple[str, ...]] | None = None
    """The repeated errors of an outage before and after a change, if they differ."""
    is_from_journal: bool = False
    """True if another test of the same failure has confirmed the fix, and the rates are of that."""

    def describe(self, title: str) -> str:
        change = f"a change of {' and '.join(self.changes)}"
        if self.conclusion is Conclusion.NOTHING:
            return f"Nothing was shown: {title}\n  It did not recur, but {self.reason}."
        if self.conclusion is Conclusion.GONE:
            source = " An earlier command has confirmed that." if self.is_from_journal else ""
            return f"Gone: {title}\n  It occurred in {self.before} before {change}, and in {self.after} since.{source}"
        if self.after.failed and not (self.changes or self.before.runs):  # only variants of a simulation have run
            return f"Still fails: {title}\n  It has occurred in {self.after} with other timing."
        if self.changes:
            text = f"Still fails: {title}\n  It has occurred in {self.after} since {change}."
            old, new = (plain("; ".join(each), 600) or "no repeated error" for each in self.errors or ((), ()))
            other = f"\n  Its errors have changed, so this may be another bug.\n    Before: {old}\n    Now: {new}"
            return text + other if self.errors else text
        text = f"Reproduced: {title}\n  It has occurred in {self.before} so far."
        if self.before.is_measured:
            return text
        more = (ENOUGH_FAILURES - self.before.failed) * self.before.runs // max(1, self.before.failed)
        return f"{text} Confirming a fix needs a rate, so repeat this with --runs {more} before you change anything."


def judge_fix(evidence: FixEvidence) -> Answer:
    answer = partial(Answer, changes=evidence.changes, before=evidence.before, after=evidence.after)
    if evidence.has_recurred:
        return answer(Conclusion.FAILS)
    if evidence.look_alike:
        return answer(Conclusion.NOTHING, reason=f"the same bug may now show as: {evidence.look_alike}")
    passes = evidence.after.runs
    missing = evidence.passes_needed - passes
    if evidence.changes and not evidence.obstacle and missing <= 0:
        return answer(Conclusion.GONE)
    if evidence.changes and (fix := evidence.confirmed):
        return answer(Conclusion.GONE, before=fix.before, after=fix.after, is_from_journal=True)
    if evidence.obstacle:
        return answer(Conclusion.NOTHING, reason=evidence.obstacle)
    if not evidence.changes:
        reason = f"no change of the build or the settings was detected. It has occurred in {evidence.before} so far"
        return answer(Conclusion.NOTHING, reason=reason)
    reason = f"{plural(passes, 'run')} without it may be luck: it occurred in {evidence.before} before the change"
    return answer(Conclusion.NOTHING, reason=reason, runs_needed=missing)


def verdict_with(answers: Sequence[Answer], of_runs: Verdict) -> Verdict:
    """Returns the verdict of a command that asked whether failures are gone. Valid runs alone do not show that."""
    conclusions = {each.conclusion for each in answers}
    if of_runs is Verdict.INVALID or Conclusion.FAILS in conclusions:
        return Verdict.INVALID
    return Verdict.UNKNOWN if Conclusion.NOTHING in conclusions else of_runs
