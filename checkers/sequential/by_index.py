"""Checks reads against the log indexes that nodes report. The result is exact if the indexes are correct.

A write reports its entry's index, and a read the index of the state that it read. Every read mode requires:

1. No two writes report the same index.
2. A write's index exceeds every index reported before its invocation.
3. A read at index i returns the last write to its key at or below i.

A sequential read's index is also at least the highest that its process has seen. A linearizable read's index is at
least the highest reported before its invocation.

An indeterminate write reports no index. If its value was read, its index lies above the last observation of the
previous value, and at or below the first observation of its own. An indeterminate compare-and-set directly follows its
expected value. Each such write needs a distinct free index, assigned by earliest deadline. Values may repeat, unless
two observed indeterminate writes wrote the same value to one key.
"""

from __future__ import annotations

import heapq
from bisect import bisect_right
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting.operation_text import with_key
from raftstorm.checkers.history import READS, Operation
from raftstorm.checkers.sequential.explain import false_mismatches
from raftstorm.checkers.sequential.steps import INITIAL, Step, steps
from raftstorm.checkers.verdict import Anomaly, Result, Verdict


@dataclass(frozen=True)
class SequentialByIndex:
    """Checks sequential reads. The verdict is unknown if a response lacks a log index."""

    name: str = "sequential-by-index"

    def check(self, recording: Recording, budget: Budget) -> Result:
        return _check(self.name, recording, _session_regressions)


@dataclass(frozen=True)
class LinearizableByIndex:
    """Checks linearizable reads. It is skipped if a response lacks a log index; values are checked separately."""

    name: str = "linearizable-by-index"

    def check(self, recording: Recording, budget: Budget) -> Result:
        return _not_reported(self.name, recording) or _check(self.name, recording, _global_regressions)


@dataclass(frozen=True)
class StaleByIndex:
    """Checks stale reads. It is skipped if a response lacks a log index."""

    name: str = "stale-by-index"

    def check(self, recording: Recording, budget: Budget) -> Result:
        # A stale read may have any index, so this mode needs no check of its own.
        return _not_reported(self.name, recording) or _check(self.name, recording, lambda completed: iter(()))


def find_index_anomalies(operations: Sequence[Operation], *, replay: bool) -> list[Anomaly]:
    """Returns the anomalies among linearizable operations that report a log index.

    With `replay`, values are checked too, provided that every response has an index and no indeterminate write is
    ambiguous.
    """
    completed = [op for op in operations if op.outcome is EventType.OK]
    indexed = [op for op in completed if op.log_index is not None]
    found = [*_shared_indexes(indexed), *_global_regressions(indexed), *_real_time_violations(indexed)]
    if replay and len(indexed) == len(completed):
        all_steps = steps(operations)
        if _ambiguous_write(all_steps) is None:
            found += _replay(operations, all_steps)
    return found


def _not_reported(name: str, recording: Recording) -> Result | None:
    """Returns the result of a skipped check if some response has no log index, and otherwise None."""
    completed = [op for op in recording.history.operations if op.outcome is EventType.OK]
    unindexed = sum(op.log_index is None for op in completed)
    if not unindexed:
        return None
    nothing = f"nothing was replayed: {unindexed:,} of {len(completed):,} responses report no log index"
    return Result(checker=name, verdict=Verdict.VALID, algorithm=nothing)


def _check(name: str, recording: Recording, check_reads: Callable[[Sequence[Operation]], Iterator[Anomaly]]) -> Result:
    """Runs the checks common to all read modes, plus the mode-specific `check_reads`."""
    operations = recording.history.operations
    completed = [op for op in operations if op.outcome is EventType.OK]
    mismatches = list(false_mismatches(operations))  # these anomalies need no indexes
    verdict_without_indexes = Verdict.INVALID if mismatches else Verdict.UNKNOWN
    result = Result(checker=name, verdict=verdict_without_indexes, anomalies=mismatches, operations=len(completed))
    unindexed = [op for op in completed if op.log_index is None]
    if unindexed:
        result.reason = f"{len(unindexed)} ok operations report no log index, the first at event {unindexed[0].invoked}"
        return result
    all_steps = steps(operations)
    ambiguous = _ambiguous_write(all_steps)
    if ambiguous is not None:
        result.reason = f"an indeterminate write's value has several possible writers: {with_key(ambiguous.operation)}"
        return result
    result.anomalies = [
        *mismatches,
        *_shared_indexes(completed),
        *check_reads(completed),
        *_real_time_violations(completed),
        *_replay(operations, all_steps),
    ]
    result.verdict = Verdict.INVALID if result.anomalies else Verdict.VALID
    return result


def _ambiguous_write(all_steps: Sequence[Step]) -> Step | None:
    """Finds an indeterminate write of the initial value, or of the same value as another indeterminate write."""
    seen: set[tuple[str | None, bytes | None]] = set()
    for step in all_steps:
        if step.writes is not None and step.operation.outcome is not EventType.OK:
            if (step.key, step.writes) in seen or step.writes == INITIAL:
                return step
            seen.add((step.key, step.writes))
    return None


def _required_index(op: Operation) -> int:
    index = op.log_index
    assert index is not None
    return index


def _is_entry(op: Operation) -> bool:
    """Returns True if the operation has a log entry of its own."""
    return op.f not in READS


def _shared_indexes(completed: Sequence[Operation]) -> Iterator[Anomaly]:
    first_by_index: dict[int, Operation] = {}
    for op in filter(_is_entry, completed):
        other = first_by_index.setdefault(_required_index(op), op)
        if other is not op:
            yield Anomaly(
                kind="shared-index",
                key=op.key,
                operations=[other.invoked, op.invoked],
                text=f"{with_key(other)} and {with_key(op)}, and both got log index {_required_index(op)}",
            )


def _session_regressions(completed: Sequence[Operation]) -> Iterator[Anomaly]:
    highest: dict[int, Operation] = {}
    for op in completed:
        before = highest.get(op.process)
        if before is not None and not _is_entry(op) and _required_index(op) < _required_index(before):
            yield _regression(op, before, "index-went-back", f"it had already seen log index {_required_index(before)}")
        if before is None or _required_index(op) > _required_index(before):
            highest[op.process] = op


def _global_regressions(completed: Sequence[Operation]) -> Iterator[Anomaly]:
    seen = _seen_before(completed)
    for op in completed:
        before = seen.get(op.invoked)
        if before is not None and not _is_entry(op) and _required_index(op) < _required_index(before):
            yield _regression(op, before, "index-behind", f"log index {_required_index(before)} had been reported")


def _regression(op: Operation, before: Operation, kind: str, earlier_fact: str) -> Anomaly:
    text = f"{with_key(op)}{_where(op)}, at log index {_required_index(op)}, after {earlier_fact}: {with_key(before)}"
    return Anomaly(kind=kind, key=op.key, operations=[before.invoked, op.invoked], text=text)


def _where(op: Operation) -> str:
    return f" on {op.node}" if op.node else ""


def _seen_before(operations: Sequence[Operation]) -> dict[int, Operation]:
    """Maps each invocation index to the completed operation with the highest log index at that point."""
    responses = sorted((op for op in operations if op.outcome is EventType.OK), key=lambda op: op.returned)
    found: dict[int, Operation] = {}
    highest: Operation | None = None
    position = 0
    for op in operations:
        while position < len(responses) and responses[position].returned < op.invoked:
            if highest is None or _required_index(responses[position]) > _required_index(highest):
                highest = responses[position]
            position += 1
        if highest is not None:
            found[op.invoked] = highest
    return found


def _real_time_violations(completed: Sequence[Operation]) -> Iterator[Anomaly]:
    seen = _seen_before(completed)
    for op in filter(_is_entry, completed):
        before = seen.get(op.invoked)
        if before is not None and _required_index(before) >= _required_index(op):
            yield Anomaly(
                kind="write-order",
                key=op.key,
                operations=[before.invoked, op.invoked],
                text=f"{with_key(op)} at log index {_required_index(op)}, invoked only after log index "
                f"{_required_index(before)} had been reported: {with_key(before)}",
            )


@dataclass(frozen=True, slots=True)
class _Observation:
    """An observation by `step` that its key held `value` at log index `index`."""

    index: int
    value: bytes
    step: Step


def _replay(operations: Sequence[Operation], all_steps: Sequence[Step]) -> Iterator[Anomaly]:
    by_key: dict[str | None, list[Step]] = {}
    for step in all_steps:
        by_key.setdefault(step.key, []).append(step)
    seen_before = _seen_before(operations)
    windows: list[Window] = []
    for key_steps in by_key.values():
        yield from _replay_key(key_steps, seen_before, windows)
    taken = {_required_index(op) for op in operations if op.outcome is EventType.OK and _is_entry(op)}
    yield from assign_indexes(windows, taken)


def _replay_key(
    key_steps: Sequence[Step], seen_before: dict[int, Operation], windows: list[Window]
) -> Iterator[Anomaly]:
    """Replays one key's observations in log order. Adds to `windows` for each indeterminate write that was observed.

    `holder` is the write whose value the key currently has, and the next write must have an index greater than `above`.
    """
    certain = [step for step in key_steps if step.operation.outcome is EventType.OK]
    placed = sorted(
        (step for step in certain if step.writes is not None), key=lambda step: _required_index(step.operation)
    )
    write_indexes = [_required_index(step.operation) for step in placed]
    indeterminate = {step.writes: step for step in key_steps if step.operation.outcome is not EventType.OK}
    observations = [_observation(step) for step in certain if step.reads is not None]
    above, holder = 0, None
    for observation in sorted(observations, key=lambda observation: observation.index):
        position = bisect_right(write_indexes, observation.index) - 1
        if position >= 0 and write_indexes[position] > above:
            above, holder = write_indexes[position], placed[position]
        if observation.value == (INITIAL if holder is None else holder.writes):
            above = max(above, observation.index)
        elif observation.value in indeterminate:
            chain = _written_since(observation, holder, indeterminate)
            if chain is None:
                yield _wrong_value(observation, holder, indeterminate.pop(observation.value))
                continue
            windows += _windows(chain, observation, above, seen_before)
            above, holder = observation.index, chain[-1]
            for write in chain:
                del indeterminate[write.writes]
        else:
            yield _wrong_value(observation, holder)


def _written_since(
    observation: _Observation, holder: Step | None, indeterminate: dict[bytes | None, Step]
) -> list[Step] | None:
    """Returns the chain of indeterminate writes from `holder` to the observed value, or None if there is none."""
    current = INITIAL if holder is None else holder.writes
    chain = [indeterminate[observation.value]]
    while (expected := chain[0].reads) is not None and expected != current:
        if expected not in indeterminate or indeterminate[expected] in chain:
            return None
        chain.insert(0, indeterminate[expected])
    return chain


def _windows(
    chain: Sequence[Step], observation: _Observation, above: int, seen_before: dict[int, Operation]
) -> Iterator[Window]:
    """Yields the range of possible log indexes for each write in a chain.

    Each range starts and ends at least one index after the previous one, so `assign_indexes` keeps their order."""
    for number, write in enumerate(chain, 1):
        highest = seen_before.get(write.operation.invoked)
        above = max(above, _required_index(highest)) if highest is not None else above
        yield Window(above, observation.index - len(chain) + number, write, observation.step)
        above += 1


def _observation(step: Step) -> _Observation:
    """Returns what the step observed. A matching compare-and-set read the state just below its own entry."""
    assert step.reads is not None
    index = _required_index(step.operation)
    return _Observation(index if step.writes is None else index - 1, step.reads, step)


def _wrong_value(observation: _Observation, holder: Step | None, impossible_cas: Step | None = None) -> Anomaly:
    """Describes a wrong read. `impossible_cas` is a compare-and-set to that value that cannot have matched."""
    op = observation.step.operation
    # A matching compare-and-set observes the state below its entry, but is known everywhere by the entry's index.
    below = "below" if observation.step.writes is not None else "at or below"
    if holder is None:
        explanation = "nothing had been written to that key by then"
    elif holder.operation.outcome is EventType.OK:
        index = _required_index(holder.operation)
        explanation = f"the last write to it {below} that index was at log index {index}: {with_key(holder.operation)}"
    else:
        explanation = f"a read {below} that index had already seen a later value: {with_key(holder.operation)}"
    if impossible_cas is not None:
        explanation = f"its only possible writer is this: {with_key(impossible_cas.operation)}; and {explanation}"
    named = [step.operation.invoked for step in (observation.step, holder, impossible_cas) if step is not None]
    return Anomaly(
        kind="stale-read" if op.f in READS and impossible_cas is None else "wrong-value",
        key=op.key,
        operations=sorted(named),
        text=f"{with_key(op)}{_where(op)} at log index {_required_index(op)}, but {explanation}",
    )


@dataclass(slots=True)
class Window:
    """The range (above, latest] of possible log indexes for an observed indeterminate write."""

    above: int
    latest: int
    write: Step
    observer: Step


def assign_indexes(windows: list[Window], taken: set[int]) -> Iterator[Anomaly]:
    """Assigns each write a free log index in its window, earliest deadline first. Yields an anomaly if none is free."""
    pending = sorted(windows, key=lambda window: window.above)
    waiting: list[tuple[int, int, Window]] = []  # a heap of the windows that have opened, by their last index
    index, position = 0, 0
    while position < len(pending) or waiting:
        if not waiting:
            index = max(index, pending[position].above)
        index += 1
        while position < len(pending) and pending[position].above < index:
            heapq.heappush(waiting, (pending[position].latest, position, pending[position]))
            position += 1
        if index in taken:
            continue
        latest, _, window = heapq.heappop(waiting)
        if latest < index:
            yield _no_free_index(window)
            index -= 1  # the index is still free


def _no_free_index(window: Window) -> Anomaly:
    write, observer = window.write.operation, window.observer.operation
    assert observer.completion is not None
    return Anomaly(
        kind="impossible-index",
        key=write.key,
        operations=[write.invoked, observer.invoked],
        text=f"{with_key(observer)} at log index {observer.completion.log_index}, but the write of that value must be "
        f"above log index {window.above}, and no index between them is free for it: {with_key(write)}",
    )
