"""Applies the offset checks to history files: those of Jepsen's and Maelstrom's Kafka tests, and plain records.

Their polls do not record where they began. A consumer continues from its previous poll for as long as a key stays
assigned to it, unless it seeks or a poll fails. Nothing deduplicates their sends, so each may store its payload.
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
    """True lets a subscriber's position move between any two polls, once it has shared its group."""

    def check(self, recording: Recording, budget: Budget) -> Result:
        result = super().check(recording, budget)
        if result.verdict is not Verdict.INVALID or "subscribe" not in recording.history.functions:
            return result
        result = LogOffsets.check(replace(self, rebalances=True), recording, budget)
        return result if result.verdict is Verdict.INVALID else withhold([result], REBALANCING)[0]

    def logs(self, history: History, findings: Findings) -> Iterator[Log]:
        reader = _Reader(findings, self.rebalances)
        consumers: dict[int, _Consumer] = defaultdict(_Consumer)
        is_anonymous = "start" in history.mapping and "process" not in history.mapping
        operations = history.operations
        for op in map(operations.__getitem__, range(len(operations))):  # iterating would keep them all in memory
            reader.add(op, _Consumer() if is_anonymous else consumers[history.clients.get(op.process, op.process)])
        return iter(reader.logs.values())


class _Consumer:
    def __init__(self) -> None:
        self.positions: dict[str | None, int] = {}
        """The offset from which it polls next, for the keys where that is known."""
        self.shares_group = False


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
            self._move(op, consumer)
        elif op.f in ("commit-offset", "fetch-offset"):
            if op.outcome is not _FAIL and not (is_integer(op.value) or (op.f, op.value) == ("fetch-offset", None)):
                raise ModelMismatch(op.invoked, f"the value of a {op.f} must be an offset")
            self._log(op.key).add_commit_or_fetch(op)

    def _log(self, key: Any) -> Log:
        name = None if key is None else str(key)
        if name not in self.logs:
            self.logs[name] = Log(name, self._findings, deduplicates=False)
        return self.logs[name]

    def _move(self, op: Operation, consumer: _Consumer) -> None:
        """Updates a consumer's keys and positions after an assign, a subscribe or a crash."""
        if op.outcome is _FAIL and op.f != "crash":
            return
        keys: list[str | None] = []
        if op.outcome is _OK and op.f != "crash":
            keys = [*map(str, op.value)] if isinstance(op.value, list) else [op.key]
        consumer.positions = {key: offset for key, offset in consumer.positions.items() if key in keys}
        start = op.invoke.log_index if op.log_index is None else op.log_index
        if start is not None:
            consumer.positions = dict.fromkeys(keys, start)
        self._subscribers.discard(consumer)
        consumer.shares_group = False
        if op.f == "subscribe":
            self._subscribers.add(consumer)
            for each in self._subscribers:
                each.shares_group |= len(self._subscribers) > 1

    def _add_messages(self, op: Operation, consumer: _Consumer) -> None:
        if op.f == "poll" and (op.outcome is not _OK or (self._rebalances and consumer.shares_group)):
            consumer.positions.clear()
        # A poll may have received messages before its commit timed out.
        steps = op.completion.value if op.completion and (op.f, op.outcome) == ("poll", EventType.INFO) else op.value
        if not has_log_steps(steps):
            self._add_plain(op, consumer)
            return
        for step in steps:
            match step, op.outcome is _OK:
                case ["send", key, [offset, message]], True if op.f == "send" and isinstance(offset, int | None):
                    self._log(key).add_send(op, message, offset)
                case ["send", key, message], False if op.f == "send":
                    self._log(key).add_send(op, message, None)
                case ["poll", dict(polled)], _ if op.f == "poll" and all(map(are_offset_records, polled.values())):
                    for key, records in polled.items():
                        self._add_poll(op, consumer, key, records)
                case ["poll"] | ["poll", None], _ if op.f == "poll":
                    continue
                case _:
                    raise ModelMismatch(op.invoked, f"{_STEPS}; transactions are not supported")

    def _add_plain(self, op: Operation, consumer: _Consumer) -> None:
        """Adds an operation whose key and offset are fields of their own."""
        offset = op.log_index if op.log_index is not None and op.log_index >= 0 else None
        if op.f == "send":
            is_offset = offset is None and is_integer(op.value) and op.value != op.invoke.value
            self._log(op.key).add_send(op, op.invoke.value, op.value if is_offset else offset)
            return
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
