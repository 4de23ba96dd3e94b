"""Counts what each `--expected` pattern covered during a search.

A pattern *matches* a failure that it describes. It *covers* that failure, and also any other failure of the same run
that may be a consequence of it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from raftstorm.harness.trials.trial import Finding, TrialOutcome
from raftstorm.results.analysis.expected_patterns import matching_pattern
from raftstorm.results.analysis.failure_signature import failure_title
from raftstorm.results.analysis.triggers import narrowest


class CoveredFailure(NamedTuple):
    id: str
    title: str
    matched: bool
    """False if the pattern covers it only as a consequence of a failure that it matches."""
    runs: int
    text: str
    """The message of its first occurrence."""


class ExpectedCount(NamedTuple):
    pattern: str
    outcomes: list[TrialOutcome]
    """The runs in which the pattern covered a failure."""
    failures: list[CoveredFailure]

    def by_circumstance(self) -> dict[str, list[TrialOutcome]]:
        """Groups the runs by what their failure came after, such as "failover". A run may be in several groups.

        Runs without circumstances, such as simulated ones, are under the empty string."""
        runs: dict[str, list[TrialOutcome]] = {}
        for outcome in self.outcomes:
            circumstances = []
            for finding in _covered_findings(outcome, self.pattern):
                circumstances += [narrowest(after) for after in finding.after] or [""]
            for circumstance in dict.fromkeys(circumstances):
                runs.setdefault(circumstance, []).append(outcome)
        return runs


class _FailureKey(NamedTuple):
    id: str
    title: str
    matched: bool


def count_expected(patterns: Sequence[str], outcomes: Sequence[TrialOutcome], system: str) -> Iterator[ExpectedCount]:
    for pattern in dict.fromkeys(patterns):
        covered = [outcome for outcome in outcomes if _covered_findings(outcome, pattern)]
        yield ExpectedCount(pattern, covered, _covered_failures(covered, pattern, system))


def _covered_failures(outcomes: Sequence[TrialOutcome], pattern: str, system: str) -> list[CoveredFailure]:
    """Returns the failures that a pattern has matched, and then their consequences."""
    runs: Counter[_FailureKey] = Counter()
    first_text: dict[_FailureKey, str] = {}
    for outcome in outcomes:
        findings = {_key_of(finding, pattern, system): finding for finding in _covered_findings(outcome, pattern)}
        for key, finding in findings.items():
            runs[key] += 1
            first_text.setdefault(key, finding.text)
    failures = [CoveredFailure(key.id, key.title, key.matched, runs[key], first_text[key]) for key in runs]
    return sorted(failures, key=lambda failure: failure.matched, reverse=True)


def _covered_findings(outcome: TrialOutcome, pattern: str) -> list[Finding]:
    """Returns the first symptom of each failure that a pattern has covered in a run, the last failure first."""
    first_symptoms: dict[int, Finding] = {}
    for finding in outcome.expected:
        first_symptoms.setdefault(finding.group, finding)  # the symptoms of one failure have the same group
    return [finding for finding in reversed(first_symptoms.values()) if finding.expected == pattern]


def _key_of(finding: Finding, pattern: str, system: str) -> _FailureKey:
    after = {circumstance for circumstances in finding.after for circumstance in circumstances}
    forms = {name for _, used in finding.forms for name in used}
    match = matching_pattern(replace(finding.failure, system=system), finding.text, [pattern], after, forms)
    return _FailureKey(finding.id, failure_title(finding.failure), matched=bool(match))
