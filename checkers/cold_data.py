"""Checks *cold data*: many rows that are loaded before the faults, and that the load never touches.

They are not in the history. The client counts on each node how much of them is intact, and run.json has those counts.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import msgspec
from msgspec.structs import replace

from raftstorm.checkers.verdict import Anomaly, Result, Verdict

COLD_DATA: Final = "cold-data"
"""The name of the load shape, of its checker and of its promise."""
MAX_DESCRIBED: Final = 3


class Count(msgspec.Struct, frozen=True):
    """How many entries a node has intact in one `part`, such as a table, or a table as seen through an index."""

    node: str
    part: str
    intact: int
    expected: int


class ColdData(msgspec.Struct, kw_only=True):
    """The member `cold_data` of run.json. `counts` are those of the first check that found a loss, or of the last."""

    counts: list[Count] = []
    first: list[Count] = []
    """The counts before the faults."""
    silent: list[str] = []
    """The nodes that served no reads, or need not have the data."""
    after_restart: bool = False
    at_ns: int = 0
    """When that check ended. No later fault can have caused its losses."""
    error: str = ""
    """Why the data could not be loaded or counted."""
    is_unsupported: bool = False

    @property
    def losses(self) -> list[Count]:
        damaged = [each for each in self.counts if each.intact != each.expected]
        return damaged or [*self._shrunken(), *self._shrunken_in_failover()]

    def _total(self, part: str) -> int:
        return sum(each.intact for each in self.counts if each.part == part)

    def _shrunken_in_failover(self) -> Iterator[Count]:
        """Yields what only one node had counted at first, and the node that now serves it has less of."""
        for old in self.first if not self.error else ():
            is_alone = [each.node for each in self.first if each.part == old.part] == [old.node]
            if is_alone and old.node in self.silent and self._total(old.part) < old.intact:
                yield from (replace(each, expected=old.intact) for each in self.counts if each.part == old.part)

    def _shrunken(self) -> Iterator[Count]:
        """Yields what a node had at first, and no longer even expects, unless that has moved to another node."""
        before = {(each.node, each.part): each.intact for each in self.first}
        now = {(each.node, each.part): each.intact for each in self.counts}
        reassigned = {node for node, _ in now.keys() - before.keys()}
        for (node, part), expected in before.items():
            if (intact := now.get((node, part), 0)) >= expected or node in self.silent or self.error:
                continue
            copies = [each.intact for each in self.counts if each.part == part]
            has_moved = sum(copies) >= sum(each.intact for each in self.first if each.part == part)
            if not has_moved and not (node in reassigned and max(copies, default=0) >= expected):
                yield Count(node, part, intact, expected)

    @property
    def doubt(self) -> str:
        unseen = (each for each in self.first if each.node in self.silent and self._total(each.part) < each.intact)
        return self.error or next((f"{each.part} could not be counted again on {each.node}" for each in unseen), "")


def check_cold_data(data: ColdData, promise: str = COLD_DATA) -> Result:
    anomalies = []
    for node in dict.fromkeys(each.node for each in data.losses):
        own = [each for each in data.losses if each.node == node]
        parts = [f"{each.intact:,} of {each.expected:,} entries intact in {each.part}" for each in own]
        if len(parts) > MAX_DESCRIBED:
            parts[MAX_DESCRIBED:] = [f"and losses in {len(parts) - MAX_DESCRIBED} more parts"]
        when = "the final restart" if data.after_restart else "all faults and writes"
        text = f"after {when}, {node} had {', '.join(parts)}"
        details = {"node": node, "counts": msgspec.to_builtins(own), "at_ns": data.at_ns or None}
        anomalies.append(Anomaly(kind="lost-cold-data", text=text, details=details))
    reason = data.doubt or ("" if data.counts else "the cold data was not checked")
    is_unknown = bool(reason) and not anomalies and not data.is_unsupported
    return Result(
        checker=COLD_DATA,
        verdict=Verdict.INVALID if anomalies else Verdict.UNKNOWN if is_unknown else Verdict.VALID,
        anomalies=anomalies,
        reason=reason if is_unknown else None,
        operations=sum(each.expected for each in data.counts),
        details={
            "promise": "Data that the load never touched stays intact on every node, and every index finds it.",
            "nodes": sorted({each.node for each in data.counts}),
            "warnings": [f"The run had no cold data: {data.error}."] if data.is_unsupported else [],
        },
        promises=(promise,),
    )
