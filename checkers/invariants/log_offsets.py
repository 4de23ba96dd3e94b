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

An acknowledged message beyond all polls may be lost or merely late, so it makes the verdict unknown.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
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
    """As much of an operation as the checks need. The rest is most of a long history's memory."""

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


class _Acknowledged(msgspec.Struct, frozen=True, gc=False):
    send: _Call
    message: Hashable
    offset: int | None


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
        self._failed_sends = Counter[Hashable]()
        self._acknowledged: list[_Acknowledged] = []
        self._polls: list[_Poll] = []
        self._polled: dict[tuple[int, Hashable], _Call] = {}
        """The first poll to return each pair of an offset and a message."""
        self.seen: set[Hashable] = set()
        self._commits: list[_Call] = []
        self._fetches: list[_Call] = []

    def add_send(self, send: Operation, message: Any, offset: int | None) -> None:
        name, op = canonical(message), _Call.of(send)
        self._sends[name].append(op)
        if op.outcome is _OK:
            self._acknowledged.append(_Acknowledged(op, name, offset))
        elif op.outcome is _FAIL:
            self._failed_sends[name] += 1

    def add_poll(self, poll: Operation, start: int | None, records: Sequence[Sequence[Any]]) -> None:
        """Adds a successful poll. `start` is None if it resumed wherever earlier consumers had stopped."""
        op = _Call.of(poll)
        offsets = [offset for offset, _ in records]
        consecutive = range(offsets[0], offsets[0] + len(offsets)) if offsets else ()  # a range saves memory
        self._polls.append(_Poll(op, start, consecutive if offsets == [*consecutive] else offsets))
        for offset, message in records:
            record = offset, canonical(message)
            if self._polled.setdefault(record, op).returned > op.returned:
                self._polled[record] = op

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
        last_fetch = self._fetches[-1].invoked if self._fetches else -1
        unseen = {
            (each.offset, each.message) for each in self._acknowledged if not self._is_seen(each.offset, each.message)
        }
        return {
            "sends": len(self._acknowledged),
            "polls": len(self._polls),
            "offsets": len(records),
            "unseen": len(unseen),
            "unfetched": int(any(op.outcome is _OK and op.returned > last_fetch for op in self._commits)),
        }

    def _is_seen(self, offset: int | None, message: Hashable) -> bool:
        if offset is None or self._deduplicates or len(self._sends[message]) < 2:
            return message in self.seen
        return (offset, message) in self._polled

    def _check_records(self, allow_duplicates: bool) -> dict[int, tuple[Hashable, _Call]]:
        """Returns the message at each known offset, with the operation that shows it."""
        sent = {(each.offset, each.message): each.send for each in self._acknowledged if each.offset is not None}
        records: dict[int, tuple[Hashable, _Call]] = {}
        offsets: dict[Hashable, tuple[int, _Call]] = {}
        copies = Counter[Hashable]()
        for (offset, message), op in (self._polled | sent).items():
            rival, other = records.setdefault(offset, (message, op))
            if rival != message:
                text = f"offset {offset} holds {_show(rival)} in {_name(other)}, but {_show(message)} in {_name(op)}"
                self._report("conflicting-offset", text, other, op)
            first, other = offsets.setdefault(message, (offset, op))
            if first == offset or allow_duplicates:
                continue
            copies[message] += 1
            if copies[message] >= self._max_offsets(message):
                text = f"message {_show(message)} has offset {first} in {_name(other)}, and {offset} in {_name(op)}"
                self._report("duplicate-message", text, other, op)
        return records

    def _max_offsets(self, message: Hashable) -> int:
        if self._deduplicates:
            return 1
        return len(self._sends[message]) - self._failed_sends[message]

    def _check_origins(self) -> None:
        """Checks that each polled message has a send that began before the poll returned, and did not fail."""
        for (_, message), poll in self._polled.items():
            failed = []
            for send in self._sends.get(message, ()):
                if send.invoked < poll.returned:
                    if send.outcome is not _FAIL:
                        break
                    failed.append(send)
            else:
                returned = f"{_name(poll)} returned {_show(message)}"
                if failed:
                    self._report("failed-send-read", f"{returned}, whose send failed", *failed, poll)
                else:
                    self._report("never-sent", f"{returned}, which nobody had sent", poll)

    def _check_send_order(self) -> None:
        latest: dict[int, tuple[int, _Call]] = {}
        for each in self._acknowledged:
            op, message, offset = each.send, each.message, each.offset
            is_resent = self._deduplicates and len(self._sends[message]) > 1  # it returns the original offset
            if offset is None or is_resent:
                continue
            previous, earlier = latest.get(op.process, (offset, op))
            if offset < previous:
                text = f"{_name(op)} returned offset {offset}, after an earlier one had returned {previous}"
                self._report("send-went-back", text, earlier, op)
            latest[op.process] = offset, op

    def _check_polls(self, records: dict[int, tuple[Hashable, _Call]]) -> None:
        """Reports the known offsets that a poll passed over."""
        known = sorted(records)
        unseen = {offset for offset, (message, _) in records.items() if not self._is_seen(offset, message)}
        ahead = sorted(unseen, reverse=True)  # no consumer has resumed beyond these
        skipped: dict[int, _Call] = {}
        for poll in self._polls:
            op, start, offsets = poll.call, poll.start, poll.offsets
            if not offsets:
                continue
            if start is None:
                start = offsets[0]
                while ahead and ahead[-1] < start:
                    skipped[ahead.pop()] = op
            first = bisect_left(known, start)
            is_complete = [*offsets] == known[first : first + len(offsets)]
            if not is_complete and self._check_increasing(op, start, offsets):
                expected = known[first : bisect_left(known, offsets[-1])]
                skipped.update(dict.fromkeys(sorted({*expected} - {*offsets}), op))
        for offset, op in skipped.items():
            message, witness = records[offset]
            text = f"{_name(op)} passed over offset {offset}, which holds {_show(message)} in {_name(witness)}"
            if offset in unseen:
                self._report("lost-message", f"{text}, and no consumer ever saw it", witness, op)
            else:
                self._report("poll-skipped", text, witness, op)

    def _check_increasing(self, op: _Call, position: int, offsets: Iterable[int]) -> bool:
        for offset in offsets:
            if offset < position:
                self._report("poll-went-back", f"{_name(op)} returned offset {offset}, not {position} or later", op)
                return False
            position = offset + 1
        return True

    def _check_fetches(self) -> None:
        """Checks that each fetch returns an offset that was committed, and not yet replaced.

        A broker may keep the highest commit or the latest, so a commit is certainly replaced only by one that is both
        higher and later."""
        began: dict[int, list[int]] = defaultdict(list)  # for each offset, when its commits began
        all_ended: dict[int, list[int]] = defaultdict(list)  # and by when each one and those before it had ended
        for commit in self._commits:
            began[commit.value].append(commit.invoked)
            ends = all_ended[commit.value]
            ends.append(max(commit.returned, ends[-1]) if ends else commit.returned)
        running, ended = sorted(self._commits, key=lambda op: -op.returned), _HighestCommits()
        for fetch in self._fetches:
            while running and running[-1].returned < fetch.invoked:
                ended.add(running.pop())
            begun = bisect_left(began[fetch.value], fetch.returned)  # how many commits may have stored its result
            returned = f"{_name(fetch)} returned {value(fetch.value)}"
            if fetch.value is not None and not begun:
                self._report("never-committed", f"{returned}, which nobody had committed", fetch)
                continue
            newer = ended.highest_after(all_ended[fetch.value][begun - 1] if begun else -1)
            if newer is not None and (fetch.value is None or newer.value > fetch.value):
                self._report("lost-commit", f"{returned}, after {_name(newer)} had stored {newer.value}", newer, fetch)

    def _report(self, kind: str, text: str, *operations: _Call) -> None:
        self._findings.add(kind, lambda: (text, cast("Sequence[Operation]", operations)), key=self._key)


class _HighestCommits:
    """Finds the highest commit that began after a given event."""

    def __init__(self) -> None:
        self._commits: list[_Call] = []
        """Those that are higher than all that began later, in order of invocation."""

    def add(self, commit: _Call) -> None:
        later = self.highest_after(commit.invoked)
        if later is None or later.value < commit.value:
            first = end = self._position(commit.invoked)
            while first and self._commits[first - 1].value <= commit.value:
                first -= 1
            self._commits[first:end] = [commit]

    def highest_after(self, index: int) -> _Call | None:
        position = self._position(index)
        return self._commits[position] if position < len(self._commits) else None

    def _position(self, index: int) -> int:
        return bisect_right(self._commits, index, key=lambda op: op.invoked)


def _name(op: _Call) -> str:
    return f"process {op.process}'s {op.f} {at(op.done_ns)}"


def _show(message: Hashable) -> str:
    return value(from_canonical(message))
