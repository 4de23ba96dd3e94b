"""Checks the offset that a log's consumers commit and fetch. log_offsets.py checks the messages.

- never-committed: a fetch returns an offset that nobody had committed.
- lost-commit: a fetch returns an offset that an acknowledged commit had replaced. A broker may keep the highest commit
  or the latest, so a commit is certainly replaced only by one that is both higher and later.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict, deque
from collections.abc import Iterable, Sequence
from sys import intern
from typing import Any, cast

import msgspec

from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting.operation_text import at, value
from raftstorm.checkers.history import Operation
from raftstorm.checkers.invariants.findings import Findings


class Call(msgspec.Struct, frozen=True, gc=False):
    """The fields of an `Operation` that the checks need. Keeping whole ones would take several times the memory."""

    process: int
    f: str
    outcome: EventType
    invoked: int
    returned: int
    done_ns: int
    value: Any

    @classmethod
    def of(cls, op: Operation, value: Any = None) -> Call:
        return cls(op.process, intern(op.f), op.outcome, op.invoked, op.returned, op.done_ns, value)

    def __str__(self) -> str:
        return f"process {self.process}'s {self.f} {at(self.done_ns)}"


def report_calls(findings: Findings, key: str | None, kind: str, text: str, *calls: Call) -> None:
    findings.report(kind, text, *cast("Sequence[Operation]", calls), key=key)  # it reads only `invoked`


class _CommitsByOffset:
    """Finds out by when the commits of an offset had ended."""

    def __init__(self, commits: Iterable[Call]) -> None:
        self._invoked: dict[int, list[int]] = defaultdict(list)
        self._last_returned: dict[int, list[int]] = defaultdict(list)
        """For each commit of an offset, the latest return among it and those that began before it."""
        for commit in commits:
            self._invoked[commit.value].append(commit.invoked)
            returns = self._last_returned[commit.value]
            returns.append(max(commit.returned, returns[-1]) if returns else commit.returned)

    def last_return(self, offset: int, *, begun_before: int) -> int | None:
        """Returns the latest return of the offset's commits that began before an event, or None if there are none."""
        count = bisect_left(self._invoked[offset], begun_before)
        return self._last_returned[offset][count - 1] if count else None


class _HighestCommits:
    """Finds the highest commit that began after a given event."""

    def __init__(self) -> None:
        self._commits: list[Call] = []
        """In order of invocation, the commits that are higher than every commit that began later."""

    def add(self, commit: Call) -> None:
        later = self.highest_after(commit.invoked)
        if later is not None and later.value >= commit.value:
            return
        first = end = self._position(commit.invoked)
        while first and self._commits[first - 1].value <= commit.value:  # it supersedes the earlier, lower ones
            first -= 1
        self._commits[first:end] = [commit]

    def highest(self) -> Call | None:
        return self._commits[0] if self._commits else None

    def highest_after(self, index: int) -> Call | None:
        position = self._position(index)
        return self._commits[position] if position < len(self._commits) else None

    def _position(self, index: int) -> int:
        return bisect_right(self._commits, index, key=lambda op: op.invoked)


class CommittedOffsets:
    """The commits and fetches of one log. They are added in order of invocation."""

    def __init__(self, key: str | None, findings: Findings) -> None:
        self._key = key
        self._findings = findings
        self._commits: list[Call] = []
        self._fetches: list[Call] = []

    def add(self, op: Operation) -> None:
        if op.f == "commit-offset" and op.outcome is not EventType.FAIL:
            self._commits.append(Call.of(op, op.value))
        elif op.f == "fetch-offset" and op.outcome is EventType.OK:
            self._fetches.append(Call.of(op, op.value))

    def has_unfetched_commit(self) -> bool:
        last_fetch = self._fetches[-1].invoked if self._fetches else -1
        return any(commit.outcome is EventType.OK and commit.returned > last_fetch for commit in self._commits)

    def check(self) -> None:
        by_offset = _CommitsByOffset(self._commits)
        pending = deque(sorted(self._commits, key=lambda commit: commit.returned))
        completed = _HighestCommits()
        for fetch in self._fetches:
            while pending and pending[0].returned < fetch.invoked:
                completed.add(pending.popleft())
            stored_at = by_offset.last_return(fetch.value, begun_before=fetch.returned)
            if stored_at is not None:
                newer = completed.highest_after(stored_at)
                if newer is not None and (fetch.value is None or newer.value > fetch.value):
                    self._report("lost-commit", fetch, f"after {newer} had stored {newer.value}", newer)
            elif fetch.value is not None:
                self._report("never-committed", fetch, "which nobody had committed")
            elif commit := completed.highest():  # the fetch found no offset at all
                self._report("lost-commit", fetch, f"after {commit} had stored {commit.value}", commit)

    def _report(self, kind: str, fetch: Call, problem: str, *commits: Call) -> None:
        text = f"{fetch} returned {value(fetch.value)}, {problem}"
        report_calls(self._findings, self._key, kind, text, *commits, fetch)
