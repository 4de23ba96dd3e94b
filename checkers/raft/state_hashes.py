"""Compares the nodes' state machines by the running hashes of applied entries and by snapshot digests."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import groupby, pairwise

import msgspec

from raftstorm.checkers.raft.records import Poll, Polls, cited, records
from raftstorm.checkers.raft.trace_lines import Traces
from raftstorm.checkers.verdict import Anomaly


class Digest(msgspec.Struct, frozen=True, gc=False):
    """A node's digest after it applied the given entry."""

    node: str
    entry: int
    digest: str | int
    record: Poll | None = None
    term: int = 0
    """If it is set, the digest is compared only with those of entries of this term."""


def different_states(traces: Traces) -> Iterator[Anomaly]:
    for one, other, who in differences(checkpoints(traces)):
        yield Anomaly(
            kind="different-states",
            text=f"{who} had applied different entries up to index {one.entry} "
            f"(state machine safety, Raft paper, figure 3): hashes {one.digest} and {other.digest}",
            details={"index": one.entry, "nodes": [one.node, other.node], "hashes": [one.digest, other.digest]},
        )


def different_hashes(polls: Polls) -> Iterator[Anomaly]:
    """The same for a hash of the state itself. Each is paired with its own index, so the time of the poll is
    irrelevant, and so is an applied index that falls in a restart."""
    for one, other, who in differences(polled_hashes(polls)):
        yield Anomaly(
            kind="different-states",
            text=f"{who} had different states after applying the log up to index {one.entry}: the entries differed, "
            "or their effects did (Raft paper, section 2)",
            details={"index": one.entry, **cited(one.record, other.record)},
        )


def unapplied_entries(polls: Polls) -> Iterator[Anomaly]:
    """A state machine may go back to a snapshot that has arrived late, and report 0 while it loads one."""
    for node, trace in polls.items():
        for earlier, later in pairwise(trace):
            if earlier.pid == later.pid and (later.snapshot_index or 0) < (later.applied or 0) < (earlier.applied or 0):
                yield Anomaly(
                    kind="applied-went-back",
                    text=f"{node} had applied entry {earlier.applied}, and went back to entry {later.applied} without "
                    "a restart (lastApplied, Raft paper, figure 2)",
                    details={"node": node, "index": earlier.applied, **cited(earlier, later)},
                )


def different_snapshots(traces: Traces) -> Iterator[Anomaly]:
    for one, other, who in differences(snapshots(traces)):
        yield Anomaly(
            kind="different-snapshots",
            text=f"{who} had different snapshots of entry {one.entry}, although equal logs must give equal states "
            f"(Raft paper, section 7): digests {one.digest} and {other.digest}",
            details={"index": one.entry, "nodes": [one.node, other.node], "digests": [one.digest, other.digest]},
        )


def count_compared(digests: Iterable[Digest]) -> int:
    """Counts the indexes for which several nodes recorded a digest."""
    first: dict[tuple[int, int], str] = {}
    return len({each.entry for each in digests if first.setdefault((each.entry, each.term), each.node) != each.node})


def checkpoints(traces: Traces) -> Iterator[Digest]:
    for node, record in records(traces):
        for index, digest in record.checkpoints:
            yield Digest(node, index, digest)
        if record.hash is not None and record.applied:
            yield Digest(node, record.applied, record.hash)


def polled_hashes(polls: Polls) -> Iterator[Digest]:
    return (Digest(node, poll.applied, poll.hash, poll) for node, poll in records(polls) if poll.hash and poll.applied)


def snapshots(traces: Traces) -> Iterator[Digest]:
    """Yields a snapshot once for each series of lines that repeat it."""
    for node, trace in traces.items():
        for snapshot, _ in groupby(line.snapshot for line in trace):
            if snapshot is not None and snapshot.index:
                yield Digest(node, snapshot.index, snapshot.digest)


def differences(digests: Iterable[Digest]) -> Iterator[tuple[Digest, Digest, str]]:
    """Yields each node's first mismatch: the earlier digest, its own, and a description of the two nodes."""
    first: dict[tuple[int, int], Digest] = {}
    reported: set[str] = set()
    for other in digests:
        one = first.setdefault((other.entry, other.term), other)
        if other.digest != one.digest and other.node not in reported:
            reported.add(other.node)
            same = one.node == other.node
            yield one, other, f"{one.node} at two times" if same else f"{one.node} and {other.node}"
