"""Renewals in the leases workload, against a lease server that keeps virtual time."""

from collections import Counter
from dataclasses import replace

import pytest

from raftstorm.harness.plugins.system import Refused, Response
from raftstorm.workloads.leases import WORKLOAD, operations
from tests.workloads import runs

OPTIONS = replace(runs.OPTIONS, lease_share=0.9, ops_per_key=1000, renews_leases=True)


class LeaseServer:
    """Both the system and its sessions. With a `bug`, it acknowledges renewals and ignores them."""

    def __init__(self, world, nodes, *, bug):
        self.world, self.bug, self.tokens, self.expires_ns = world, bug, Counter(), Counter()

    def connect(self, *_, **__):
        return self

    def close(self):
        pass

    async def acquire_for(self, key, seconds):
        await self.world.sleep(0.01)
        if self.world.now() < self.expires_ns[key]:
            await self.world.sleep(0.3)  # as etcd's client waits for the lock
            raise Refused("held")
        self.tokens[key] += 1
        self.expires_ns[key] = self.world.now() + seconds * 1e9
        return Response(value=self.tokens[key])

    async def renew_for(self, key, token, seconds):
        await self.world.sleep(0.01)
        if token != self.tokens[key] or self.world.now() >= self.expires_ns[key]:
            raise Refused("not-held")
        if not (self.bug and seconds):
            self.expires_ns[key] = self.world.now() + seconds * 1e9
        return Response(value=token)

    async def release(self, key, token):
        return await self.renew_for(key, token, 0)


@pytest.mark.parametrize("bug", [None, "ignores-renewals"])
def test_a_renewed_lease_must_survive(tmp_path, monkeypatch, bug):
    monkeypatch.setattr(runs, "MemorySystem", LeaseServer)
    run = runs.Run(WORKLOAD, tmp_path, options=OPTIONS, bug=bug, seconds=20.0)
    found = {anomaly.kind for result in run.results.values() for anomaly in result.anomalies}
    assert found == ({"renewed-lease-ended-early"} if bug else set())
    renewals = Counter((op.key, op.invoke.value) for op in run.history.operations if op.f == "renew")
    refused = [op for op in run.history.operations if op.f == "renew" and op.outcome == "fail"]
    assert {key for key, _ in renewals} < {op.key for op in run.history.operations}, "some locks are left to expire"
    assert bool(refused) == bool(bug), "renewals must come in time"
    assert bug or (max(renewals.values()) > 6 and set(run.verdicts().values()) == {"valid"})


@pytest.mark.parametrize(("first_key", "abandons"), [(0, True), (1_000_000, False)])
def test_only_the_load_abandons_leases_so_that_no_probe_waits_for_one_to_expire(first_key, abandons):
    assert bool(operations(replace(OPTIONS, first_key=first_key), 1).abandoned) is abandons
