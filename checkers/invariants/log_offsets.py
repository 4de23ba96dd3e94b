"""Checks logs whose messages have offsets, like Jepsen's Kafka test without transactions.

A send may return its offset as `log_index`. A poll returns `[offset, message]` records from a given offset on, and may
stop anywhere. Offsets may have gaps, so an offset is known to exist only once a send or a poll has returned it.

- conflicting-offset: two messages have the same offset.
- duplicate-message: one message has two offsets. `at_least_once` allows that, and so does sending it twice to a log
  that does not deduplicate.
- failed-send-read, never-sent: a poll returns a message whose sends all failed, or had not begun.
- poll-went-back, send-went-back: the offsets of a poll, or of one process's sends, do not increase.
- poll-skipped: a poll passes over a message that another one returns.
- lost-message: polls pass over an acknowledged message, and nobody reads it.
- lost-commit, never-committed: the committed offset is older than an acknowledged one, or was never committed.

An acknowledged message beyond all polls is *unseen*. It may be lost or merely late, so it makes the verdict unknown.

`LogOffsets` sorts the operations into one `Log` per key, which checks them.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict, deque
from collections.abc import Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from sys import intern
from typing import Any, Final, cast

import msgspec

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
        """Yields each key's log with its operations added. imported_kafka.py overrides this for other tools' files."""
        for key, operations in by_key(history.operations).items():
            log = Log(key, findings)
            for op in operations:
                if op.f == "send":
                    log.add_send(op, op.invoke.value, op.log_index)
                elif op.f == "poll" and op.outcome is _OK:
                    log.add_poll(op, op.invoke.value, op.value)
                elif op.f == "read" and op.outcome is _OK:
                    log.seen.update(canonical_list(op.value))
                else:
                    log.add_commit_or_fetch(op)
            yield log


def _unknown_reason(tally: Counter[str]) -> str | None:
    if tally["unfetched"]:
        return f"the last committed offset of {plural(tally['unfetched'], 'stream')} was not read back"
    return None if tally["offsets"] else "no send or poll returned an offset"


class _Call(msgspec.Struct, frozen=True, gc=False):
    """The fields of an `Operation` that the checks need. Keeping whole ones would take several times the memory."""

    process: int
    f: str
    outcome: EventType
    invoked: int
    returned: int
    done_ns: int
    value: Any

    @classmethod
    def of(cls, op: Operation, value: Any = None) -> _Call:
        return cls(op.process, intern(op.f), op.outcome, op.invoked, op.returned, op.done_ns, value)

    def __str__(self) -> str:
        return f"process {self.process}'s {self.f} {at(self.done_ns)}"


class _Acknowledged(msgspec.Struct, frozen=True, gc=False):
    send: _Call
    message: Hashable
    offset: int | None


class _Record(msgspec.Struct, frozen=True, gc=False):
    """A message at an offset, with the send or the poll that shows it there."""

    offset: int
    message: Hashable
    source: _Call


class _Poll(msgspec.Struct, frozen=True, gc=False):
    call: _Call
    start: int | None
    offsets: Sequence[int]


class Log:
    """What clients observed of one log. Operations are added in order of invocation."""

    def __init__(self, key: str | None, findings: Findings, *, deduplicates: bool = True) -> None:
        """Without `deduplicates`, sends of the same payload are separate messages rather than attempts at one."""
        self._key = key
        self._deduplicates = deduplicates
        self._findings = findings
        self._sends: dict[Hashable, list[_Call]] = defaultdict(list)
        """All sends of each message, whatever their outcome."""
        self._failed_sends = Counter[Hashable]()
        self._acknowledged: list[_Acknowledged] = []
        self._polls: list[_Poll] = []
        self._polled: dict[tuple[int, Hashable], _Call] = {}
        """The first poll to return each pair of an offset and a message."""
        self.seen: set[Hashable] = set()
        """The messages that a poll or a read of the whole log returned."""
        self._commits: list[_Call] = []
        self._fetches: list[_Call] = []

    def add_send(self, op: Operation, payload: Any, offset: int | None) -> None:
        send, message = _Call.of(op), canonical(payload)
        self._sends[message].append(send)
        if send.outcome is _OK:
            self._acknowledged.append(_Acknowledged(send, message, offset))
        elif send.outcome is _FAIL:
            self._failed_sends[message] += 1

    def add_poll(self, op: Operation, start: int | None, records: Sequence[Sequence[Any]]) -> None:
        """Adds a successful poll. `start` is None if it resumed wherever earlier consumers had stopped."""
        poll = _Call.of(op)
        self._polls.append(_Poll(poll, start, _compact([offset for offset, _ in records])))
        for offset, payload in records:
            record = offset, canonical(payload)
            first = self._polled.setdefault(record, poll)
            if poll.returned < first.returned:
                self._polled[record] = poll

    def add_commit_or_fetch(self, op: Operation) -> None:
        if op.f == "commit-offset" and op.outcome is not _FAIL:
            self._commits.append(_Call.of(op, op.value))
        elif op.f == "fetch-offset" and op.outcome is _OK:
            self._fetches.append(_Call.of(op, op.value))

    def check(self, *, allow_duplicates: bool) -> dict[str, int]:
        """Reports the anomalies, and returns counts of what was and was not checked."""
        self.seen.update(message for _, message in self._polled)
        records = self._check_records(allow_duplicates)
        self._check_origins()
        self._check_send_order()
        self._check_polls(records)
        self._check_fetches()
        unseen = {
            (sent.offset, sent.message) for sent in self._acknowledged if not self._is_seen(sent.offset, sent.message)
        }
        last_fetch = self._fetches[-1].invoked if self._fetches else -1
        has_unfetched_commit = any(op.outcome is _OK and op.returned > last_fetch for op in self._commits)
        return {
            "sends": len(self._acknowledged),
            "polls": len(self._polls),
            "offsets": len(records),
            "unseen": len(unseen),
            "unfetched": 1 if has_unfetched_commit else 0,
        }

    def _is_seen(self, offset: int | None, message: Hashable) -> bool:
        """Returns True if a consumer saw a message. Separate messages with equal payloads differ by their offsets."""
        if offset is None or self._deduplicates or len(self._sends[message]) < 2:
            return message in self.seen
        return (offset, message) in self._polled

    def _check_records(self, allow_duplicates: bool) -> dict[int, _Record]:
        """Checks that offsets and messages match one to one. Returns the record at each known offset."""
        sent = {(each.offset, each.message): each.send for each in self._acknowledged if each.offset is not None}
        by_offset: dict[int, _Record] = {}
        by_message: dict[Hashable, _Record] = {}
        extra_offsets = Counter[Hashable]()
        for (offset, message), op in (self._polled | sent).items():
            record = _Record(offset, message, op)
            rival = by_offset.setdefault(offset, record)
            if rival.message != message:
                text = f"offset {offset} holds {_show(rival.message)} in {rival.source}, but {_show(message)} in {op}"
                self._report("conflicting-offset", text, rival.source, op)
            original = by_message.setdefault(message, record)
            if original.offset == offset or allow_duplicates:
                continue
            extra_offsets[message] += 1
            if 1 + extra_offsets[message] > self._max_offsets(message):
                text = (
                    f"message {_show(message)} has offset {original.offset} in {original.source}, and {offset} in {op}"
                )
                self._report("duplicate-message", text, original.source, op)
        return by_offset

    def _max_offsets(self, message: Hashable) -> int:
        if self._deduplicates:
            return 1
        return len(self._sends[message]) - self._failed_sends[message]

    def _check_origins(self) -> None:
        """Checks that each polled message has a send that began before the poll returned, and did not fail."""
        for (_, message), poll in self._polled.items():
            sends = self._sends.get(message, ())
            if any(send.invoked < poll.returned and send.outcome is not _FAIL for send in sends):
                continue
            if failed := [send for send in sends if send.invoked < poll.returned]:
                self._report("failed-send-read", f"{poll} returned {_show(message)}, whose send failed", *failed, poll)
            else:
                self._report("never-sent", f"{poll} returned {_show(message)}, which nobody had sent", poll)

    def _check_send_order(self) -> None:
        """Checks that the offsets of each process's sends do not decrease."""
        latest: dict[int, _Record] = {}
        for sent in self._acknowledged:
            is_retry = self._deduplicates and len(self._sends[sent.message]) > 1  # it returns the original offset
            if sent.offset is None or is_retry:
                continue
            earlier = latest.get(sent.send.process)
            if earlier is not None and sent.offset < earlier.offset:
                text = f"{sent.send} returned offset {sent.offset}, after an earlier one had returned {earlier.offset}"
                self._report("send-went-back", text, earlier.source, sent.send)
            latest[sent.send.process] = _Record(sent.offset, sent.message, sent.send)

    def _check_polls(self, records: dict[int, _Record]) -> None:
        """Reports the known offsets that a poll passed over."""
        unseen = {offset for offset, record in records.items() if not self._is_seen(offset, record.message)}
        for offset, poll in self._find_skipped(sorted(records), unseen).items():
            record = records[offset]
            text = f"{poll} passed over offset {offset}, which holds {_show(record.message)} in {record.source}"
            if offset in unseen:
                self._report("lost-message", f"{text}, and no consumer ever saw it", record.source, poll)
            else:
                self._report("poll-skipped", text, record.source, poll)

    def _find_skipped(self, known: list[int], unseen: set[int]) -> dict[int, _Call]:
        """Returns the `known` offsets that a poll passed over, with that poll. Reports polls that go backwards."""
        skipped: dict[int, _Call] = {}
        unseen_ahead = deque(sorted(unseen))
        for poll in self._polls:
            if not poll.offsets:
                continue
            start = poll.offsets[0] if poll.start is None else poll.start
            # A poll without a start resumed where other polls had stopped. So it skipped every lower offset that no
            # consumer saw.
            while poll.start is None and unseen_ahead and unseen_ahead[0] < start:
                skipped[unseen_ahead.popleft()] = poll.call
            first = bisect_left(known, start)
            is_complete = list(poll.offsets) == known[first : first + len(poll.offsets)]
            if not is_complete and self._check_increasing(poll.call, start, poll.offsets):
                expected = known[first : bisect_left(known, poll.offsets[-1])]
                for offset in sorted(set(expected) - set(poll.offsets)):
                    skipped[offset] = poll.call
        return skipped

    def _check_increasing(self, poll: _Call, position: int, offsets: Iterable[int]) -> bool:
        """Returns True if a poll's offsets increase from `position` on, and otherwise reports it."""
        for offset in offsets:
            if offset < position:
                self._report("poll-went-back", f"{poll} returned offset {offset}, not {position} or later", poll)
                return False
            position = offset + 1
        return True

    def _check_fetches(self) -> None:
        """Checks that each fetch returns an offset that was committed, and not yet replaced.

        A broker may keep the highest commit or the latest, so a commit is certainly replaced only by one that is both
        higher and later."""
        by_offset = _CommitsByOffset(self._commits)
        running = deque(sorted(self._commits, key=lambda commit: commit.returned))
        completed = _HighestCommits()
        for fetch in self._fetches:
            while running and running[0].returned < fetch.invoked:
                completed.add(running.popleft())
            # The event by which all commits that can have stored the fetched offset had returned.
            stored_by = by_offset.last_return(fetch.value, begun_before=fetch.returned)
            if fetch.value is not None and stored_by is None:
                text = f"{fetch} returned {value(fetch.value)}, which nobody had committed"
                self._report("never-committed", text, fetch)
                continue
            newer = completed.highest_after(-1 if stored_by is None else stored_by)
            if newer is not None and (fetch.value is None or newer.value > fetch.value):
                text = f"{fetch} returned {value(fetch.value)}, after {newer} had stored {newer.value}"
                self._report("lost-commit", text, newer, fetch)

    def _report(self, kind: str, text: str, *operations: _Call) -> None:
        # Findings reads only `invoked`, which both types have.
        self._findings.report(kind, text, *cast("Sequence[Operation]", operations), key=self._key)


class _CommitsByOffset:
    """Finds out by when the commits of an offset had ended."""

    def __init__(self, commits: Iterable[_Call]) -> None:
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
        self._commits: list[_Call] = []
        """In order of invocation, the commits that are higher than every commit that began later."""

    def add(self, commit: _Call) -> None:
        later = self.highest_after(commit.invoked)
        if later is not None and later.value >= commit.value:
            return
        first = end = self._position(commit.invoked)
        while first and self._commits[first - 1].value <= commit.value:  # it supersedes the earlier, lower ones
            first -= 1
        self._commits[first:end] = [commit]

    def highest_after(self, index: int) -> _Call | None:
        position = self._position(index)
        return self._commits[position] if position < len(self._commits) else None

    def _position(self, index: int) -> int:
        return bisect_right(self._commits, index, key=lambda op: op.invoked)


def _compact(offsets: list[int]) -> Sequence[int]:
    """Returns consecutive offsets as a range, which saves memory."""
    consecutive = range(offsets[0], offsets[0] + len(offsets)) if offsets else ()
    return consecutive if offsets == list(consecutive) else offsets


def _show(message: Hashable) -> str:
    return value(from_canonical(message))
