"""Checks that no id is generated twice. Operations without a response are ignored."""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import dataclass
from typing import Any, Final

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting.operation_text import at, value
from raftstorm.checkers.history import Operation
from raftstorm.checkers.invariants.findings import Findings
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
        first_by_id: dict[tuple[str | None, Hashable], Operation] = {}
        for op in generated:
            earlier = first_by_id.setdefault((op.key, canonical(op.value)), op)
            if earlier is not op:
                text = (
                    f"process {earlier.process} received the id {value(earlier.value)} {at(earlier.done_ns)}, and "
                    f"process {op.process} received it too {at(op.done_ns)}"
                )
                findings.report("duplicated-id", text, earlier, op, key=op.key, id=earlier.value)
        return findings.result(
            self.name,
            GUARANTEE,
            operations=len(generated),
            unknown=None if generated else "no id was generated",
            asked_for=len(requests),
            generated=len(generated),
            different=len(first_by_id),
            range=_range([op.value for op in generated]),
        )


def _range(ids: list[Any]) -> list[int] | None:
    """Returns the smallest and largest id, if all are integers."""
    return [min(ids), max(ids)] if ids and all(type(one) is int for one in ids) else None
