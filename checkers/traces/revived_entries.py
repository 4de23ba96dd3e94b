"""Detects truncated log entries that reappear after a snapshot or restart.

Terms never decrease along a log. If a log ends in an older term than one of its committed entries, its tail consists of
entries that had been replaced.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Mapping
from itertools import accumulate
from typing import Any, NamedTuple

from raftstorm.checkers.traces.durability import durable_prefixes
from raftstorm.checkers.traces.records import Traces, records
from raftstorm.checkers.verdict import Anomaly


def revived_entries(traces: Traces) -> Iterator[Anomaly]:
    committed = _Committed(traces)
    for node, trace in traces.items():
        was_right = True
        for held, line in durable_prefixes(node, trace):
            if line.get("last_index", 0) < held.committed:
                continue  # it has lost some of what is committed
            later = committed.later_than(line, max(held.committed, line.get("commit", 0)))
            if later is not None and was_right:
                yield _revived(node, line, later)
            was_right = later is None


class _Entry(NamedTuple):
    term: int
    position: int
    """The entry's log index."""


class _Committed:
    """The known terms of committed entries.

    A node's last entry is committed if the node knows so, or if the entry is from the current term and any node knew in
    that term that its index was committed. In the second case it is in the log of that term's leader, which holds all
    committed entries.
    """

    def __init__(self, traces: Traces) -> None:
        most: dict[int, int] = {}
        for _, line in records(traces):
            most[line["term"]] = max(most.get(line["term"], 0), line.get("commit", 0))
        entries = set()
        for _, line in records(traces):
            term, index = line.get("last_term"), line.get("last_index", 0)
            known = most[line["term"]] if term == line["term"] else line.get("commit", 0)
            if term is not None and 0 < index <= known:
                entries.add(_Entry(term, index))
        ordered = sorted(entries, key=lambda entry: entry.position)
        self._indexes = [entry.position for entry in ordered]
        self._newest = [*accumulate(ordered, max)]
        """For each index, the entry with the highest term up to it."""

    def later_than(self, line: Mapping[str, Any], index: int) -> _Entry | None:
        """Returns an entry committed at or before `index` whose term exceeds the record's last term."""
        position = bisect_right(self._indexes, index)
        last_term = line.get("last_term")
        if not position or last_term is None or self._newest[position - 1].term <= last_term:
            return None
        return self._newest[position - 1]


def _revived(node: str, line: Mapping[str, Any], later: _Entry) -> Anomaly:
    return Anomaly(
        kind="revived-entries",
        text=f"{node}'s log ended with entry {line['last_index']} of term {line['last_term']}, though it had all that "
        f"was committed up to entry {later.position}, which is of term {later.term}: terms never decrease in a log, so "
        "its last entries had been replaced (log matching, Raft paper, figure 3)",
        details={"node": node, "term": line["term"], "index": line["last_index"], "committed": later.position},
    )
