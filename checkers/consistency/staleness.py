"""Measures the staleness of reads in versions and in milliseconds.

Versions count the writes that took effect between a read's source and its invocation. Milliseconds measure how long the
source had been overwritten at the invocation. Clients cannot see when a write takes effect, so both are lower bounds.

- With log indexes, the write order is exact, and a write has taken effect once any client has received that index or a
  higher one. An indeterminate write is bounded by the lowest index at which it was read.
- Otherwise a write is *settled* once it is acknowledged or read, and follows the source if it was invoked after the
  source settled.

The *source* of a read is the write whose value it returned. Reads with an ambiguous source are not measured. Reads and
writes are identified by their positions in `ReadsFrom.steps`.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import accumulate
from typing import Any, Final, NamedTuple

from raftstorm.checkers.checker import Budget
from raftstorm.checkers.consistency.reads_from import INITIAL, ReadsFrom, is_write
from raftstorm.checkers.formatting.operation_text import with_key
from raftstorm.checkers.history import PENDING, Operation
from raftstorm.checkers.sequential.log_indexes import IndexedResponses
from raftstorm.checkers.sequential.steps import RegisterStep

BUCKETS_MS: Final = (1, 2, 5, 10, 20, 50, 100, 200, 500, 1_000, 2_000, 5_000, 10_000, 20_000, 50_000, 100_000)
"""Upper ends of the histogram's buckets; there is one more for larger values."""
_BEGINNING: Final = -1
"""The event index at which the initial value counts as settled."""


class StaleRead(NamedTuple):
    read: int
    source: int
    by: int
    """The first write that replaced the source."""
    versions: int
    stale_ns: int


@dataclass(frozen=True)
class ReportedIndexes:
    """The responses that raised the highest log index that any client had received."""

    events: Sequence[int]
    highest: Sequence[int]
    times: Sequence[int]

    def before(self, event: int) -> int:
        """Returns the highest index received before the event; 0 for none."""
        at = bisect_left(self.events, event)
        return self.highest[at - 1] if at else 0

    def first(self, index: int) -> int:
        """Returns the position of the first response whose log index is at least the given one."""
        return bisect_left(self.highest, index)


def reported_indexes(operations: Sequence[Operation]) -> ReportedIndexes:
    responses = IndexedResponses(operations)
    rises = responses.table.take(responses.rises)
    return ReportedIndexes(rises.returned.tolist(), rises.log_indexes(), rises.done.tolist())


def stale_reads(reads_from: ReadsFrom, reported: ReportedIndexes, budget: Budget) -> list[StaleRead]:
    """Returns the reads that were stale, key by key."""
    positions_by_key: dict[str | None, list[int]] = {}
    for position, step in enumerate(reads_from.steps):
        positions_by_key.setdefault(step.key, []).append(position)
    settled = _settled(reads_from)
    stale: list[StaleRead] = []
    for positions in positions_by_key.values():
        budget.spend()
        writes = [at for at in positions if reads_from.steps[at].writes is not None and at in settled]
        reads = [at for at in positions if not is_write(reads_from.steps[at]) and at in reads_from.source]
        indexes = _write_indexes(reads_from, writes, positions)
        if indexes is None or _reuses_index(reads_from, indexes, reported):
            stale += _by_time(reads_from, writes, reads, settled)
        else:
            stale += _by_index(reads_from, indexes, reads, reported)
    return stale


def _reuses_index(reads_from: ReadsFrom, indexes: dict[int, int], reported: ReportedIndexes) -> bool:
    """Returns True if a write got an index that was reached before it began. Such diverged logs give no order."""
    return any(index <= reported.before(reads_from.steps[write].invoked) for write, index in indexes.items())


def _settled(reads_from: ReadsFrom) -> dict[int, RegisterStep]:
    """Returns the step whose response first acknowledged or showed each write, if there is one."""
    settled = {
        position: step for position, step in enumerate(reads_from.steps) if step.is_ok and step.writes is not None
    }
    for position, source in reads_from.source.items():
        step = reads_from.steps[position]
        if step.is_ok and source != INITIAL and step.returned <= settled.get(source, step).returned:
            settled[source] = step
    return settled


def _by_time(
    reads_from: ReadsFrom, writes: Sequence[int], reads: Sequence[int], settled: dict[int, RegisterStep]
) -> Iterator[StaleRead]:
    """Yields the stale reads of one key. A read missed each write that lies entirely between its source and itself:

    source settled < write invoked < write settled < read invoked"""
    invocations = [reads_from.steps[write].invoked for write in writes]
    # Entry i is the first of writes[i:] to settle, with the event at which it does.
    first_to_settle = list(accumulate(((settled[write].returned, write) for write in reversed(writes)), min))[::-1]
    unsettled_writes = sorted(writes, key=lambda write: settled[write].returned, reverse=True)
    settled_invocations: list[int] = []  # of the writes that settled before the current read was invoked
    for read in reads:
        step = reads_from.steps[read]
        while unsettled_writes and settled[unsettled_writes[-1]].returned < step.invoked:
            insort(settled_invocations, reads_from.steps[unsettled_writes.pop()].invoked)
        source = reads_from.source[read]
        source_settled = _BEGINNING if source == INITIAL else settled[source].returned
        versions = len(settled_invocations) - bisect_right(settled_invocations, source_settled)
        if versions > 0:
            _, by = first_to_settle[bisect_right(invocations, source_settled)]
            yield StaleRead(read, source, by, versions, step.called_ns - settled[by].done_ns)


def _write_indexes(reads_from: ReadsFrom, writes: Sequence[int], positions: Sequence[int]) -> dict[int, int] | None:
    """Returns each write's log index (an upper bound for indeterminate ones), or None if any is missing.

    `positions` are all steps of one key, and `writes` its settled writes."""
    indexes: dict[int, int] = {}
    for position in positions:
        step = reads_from.steps[position]
        if not step.is_ok:
            continue
        if step.log_index is None:
            return None
        if step.writes is not None:
            indexes[position] = step.log_index
    for position in positions:  # an indeterminate write gets the lowest index at which it was read
        source = reads_from.source.get(position, INITIAL)
        step = reads_from.steps[position]
        if source != INITIAL and reads_from.steps[source].returned == PENDING:
            if step.log_index is None:
                return None
            indexes[source] = min(step.log_index, indexes.get(source, step.log_index))
    return indexes if all(position in indexes for position in writes) else None


def _by_index(
    reads_from: ReadsFrom, indexes: dict[int, int], reads: Sequence[int], reported: ReportedIndexes
) -> Iterator[StaleRead]:
    """Yields the stale reads of one key. For each read, it counts the acknowledged writes whose indexes are above
    that of the read's source, and had been reached when the read was invoked."""
    acknowledged = sorted((i, write) for write, i in indexes.items() if reads_from.steps[write].returned != PENDING)
    log_indexes = [index for index, _ in acknowledged]
    for read in reads:
        step = reads_from.steps[read]
        source = reads_from.source[read]
        source_index = 0 if source == INITIAL else indexes[source]
        first_later = bisect_right(log_indexes, source_index)
        versions = bisect_right(log_indexes, reported.before(step.invoked)) - first_later
        if versions > 0:
            index, by = acknowledged[first_later]
            replaced_ns = reported.times[reported.first(index)]
            yield StaleRead(read, source, by, versions, step.called_ns - replaced_ns)


def statistics(stale: Sequence[StaleRead], measured: int) -> dict[str, Any]:
    """Returns counts and quantiles. The latter include the reads that were not stale."""
    fresh = measured - len(stale)
    times = [0] * fresh + sorted(each.stale_ns for each in stale)
    versions = [0] * fresh + sorted(each.versions for each in stale)
    result: dict[str, Any] = {"reads": measured, "stale": len(stale)}
    if measured:
        result |= {
            "milliseconds": {name: round(value / 1e6, 3) for name, value in _quantiles(times).items()},
            "versions": _quantiles(versions),
        }
    return result


def summary(reads_from: ReadsFrom, stale: Sequence[StaleRead], measured: int) -> dict[str, Any]:
    """Returns the statistics, with a histogram and the worst reads, for tables and plots."""
    result = statistics(stale, measured)
    if stale:
        result["histogram_ms"] = _histogram([each.stale_ns / 1e6 for each in stale])
        result["operations"] = sorted(reads_from.steps[each.read].invoked for each in stale)
        result["worst"] = _describe(reads_from, max(stale, key=lambda each: (each.stale_ns, each.versions)))
        result["most_versions"] = _describe(reads_from, max(stale, key=lambda each: (each.versions, each.stale_ns)))
    return result


def _quantiles(ordered: Sequence[int]) -> dict[str, int]:
    shares = {"p50": 0.50, "p95": 0.95, "p99": 0.99, "max": 1.0}
    return {name: ordered[min(len(ordered) - 1, int(share * len(ordered)))] for name, share in shares.items()}


def _histogram(values_ms: Sequence[float]) -> list[list[Any]]:
    """Returns [upper bound in ms or None, count] for each bucket, up to the last non-empty one."""
    counts = [0] * (len(BUCKETS_MS) + 1)
    for value in values_ms:
        counts[bisect_left(BUCKETS_MS, value)] += 1
    last = max(at for at, count in enumerate(counts) if count)
    return [[end, count] for end, count in zip((*BUCKETS_MS, None), counts, strict=True)][: last + 1]


def _describe(reads_from: ReadsFrom, each: StaleRead) -> dict[str, Any]:
    read, by = reads_from.steps[each.read].operation, reads_from.steps[each.by].operation
    involved = [each.read, each.by]
    if each.source != INITIAL:
        involved.append(each.source)
    writes = "1 later write" if each.versions == 1 else f"{each.versions:,} later writes"
    return {
        "milliseconds": round(each.stale_ns / 1e6, 3),
        "versions": each.versions,
        "operations": sorted(reads_from.steps[position].invoked for position in involved),
        "text": f"{with_key(read, node=True)}, {each.stale_ns / 1e6:.1f} ms after it was overwritten, with "
        f"{writes} to it in effect; the first of them: {with_key(by)}",
    }
