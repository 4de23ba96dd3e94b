"""Checks that nodes do not lose durable log entries.

A log may be truncated only where a new leader has different entries. So two kinds of entry must survive, including
across restarts:

- committed entries, since no leader has different ones;
- entries from the current term's leader, until the node stores a newer term. A log that ends with an entry of that
  term is a prefix of the leader's log.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from raftstorm.checkers.traces.records import START, Traces
from raftstorm.checkers.verdict import Anomaly

_UNPROVEN: Final = frozenset({START, "stop"})
"""Events whose durable index is unreliable: data recovered after a kill may exist only in the page cache."""


class DurablePrefix(NamedTuple):
    """The log prefix that a node must retain, according to its trace so far."""

    committed: int = 0
    """The highest index known to be both committed and durable."""
    led: int = 0
    """The highest durable index known to match the log of the leader of `term`."""
    term: int = 0

    def then(self, line: Mapping[str, Any]) -> DurablePrefix:
        """Updates the prefix with the next trace record."""
        durable, term = line.get("durable_index"), line["term"]
        if durable is None or line.get("event") in _UNPROVEN:
            return self
        led = self.led if term == self.term else 0
        if line.get("last_term") == term:
            led = max(led, durable)
        return DurablePrefix(max(self.committed, min(durable, line.get("commit", 0))), led, term)

    def least(self, term: int) -> int:
        """Returns the lowest last log index that a trace record in the given term may report."""
        return max(self.committed, self.led) if term <= self.term else self.committed


def lost_entries(traces: Traces) -> Iterator[Anomaly]:
    for node, trace in traces.items():
        for held, line in durable_prefixes(node, trace):
            least = held.least(line["term"])
            if line.get("last_index", least) < least:
                yield _lost(node, held, least, line)


def _lost(node: str, held: DurablePrefix, least: int, line: Mapping[str, Any]) -> Anomaly:
    last = line["last_index"]
    what = "which was committed" if last < held.committed else f"which was the log of term {held.term}'s leader"
    then = "and started again" if line.get("event") == START else "and went on"
    return Anomaly(
        kind="lost-entries",
        text=f"{node} had a durable log up to index {least}, {what}, {then} with a log up to index {last} "
        "(persistent state, Raft paper, figure 2)",
        details={"node": node, "term": line["term"], "from": least, "to": last},
    )


def durable_prefixes(
    node: str, trace: Sequence[Mapping[str, Any]]
) -> Iterator[tuple[DurablePrefix, Mapping[str, Any]]]:
    """Yields each trace record with the log prefix that the node must still have.

    The prefix resets after a loss, so each loss is reported once.
    """
    held, pid = DurablePrefix(), None
    for line in trace:
        if _may_be_replaced(node, line, pid):
            held = DurablePrefix()
        yield held, line
        least = held.least(line["term"])
        if line.get("last_index", least) < least:
            held = DurablePrefix()
        held, pid = held.then(line), line.get("pid")


def _may_be_replaced(node: str, line: Mapping[str, Any], pid: Any) -> bool:
    """Returns True if the node was replaced by an empty non-voter, or may have been because its start record is
    missing.
    """
    if line.get("event") != START:
        return bool(line.get("pid") != pid)
    return not line.get("last_index") and node not in line.get("voters", ())
