"""Applies the checks of log_offsets.py to history files of other tools. These have one of two layouts:

- In Jepsen's and Maelstrom's Kafka tests, a value is a list of steps, such as [[:send key [offset message]]].
- In plain records, the key and the offset are fields of the operation.

Their polls need not record where they began, so this module follows each consumer's position. A consumer continues from
its previous poll for as long as a key stays assigned to it, unless it seeks or a poll fails. Nothing deduplicates
sends, so each may store its payload.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from raftstorm.checkers.checker import Budget, ModelMismatch, Recording
from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import History, Operation
from raftstorm.checkers.invariants.findings import Findings
from raftstorm.checkers.invariants.log_offsets import Log, LogOffsets
from raftstorm.checkers.operations.canonical_json import are_offset_records, has_log_steps, is_integer
from raftstorm.checkers.operations.operation import says_empty
from raftstorm.checkers.operations.timestamp_order import withhold
from raftstorm.checkers.verdict import Result, Verdict

REBALANCING: Final = "a subscriber's position moved, and rebalancing between several subscribers is not supported"
_STEPS: Final = "the result must be [[:send key [offset message]] ...] or [[:poll {key [[offset message] ...]}] ...]"
_OK, _FAIL = EventType.OK, EventType.FAIL


@dataclass(frozen=True)
class KafkaFromFile(LogOffsets):
    max_unseen_share: float = 0.05
    """Maelstrom does not require polls to be recent, and its final ones often miss the last few messages."""
    rebalances: bool = False
    """True lets a subscriber's position move between any two polls, once there has been a second subscriber."""

    def check(self, recording: Recording, budget: Budget) -> Result:
        """The verdict is unknown if only the rebalancing of a consumer group could explain the anomalies."""
        result = super().check(recording, budget)
        if result.verdict is not Verdict.INVALID or "subscribe" not in recording.history.functions:
            return result
        lenient = LogOffsets.check(replace(self, rebalances=True), recording, budget)
        return lenient if lenient.verdict is Verdict.INVALID else withhold([lenient], REBALANCING)[0]

    def logs(self, history: History, findings: Findings) -> Iterator[Log]:
        reader = _Reader(findings, self.rebalances)
        consumers: dict[int, _Consumer] = defaultdict(_Consumer)
        # A file with one row per operation may omit the clients. Then no position carries over to the next poll.
        names_clients = "process" in history.mapping or "start" not in history.mapping
        for index in range(len(history.operations)):  # iterating would keep all operations in memory
            op = history.operations[index]
            client = history.clients.get(op.process, op.process)
            reader.add(op, consumers[client] if names_clients else _Consumer())
        return iter(reader.logs.values())


class _Consumer:
    def __init__(self) -> None:
        self.positions: dict[str | None, int] = {}
        """The offset from which it polls next, for the keys where that is known."""
        self.shares_group = False
        """True if another consumer has been subscribed at the same time as this one."""


class _Reader:
    """Sorts operations into their logs, and follows the consumers' positions."""

    def __init__(self, findings: Findings, rebalances: bool) -> None:
        self._findings, self._rebalances = findings, rebalances
        self._subscribers: set[_Consumer] = set()
        self.logs: dict[str | None, Log] = {}

    def add(self, op: Operation, consumer: _Consumer) -> None:
        if op.f in ("send", "poll"):
            self._add_messages(op, consumer)
        elif op.f in ("assign", "subscribe", "crash"):
            self._reassign(op, consumer)
        elif op.f in ("commit-offset", "fetch-offset"):
            found_no_commit = op.f == "fetch-offset" and op.value is None
            if op.outcome is not _FAIL and not is_integer(op.value) and not found_no_commit:
                raise ModelMismatch(op.invoked, f"the value of a {op.f} must be an offset")
            self._log(op.key).add_commit_or_fetch(op)

    def _log(self, key: Any) -> Log:
        name = None if key is None else str(key)
        if name not in self.logs:
            self.logs[name] = Log(name, self._findings, deduplicates=False)
        return self.logs[name]

    def _reassign(self, op: Operation, consumer: _Consumer) -> None:
        """Updates a consumer's keys and positions after an assign, a subscribe or a crash."""
        if op.outcome is _FAIL and op.f != "crash":
            return
        keys: list[str | None] = []
        if op.outcome is _OK and op.f != "crash":
            keys = [*map(str, op.value)] if isinstance(op.value, list) else [op.key]
        consumer.positions = {key: offset for key, offset in consumer.positions.items() if key in keys}
        start = op.invoke.log_index if op.log_index is None else op.log_index  # the offset of a seek, if any
        if start is not None:
            consumer.positions = dict.fromkeys(keys, start)
        self._subscribers.discard(consumer)
        consumer.shares_group = False
        if op.f == "subscribe":
            self._subscribers.add(consumer)
            if len(self._subscribers) > 1:
                for subscriber in self._subscribers:
                    subscriber.shares_group = True

    def _add_messages(self, op: Operation, consumer: _Consumer) -> None:
        """Adds a send or a poll in either layout."""
        steps = op.value
        if op.f == "poll":
            if op.outcome is not _OK or (self._rebalances and consumer.shares_group):
                consumer.positions.clear()
            if op.outcome is EventType.INFO and op.completion:  # it may have received messages before it timed out
                steps = op.completion.value
        if has_log_steps(steps):
            for step in steps:
                self._add_step(op, consumer, step)
        elif op.f == "send":
            self._add_plain_send(op)
        else:
            self._add_plain_poll(op, consumer)

    def _add_step(self, op: Operation, consumer: _Consumer, step: Any) -> None:
        match op.f, step:
            case "send", ["send", key, [int() | None as offset, message]] if op.outcome is _OK:
                self._log(key).add_send(op, message, offset)
            case "send", ["send", key, message] if op.outcome is not _OK:
                self._log(key).add_send(op, message, None)
            case "poll", ["poll", dict(polled)] if all(map(are_offset_records, polled.values())):
                for key, records in polled.items():
                    self._add_poll(op, consumer, key, records)
            case "poll", ["poll"] | ["poll", None]:
                pass
            case _:
                raise ModelMismatch(op.invoked, f"{_STEPS}; transactions are not supported")

    def _add_plain_send(self, op: Operation) -> None:
        offset = _offset_field(op)
        if offset is None and is_integer(op.value) and op.value != op.invoke.value:  # the result is the offset
            offset = op.value
        self._log(op.key).add_send(op, op.invoke.value, offset)

    def _add_plain_poll(self, op: Operation, consumer: _Consumer) -> None:
        """Adds a poll that returns a list of [offset, message] records, or one message with an offset field."""
        offset = _offset_field(op)
        result = op.completion.value if op.completion and op.outcome is _OK else None
        start = op.invoke.value if is_integer(op.invoke.value) else op.invoke.log_index
        if result and are_offset_records(result):
            records = result
        elif offset is not None and result is not None:
            records = [[offset, result]]
            if start == 0 and offset > 0:  # a typed language writes 0 into an unused field
                start = None
        elif result == -1 or says_empty(result):
            return
        else:
            raise ModelMismatch(op.invoked, "the poll's message has no offset: name its field with --map offset=FIELD")
        if start is not None:
            consumer.positions[op.key] = start
        self._add_poll(op, consumer, op.key, records)

    def _add_poll(self, op: Operation, consumer: _Consumer, key: str | None, records: Sequence[Sequence[Any]]) -> None:
        self._log(key).add_poll(op, consumer.positions.get(key), records)
        if records:
            consumer.positions[key] = records[-1][0] + 1


def _offset_field(op: Operation) -> int | None:
    """Returns the offset that a response has in a field of its own. A negative one stands for none."""
    return op.log_index if op.log_index is not None and op.log_index >= 0 else None
