"""Checks logs whose messages have offsets, like Jepsen's Kafka test without transactions.

A send may return its offset as `log_index`. A poll returns `[offset, message]` records from a given offset on, and may
stop anywhere. Offsets may have gaps, so an offset is known to exist only once a send or a poll has returned it.

- conflicting-offset: two messages have the same offset.
- duplicate-message: one message has two offsets. `at_least_once` allows that.
- failed-send-read, never-sent: a poll returns a message whose sends all failed, or had not begun.
- poll-went-back, send-went-back: the offsets of a poll, or of one process's sends, do not increase.
- poll-skipped: a poll passes over a message that another one returns.
- lost-message: polls pass over an acknowledged message, and nobody reads it.
- lost-commit, never-committed: the committed offset is older than an acknowledged one, or was never committed.

An acknowledged message beyond all polls may be lost or merely late, so it makes the verdict unknown.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Final

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting.operation_text import at, value
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.history import History, Operation
from raftstorm.checkers.invariants.findings import Findings
from raftstorm.checkers.operations.canonical_json import canonical, canonical_list, from_canonical
from raftstorm.checkers.operations.per_key import by_key
from raftstorm.checkers.verdict import Result

GUARANTEE: Final = "Each offset holds one message, polls return them all in order, and committed offsets are kept."
_OK, _FAIL = EventType.OK, EventType.FAIL


@dataclass(frozen=True)
class LogOffsets:
    name: str = "log-offsets"
    at_least_once: bool = False
    max_unseen_share: float = 0.0
    """The fraction of messages that may stay unseen with only a warning."""

    def check(self, recording: Recording, budget: Budget) -> Result:
        findings, tally = Findings(), Counter[str]()
        for log in self.logs(recording.history, findings):
            budget.spend()
            tally.update(log.check(allow_duplicates=self.at_least_once))
        details: dict[str, Any] = dict(tally)
        unknown = _unknown_reason(tally)
        unseen = f"{plural(tally['unseen'], 'acknowledged message')} reached no consumer, and may be lost or only late"
        if tally["unseen"] > self.max_unseen_share * tally["sends"]:
            unknown = unseen
        elif tally["unseen"]:
            details["warnings"] = [f"{unseen}."]
        checked = tally["sends"] + tally["polls"]
        return findings.result(self.name, GUARANTEE, operations=checked, unknown=unknown, **details)

    def logs(self, history: History, findings: Findings) -> Iterator[Log]:
        for key, operations in by_key(history.operations).items():
            log = Log(key, findings)
            for op in operations:
                if op.f == "send":
                    log.add_send(op, op.invoke.value, op.log_index)
                elif op.f == "commit-offset" and op.outcome is not _FAIL:
                    log.commits.append(op)
                elif op.outcome is not _OK:
                    continue
                elif op.f == "poll":
                    log.add_poll(op, op.invoke.value, op.value)
                elif op.f == "read":
                    log.seen.update(canonical_list(op.value))
                elif op.f == "fetch-offset":
                    log.fetches.append(op)
            yield log


def _unknown_reason(tally: Counter[str]) -> str | None:
    if tally["unfetched"]:
        return f"the last committed offset of {plural(tally['unfetched'], 'stream')} was not read back"
    return None if tally["offsets"] else "no send or poll returned an offset"


class Log:
    """What clients observed of one log. Operations are added in order of invocation."""

    def __init__(self, key: str | None, findings: Findings) -> None:
        self._key = key
        self._findings = findings
        self._sends: dict[Hashable, list[Operation]] = defaultdict(list)
        self._acknowledged: list[tuple[Operation, Hashable, int | None]] = []
        self._polls: list[tuple[Operation, int | None, list[int]]] = []
        self._polled: dict[tuple[int, Hashable], Operation] = {}
        """The first poll to return each record."""
        self.seen: set[Hashable] = set()
        self.commits: list[Operation] = []
        self.fetches: list[Operation] = []

    def add_send(self, op: Operation, message: Any, offset: int | None) -> None:
        name = canonical(message)
        self._sends[name].append(op)
        if op.outcome is _OK:
            self._acknowledged.append((op, name, offset))

    def add_poll(self, op: Operation, start: int | None, records: Sequence[Sequence[Any]]) -> None:
        """Adds a successful poll. `start` is None if it resumed wherever earlier consumers had stopped."""
        self._polls.append((op, start, [offset for offset, _ in records]))
        for offset, message in records:
            record = offset, canonical(message)
            if self._polled.setdefault(record, op).returned > op.returned:
                self._polled[record] = op

    def check(self, *, allow_duplicates: bool) -> dict[str, int]:
        """Reports the anomalies, and returns counts of what was and was not checked."""
        self.seen.update(message for _, message in self._polled)
        records = self._check_records(allow_duplicates)
        self._check_origins()
        self._check_send_order()
        self._check_polls(records)
        for fetch in self.fetches:
            self._check_fetch(fetch)
        last_fetch = self.fetches[-1].invoked if self.fetches else -1
        return {
            "sends": len(self._acknowledged),
            "polls": len(self._polls),
            "offsets": len(records),
            "unseen": len({message for _, message, _ in self._acknowledged} - self.seen),
            "unfetched": int(any(op.outcome is _OK and op.returned > last_fetch for op in self.commits)),
        }

    def _check_records(self, allow_duplicates: bool) -> dict[int, tuple[Hashable, Operation]]:
        """Returns the message at each known offset, with the operation that shows it."""
        sent = {(offset, message): op for op, message, offset in self._acknowledged if offset is not None}
        records: dict[int, tuple[Hashable, Operation]] = {}
        offsets: dict[Hashable, tuple[int, Operation]] = {}
        for (offset, message), op in (self._polled | sent).items():
            rival, other = records.setdefault(offset, (message, op))
            if rival != message:
                text = f"offset {offset} holds {_show(rival)} in {_name(other)}, but {_show(message)} in {_name(op)}"
                self._report("conflicting-offset", text, other, op)
            first, other = offsets.setdefault(message, (offset, op))
            if first != offset and not allow_duplicates:
                text = f"message {_show(message)} has offset {first} in {_name(other)}, and {offset} in {_name(op)}"
                self._report("duplicate-message", text, other, op)
        return records

    def _check_origins(self) -> None:
        for (_, message), poll in self._polled.items():
            failed = []
            for send in self._sends.get(message, ()):
                if send.invoked < poll.returned:
                    if send.outcome is not _FAIL:
                        break
                    failed.append(send)
            else:
                kind, why = (
                    ("failed-send-read", "whose send failed") if failed else ("never-sent", "which nobody had sent")
                )
                self._report(kind, f"{_name(poll)} returned {_show(message)}, {why}", *failed, poll)

    def _check_send_order(self) -> None:
        latest: dict[int, tuple[int, Operation]] = {}
        for op, message, offset in self._acknowledged:
            if offset is None or len(self._sends[message]) > 1:  # a deduplicated send returns the original offset
                continue
            previous, earlier = latest.get(op.process, (offset, op))
            if offset < previous:
                text = f"{_name(op)} returned offset {offset}, after an earlier one had returned {previous}"
                self._report("send-went-back", text, earlier, op)
            latest[op.process] = offset, op

    def _check_polls(self, records: dict[int, tuple[Hashable, Operation]]) -> None:
        known = sorted(records)
        unseen = {offset for offset, (message, _) in records.items() if message not in self.seen}
        skipped: dict[int, Operation] = {}
        for op, start, offsets in self._polls:
            if not offsets:
                continue
            if start is None:
                start = offsets[0]
                skipped.update((offset, op) for offset in unseen if offset < start)
            first = bisect_left(known, start)
            if offsets != known[first : first + len(offsets)] and self._check_increasing(op, start, offsets):
                expected = known[first : bisect_left(known, offsets[-1])]
                skipped.update(dict.fromkeys(sorted({*expected} - {*offsets}), op))
        for offset, op in skipped.items():
            message, witness = records[offset]
            text = f"{_name(op)} passed over offset {offset}, which holds {_show(message)} in {_name(witness)}"
            if offset in unseen:
                self._report("lost-message", f"{text}, and no consumer ever saw it", witness, op)
            else:
                self._report("poll-skipped", text, witness, op)

    def _check_increasing(self, op: Operation, position: int, offsets: Iterable[int]) -> bool:
        for offset in offsets:
            if offset < position:
                self._report("poll-went-back", f"{_name(op)} returned offset {offset}, not {position} or later", op)
                return False
            position = offset + 1
        return True

    def _check_fetch(self, fetch: Operation) -> None:
        """A broker may keep the highest commit or the latest, so only one that is both must replace another."""
        sources = [op for op in self.commits if op.value == fetch.value and op.invoked < fetch.returned]
        if fetch.value is not None and not sources:
            text = f"{_name(fetch)} returned {value(fetch.value)}, which nobody had committed"
            self._report("never-committed", text, fetch)
            return
        stored = max((op.returned for op in sources), default=-1)
        for commit in self.commits:
            is_between = stored < commit.invoked and commit.returned < fetch.invoked
            if is_between and (fetch.value is None or commit.value > fetch.value):
                text = f"{_name(fetch)} returned {value(fetch.value)}, after {_name(commit)} had stored {commit.value}"
                self._report("lost-commit", text, commit, fetch)
                return

    def _report(self, kind: str, text: str, *operations: Operation) -> None:
        self._findings.add(kind, lambda: (text, operations), key=self._key)


def _name(op: Operation) -> str:
    return f"process {op.process}'s {op.f} {at(op.done_ns)}"


def _show(message: Hashable) -> str:
    return value(from_canonical(message))
