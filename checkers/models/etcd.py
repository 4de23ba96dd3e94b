"""etcd's key-value API as a step function, for the requests and responses in its robustness test reports.

The reader omits fields that have Go's zero value, so most lookups here have a default. Leases never expire, as in those
tests, and watches are not modelled.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from raftstorm.checkers.catalog.custom_model import Op
from raftstorm.checkers.operations.canonical_json import canonical

Message = dict[str, Any]


class Entry(NamedTuple):
    value: Any = None
    mod_revision: int = 0
    version: int = 0
    lease: int = 0


class EtcdState(NamedTuple):
    revision: int = 1
    snapshot: int = 0
    """The position of the current key space in the model's table of snapshots."""
    compacted: int = -1
    leases: frozenset[int] = frozenset()

    def __repr__(self) -> str:
        return f"revision {self.revision}"


class Etcd:
    """The model of etcd's key-value API. Reads can request old revisions, so all states share one table of snapshots to
    stay small.
    """

    initial = EtcdState()
    read_only = ("range", "defragment")

    def __init__(self) -> None:
        self._snapshots: list[tuple[int, dict[str, Entry]]] = [(0, {})]
        self._positions: dict[object, int] = {}

    def step(self, state: EtcdState, op: Op) -> tuple[bool, EtcdState]:
        request, response = op.input or {}, None if op.unknown else op.output or {}
        legal = True
        match op.f:
            case "defragment":
                return True, state
            case "compact":
                revision = request.get("Revision", 0)
                accepted = state.compacted < revision <= state.revision
                legal = response is None or accepted != ("ClientError" in response)
                return legal, state._replace(compacted=revision) if accepted else state
            case "range":
                return self._range(state, request, response or {}), state
            case "txn":
                legal, state = self._txn(state, request, None if response is None else response.get("Txn", {}))
            case "leaseGrant":
                state = state._replace(leases=state.leases | {request.get("LeaseID", 0)} - {0})
            case "leaseRevoke":
                lease, keys = request.get("LeaseID"), self._snapshots[state.snapshot][1]
                state = self._commit(state, {key: entry for key, entry in keys.items() if entry.lease != lease})
                state = state._replace(leases=state.leases - {lease})
        return legal and (response is None or response.get("Revision") == state.revision), state

    def _range(self, state: EtcdState, request: Message, response: Message) -> bool:
        revision = request.get("Revision", state.revision)
        if not max(state.compacted, 1) <= revision <= state.revision:
            return "ClientError" in response
        parent, keys = self._snapshots[state.snapshot]
        for _ in range(state.revision - revision):
            parent, keys = self._snapshots[parent]
        return response.get("Revision") == state.revision and _range_matches(keys, request, response.get("Range", {}))

    def _txn(self, state: EtcdState, request: Message, response: Message | None) -> tuple[bool, EtcdState]:
        keys = dict(self._snapshots[state.snapshot][1])
        failure = not all(_holds(keys, condition) for condition in request.get("Conditions", ()))
        steps = request.get("OperationsOnFailure" if failure else "OperationsOnSuccess", ())
        results = [None] * len(steps) if response is None else response.get("Results", ())
        if len(results) != len(steps) or (response is not None and failure != response.get("Failure", False)):
            return False, state
        if not all(_apply(state, keys, step, result) for step, result in zip(steps, results, strict=True)):
            return False, state
        return True, self._commit(state, keys)

    def _commit(self, state: EtcdState, keys: dict[str, Entry]) -> EtcdState:
        """Creates the next revision if the keys changed."""
        changes = frozenset(keys.items() ^ self._snapshots[state.snapshot][1].items())
        if not changes:
            return state
        position = self._positions.setdefault((state.snapshot, changes), len(self._snapshots))
        if position == len(self._snapshots):
            self._snapshots.append((state.snapshot, keys))
        return state._replace(revision=state.revision + 1, snapshot=position)


def _holds(keys: dict[str, Entry], condition: Message) -> bool:
    entry = keys.get(condition["Key"], Entry())
    if "ExpectedVersion" in condition:
        return bool(entry.version == condition["ExpectedVersion"])
    return bool(entry.mod_revision == condition.get("ExpectedRevision", 0))


def _apply(state: EtcdState, keys: dict[str, Entry], step: Message, result: Message | None) -> bool:
    """Applies one step of a transaction to `keys` and returns whether its result matches."""
    match step["Type"]:
        case "range-operation":
            return result is None or _range_matches(keys, step.get("Range", {}), result)
        case "delete-operation":
            deleted = keys.pop(step["Delete"]["Key"], None) is not None
            return result is None or result.get("Deleted", 0) == deleted
        case "put-operation":
            put = step["Put"]
            key, lease = put["Key"], put.get("LeaseID", 0)
            version = keys.get(key, Entry()).version + 1
            keys[key] = Entry(canonical(put.get("Value")), state.revision + 1, version, lease)
            return not lease or lease in state.leases
    raise ValueError(f"unsupported step {step['Type']!r}")


def _range_matches(keys: dict[str, Entry], request: Message, result: Message) -> bool:
    start, end = request.get("Start", ""), request.get("End")
    names = sorted(
        key for key in keys if (key == start if end is None else start <= key and (key < end or end == "\0"))
    )
    returned = result.get("KVs", ())
    if result.get("Count", 0) != len(names) or [each["Key"] for each in returned] != names[: request.get("Limit")]:
        return False
    return all(
        each.get("ModRevision") == (entry := keys[each["Key"]]).mod_revision
        and each.get("Version", entry.version) == entry.version  # older reports have no versions
        and ("KeysOnly" in request or canonical(each.get("Value")) == entry.value)
        for each in returned
    )
