"""Checks that nodes use the newest configuration in their log, committed or not (Raft paper, section 6).

By log matching, two logs with the same last index and term are equal. Their configurations must then be equal too, even
after a snapshot or restart.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from raftstorm.checkers.raft.records import START, Members, Traces
from raftstorm.checkers.verdict import Anomaly


def different_members(traces: Traces) -> Iterator[Anomaly]:
    first: dict[tuple[int, int], tuple[str, Members]] = {}
    reported: set[str] = set()
    for node, end, members in _members(traces):
        other, expected = first.setdefault(end, (node, members))
        if members != expected and node not in reported:
            reported.add(node)
            index, term = end
            who = f"{node} at two times" if node == other else f"{other} and {node}"
            yield Anomaly(
                kind="different-members",
                text=f"{who} had the same log, up to entry {index} of term {term}, and used different configurations: "
                f"{expected}, and {members} (the newest configuration in the log counts, Raft paper, section 6)",
                details={"index": index, "term": term, "nodes": [other, node]},
            )


def _members(traces: Traces) -> Iterator[tuple[str, tuple[int, int], Members]]:
    """Yields (node, last index and term, members), skipping the bootstrap configuration of a replacement node."""
    for node, trace in traces.items():
        own: Members | None = None
        for line in trace:
            term, index, members = line.get("last_term"), line.get("last_index"), _parse_members(line)
            if members is None or term is None:
                continue
            if line.get("event") == START and not index and node not in members.voters:
                own = members
            if index and members != own:
                yield node, (index, term), members


def _parse_members(line: Mapping[str, Any]) -> Members | None:
    if "voters" not in line:
        return None
    return Members(tuple(line["voters"]), tuple(line.get("outgoing", ())), tuple(line.get("learners", ())))
