"""Compares every snapshot with a reference state machine that is given only the committed entries.

The reference has no clock and never leads, so any difference comes from something other than the log. It advances
lazily and caches its recent snapshots. For a lagging node it replays from the nearest earlier one.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import msgpack

from raftstorm.checkers.transaction_conditions import is_condition
from raftstorm.harness.simulation.interface import Report
from raftstorm.node_image.raft import Snapshot
from raftstorm.node_image.replica.command import Operation, decode
from raftstorm.node_image.replica.machine import StateMachine

KEPT: Final = 32


class SnapshotChecker:
    def __init__(self, fail: Report, committed: Sequence[Any]) -> None:
        self._fail = fail
        self._committed = committed
        self._machine: StateMachine | None = None
        """The reference, advanced to the highest snapshot index so far."""
        self._session_ttl_entries = 0
        self._known: dict[int, bytes] = {}
        """The expected snapshot data, by index."""
        self._refused: dict[str, int] = {}
        """Maps each key that an aborted transaction may have touched to that transaction's index."""

    def on_snapshot(self, node: str, snapshot: Snapshot, session_ttl_entries: int) -> None:
        self._session_ttl_entries = session_ttl_entries
        index = snapshot.index
        if index > len(self._committed):
            return
        expected = self._known.get(index)
        if expected is None:
            expected = self._known[index] = self._advance(self._before(index), index)
            if len(self._known) > KEPT:
                del self._known[next(iter(self._known))]
        if expected != snapshot.data:
            self._report_difference(node, index, msgpack.unpackb(snapshot.data), msgpack.unpackb(expected))

    def _before(self, index: int) -> StateMachine:
        """Returns a reference state machine that has not applied `index` yet."""
        if self._machine is None:
            self._machine = StateMachine(self._session_ttl_entries)
        if self._machine.applied < index:
            return self._machine
        machine = StateMachine(self._session_ttl_entries)
        earlier = [known for known in self._known if known < index]
        if earlier:
            machine.restore(self._known[max(earlier)])
        return machine

    def _advance(self, machine: StateMachine, index: int) -> bytes:
        for committed in self._committed[machine.applied : index]:
            result = machine.apply(committed.entry)
            if result is not None and result.error is not None:
                command = decode(committed.entry.data)
                if command.operation == Operation.TRANSACT:
                    self._refused |= dict.fromkeys(_keys_before_conditions(command.value), committed.entry.index)
        return machine.snapshot()

    def _report_difference(self, node: str, index: int, found: Any, expected: Any) -> None:
        """Classifies the difference between two decoded snapshots: [format, index, hash, state, sessions]."""
        details = {"node": node, "index": index}
        what = f"{node}'s snapshot of entry {index}"
        *_, state, sessions = found
        *_, expected_state, expected_sessions = expected
        lost = [name for name, *_ in expected_sessions if name not in {name for name, *_ in sessions}]
        if state != expected_state and state == self._next_state(index):
            self._fail("snapshots-hold-the-state", f"{what} includes the changes of entry {index + 1}", **details)
        if lost:
            what += f" lacks {len(lost)} of {len(expected_sessions)} sessions, including {lost[0]}"
            self._fail("sessions-are-state", what, **details, sessions=lost)
        ended = [key for key in expected_state[2] if key not in state[2]]
        if ended:
            what += f" lacks the time to live of {ended[0]}, which no entry has expired"
            self._fail("the-log-decides", what, **details, keys=ended)
        keys = [key for now, then in zip(state, expected_state, strict=True) for key in _different(now, then)]
        if not keys:
            others = _different(*({name: known for name, *known in rows} for rows in (sessions, expected_sessions)))
            what += f" differs in session {others[0]}" if others else " has its content in a different order"
            self._fail("the-log-decides", what, **details, sessions=others)
        if self._refused.keys() >= set(keys):
            refused = self._refused[keys[0]]
            what += f" has a wrong value for {keys[0]}, which the transaction of entry {refused} used before it was "
            self._fail("refused-changes-nothing", f"{what}aborted", **details, keys=keys, refused=refused)
        self._fail("the-log-decides", f"{what} has a wrong value for {', '.join(keys[:3])}", **details, keys=keys)

    def _next_state(self, index: int) -> Any:
        """Returns the expected state one entry after `index`."""
        if index >= len(self._committed):
            return None
        return msgpack.unpackb(self._advance(self._before(index + 1), index + 1))[3]


def _keys_before_conditions(steps: Sequence[Any]) -> list[str]:
    """Returns the keys before an aborted transaction's last condition. Later steps never ran."""
    last = max((position for position, step in enumerate(steps) if is_condition(step)), default=len(steps))
    return [key for _, key, _ in steps[:last]]


def _different(one: dict[str, Any], other: dict[str, Any]) -> list[str]:
    return sorted(key for key in {*one, *other} if one.get(key) != other.get(key))
