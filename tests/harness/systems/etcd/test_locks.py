"""Lock and lease operations against a fake etcd."""

from __future__ import annotations

from typing import Any

import pytest

from raftstorm.harness.plugins.system import Definite, Indefinite, Refused, Response
from raftstorm.harness.systems.etcd.client import EtcdSession
from raftstorm.harness.world.virtual import VirtualWorld
from tests.harness.systems.etcd.fake import CLOSE, SILENCE, Call, Error, FakeEtcd, done, kvs, run_calls, text

ACQUIRE: Call = lambda kv: kv.acquire("k")  # noqa: E731
RELEASE: Call = lambda kv: kv.release("k", 8)  # noqa: E731
LEASE = done(7, ID="123", TTL="2")
LOCKED = done(9, key=text("k/7b"))
GONE = Error("etcdserver: requested lease not found", 404)
FULL = Error("etcdserver: mvcc: database space exceeded", 429)
COMPACTED = Error("etcdserver: mvcc: required revision has been compacted", 400)


def lock_key(revision: int) -> dict[str, Any]:
    return done(9, **kvs({"key": text("k/7b"), "create_revision": str(revision), "lease": "123"}))


@pytest.mark.parametrize(
    ("responses", "outcome"),
    [
        ([LEASE, LOCKED, lock_key(8)], Response(value=8, log_index=8)),
        # Without a key, a lease holds nothing.
        ([SILENCE], (Definite, "timeout")),
        ([Error("etcdserver: request timed out")], (Definite, "etcd-timeout")),
        # A client that stops waiting revokes its lease, and the outcome is definite only if that is confirmed.
        ([LEASE, SILENCE, done(9), lock_key(7)], (Refused, "held")),
        ([LEASE, SILENCE, GONE, lock_key(7)], (Refused, "held")),
        # The wait may have timed out only because the server was slow.
        ([LEASE, SILENCE, done(9), lock_key(8)], (Refused, "contended")),
        ([LEASE, SILENCE, done(9), done(9)], (Refused, "contended")),
        ([done(7, ID="123", TTL="99999")], (Definite, "ttl-below-server-minimum")),
        ([LEASE, SILENCE, SILENCE], (Indefinite, "timeout")),
        ([LEASE, SILENCE, CLOSE], (Indefinite, "timeout")),
        ([LEASE, Error("etcdserver: leader changed"), done(9)], (Definite, "leader-changed")),
        ([LEASE, CLOSE, Error("etcdserver: request timed out")], (Indefinite, "connection-broken")),
        ([LEASE, GONE, GONE], (Definite, "lease-not-found")),
        # The key may have been written anyway, so an error is indeterminate until the lease is gone.
        ([LEASE, FULL, done(9)], (Definite, "no-space")),
        ([LEASE, FULL, Error("etcdserver: request timed out")], (Indefinite, "no-space")),
        ([LEASE, COMPACTED, CLOSE], (Indefinite, "compacted")),
        ([LEASE, Error("etcdserver: too many requests"), CLOSE], (Definite, "too-many-requests")),
        # The client got the lock but not its token.
        ([LEASE, LOCKED, SILENCE, done(9)], (Definite, "timeout")),
        ([LEASE, LOCKED, SILENCE, SILENCE], (Indefinite, "timeout")),
        ([LEASE, LOCKED, Error("etcdserver: too many requests"), CLOSE], (Indefinite, "too-many-requests")),
        ([LEASE, LOCKED, done(9)], (Refused, "not-held")),
    ],
)
def test_acquire(responses: list[Any], outcome: Any) -> None:
    world = VirtualWorld()
    FakeEtcd(world, responses)
    assert run_calls(world, ACQUIRE) == [outcome]


@pytest.mark.parametrize(
    ("responses", "outcome"),
    [
        ([lock_key(8), done(10, succeeded=True)], Response(value=8, log_index=10)),
        ([lock_key(8), done(10)], (Refused, "not-held")),
        ([lock_key(7)], (Refused, "not-held")),
        ([done(9)], (Refused, "not-held")),
        ([SILENCE], (Definite, "timeout")),
        ([lock_key(8), SILENCE], (Indefinite, "timeout")),
    ],
)
def test_release(responses: list[Any], outcome: Any) -> None:
    world = VirtualWorld()
    FakeEtcd(world, responses)
    assert run_calls(world, RELEASE) == [outcome]


@pytest.mark.parametrize(
    ("call", "responses"),
    [
        (ACQUIRE, [LEASE, FULL, SILENCE]),
        (ACQUIRE, [LEASE, SILENCE, CLOSE]),
        (ACQUIRE, [LEASE, LOCKED, SILENCE, CLOSE]),
        (RELEASE, [lock_key(8), SILENCE]),
    ],
)
def test_an_orphaned_lease_is_revoked_after_the_session_closes(call: Call, responses: list[Any]) -> None:
    world = VirtualWorld()
    etcd = FakeEtcd(world, [*responses, Error("etcdserver: no leader"), CLOSE, done(9)])

    async def close_and_wait(kv: EtcdSession) -> Response:
        with pytest.raises(Indefinite):
            await call(kv)
        kv.close()
        await world.sleep(30)
        return Response()

    assert run_calls(world, close_and_wait) == [Response()]
    assert etcd.requests[len(responses) :] == [("/v3/lease/revoke", {"ID": "123"})] * 3


def test_an_acquire_that_is_cancelled_holds_nothing() -> None:
    world = VirtualWorld()
    etcd = FakeEtcd(world, [LEASE, SILENCE, done(9)])

    async def cancel(kv: EtcdSession) -> Response:
        acquiring = world.spawn(kv.acquire("k"), name="acquire")
        await world.sleep(0.2)
        acquiring.cancel()
        await world.sleep(1)
        return Response()

    assert run_calls(world, cancel) == [Response()]
    assert etcd.requests[-1] == ("/v3/lease/revoke", {"ID": "123"})


@pytest.mark.parametrize(("seconds", "ttl"), [(1.0, "1"), (2.5, "3")])
def test_the_ttl_is_rounded_up(seconds: float, ttl: str) -> None:
    world = VirtualWorld()
    etcd = FakeEtcd(world, [LEASE, LOCKED, lock_key(8)])
    run_calls(world, lambda kv: kv.acquire_for("k", seconds))
    assert etcd.requests[0] == ("/v3/lease/grant", {"TTL": ttl})
    assert etcd.requests[1] == ("/v3/lock/lock", {"name": text("k"), "lease": "123"})


@pytest.mark.parametrize(
    ("responses", "outcome"),
    [
        ([{"result": {"ID": "123", "TTL": "3"}}], Response),
        ([{"result": {"ID": "123"}}, lock_key(9)], Refused),
        ([{"result": {"ID": "123"}}, lock_key(8)], Definite),
        ([{"error": {"message": "etcdserver: request timed out"}}], Indefinite),
    ],
)
def test_a_renewal_is_refused_only_if_the_lock_is_gone(responses: list, outcome: type) -> None:
    world = VirtualWorld()
    FakeEtcd(world, [LEASE, LOCKED, lock_key(8), *responses])
    _, renewed = run_calls(world, lambda kv: kv.acquire_for("k", 3.0), lambda kv: kv.renew_for("k", 8, 3.0))
    assert (renewed[0] if isinstance(renewed, tuple) else type(renewed)) is outcome


@pytest.mark.parametrize("ends", ["release", "close"])
def test_a_hold_is_kept_alive_until_it_is_released_or_its_session_closed(ends: str) -> None:
    world = VirtualWorld()
    kept = {"result": {"ID": "123", "TTL": "3"}}
    end = [lock_key(8), done(10, succeeded=True)] if ends == "release" else []
    etcd = FakeEtcd(world, [LEASE, LOCKED, lock_key(8), kept, Error("etcdserver: no leader"), kept, *end])

    async def hold(kv: EtcdSession) -> Response:
        response = await kv.acquire_kept("k", 3.0)
        await world.sleep(3.5)
        if ends == "release":
            await kv.release("k", 8)
        else:
            kv.close()
        await world.sleep(30)
        return response

    assert run_calls(world, hold) == [Response(value=8, log_index=8)]
    assert [request for request in etcd.requests if request.path.endswith("keepalive")] == [
        ("/v3/lease/keepalive", {"ID": "123"})
    ] * 3
