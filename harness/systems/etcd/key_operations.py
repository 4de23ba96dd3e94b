"""Register, set, claim and transaction operations on etcd.

The log index in responses is the store revision, which every modifying transaction increments. Linearizable reads first
fetch the leader's commit index. Sequential and stale reads use etcd's `serializable` option, which serves them from the
node's local state.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec

from raftstorm.harness.plugins.system import Definite, Indefinite, Refused, Response
from raftstorm.harness.systems.etcd import wire
from raftstorm.harness.systems.etcd.errors import CONDITION, CONFLICT, MALFORMED, NO_SUCH_MODE, NOT_CAUGHT_UP
from raftstorm.harness.systems.etcd.requester import SessionBase
from raftstorm.harness.systems.etcd.wire import Message

RANGE: Final = "/v3/kv/range"
PUT: Final = "/v3/kv/put"
DELETE: Final = "/v3/kv/deleterange"
TXN: Final = "/v3/kv/txn"
LINEARIZABLE: Final = "linearizable"
SEQUENTIAL: Final = "sequential"
READ_MODES: Final = (LINEARIZABLE, SEQUENTIAL, "stale")
POLL_INTERVAL_S: Final = 0.01
NEVER: Final = str(2**62)
"""A revision that no store ever reaches."""
UNMATCHED: Final = "unmatched"
"""A failed compare-and-set writes this key, so that it gets its own revision like every other command."""


class Keys(SessionBase):
    # Plain values

    async def read(self, key: str, *, mode: str, min_index: int = 0) -> Response:
        response = await self._read(RANGE, {"key": wire.key(key)}, mode, min_index)
        return Response(value=_only_value(response), log_index=wire.revision(response))

    async def write(self, key: str, value: Any) -> Response:
        response = await self._requester.call(PUT, _pair(key, value))
        return Response(value=value, log_index=wire.revision(response))

    async def delete(self, key: str) -> Response:
        await self._requester.call(DELETE, {"key": wire.key(key)})
        return Response()

    async def cas(self, key: str, expected: Any, new: Any) -> Response:
        response = await self._requester.call(
            TXN,
            {
                "compare": [_has_value(key, expected)],
                "success": [{"request_put": _pair(key, new)}],
                "failure": [{"request_range": {"key": wire.key(key)}}, {"request_put": _pair(UNMATCHED, self.session)}],
            },
        )
        index = wire.revision(response)
        if wire.succeeded(response):
            return Response(value=new, log_index=index)
        return Response(value=_only_value(_range_of(response, 0)), matched=False, log_index=index)

    # Sets: an element is a key below the set's key

    async def set_add(self, key: str, element: Any) -> Response:
        """Adds an element after a comparison over all keys, which widens the crash window of etcd issue 13766."""
        always_true = {**wire.EVERYTHING, "target": "MOD", "result": "LESS", "mod_revision": NEVER}
        put = {"request_put": _pair(_member(key, element), element)}
        response = await self._requester.call(TXN, {"compare": [always_true], "success": [put]})
        if not wire.succeeded(response):
            raise Refused(CONDITION)
        return Response(value=element, log_index=wire.revision(response))

    async def set_remove(self, key: str, element: Any) -> Response:
        response = await self._requester.call(DELETE, {"key": wire.key(_member(key, element))})
        return Response(value=element, log_index=wire.revision(response))

    async def set_contains(self, key: str, element: Any, *, mode: str, min_index: int = 0) -> Response:
        response = await self._read(RANGE, {"key": wire.key(_member(key, element))}, mode, min_index)
        return Response(value=bool(wire.messages(response, "kvs")), log_index=wire.revision(response))

    async def set_read(self, key: str, *, mode: str, min_index: int = 0) -> Response:
        response = await self._read(RANGE, wire.prefix(f"{key}/"), mode, min_index)
        elements = [wire.value_of(pair) for pair in wire.messages(response, "kvs")]
        return Response(value=elements, log_index=wire.revision(response))

    # Claims: each owner is a key under the claimed name

    async def claim(self, key: str, owner: int) -> Response:
        unclaimed = {**wire.prefix(f"{key}/"), "target": "CREATE", "result": "EQUAL", "create_revision": "0"}
        put = {"request_put": _pair(_member(key, owner), owner)}
        response = await self._requester.call(TXN, {"compare": [unclaimed], "success": [put]})
        if not wire.succeeded(response):
            raise Refused(CONDITION)
        return Response(value=owner, log_index=wire.revision(response))

    async def owners(self, key: str, *, mode: str, min_index: int = 0) -> Response:
        return await self.set_read(key, mode=mode, min_index=min_index)

    # Several keys

    async def transact(self, steps: Sequence[Sequence[Any]]) -> Response:
        needed = keys_needed(steps)
        values, revisions, index = await self._snapshot(needed)
        results, written = perform(steps, values)
        if not written:
            return Response(value=results, log_index=index)
        response = await self._requester.call(
            TXN,
            {
                "compare": [_unchanged(key, revision) for key, revision in revisions.items()],
                "success": [{"request_put": _pair(key, value)} for key, value in written.items()],
            },
        )
        if not wire.succeeded(response):
            raise Refused(CONFLICT)
        return Response(value=results, log_index=wire.revision(response))

    async def change_keys(self, changes: Mapping[str, Any]) -> Response:
        """Atomically writes the keys, or deletes those whose value is None, and returns the keys that changed."""
        if list(changes.values()) == [None]:  # a lone delete takes another path through the server than a transaction
            response = await self._requester.call(DELETE, {"key": wire.key(*changes)})
            results = [{"response_delete_range": response}]
        else:
            steps = [_change(key, value) for key, value in changes.items()]
            response = await self._requester.call(TXN, {"success": steps})
            results = wire.messages(response, "responses")
        if len(results) != len(changes):
            raise Indefinite(MALFORMED)
        changed = [
            key
            for (key, value), result in zip(changes.items(), results, strict=True)
            if value is not None or wire.integer(wire.submessage(result, "response_delete_range"), "deleted")
        ]
        return Response(value=changed, log_index=wire.revision(response) if changed else None)

    async def read_together(self, keys: Sequence[str], *, mode: str, min_index: int = 0) -> Response:
        response = await self._read_all(keys, mode, min_index)
        values = [_only_value(_range_of(response, position)) for position in range(len(keys))]
        return Response(value=values, log_index=wire.revision(response))

    async def _snapshot(self, keys: Sequence[str]) -> tuple[dict[str, Any], dict[str, int], int]:
        """Returns the keys' values, their modification revisions and the store revision.

        Nothing has been written yet, so every failure raises Definite.
        """
        if not keys:
            return {}, {}, 0
        try:
            response = await self._read_all(keys, LINEARIZABLE, 0)
            ranges = {key: _range_of(response, position) for position, key in enumerate(keys)}
            values = {key: _only_value(result) for key, result in ranges.items()}
            changed = {key: wire.integer(_only_pair(result) or {}, "mod_revision") for key, result in ranges.items()}
            return values, changed, wire.revision(response)
        except Indefinite as error:
            raise Definite(str(error)) from error

    async def _read_all(self, keys: Sequence[str], mode: str, min_index: int) -> Message:
        """Reads several keys at one revision. A transaction of only serializable reads is itself served locally."""
        local = {"serializable": True} if mode != LINEARIZABLE else {}
        ranges = [{"request_range": {"key": wire.key(key), **local}} for key in keys]
        return await self._read(TXN, {"success": ranges}, mode, min_index)

    async def _read(self, path: str, request: Mapping[str, Any], mode: str, min_index: int) -> Message:
        """Sends a read. A sequential read is repeated until the node reaches `min_index`."""
        if mode not in READ_MODES:
            raise Definite(NO_SUCH_MODE)
        body = {**request, "serializable": mode != LINEARIZABLE} if path == RANGE else request
        if mode != SEQUENTIAL:
            return await self._requester.call(path, body)
        try:
            async with self._world.timeout(self._timeout_s):
                while wire.revision(response := await self._requester.call(path, body)) < min_index:
                    await self._world.sleep(POLL_INTERVAL_S)
                return response
        except TimeoutError:
            raise Definite(NOT_CAUGHT_UP) from None


def _pair(key: str, value: Any) -> Message:
    return {"key": wire.key(key), "value": wire.value(value)}


def _change(key: str, value: Any) -> Message:
    return {"request_delete_range": {"key": wire.key(key)}} if value is None else {"request_put": _pair(key, value)}


def _member(key: str, element: Any) -> str:
    return f"{key}/{msgspec.json.encode(element).decode()}"


def _has_value(key: str, value: Any) -> Message:
    """Builds an etcd comparison that is true if the key has this value.

    None stands for a key that was never created."""
    if value is None:
        return {"key": wire.key(key), "target": "CREATE", "result": "EQUAL", "create_revision": "0"}
    return {"key": wire.key(key), "target": "VALUE", "result": "EQUAL", "value": wire.value(value)}


def _unchanged(key: str, revision: int) -> Message:
    return {"key": wire.key(key), "target": "MOD", "result": "EQUAL", "mod_revision": str(revision)}


def _range_of(response: Mapping[str, Any], position: int) -> Message:
    """Returns the result of one read within a transaction."""
    responses = wire.messages(response, "responses")
    if position >= len(responses):
        raise Indefinite(MALFORMED)
    return wire.submessage(responses[position], "response_range")


def _only_pair(response: Mapping[str, Any]) -> Message | None:
    pairs = wire.messages(response, "kvs")
    if len(pairs) > 1:
        raise Indefinite(MALFORMED)
    return pairs[0] if pairs else None


def _only_value(response: Mapping[str, Any]) -> Any:
    pair = _only_pair(response)
    return None if pair is None else wire.value_of(pair)


# Evaluates transaction steps on the client, for optimistic transactions on etcd.
#
# The writes of an etcd transaction cannot depend on its reads. We therefore read a snapshot, compute the writes here,
# and commit them on the condition that none of the keys has changed.


def keys_needed(steps: Sequence[Sequence[Any]]) -> list[str]:
    """Returns the keys that must be read: those whose first step is not a blind write."""
    first: dict[str, str] = {}
    for step in steps:
        first.setdefault(step[1], step[0])
    return [key for key, kind in first.items() if kind != "w"]


def perform(steps: Sequence[Sequence[Any]], values: Mapping[str, Any]) -> tuple[list[list[Any]], dict[str, Any]]:
    """Applies the steps to the current values, and returns the completed steps and the writes.

    Raises Refused if a condition is false.
    """
    current, written = dict(values), dict[str, Any]()
    results = []
    for kind, key, argument in steps:
        if kind == "at-least":
            if (current.get(key) or 0) < argument:
                raise Refused(CONDITION)
        elif kind != "r":
            current[key] = written[key] = _new_value(kind, current.get(key), argument)
        results.append([kind, key, current.get(key) if kind == "r" else argument])
    return results, written


def _new_value(kind: str, before: Any, argument: Any) -> Any:
    if kind == "w":
        return argument
    if kind == "append":
        return [*(before or ()), argument]
    assert kind == "add", f"{kind!r} is not a step of a transaction"
    return (before or 0) + argument
