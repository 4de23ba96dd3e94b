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

An acknowledged message beyond all polls is *unseen*. It may be lost or merely late, so it makes the verdict unknown.

`LogOffsets` sorts the operations into one `Log` per key, which checks them. committed_offsets.py checks the commits.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict, deque
from collections.abc import Hashable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Final

import msgspec

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting.operation_text import value
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.history import History, Operation
from raftstorm.checkers.invariants.committed_offsets import Call, CommittedOffsets, report_calls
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


class _Acknowledged(msgspec.Struct, frozen=True, gc=False):
    send: Call
    message: Hashable
    offset: int | None


class _Record(msgspec.Struct, frozen=True, gc=False):
    """A message at an offset, with the send or the poll that shows it there."""

    offset: int
    message: Hashable
    source: Call


class _Poll(msgspec.Struct, frozen=True, gc=False):
    call: Call
    start: int | None
    offsets: Sequence[int]

    @property
    def step_back(self) -> str | None:
        """Describes the first offset that is lower than the consumer's position, if there is one."""
        position = self.start
        for offset in self.offsets:
            if position is not None and offset < position:
                return f"offset {offset}, not {position} or later"
            if isinstance(self.offsets, range):  # the rest are consecutive
                break
            position = offset + 1
        return None

    def gaps(self, known_offsets: list[int]) -> list[int]:
        """Returns the known offsets in the poll's range that it lacks. A poll that steps back has no clear range."""
        start = self.offsets[0] if self.start is None else self.start
        expected = known_offsets[bisect_left(known_offsets, start) : bisect_right(known_offsets, self.offsets[-1])]
        if expected == list(self.offsets) or self.step_back:
            return []
        return sorted(set(expected) - set(self.offsets))


class Log:
    """What clients observed of one log. Operations are added in order of invocation."""

    def __init__(self, key: str | None, findings: Findings, *, deduplicates: bool = True) -> None:
        """Without `deduplicates`, sends of the same payload are separate messages rather than attempts at one."""
        self._key = key
        self._deduplicates = deduplicates
        self._findings = findings
        self._sends: dict[Hashable, list[Call]] = defaultdict(list)
        """All sends of each message, whatever their outcome."""
        self._failed_sends = Counter[Hashable]()
        self._acknowledged: list[_Acknowledged] = []
        self._polls: list[_Poll] = []
        self._polled: dict[tuple[int, Hashable], Call] = {}
        """The first poll to return each pair of an offset and a message."""
        self.seen: set[Hashable] = set()
        """The messages that a poll or a read of the whole log returned."""
        self._committed_offsets = CommittedOffsets(key, findings)

    def add_send(self, op: Operation, payload: Any, offset: int | None) -> None:
        send, message = Call.of(op), canonical(payload)
        self._sends[message].append(send)
        if send.outcome is _OK:
            self._acknowledged.append(_Acknowledged(send, message, offset))
        elif send.outcome is _FAIL:
            self._failed_sends[message] += 1

    def add_poll(self, op: Operation, start: int | None, records: Sequence[Sequence[Any]]) -> None:
        """Adds a successful poll. `start` is None if it resumed wherever earlier consumers had stopped."""
        poll = Call.of(op)
        self._polls.append(_Poll(poll, start, _compact([offset for offset, _ in records])))
        for offset, payload in records:
            record = offset, canonical(payload)
            first = self._polled.setdefault(record, poll)
            if poll.returned < first.returned:
                self._polled[record] = poll

    def add_commit_or_fetch(self, op: Operation) -> None:
        self._committed_offsets.add(op)

    def check(self, *, allow_duplicates: bool) -> dict[str, int]:
        """Reports the anomalies, and returns counts of what was and was not checked."""
        self.seen.update(message for _, message in self._polled)
        records = self._check_records(allow_duplicates)
        self._check_origins()
        self._check_send_order()
        self._check_poll_order()
        self._check_skipped_offsets(records)
        self._committed_offsets.check()
        unseen = {
            (sent.offset, sent.message) for sent in self._acknowledged if not self._is_seen(sent.offset, sent.message)
        }
        return {
            "sends": len(self._acknowledged),
            "polls": len(self._polls),
            "offsets": len(records),
            "unseen": len(unseen),
            "unfetched": 1 if self._committed_offsets.has_unfetched_commit() else 0,
        }

    def _is_seen(self, offset: int | None, message: Hashable) -> bool:
        """Returns True if a consumer saw a message. Separate messages with equal payloads differ by their offsets."""
        is_payload_ambiguous = not self._deduplicates and len(self._sends[message]) > 1
        if is_payload_ambiguous and offset is not None:
            return (offset, message) in self._polled
        return message in self.seen

    def _check_records(self, allow_duplicates: bool) -> dict[int, _Record]:
        """Checks that offsets and messages match one to one. Returns the record at each known offset."""
        first_at_offset: dict[int, _Record] = {}
        first_of_message: dict[Hashable, _Record] = {}
        extra_copies = Counter[Hashable]()
        for record in self._distinct_records():
            rival = first_at_offset.setdefault(record.offset, record)
            if rival is not record:
                self._report_conflict(rival, record)
            original = first_of_message.setdefault(record.message, record)
            if original is not record and not allow_duplicates:
                extra_copies[record.message] += 1
                if 1 + extra_copies[record.message] > self._max_offsets(record.message):
                    self._report_duplicate(original, record)
        return first_at_offset

    def _distinct_records(self) -> Iterator[_Record]:
        """Yields each observed pair of an offset and a message. A send is preferred to a poll as its source."""
        sends = {(sent.offset, sent.message): sent.send for sent in self._acknowledged if sent.offset is not None}
        for (offset, message), source in (self._polled | sends).items():
            yield _Record(offset, message, source)

    def _report_conflict(self, first: _Record, second: _Record) -> None:
        text = (
            f"offset {first.offset} holds {_show(first.message)} in {first.source}, "
            f"but {_show(second.message)} in {second.source}"
        )
        self._report("conflicting-offset", text, first.source, second.source)

    def _report_duplicate(self, first: _Record, second: _Record) -> None:
        text = (
            f"message {_show(second.message)} has offset {first.offset} in {first.source}, "
            f"and {second.offset} in {second.source}"
        )
        self._report("duplicate-message", text, first.source, second.source)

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

    def _check_poll_order(self) -> None:
        for poll in self._polls:
            if problem := poll.step_back:
                self._report("poll-went-back", f"{poll.call} returned {problem}", poll.call)

    def _check_skipped_offsets(self, records: dict[int, _Record]) -> None:
        """Reports the known offsets that a poll passed over."""
        unseen = {offset for offset, record in records.items() if not self._is_seen(offset, record.message)}
        for offset, poll in self._find_skipped(sorted(records), unseen).items():
            record = records[offset]
            text = f"{poll} passed over offset {offset}, which holds {_show(record.message)} in {record.source}"
            if offset in unseen:
                self._report("lost-message", f"{text}, and no consumer ever saw it", record.source, poll)
            else:
                self._report("poll-skipped", text, record.source, poll)

    def _find_skipped(self, known_offsets: list[int], unseen: set[int]) -> dict[int, Call]:
        """Maps each offset that a poll passed over to that poll."""
        skipped: dict[int, Call] = {}
        unseen_ahead = deque(sorted(unseen))
        for poll in self._polls:
            if not poll.offsets:
                continue
            if poll.start is None:  # it resumed where other polls had stopped, so all lower offsets must have been seen
                while unseen_ahead and unseen_ahead[0] < poll.offsets[0]:
                    skipped[unseen_ahead.popleft()] = poll.call
            for offset in poll.gaps(known_offsets):
                skipped[offset] = poll.call
        return skipped

    def _report(self, kind: str, text: str, *calls: Call) -> None:
        report_calls(self._findings, self._key, kind, text, *calls)


def _compact(offsets: list[int]) -> Sequence[int]:
    """Returns consecutive offsets as a range, which saves memory."""
    consecutive = range(offsets[0], offsets[0] + len(offsets)) if offsets else ()
    return consecutive if offsets == list(consecutive) else offsets


def _show(message: Hashable) -> str:
    return value(from_canonical(message))
