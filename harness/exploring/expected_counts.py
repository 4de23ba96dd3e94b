"""Counts what each `--expected` pattern covered during a search.

A pattern *covers* the failures that it *matches*, and also those that may be their consequences.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from raftstorm.harness.exploring.trial import Finding, Outcome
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
    outcomes: list[Outcome]
    """The runs in which the pattern covered a failure."""
    failures: list[CoveredFailure]

    def by_circumstance(self) -> dict[str, list[Outcome]]:
        """Groups the runs by what their failure came after, such as "failover". A run may be in several groups.

        Simulated runs and those of earlier releases have no circumstances, and are under the empty string."""
        runs: dict[str, list[Outcome]] = {}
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


def count_expected(patterns: Sequence[str], outcomes: Sequence[Outcome], system: str) -> Iterator[ExpectedCount]:
    for pattern in dict.fromkeys(patterns):
        covered = [outcome for outcome in outcomes if _covered_findings(outcome, pattern)]
        yield ExpectedCount(pattern, covered, _covered_failures(covered, pattern, system))


def _covered_failures(outcomes: Sequence[Outcome], pattern: str, system: str) -> list[CoveredFailure]:
    """Returns the failures that a pattern has matched, and then their consequences."""
    texts: dict[_FailureKey, list[str]] = {}  # one text for each run
    for outcome in outcomes:
        text_in_run = {}  # a run counts once for each key
        for finding in _covered_findings(outcome, pattern):
            key = _FailureKey(finding.id, failure_title(finding.failure), _is_matched(finding, pattern, system))
            text_in_run[key] = finding.text
        for key, text in text_in_run.items():
            texts.setdefault(key, []).append(text)
    failures = [CoveredFailure(*key, runs=len(run_texts), text=run_texts[0]) for key, run_texts in texts.items()]
    return sorted(failures, key=lambda failure: not failure.matched)


def _covered_findings(outcome: Outcome, pattern: str) -> list[Finding]:
    """Returns the first symptom of each failure that a pattern has covered in a run."""
    # A group is one failure with all its symptoms. The groups are listed from the end of `outcome.expected`.
    groups = dict.fromkeys(finding.group for finding in reversed(outcome.expected))
    first_symptoms = [next(finding for finding in outcome.expected if finding.group == group) for group in groups]
    return [finding for finding in first_symptoms if finding.expected == pattern]


def _is_matched(finding: Finding, pattern: str, system: str) -> bool:
    after = {circumstance for circumstances in finding.after for circumstance in circumstances}
    return bool(matching_pattern(replace(finding.failure, system=system), finding.text, [pattern], after))
