"""Compares the log entries that polls have read: log matching, state machine safety and leader completeness.

A record's `entries` need not be from one instant, since a follower may replace some while they are read. So a rule
either compares single entries, or entries that cannot change: those up to the record's `stable` index, and a leader's.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise
from typing import Final

from raftstorm.checkers.raft.records import LAG_NS, Entry, Poll, Polls, cited, records
from raftstorm.checkers.raft.state_hashes import Digest, differences
from raftstorm.checkers.verdict import Anomaly

DISCARD_NS: Final = 3_000_000_000


def _entries(traces: Polls) -> Iterator[tuple[str, Poll, Entry]]:
    return ((node, record, entry) for node, record in records(traces) for entry in record.log)


def _committed(traces: Polls) -> Iterator[tuple[str, Poll, Entry]]:
    return ((node, record, entry) for node, record, entry in _entries(traces) if entry.position <= record.stable)


def _anomaly(kind: str, text: str, one: Digest, other: Digest) -> Anomaly:
    return Anomaly(kind=kind, text=text, details={"index": one.entry, **cited(one.record, other.record)})


def contents(traces: Polls) -> Iterator[Digest]:
    for node, record, entry in _entries(traces):
        if entry.value is not None:
            yield Digest(node, entry.position, entry.value, record, entry.term)


def _previous_terms(traces: Polls) -> Iterator[Digest]:
    for node, record in records(traces):
        for previous, entry in pairwise(record.log):
            if previous.position + 1 == entry.position <= record.stable:
                yield Digest(node, entry.position, str(previous.term), record, entry.term)


def mismatched_logs(traces: Polls) -> Iterator[Anomaly]:
    """An index and a term identify an entry and all before it, because a term's one leader fills each index once, and
    a follower accepts an entry only after the same previous one."""
    source = "(log matching, Raft paper, figure 3)"
    for one, other, who in differences(contents(traces)):
        text = f"{who} had different contents in entry {one.entry} of term {one.term} {source}"
        yield _anomaly("different-entries", text, one, other)
    for one, other, who in differences(_previous_terms(traces)):
        text = (
            f"{who} had entry {one.entry} of term {one.term}, but the entry before it was of term {one.digest} in one "
            f"log and of term {other.digest} in the other {source}"
        )
        anomaly = _anomaly("different-entries", text, one, other)
        anomaly.details["index"] -= 1
        yield anomaly


def count_changes_of_term(traces: Polls) -> int:
    return sum(one.term != other.term for _, record in records(traces) for one, other in pairwise(record.log))


def falling_terms(traces: Polls) -> Iterator[Anomaly]:
    """A log that is being overwritten may look like that for a moment, and so may one whose status is late."""
    for node, trace in traces.items():
        since: dict[tuple[Entry, Entry], Poll] = {}
        for later in trace:
            falls = [(one, other) for one, other in pairwise(later.log) if 0 < other.term < one.term]
            since = {fall: later if later.paused else since.get(fall, later) for fall in falls}
            if falls and later.sent - (earlier := since[falls[0]]).polled >= LAG_NS:
                one, other = falls[0]
                yield Anomaly(
                    kind="log-term-went-back",
                    text=f"{node} had entry {other.position} of term {other.term} after entry {one.position} of term "
                    f"{one.term}, which no leader can have sent (Raft paper, 5.3)",
                    details={"node": node, "index": one.position, **cited(earlier, later)},
                )
                break


def committed_terms(traces: Polls) -> Iterator[Digest]:
    return (Digest(node, entry.position, str(entry.term), record) for node, record, entry in _committed(traces))


def different_commits(traces: Polls) -> Iterator[Anomaly]:
    """A committed entry never changes, so it does not matter when each was read, or that a restart resets `commit`."""
    source = "(state machine safety, Raft paper, figure 3)"
    for one, other, who in differences(committed_terms(traces)):
        text = f"{who} had committed different entries at index {one.entry}, of terms {one.digest} and {other.digest}"
        yield _anomaly("different-commits", f"{text} {source}", one, other)
    values = (
        Digest(node, each.position, each.value, record) for node, record, each in _committed(traces) if each.value
    )
    for one, other, who in differences(values):
        text = f"{who} had committed different contents at index {one.entry} {source}"
        yield _anomaly("different-commits", text, one, other)


def replaced_commits(traces: Polls) -> Iterator[Anomaly]:
    """An entry that a node knows in some term to be committed is in the log of every leader of a later term. A leader
    of an earlier term may lack it, even if it is polled later."""
    known: dict[int, tuple[str, Poll, Entry]] = {}
    for node, record, entry in _committed(traces):
        if entry.position not in known or record.known_term < known[entry.position][1].known_term:
            known[entry.position] = node, record, entry
    reported: set[int] = set()
    for leader, record, entry in _entries(traces):
        if record.role != "leader" or entry.position not in known or record.term in reported:
            continue
        node, earlier, committed = known[entry.position]
        if earlier.known_term < record.term and committed.term != entry.term:
            reported.add(record.term)
            yield Anomaly(
                kind="incomplete-leader",
                text=f"{leader} led term {record.term} with an entry of term {entry.term} at index "
                f"{entry.position}, though {node} knew in term {earlier.known_term} that one of term {committed.term} "
                "was committed there (leader completeness, Raft paper, figure 3)",
                details={"node": leader, "index": entry.position, **cited(earlier, record)},
            )


def logs_behind_snapshots(traces: Polls) -> Iterator[Anomaly]:
    """Terms never decrease in a log, so one that ends in an older term than its snapshot should have been discarded.

    A server may take a moment for that, and if it crashes meanwhile, it may leave that to the next append."""
    first_of_term: dict[int, int] = {}
    for _, _, entry in _committed(traces):
        first_of_term[entry.term] = min(entry.position, first_of_term.get(entry.term, entry.position))
    for node, trace in traces.items():
        covered, sound, first = 0, None, None
        for poll in trace:
            covered = min(poll.reached, max(covered, poll.snapshot_index or 0))
            # A term that the node has not reached yet can only have filled these indexes after a loss of data.
            terms = (term for term, index in first_of_term.items() if index <= covered and term <= poll.term)
            term = max(terms, default=0)
            if poll.last_term is None or not 0 < poll.last_term < term:
                sound, first = poll, None
                continue
            first = poll if poll.paused else first or poll
            if sound and sound.pid == poll.pid and poll.sent - first.polled >= DISCARD_NS:
                yield Anomaly(
                    kind="log-behind-snapshot",
                    text=f"{node} had a snapshot with entries of term {term}, but {DISCARD_NS / 1e9:g} s later its log "
                    f"still ended with entry {poll.last_index} of term {poll.last_term} (Raft paper, figure 13)",
                    details={"node": node, "index": poll.reached, **cited(first, poll)},
                )
                break
