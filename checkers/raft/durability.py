"""Checks that nodes do not lose durable log entries, and that truncated ones do not reappear.

A log may be truncated only where a new leader has different entries. So two kinds of entry must survive, including
across restarts:

- committed entries, since no leader has different ones;
- entries from the current term's leader, until the node stores a newer term. A log that ends with an entry of that
  term is a prefix of the leader's log.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from itertools import accumulate
from typing import Final, NamedTuple

import msgspec

from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.faults.effects import Effect, declaration_advice, declared_effects
from raftstorm.checkers.faults.fault_event import Action, FaultEvent
from raftstorm.checkers.raft.records import START, records
from raftstorm.checkers.raft.trace_lines import TraceLine, Traces
from raftstorm.checkers.verdict import Anomaly

_UNPROVEN: Final = frozenset({START, "stop"})
"""Events whose durable index is unreliable: data recovered after a kill may exist only in the page cache."""


class DurablePrefix(msgspec.Struct, frozen=True, gc=False):
    """The log prefix that a node must retain, according to its trace so far."""

    committed: int = 0
    """The highest index known to be both committed and durable."""
    led: int = 0
    """The highest durable index known to match the log of the leader of `term`."""
    term: int = 0

    def then(self, line: TraceLine) -> DurablePrefix:
        """Updates the prefix with the next trace record."""
        durable, term = line.durable_index, line.term
        if durable is None or line.event in _UNPROVEN:
            return self
        led = self.led if term == self.term else 0
        if line.last_term == term:
            led = max(led, durable)
        return DurablePrefix(max(self.committed, min(durable, line.commit or 0)), led, term)

    def least(self, term: int) -> int:
        """Returns the lowest last log index that a trace record in the given term may report."""
        return max(self.committed, self.led) if term <= self.term else self.committed

    def is_lost_in(self, line: TraceLine) -> bool:
        return line.last_index is not None and line.last_index < self.least(line.term)


def lost_entries(traces: Traces) -> Iterator[Anomaly]:
    for node, trace in traces.items():
        for held, line in durable_prefixes(node, trace):
            if held.is_lost_in(line):
                yield _lost(node, held, line)


def _lost(node: str, held: DurablePrefix, line: TraceLine) -> Anomaly:
    least = held.least(line.term)
    last = line.last_index or 0
    what = "which was committed" if last < held.committed else f"which was the log of term {held.term}'s leader"
    then = "and started again" if line.event == START else "and went on"
    return Anomaly(
        kind="lost-entries",
        text=f"{node} had a durable log up to index {least}, {what}, {then} with a log up to index {last} "
        "(persistent state, Raft paper, figure 2)",
        details={"node": node, "term": line.term, "from": least, "to": last},
    )


def durable_prefixes(node: str, trace: Sequence[TraceLine]) -> Iterator[tuple[DurablePrefix, TraceLine]]:
    """Yields each trace record with the log prefix that the node must still have.

    The prefix resets after a loss, so each loss is reported once.
    """
    held, pid = DurablePrefix(), None
    for line in trace:
        if _may_be_replaced(node, line, pid):
            held = DurablePrefix()
        yield held, line
        if held.is_lost_in(line):
            held = DurablePrefix()
        held, pid = held.then(line), line.pid


def _may_be_replaced(node: str, line: TraceLine, pid: int | None) -> bool:
    """Returns True if the node was replaced by an empty non-voter, or may have been because its start record is
    missing.
    """
    if line.event != START:
        return line.pid != pid
    return not line.last_index and node not in (line.voters or ())


def exempt_damaged_disks(traces: Traces, nemesis: Sequence[Event]) -> tuple[Traces, list[str]]:
    """Returns the traces of the nodes whose files no fault touched, and a warning for each kind of fault that did.

    A replaced node needs no exemption, because its trace shows the replacement.
    """
    damaged: dict[tuple[str, bool], set[str]] = {}
    for event in nemesis:
        fault = FaultEvent.of(event)
        if Effect.DAMAGES_FILES not in fault.effects or fault.action in (Action.END, Action.SUSTAIN):
            continue
        # A fault that names no targets may have hit any node, unless it never took effect.
        targets = fault.targets or (traces if event.type in (EventType.OK, EventType.INFO) else ())
        if nodes := traces.keys() & targets:
            damaged.setdefault((event.f, declared_effects(event) is not None), set()).update(nodes)
    exempt = {node for nodes in damaged.values() for node in nodes}
    warnings = [
        f"The durability of the log was not checked on {', '.join(sorted(nodes))}, whose files {kind} faults may have "
        f"damaged. {f'To check it, run without {kind} faults.' if is_declared else declaration_advice(kind)}"
        for (kind, is_declared), nodes in damaged.items()
    ]
    return {node: trace for node, trace in traces.items() if node not in exempt}, warnings


def revived_entries(traces: Traces) -> Iterator[Anomaly]:
    """Detects truncated log entries that reappear after a snapshot or restart.

    Terms never decrease along a log. If a log ends in an older term than one of its committed entries, its tail
    consists of entries that had been replaced."""
    committed = _Committed(traces)
    for node, trace in traces.items():
        was_right = True
        for held, line in durable_prefixes(node, trace):
            if (line.last_index or 0) < held.committed:
                continue  # it has lost some of what is committed
            later = committed.later_than(line, max(held.committed, line.commit or 0))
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
            most[line.term] = max(most.get(line.term, 0), line.commit or 0)
        entries = set()
        for _, line in records(traces):
            term, index = line.last_term, line.last_index or 0
            known = most[line.term] if term == line.term else (line.commit or 0)
            if term is not None and 0 < index <= known:
                entries.add(_Entry(term, index))
        ordered = sorted(entries, key=lambda entry: entry.position)
        self._indexes = [entry.position for entry in ordered]
        self._newest = [*accumulate(ordered, max)]
        """For each index, the entry with the highest term up to it."""

    def later_than(self, line: TraceLine, index: int) -> _Entry | None:
        """Returns an entry committed at or before `index` whose term exceeds the record's last term."""
        position = bisect_right(self._indexes, index)
        last_term = line.last_term
        if not position or last_term is None or self._newest[position - 1].term <= last_term:
            return None
        return self._newest[position - 1]


def _revived(node: str, line: TraceLine, later: _Entry) -> Anomaly:
    return Anomaly(
        kind="revived-entries",
        text=f"{node}'s log ended with entry {line.last_index} of term {line.last_term}, though it had all that "
        f"was committed up to entry {later.position}, which is of term {later.term}: terms never decrease in a log, so "
        "its last entries had been replaced (log matching, Raft paper, figure 3)",
        details={"node": node, "term": line.term, "index": line.last_index, "committed": later.position},
    )
