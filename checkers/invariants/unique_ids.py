"""Checks that no id is generated twice. Operations without a response are ignored."""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import dataclass
from typing import Any, Final

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting.operation_text import at, value
from raftstorm.checkers.history import Operation
from raftstorm.checkers.invariants.findings import Description, Findings, completed_ns
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.verdict import Result

GUARANTEE: Final = "No id is generated twice."


@dataclass(frozen=True)
class UniqueIds:
    name: str = "unique-ids"

    def check(self, recording: Recording, budget: Budget) -> Result:
        requests = [op for op in recording.history.operations if op.f == "generate"]
        generated = [op for op in requests if op.outcome is EventType.OK]
        findings = Findings()
        first: dict[tuple[str | None, Hashable], Operation] = {}
        for op in generated:
            other = first.setdefault((op.key, canonical(op.value)), op)
            if other is not op:
                _report_duplicate(findings, other, op)
        return findings.result(
            self.name,
            GUARANTEE,
            operations=len(generated),
            unknown=None if generated else "no id was generated",
            asked_for=len(requests),
            generated=len(generated),
            different=len(first),
            range=_range([op.value for op in generated]),
        )


def _report_duplicate(findings: Findings, one: Operation, other: Operation) -> None:
    def describe() -> Description:
        text = (
            f"process {one.process} received the id {value(one.value)} {at(completed_ns(one))}, and process "
            f"{other.process} received it too {at(completed_ns(other))}"
        )
        return text, (one, other)

    findings.add("duplicated-id", describe, key=one.key, id=one.value)


def _range(ids: list[Any]) -> list[int] | None:
    """Returns the smallest and largest id, if all are integers."""
    return [min(ids), max(ids)] if ids and all(type(one) is int for one in ids) else None
