"""The `anomalies` of a run in the `--json` output of a search or a hunt."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import Any

import msgspec

from raftstorm.results.analysis.failure_signature import Failure, ObservedFailure


def findings_json(findings: Iterable[ObservedFailure]) -> list[dict[str, Any]]:
    """Returns one object for each symptom, with all its circumstances. Members without a value are left out."""
    by_symptom: dict[tuple[int, Failure], list[ObservedFailure]] = defaultdict(list)
    for finding in findings:
        by_symptom[finding.group, finding.failure].append(finding)
    return [msgspec.to_builtins(_symptom_json(records)) for records in by_symptom.values()]


def _symptom_json(records: Sequence[ObservedFailure]) -> dict[str, Any]:
    first = records[0]
    failure = first.failure
    by_circumstances = {each.after: each for each in records}.values()
    suspects = [each for each in by_circumstances if each.episode is not None]
    members = {
        "id": failure.id,
        "checker": failure.qualified_checker,
        "kind": failure.kind,
        "text": first.text,
        "group": first.group,
        "rule": failure.rule,
        "site": failure.site,
        "cannot_restart": failure.cannot_restart,
        "lost": failure.lost,
        "returned": first.returned,
        "spoils": first.hides_others,
        "after": [each.after for each in by_circumstances if each.after],
        "suspects": [(each.after, each.episode, each.has_one_suspect) for each in suspects],
        "forms": [(each.after, each.forms) for each in records if each.names_forms],
        "limits": [(each.after, each.limit) for each in by_circumstances if each.limit],
    }
    episodes = [each.episode for each in records if each.episode is not None]
    # For these, 0, False and an empty list are values.
    known = {"episode": min(episodes, default=None), "has_leader": first.has_leader, "errors": first.errors}
    symptom = {name: value for name, value in members.items() if value}
    return symptom | {name: value for name, value in known.items() if value is not None}
