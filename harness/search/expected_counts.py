"""Counts what each `--expected` pattern covered during a search.

A pattern *matches* a failure that it describes. It *covers* that failure, and also any other failure of the same run
that may be a consequence of it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from raftstorm.results.analysis.expected_patterns import matching_pattern
from raftstorm.results.analysis.failure_signature import FailureGroup, failure_title
from raftstorm.results.analysis.same_failure import restore_groups
from raftstorm.results.analysis.triggers import narrowest
from raftstorm.results.bugs.finished_run import FinishedRun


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
    outcomes: list[FinishedRun]
    """The runs in which the pattern covered a failure."""
    failures: list[CoveredFailure]

    def by_circumstance(self) -> dict[str, list[FinishedRun]]:
        """Groups the runs by what their failure came after, such as "failover". A run may be in several groups.

        Runs without circumstances, such as simulated ones, are under the empty string."""
        runs: dict[str, list[FinishedRun]] = {}
        for outcome in self.outcomes:
            symptoms = _covered_symptoms(outcome, self.pattern)
            circumstances = [narrowest(each.after) for symptom in symptoms for each in symptom.evidence]
            for circumstance in dict.fromkeys(circumstances):
                runs.setdefault(circumstance, []).append(outcome)
        return runs


class _FailureKey(NamedTuple):
    id: str
    title: str
    matched: bool


def count_expected(patterns: Sequence[str], outcomes: Sequence[FinishedRun], system: str) -> Iterator[ExpectedCount]:
    for pattern in dict.fromkeys(patterns):
        covered = [outcome for outcome in outcomes if _covered_symptoms(outcome, pattern)]
        yield ExpectedCount(pattern, covered, _covered_failures(covered, pattern, system))


def _covered_failures(outcomes: Sequence[FinishedRun], pattern: str, system: str) -> list[CoveredFailure]:
    """Returns the failures that a pattern has matched, and then their consequences."""
    runs: Counter[_FailureKey] = Counter()
    first_text: dict[_FailureKey, str] = {}
    for outcome in outcomes:
        symptoms = {_key_of(symptom, pattern, system): symptom for symptom in _covered_symptoms(outcome, pattern)}
        for key, symptom in symptoms.items():
            runs[key] += 1
            first_text.setdefault(key, symptom.text)
    failures = [CoveredFailure(key.id, key.title, key.matched, runs[key], first_text[key]) for key in runs]
    return sorted(failures, key=lambda failure: failure.matched, reverse=True)


def _covered_symptoms(outcome: FinishedRun, pattern: str) -> list[FailureGroup]:
    """Returns the failures that a pattern has covered in a run, the last first, each with only its first symptom."""
    return [
        FailureGroup(tuple(each for each in group.evidence if each.failure == group.primary))
        for group in reversed(restore_groups(outcome.covered))
        if group.primary.pattern == pattern
    ]


def _key_of(symptom: FailureGroup, pattern: str, system: str) -> _FailureKey:
    after = {circumstance for each in symptom.evidence for circumstance in each.after}
    forms = {name for each in symptom.evidence for name in each.forms}
    match = matching_pattern(replace(symptom.primary, system=system), symptom.text, [pattern], after, forms)
    return _FailureKey(symptom.primary.id, failure_title(symptom.primary), matched=bool(match))
