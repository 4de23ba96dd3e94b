"""The state that the log makes, against the snapshots of all nodes: a state machine that is given the committed
entries, one after another, and nothing else. It has no clock, is never restored and never leads; so whatever a node's
snapshot has differently came from something else than the log.

It runs only as far as somebody has made a snapshot, and keeps the last few of its own: nodes make theirs at about the
same indexes. Now and then a node that is behind makes one at another, and the way there is gone again from the last one
before it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import msgpack

from raftstorm.checkers.conditions import is_condition
from raftstorm.harness.simulation.interface import Report
from raftstorm.node_image.raft import Snapshot
from raftstorm.node_image.replica.command import Operation, decode
from raftstorm.node_image.replica.machine import StateMachine

KEPT: Final = 32


class States:
    """`committed`: all entries, the first one at place 0."""

    def __init__(self, fail: Report, committed: Sequence[Any]) -> None:
        self._fail = fail
        self._committed = committed
        self._machine: StateMachine | None = None
        """As far as any snapshot."""
        self._session_ttl_entries = 0
        self._known: dict[int, bytes] = {}
        """By index: the right snapshots."""
        self._refused: dict[str, int] = {}
        """Keys that a refused transaction may have changed before it was refused, and the last entry with such a
        one."""

    def on_snapshot(self, node: str, snapshot: Snapshot, session_ttl_entries: int) -> None:
        self._session_ttl_entries = session_ttl_entries
        index = snapshot.index
        if index > len(self._committed):
            return
        right = self._known.get(index)
        if right is None:
            right = self._known[index] = self._advance(self._before(index), index)
            if len(self._known) > KEPT:
                del self._known[next(iter(self._known))]
        if right != snapshot.data:
            self._differs(node, index, msgpack.unpackb(snapshot.data), msgpack.unpackb(right))

    def _before(self, index: int) -> StateMachine:
        """One that has applied less than that."""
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

    def _differs(self, node: str, index: int, found: Any, right: Any) -> None:
        """Both: format, index, hash, state (values, objects, times to live), sessions."""
        at = {"node": node, "index": index}
        what = f"{node}'s snapshot of entry {index}"
        *_, state, sessions = found
        *_, right_state, right_sessions = right
        lost = [name for name, *_ in right_sessions if name not in {name for name, *_ in sessions}]
        if state != right_state and state == self._state_behind(index):
            self._fail("snapshots-hold-the-state", f"{what} has what entry {index + 1} has changed", **at)
        if lost:
            what += f" lacks {len(lost)} of {len(right_sessions)} sessions, as that of {lost[0]}"
            self._fail("sessions-are-state", what, **at, sessions=lost)
        ended = [key for key in right_state[2] if key not in state[2]]
        if ended:
            what += f" lacks what was to end at {ended[0]}, which no entry has ended"
            self._fail("the-log-decides", what, **at, keys=ended)
        keys = [key for now, then in zip(state, right_state, strict=True) for key in _different(now, then)]
        if not keys:
            others = _different(*({name: known for name, *known in told} for told in (sessions, right_sessions)))
            what += f" knows something else of the session {others[0]}" if others else " has the same in another order"
            self._fail("the-log-decides", what, **at, sessions=others)
        if self._refused.keys() >= set(keys):
            refused = self._refused[keys[0]]
            what += f" has something else for {keys[0]}, which the transaction of entry {refused} names, and that was "
            self._fail("refused-changes-nothing", f"{what}refused", **at, keys=keys, refused=refused)
        self._fail("the-log-decides", f"{what} has something else for {', '.join(keys[:3])}", **at, keys=keys)

    def _state_behind(self, index: int) -> Any:
        """After the entry behind `index`."""
        if index >= len(self._committed):
            return None
        return msgpack.unpackb(self._advance(self._before(index + 1), index + 1))[3]


def _keys_before_conditions(steps: Sequence[Any]) -> list[str]:
    """Of a transaction that was refused: what comes behind its last condition was never done."""
    last = max((place for place, step in enumerate(steps) if is_condition(step)), default=len(steps))
    return [key for _, key, _ in steps[:last]]


def _different(one: dict[str, Any], other: dict[str, Any]) -> list[str]:
    return sorted(key for key in {*one, *other} if one.get(key) != other.get(key))
