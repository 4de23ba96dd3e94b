"""Lock operations on top of etcd's lock and lease APIs.

A contender creates a key with its lease under the lock's name, and the oldest such key holds the lock. The key's
creation revision is the fencing token. A client stops waiting by revoking its lease, and releases by deleting the key
if the token still matches. Leases are practically endless, expiring, or renewed by the caller or in the background.

No client may hold a lock unknowingly, so one that does not receive its token revokes its lease. If etcd does not
confirm that, the outcome is indeterminate and the revocation is retried in the background for the lease's lifetime. An
indeterminate release is completed in the same way. Retrying is safe because the lease is never used again.
"""

from __future__ import annotations

from contextlib import closing, suppress
from math import ceil
from typing import Final

from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import Definite, Indefinite, Refused, Response
from raftstorm.harness.systems.etcd import wire
from raftstorm.harness.systems.etcd.errors import CONTENDED, HELD, NO_LEASE, NOT_HELD, TIMEOUT, TTL_TOO_SHORT
from raftstorm.harness.systems.etcd.key_operations import RANGE, TXN
from raftstorm.harness.systems.etcd.requester import Requester, SessionBase
from raftstorm.harness.world import Task, World

GRANT: Final = "/v3/lease/grant"
REVOKE: Final = "/v3/lease/revoke"
KEEP_ALIVE: Final = "/v3/lease/keepalive"
LOCK: Final = "/v3/lock/lock"
MAX_TTL_INCREASE_S: Final = 2
"""etcd raises a TTL to 1.5 election timeouts. More than this would look like a lease that expires late."""
ENDLESS_S: Final = 24 * 3600
LOCK_WAIT_S: Final = 0.3
"""How long to wait for a lock that is held."""
RENEWED_LOCK_WAIT_S: Final = 1.0
"""How long to wait for a renewed lock, which holders keep for longer."""
KEEP_ALIVES_PER_TTL: Final = 3
REVOKE_RETRY_INTERVAL_S: Final = 0.5


class Locks(SessionBase):
    def __init__(self, world: World, node: Node, *, timeout_s: float, session: str) -> None:
        super().__init__(world, node, timeout_s=timeout_s, session=session)
        self._renewals: dict[tuple[str, int], Task[None]] = {}
        """The keep-alive tasks, by lock and token."""
        self._expiring: dict[str, tuple[int, int]] = {}
        """The token and the lease with which this session last acquired each expiring lock."""

    async def acquire(self, key: str) -> Response:
        return (await self._acquire(key, ENDLESS_S))[0]

    async def acquire_for(self, key: str, seconds: float) -> Response:
        response, lease = await self._acquire(key, seconds)
        assert isinstance(response.value, int)
        self._expiring[key] = response.value, lease
        return response

    async def renew_for(self, key: str, token: int, seconds: float) -> Response:
        """Restarts the lease's TTL, which `acquire_for` has set to the same `seconds`."""
        own_token, lease = self._expiring.get(key, (None, 0))
        if own_token != token:
            lease = wire.integer(await self._require_owner(key, token), "lease")
        response = await self._requester.call(KEEP_ALIVE, {"ID": str(lease)})
        if not isinstance(result := response.get("result"), dict):  # a stream reports its errors with the status 200
            raise Indefinite(f"unexpected response: {response!r:.200}")
        if wire.integer(result, "TTL") > 0:
            return Response(value=token)
        await self._require_owner(key, token)  # a member that lags behind does not know the lease either
        raise Definite(NO_LEASE)

    async def acquire_kept(self, key: str, seconds: float) -> Response:
        response, lease = await self._acquire(key, seconds, RENEWED_LOCK_WAIT_S)
        assert isinstance(response.value, int)
        self._renewals[key, response.value] = self._world.spawn(
            self._keep_alive(lease, seconds / KEEP_ALIVES_PER_TTL), name="keep-alive"
        )
        return response

    async def release(self, key: str, token: int) -> Response:
        renewal = self._renewals.pop((key, token), None)
        if renewal is not None:
            renewal.cancel()
        owner = await self._require_owner(key, token)
        try:
            response = await self._delete(owner["key"], token)
        except Definite:
            raise
        except BaseException:
            self._revoke_in_background(wire.integer(owner, "lease"), ENDLESS_S)
            raise
        if not wire.succeeded(response):
            raise Refused(NOT_HELD)
        return Response(value=token, log_index=wire.revision(response))

    def close(self) -> None:
        while self._renewals:
            self._renewals.popitem()[1].cancel()
        super().close()

    async def _delete(self, key: str, token: int) -> wire.Message:
        created = {"target": "CREATE", "result": "EQUAL", "create_revision": str(token)}
        return await self._requester.call(
            TXN,
            {"compare": [{"key": key, **created}], "success": [{"request_delete_range": {"key": key}}]},
        )

    async def _acquire(self, key: str, seconds: float, wait_s: float = LOCK_WAIT_S) -> tuple[Response, int]:
        """Acquires the lock and returns its token and lease."""
        lease, revision = await self._lease(ceil(seconds))
        locked = None
        try:
            locked = await self._requester.call(LOCK, {"name": wire.key(key), "lease": str(lease)}, timeout_s=wait_s)
            response = await self._token(locked)
        except (Definite, Indefinite) as error:
            if not await _revoke(self._requester, lease):
                self._revoke_in_background(lease, seconds)
                # Until the lock has been requested, nothing can be held.
                raise error if locked is None and type(error) is Definite else Indefinite(str(error)) from None
            waited = locked is None and str(error) == TIMEOUT
            raise await self._refusal(key, revision) if waited else Definite(str(error)) from None
        except BaseException:
            self._revoke_in_background(lease, seconds)
            raise
        if response is None:
            raise Refused(NOT_HELD)  # the lease has expired meanwhile
        return response, lease

    async def _refusal(self, key: str, revision: int) -> Refused:
        """Returns the error for a lock wait that timed out.

        The lock is reported as held only if it had one owner throughout, since a slow server can also cause the
        timeout."""
        owner = await self._owner(key)
        return Refused(HELD if owner and wire.integer(owner, "create_revision") <= revision else CONTENDED)

    async def _lease(self, seconds: int) -> tuple[int, int]:
        """Grants a lease, and returns it with the store's revision.

        It holds no lock yet, so failures raise Definite."""
        try:
            response = await self._requester.call(GRANT, {"TTL": str(seconds)})
        except Indefinite as error:
            raise Definite(str(error)) from error
        if wire.integer(response, "TTL") > seconds + MAX_TTL_INCREASE_S:
            raise Definite(TTL_TOO_SHORT)
        return wire.integer(response, "ID"), wire.revision(response)

    def _revoke_in_background(self, lease: int, seconds: float) -> None:
        """Revokes a lease in a background task, which may outlive the session."""
        self._world.spawn(self._retry_revoke(lease, seconds), name="revoke-lease")

    async def _retry_revoke(self, lease: int, seconds: float) -> None:
        with closing(Requester(self._world, self._node, timeout_s=self._timeout_s)) as requester:
            await self._world.until(lambda: _revoke(requester, lease), seconds, every_s=REVOKE_RETRY_INTERVAL_S)

    async def _token(self, locked: wire.Message) -> Response | None:
        """Returns the lock's fencing token, or None if the lock is no longer held."""
        response = await self._requester.call(RANGE, {"key": locked.get("key")})
        pairs = wire.messages(response, "kvs")
        if not pairs:
            return None
        created = wire.integer(pairs[0], "create_revision")
        return Response(value=created, log_index=created)  # the response's own revision may be another client's write

    async def _keep_alive(self, lease: int, every_s: float) -> None:
        """Renews a lease over a separate connection. Failures are ignored, as a naive application would ignore them."""
        with closing(Requester(self._world, self._node, timeout_s=every_s)) as requester:
            while True:
                await self._world.sleep(every_s)
                with suppress(Definite, Indefinite):
                    await requester.call(KEEP_ALIVE, {"ID": str(lease)})

    async def _require_owner(self, key: str, token: int) -> wire.Message:
        """Returns the key that holds the lock, or raises Refused if it does not have this token."""
        owner = await self._owner(key)
        if owner is None or wire.integer(owner, "create_revision") != token:
            raise Refused(NOT_HELD)
        return owner

    async def _owner(self, key: str) -> wire.Message | None:
        """Returns the key that holds the lock. Nothing has changed yet, so every failure raises Definite."""
        first = {"sort_order": "ASCEND", "sort_target": "CREATE", "limit": "1"}
        try:
            pairs = wire.messages(await self._requester.call(RANGE, {**wire.prefix(f"{key}/"), **first}), "kvs")
        except Indefinite as error:
            raise Definite(str(error)) from error
        return pairs[0] if pairs else None


async def _revoke(requester: Requester, lease: int) -> bool:
    """Revokes a lease, and returns True if it certainly no longer exists and so cannot hold a key."""
    try:
        await requester.call(REVOKE, {"ID": str(lease)})
    except (Definite, Indefinite) as error:
        return str(error) == NO_LEASE
    return True
