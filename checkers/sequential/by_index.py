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
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from itertools import count
from operator import attrgetter

import msgspec
import numpy as np

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.formatting.operation_text import with_key
from raftstorm.checkers.history import READS, Operation
from raftstorm.checkers.operations.operation_columns import NONE
from raftstorm.checkers.operations.selection import select, successful
from raftstorm.checkers.sequential.explain import false_mismatches
from raftstorm.checkers.sequential.log_indexes import (
    IndexedResponses,
    global_regressions,
    on_node,
    real_time_violations,
    session_regressions,
    shared_indexes,
)
from raftstorm.checkers.sequential.steps import INITIAL, RegisterStep, steps
from raftstorm.checkers.verdict import Anomaly, Result, Verdict


@dataclass(frozen=True)
class SequentialByIndex:
    """Checks sequential reads. The verdict is unknown if a response lacks a log index."""

    name: str = "sequential-by-index"

    def check(self, recording: Recording, budget: Budget) -> Result:
        return _check(self.name, recording, session_regressions)


@dataclass(frozen=True)
class LinearizableByIndex:
    """Checks linearizable reads. It is skipped if a response lacks a log index; values are checked separately."""

    name: str = "linearizable-by-index"

    def check(self, recording: Recording, budget: Budget) -> Result:
        return _skip_if_unindexed(self.name, recording) or _check(self.name, recording, global_regressions)


@dataclass(frozen=True)
class StaleByIndex:
    """Checks stale reads. It is skipped if a response lacks a log index."""

    name: str = "stale-by-index"

    def check(self, recording: Recording, budget: Budget) -> Result:
        # A stale read may have any index, so this mode needs no check of its own.
        return _skip_if_unindexed(self.name, recording) or _check(self.name, recording, lambda responses: iter(()))


def find_index_anomalies(operations: Sequence[Operation], *, replay: bool) -> list[Anomaly]:
    """Returns the anomalies among linearizable operations that report a log index.

    With `replay`, values are checked too, provided that every response has an index and no indeterminate write is
    ambiguous.
    """
    responses = IndexedResponses(operations)
    found = [*shared_indexes(responses), *global_regressions(responses), *real_time_violations(responses)]
    if replay and len(responses.table) == len(successful(operations)):
        all_steps = steps(operations)
        if _ambiguous_write(all_steps) is None:
            found += _replay(responses, all_steps)
    return found


def _skip_if_unindexed(name: str, recording: Recording) -> Result | None:
    """Returns the result of a skipped check if some response has no log index, and otherwise None."""
    completed = successful(recording.history.operations)
    unindexed = len(select(completed, lambda op: op.log_index is None))
    if not unindexed:
        return None
    nothing = f"nothing was replayed: {unindexed:,} of {len(completed):,} responses report no log index"
    return Result(checker=name, verdict=Verdict.VALID, algorithm=nothing)


def _check(name: str, recording: Recording, check_reads: Callable[[IndexedResponses], Iterator[Anomaly]]) -> Result:
    """Runs the checks common to all read modes, plus the mode-specific `check_reads`."""
    operations = recording.history.operations
    completed = successful(operations)
    mismatches = list(false_mismatches(operations))  # these anomalies need no indexes
    verdict_without_indexes = Verdict.INVALID if mismatches else Verdict.UNKNOWN
    result = Result(checker=name, verdict=verdict_without_indexes, anomalies=mismatches, operations=len(completed))
    unindexed = select(completed, lambda op: op.log_index is None)
    if unindexed:
        result.reason = f"{len(unindexed)} ok operations report no log index, the first at event {unindexed[0].invoked}"
        return result
    all_steps = steps(operations)
    ambiguous = _ambiguous_write(all_steps)
    if ambiguous is not None:
        result.reason = f"an indeterminate write's value has several possible writers: {with_key(ambiguous.operation)}"
        return result
    responses = IndexedResponses(operations)
    result.anomalies = [
        *mismatches,
        *shared_indexes(responses),
        *check_reads(responses),
        *real_time_violations(responses),
        *_replay(responses, all_steps),
    ]
    result.verdict = Verdict.INVALID if result.anomalies else Verdict.VALID
    return result


def _ambiguous_write(all_steps: Sequence[RegisterStep]) -> RegisterStep | None:
    """Finds an indeterminate write of the initial value, or of the same value as another indeterminate write."""
    seen: set[tuple[str | None, bytes | None]] = set()
    for step in all_steps:
        if step.writes is not None and not step.is_ok:
            if (step.key, step.writes) in seen or step.writes == INITIAL:
                return step
            seen.add((step.key, step.writes))
    return None


class _Observation(msgspec.Struct, frozen=True, gc=False):
    """An observation by `step` that its key held `value` at log index `index`."""

    index: int
    value: bytes
    step: RegisterStep


@dataclass(slots=True)
class Window:
    """The range (above, latest] of possible log indexes for an observed indeterminate write."""

    above: int
    latest: int
    write: RegisterStep
    observer: RegisterStep


def _replay(responses: IndexedResponses, all_steps: Sequence[RegisterStep]) -> Iterator[Anomaly]:
    """Checks that each read returns the last write at or below its index, and that indeterminate writes fit the log."""
    by_key: dict[str | None, list[RegisterStep]] = {}
    for step in all_steps:
        by_key.setdefault(step.key, []).append(step)
    highest_before = _indexes_before_unknown_writes(responses, all_steps)
    windows: list[Window] = []
    for key_steps in by_key.values():
        replay = _KeyReplay(key_steps, highest_before)
        yield from replay.run()
        windows += replay.windows
    taken = set(responses.index[responses.is_entry].tolist()) if windows else set()
    yield from assign_indexes(windows, taken)


def _indexes_before_unknown_writes(responses: IndexedResponses, all_steps: Sequence[RegisterStep]) -> dict[int, int]:
    """Maps the invocation of each indeterminate write to the highest log index reported by then, if there is one."""
    invocations = np.array([step.invoked for step in all_steps if not step.is_ok], np.int64)
    rows = responses.highest_before(invocations)
    is_known = rows != NONE
    return dict(zip(invocations[is_known].tolist(), responses.index[rows[is_known]].tolist(), strict=True))


class _KeyReplay:
    """Replays the observations of one key in log order. A step `reads` a value, `writes` one, or as a cas does both."""

    def __init__(self, key_steps: Sequence[RegisterStep], highest_before: dict[int, int]) -> None:
        completed = [step for step in key_steps if step.is_ok]
        self._observations = [_observation(step) for step in completed if step.reads is not None]
        self._writes = [step for step in completed if step.writes is not None]
        self._writes.sort(key=attrgetter("log_index"))
        self._write_indexes = [write.log_index for write in self._writes]
        self._unobserved = {step.writes: step for step in key_steps if not step.is_ok}
        """The indeterminate writes that nothing has observed yet, by value."""
        self._highest_before = highest_before
        self._last_write: RegisterStep | None = None
        self._held_until = 0
        """The highest log index at which the key is known to have had its current value."""
        self.windows: list[Window] = []
        """The possible indexes of each indeterminate write that has been observed."""

    def run(self) -> Iterator[Anomaly]:
        for observation in sorted(self._observations, key=attrgetter("index")):
            self._apply_completed_writes(up_to=observation.index)
            if observation.value == self._current_value():
                self._held_until = max(self._held_until, observation.index)
            elif observation.value not in self._unobserved:
                yield _wrong_value(observation, self._last_write)
            elif chain := self._chain_to(observation.value):
                self._apply_chain(chain, observation)
            else:
                yield _wrong_value(observation, self._last_write, self._unobserved.pop(observation.value))

    def _current_value(self) -> bytes | None:
        return INITIAL if self._last_write is None else self._last_write.writes

    def _apply_completed_writes(self, up_to: int) -> None:
        last = bisect_right(self._write_indexes, up_to) - 1
        if last >= 0 and self._write_indexes[last] > self._held_until:
            self._last_write = self._writes[last]
            self._held_until = self._write_indexes[last]

    def _chain_to(self, value: bytes) -> list[RegisterStep] | None:
        """Returns the indeterminate writes that lead from the current value to this one, as cas(1, 2), cas(2, 3)."""
        chain = [self._unobserved[value]]
        while chain[0].reads not in (None, self._current_value()):
            predecessor = self._unobserved.get(chain[0].reads)
            if predecessor is None or predecessor in chain:
                return None
            chain.insert(0, predecessor)
        return chain

    def _apply_chain(self, chain: Sequence[RegisterStep], observation: _Observation) -> None:
        """Adds a window per write. Each starts and ends after the previous one, which keeps the writes in order."""
        above = self._held_until
        for latest, write in enumerate(chain, start=observation.index - len(chain) + 1):
            highest = self._highest_before.get(write.invoked)
            if highest is not None:
                above = max(above, highest)
            self.windows.append(Window(above, latest, write, observation.step))
            del self._unobserved[write.writes]
            above += 1
        self._last_write = chain[-1]
        self._held_until = observation.index


def _observation(step: RegisterStep) -> _Observation:
    """Returns what the step observed. A matching compare-and-set read the state just below its own entry."""
    assert step.reads is not None
    index = step.log_index
    return _Observation(index if step.writes is None else index - 1, step.reads, step)


def _wrong_value(
    observation: _Observation, last_write: RegisterStep | None, impossible_cas: RegisterStep | None = None
) -> Anomaly:
    """Describes a wrong read. `impossible_cas` is a compare-and-set to that value that cannot have matched."""
    op = observation.step.operation
    # A matching compare-and-set observes the state below its entry, but is known everywhere by the entry's index.
    below = "below" if observation.step.writes is not None else "at or below"
    if last_write is None:
        explanation = "nothing had been written to that key by then"
    elif last_write.is_ok:
        index = last_write.log_index
        explanation = (
            f"the last write to it {below} that index was at log index {index}: {with_key(last_write.operation)}"
        )
    else:
        explanation = f"a read {below} that index had already seen a later value: {with_key(last_write.operation)}"
    if impossible_cas is not None:
        explanation = f"its only possible writer is this: {with_key(impossible_cas.operation)}; and {explanation}"
    named = [step.invoked for step in (observation.step, last_write, impossible_cas) if step is not None]
    return Anomaly(
        kind="stale-read" if op.f in READS and impossible_cas is None else "wrong-value",
        key=op.key,
        operations=sorted(named),
        text=f"{with_key(op)}{on_node(op)} at log index {op.log_index}, but {explanation}",
    )


def assign_indexes(windows: list[Window], taken: set[int]) -> Iterator[Anomaly]:
    """Assigns each write a free log index in its window, earliest deadline first. Yields an anomaly if none is free."""
    unopened = deque(sorted(windows, key=lambda window: window.above))
    by_deadline: list[tuple[int, int, Window]] = []  # a heap of the windows that have opened
    tiebreak = count()
    index = 1
    while unopened or by_deadline:
        if not by_deadline:
            index = max(index, unopened[0].above + 1)
        while index in taken:
            index += 1
        while unopened and unopened[0].above < index:
            window = unopened.popleft()
            heapq.heappush(by_deadline, (window.latest, next(tiebreak), window))
        _, _, window = heapq.heappop(by_deadline)
        if index <= window.latest:
            index += 1  # the write takes this index
        else:
            yield _no_free_index(window)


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
