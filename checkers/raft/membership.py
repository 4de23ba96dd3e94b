"""Checks that nodes use the newest configuration in their log, committed or not (Raft paper, section 6).

By log matching, two logs with the same last index and term are equal. Their configurations must then be equal too, even
after a snapshot or restart.
"""

from __future__ import annotations

from collections.abc import Iterator

from raftstorm.checkers.raft.records import START, Members
from raftstorm.checkers.raft.trace_lines import Traces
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
            if line.voters is None or line.last_term is None:
                continue
            members = Members(line.voters, line.outgoing, line.learners)
            if line.event == START and not line.last_index and node not in members.voters:
                own = members
            if line.last_index and members != own:
                yield node, (line.last_index, line.last_term), members
