"""Counts what each `--expected` pattern covered during a search."""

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
    """False if it only followed a failure that the pattern matched."""
    runs: int
    text: str
    """The message of its first occurrence."""


class ExpectedCount(NamedTuple):
    pattern: str
    outcomes: list[Outcome]
    failures: list[CoveredFailure]

    def by_circumstance(self) -> dict[str, list[Outcome]]:
        """Groups the runs by what their failure came after. That is empty for a simulation or an earlier release."""
        runs: dict[str, list[Outcome]] = {}
        for outcome in self.outcomes:
            afters = (after for each in _main_symptoms(outcome, self.pattern) for after in each.after or [()])
            for circumstance in dict.fromkeys(map(narrowest, afters)):
                runs.setdefault(circumstance, []).append(outcome)
        return runs


def count_expected(
    patterns: Sequence[str], outcomes: Sequence[Outcome], system: str = "raft"
) -> Iterator[ExpectedCount]:
    for pattern in dict.fromkeys(patterns):
        covered = [(outcome, groups) for outcome in outcomes if (groups := _main_symptoms(outcome, pattern))]
        texts: dict[tuple[str, str, bool], list[str]] = {}
        for _, findings in covered:
            keyed = {
                (each.id, failure_title(each.failure), _is_matched(each, pattern, system)): each.text
                for each in findings
            }
            for key, text in keyed.items():
                texts.setdefault(key, []).append(text)
        failures = [CoveredFailure(*key, len(each), each[0]) for key, each in texts.items()]
        yield ExpectedCount(pattern, [outcome for outcome, _ in covered], sorted(failures, key=lambda f: not f.matched))


def _main_symptoms(outcome: Outcome, pattern: str) -> list[Finding]:
    first_of_group = {each.group: each for each in reversed(outcome.expected)}
    return [each for each in first_of_group.values() if each.expected == pattern]


def _is_matched(finding: Finding, pattern: str, system: str) -> bool:
    after = {circumstance for each in finding.after for circumstance in each}
    return bool(matching_pattern(replace(finding.failure, system=system), finding.text, [pattern], after))
