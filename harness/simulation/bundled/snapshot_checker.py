"""Compares every snapshot with a reference state machine that is given only the committed entries.

The reference has no clock and never leads, so any difference comes from something other than the log. It advances
lazily and caches its recent snapshots. For a lagging node it replays from the nearest earlier one.

The encoding is the node's own business. Equal bytes pass; otherwise the node's code restores the snapshot, and the two
state machines are compared through their methods.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any, Final, cast

from raftstorm.checkers.operations.transaction_conditions import is_condition
from raftstorm.harness.simulation.interface import Report
from raftstorm.node_image.driver.config import NodeConfig
from raftstorm.node_image.raft import EntryKind, Raft, Snapshot
from raftstorm.node_image.replica import Replica
from raftstorm.node_image.replica.command import Operation, decode
from raftstorm.node_image.replica.machine import StateMachine

KEPT: Final = 32


def machine_of(replica: Replica) -> StateMachine:
    return next(value for value in vars(replica).values() if isinstance(value, StateMachine))


class SnapshotChecker:
    def __init__(self, fail: Report, committed: Sequence[Any], config: NodeConfig) -> None:
        self._fail = fail
        self._committed = committed
        self._config = config
        self._machine = StateMachine(config.session_ttl_entries)
        """The reference, advanced to the highest snapshot index so far."""
        self._known: dict[int, bytes] = {}
        """The expected snapshot data, by index."""
        self._refused: dict[str, int] = {}
        """Maps each key that an aborted transaction may have touched to that transaction's index."""

    def on_snapshot(self, node: str, snapshot: Snapshot) -> None:
        index = snapshot.index
        if index > len(self._committed):
            return
        expected = self._known.get(index)
        if expected is None:
            expected = self._known[index] = self._reference(index).snapshot()
            if len(self._known) > KEPT:
                del self._known[next(iter(self._known))]
        if expected != snapshot.data and (found := self._restore(snapshot)) is not None:
            self._compare(node, index, found)

    def has_committed_state(self, replica: Replica) -> bool:
        """Compares a replica with the log itself, replayed from the start so that a faulty `restore` hides nothing."""
        found, expected = machine_of(replica), StateMachine(self._config.session_ttl_entries)
        for committed in self._committed[: replica.applied]:
            expected.apply(committed.entry)
        used = set(self._keys(len(self._committed)))
        one, other = ((each.hash, _state(each, used), [*_sessions(each).items()]) for each in (found, expected))
        return one == other

    def _reference(self, index: int) -> StateMachine:
        """Returns a reference state machine that has applied the entries up to `index`."""
        machine = self._machine
        if machine.applied > index:
            machine = StateMachine(self._config.session_ttl_entries)
            if earlier := [known for known in self._known if known < index]:
                machine.restore(self._known[max(earlier)])
        for committed in self._committed[machine.applied : index]:
            result = machine.apply(committed.entry)
            if result is not None and result.error is not None:
                command = decode(committed.entry.data)
                if command.operation == Operation.TRANSACT:
                    self._refused |= dict.fromkeys(_keys_before_conditions(command.value), committed.entry.index)
        return machine

    def _restore(self, snapshot: Snapshot) -> StateMachine | None:
        """Returns None if neither the state machine nor the replica can read the snapshot.

        Then a layer above them encodes it, or it is corrupt. Either way, a fault in it shows when a node restores it.
        """
        with suppress(Exception):
            machine = StateMachine(self._config.session_ttl_entries)
            machine.restore(snapshot.data)
            return machine
        with suppress(Exception):
            replica = Replica(self._config.node, cast(Raft, None), self._config.replica, incarnation=0)
            replica.restore(snapshot, 0.0)
            return machine_of(replica)
        return None

    def _compare(self, node: str, index: int, found: StateMachine) -> None:
        details = {"node": node, "index": index}
        what = f"{node}'s snapshot of entry {index}"
        expected = self._reference(index)
        used = set(self._keys(index + 1))
        state, expected_state = _state(found, used), _state(expected, used)
        sessions, expected_sessions = _sessions(found), _sessions(expected)
        ended = [key for key in expected.leases if key not in found.leases]
        same_position = (found.applied, found.hash) == (expected.applied, expected.hash)
        keys = _different(state, expected_state)
        if keys and index < len(self._committed) and state == _state(self._reference(index + 1), used):
            self._fail("snapshots-hold-the-state", f"{what} includes the changes of entry {index + 1}", **details)
        elif lost := [name for name in expected_sessions if name not in sessions]:
            what += f" lacks {len(lost)} of {len(expected_sessions)} sessions, including {lost[0]}"
            self._fail("sessions-are-state", what, **details, sessions=lost)
        elif ended:
            what += f" lacks the time to live of {ended[0]}, which no entry has expired"
            self._fail("the-log-decides", what, **details, keys=ended)
        elif keys and self._refused.keys() >= set(keys):
            refused = self._refused[keys[0]]
            what += f" has a wrong value for {keys[0]}, which the transaction of entry {refused} used before it was "
            self._fail("refused-changes-nothing", f"{what}aborted", **details, keys=keys, refused=refused)
        elif keys:
            self._fail("the-log-decides", f"{what} has a wrong value for {', '.join(keys[:3])}", **details, keys=keys)
        elif others := _different(sessions, expected_sessions):
            self._fail("the-log-decides", f"{what} differs in session {others[0]}", **details, sessions=others)
        elif list(sessions) != list(expected_sessions):  # the order decides which session expires next
            self._fail("the-log-decides", f"{what} has its sessions in a different order", **details)
        elif not same_position:
            self._fail("the-log-decides", f"{what} has a wrong index or hash of the applied entries", **details)

    def _keys(self, index: int) -> Iterator[str]:
        """Yields the keys of the commands up to `index`."""
        for committed in self._committed[:index]:
            if committed.entry.kind == EntryKind.COMMAND:
                command = decode(committed.entry.data)
                is_transaction = command.operation == Operation.TRANSACT
                yield from (key for _, key, _ in command.value) if is_transaction else [command.key]


def _state(machine: StateMachine, keys: set[str]) -> dict[str, str]:
    """Maps each key to its value and lease, as JSON, in which a tuple equals the list that it is restored as."""
    return {key: json.dumps([machine.read(key), machine.leases.get(key)], default=repr) for key in keys}


def _sessions(machine: StateMachine) -> dict[str, str]:
    return {name: json.dumps(session, default=repr) for name, *session in machine.sessions.dump()}


def _keys_before_conditions(steps: Sequence[Any]) -> list[str]:
    """Returns the keys before an aborted transaction's last condition. Later steps never ran."""
    last = max((position for position, step in enumerate(steps) if is_condition(step)), default=len(steps))
    return [key for _, key, _ in steps[:last]]


def _different(one: dict[str, Any], other: dict[str, Any]) -> list[str]:
    return sorted(key for key in {*one, *other} if one.get(key) != other.get(key))
