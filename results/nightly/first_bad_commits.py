"""Relates failures to the results of their bisections. Failures that one commit introduced are one failure."""

from __future__ import annotations

from collections.abc import Container, Hashable, Sequence

from raftstorm.results.analysis.failure_signature import FailureGroup, combine_groups, is_stall
from raftstorm.results.nightly.fix_detection import latest_episode
from raftstorm.results.nightly.journal_entry import Bisection
from raftstorm.results.nightly.reader import NightlyResult


def latest_bisection(group: FailureGroup, results: Sequence[NightlyResult]) -> Bisection | None:
    """Returns the last step of a failure's bisection, unless the failure has been fixed since and has come back."""
    for result in reversed(results):
        for step in reversed(result.bisections):
            if step.failure.group_key == group.primary.group_key:
                episode = latest_episode(group, [each.conclusive for each in results])
                failing = next((run for run in result.runs if run.shows(group)), None)
                return step if episode is not None and failing in episode.affected else None
    return None


def merge_by_first_bad_commit(
    groups: Sequence[FailureGroup], results: Sequence[NightlyResult], expected: Container[FailureGroup]
) -> list[FailureGroup]:
    """Merges the failures that have the same first bad commit, but never an expected with an unexpected one."""
    bisected = [step.failure.group_key for result in results for step in result.bisections]
    by_commit: dict[Hashable, list[FailureGroup]] = {}
    for group in groups:
        step, primary = latest_bisection(group, results), group.primary
        commit = step.bad if step is not None and step.is_finished and step.candidates else None
        key = group if commit is None else (commit, primary.system, primary.pattern, group in expected)
        by_commit.setdefault(key, []).append(group)

    def precedence(group: FailureGroup) -> tuple[bool, bool, int]:
        """A cause names the merged failure rather than a symptom. The order of bisection keeps that name stable."""
        return not group.primary.rule, is_stall(group.primary), bisected.index(group.primary.group_key)

    return [same[0] if len(same) == 1 else combine_groups(sorted(same, key=precedence)) for same in by_commit.values()]
