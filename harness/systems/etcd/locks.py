"""Locks, by etcd's lock and lease calls.

A holder has a lease, and its lock is a key with that lease below the lock's name. If there are several such keys, the
one that was created first holds the lock, and etcd's lock call waits until that is the caller's own. The fencing token
is the revision at which the key was created, so it grows from holder to holder. A client that does not want to wait
gives up its lease, and with it its place in the queue. A release deletes the key if it still has that token.

A hold ends with its lease. There are three kinds of lease: one that practically never ends, one that expires, and one
that expires unless it is kept alive. That happens in the background until the lock is released or the session is
closed, as in etcd's own clients.

Nobody holds a lock without knowing it: a client that did not get its token gives up its lease, whatever went wrong. If
etcd does not confirm that the lease is gone, the outcome is unknown, and the lease is given up in the background, for
as long as it would last. A release with an unknown outcome is completed in the same way. Repeating these requests does
no harm, since nobody uses that lease any longer.
"""

from __future__ import annotations

from contextlib import suppress
from math import ceil
from typing import Final

from raftstorm.harness.node import Node
from raftstorm.harness.system import Answer, Definite, Indefinite, Refused
from raftstorm.harness.systems.etcd import wire
from raftstorm.harness.systems.etcd.calls import Calls, Session
from raftstorm.harness.systems.etcd.errors import HELD, NO_LEASE, NOT_HELD, TIMEOUT
from raftstorm.harness.systems.etcd.keys import RANGE, TXN
from raftstorm.harness.world import Task, World

GRANT: Final = "/v3/lease/grant"
REVOKE: Final = "/v3/lease/revoke"
KEEP_ALIVE: Final = "/v3/lease/keepalive"
LOCK: Final = "/v3/lock/lock"
ENDLESS_S: Final = 24 * 3600
PATIENCE_S: Final = 0.3
"""How long to wait for a lock that is held."""
PATIENCE_KEPT_S: Final = 1.0
"""The same for locks that are kept for a while."""
OFTEN: Final = 3
"""Keep-alives during the lifetime of a lease."""
GIVE_UP_AGAIN_S: Final = 0.5


class Locks(Session):
    def __init__(self, world: World, node: Node, *, timeout_s: float, session: str) -> None:
        super().__init__(world, node, timeout_s=timeout_s, session=session)
        self._keepers: dict[tuple[str, int], Task[None]] = {}
        """By lock and token."""

    async def acquire(self, key: str) -> Answer:
        return (await self._acquire(key, ENDLESS_S))[0]

    async def acquire_for(self, key: str, seconds: float) -> Answer:
        return (await self._acquire(key, seconds))[0]

    async def acquire_kept(self, key: str, seconds: float) -> Answer:
        answer, lease = await self._acquire(key, seconds, PATIENCE_KEPT_S)
        assert isinstance(answer.value, int)
        self._keepers[key, answer.value] = self._world.spawn(self._keep(lease, seconds / OFTEN), name="keep-alive")
        return answer

    async def release(self, key: str, token: int) -> Answer:
        keeper = self._keepers.pop((key, token), None)
        if keeper is not None:
            keeper.cancel()
        owner = await self._owner(key)
        if owner is None or wire.whole(owner, "create_revision") != token:
            raise Refused(NOT_HELD)
        try:
            answer = await self._delete(owner["key"], token)
        except Definite:
            raise
        except BaseException:
            self._see_through(wire.whole(owner, "lease"), ENDLESS_S)
            raise
        if not wire.succeeded(answer):
            raise Refused(NOT_HELD)
        return Answer(value=token, log_index=wire.revision(answer))

    def close(self) -> None:
        while self._keepers:
            self._keepers.popitem()[1].cancel()
        super().close()

    async def _delete(self, key: str, token: int) -> wire.Message:
        created = {"target": "CREATE", "result": "EQUAL", "create_revision": str(token)}
        return await self._calls.call(
            TXN,
            {"compare": [{"key": key, **created}], "success": [{"request_delete_range": {"key": key}}]},
        )

    async def _acquire(self, key: str, seconds: float, patience_s: float = PATIENCE_S) -> tuple[Answer, int]:
        """The token, and the lease to which the lock belongs."""
        lease = await self._lease(ceil(seconds))
        told = None
        try:
            told = await self._calls.call(LOCK, {"name": wire.key(key), "lease": str(lease)}, timeout_s=patience_s)
            answer = await self._token(told)
        except (Definite, Indefinite) as error:
            if not await _revoke(self._calls, lease):
                self._see_through(lease, seconds)
                # Until the lock has been requested, nothing can be held.
                raise error if told is None and type(error) is Definite else Indefinite(str(error)) from None
            waited = told is None and str(error) == TIMEOUT
            raise Refused(HELD) if waited else Definite(str(error)) from None
        except BaseException:
            self._see_through(lease, seconds)
            raise
        if answer is None:
            raise Refused(NOT_HELD)  # the lease has expired meanwhile
        return answer, lease

    async def _lease(self, seconds: int) -> int:
        """A lease without a key holds nothing, so every error is definite. Raises Definite."""
        try:
            return wire.whole(await self._calls.call(GRANT, {"TTL": str(seconds)}), "ID")
        except Indefinite as error:
            raise Definite(str(error)) from error

    def _see_through(self, lease: int, seconds: float) -> None:
        """Gives up a lease, sooner or later: the session may be closed long before."""
        self._world.spawn(self._go_on_giving_up(lease, seconds), name="give up a lease")

    async def _go_on_giving_up(self, lease: int, seconds: float) -> None:
        last_ns = self._world.now() + int(seconds * 1e9)
        calls = Calls(self._world, self._node, timeout_s=self._timeout_s)
        try:
            while not await _revoke(calls, lease) and self._world.now() < last_ns:
                await self._world.sleep(GIVE_UP_AGAIN_S)
        finally:
            calls.close()

    async def _token(self, told: wire.Message) -> Answer | None:
        """None if the lock is no longer held."""
        answer = await self._calls.call(RANGE, {"key": told.get("key")})
        pairs = wire.several(answer, "kvs")
        if not pairs:
            return None
        return Answer(value=wire.whole(pairs[0], "create_revision"), log_index=wire.revision(answer))

    async def _keep(self, lease: int, every_s: float) -> None:
        """Over its own connection, since the session's may be waiting for an answer. The result is ignored, as it is by
        anybody who uses a lock for mutual exclusion."""
        calls = Calls(self._world, self._node, timeout_s=every_s)
        try:
            while True:
                await self._world.sleep(every_s)
                with suppress(Definite, Indefinite):
                    await calls.call(KEEP_ALIVE, {"ID": str(lease)})
        finally:
            calls.close()

    async def _owner(self, key: str) -> wire.Message | None:
        """The key that holds the lock. Nothing has been changed yet, so every error is definite."""
        first = {"sort_order": "ASCEND", "sort_target": "CREATE", "limit": "1"}
        try:
            pairs = wire.several(await self._calls.call(RANGE, {**wire.prefix(f"{key}/"), **first}), "kvs")
        except Indefinite as error:
            raise Definite(str(error)) from error
        return pairs[0] if pairs else None


async def _revoke(calls: Calls, lease: int) -> bool:
    """Whether the lease certainly no longer exists. Without it, a key that may have been created is gone, and none can
    be created."""
    try:
        await calls.call(REVOKE, {"ID": str(lease)})
    except (Definite, Indefinite) as error:
        return str(error) == NO_LEASE
    return True
