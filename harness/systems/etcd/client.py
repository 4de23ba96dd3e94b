"""The etcd session, assembled from the key, lock, watch and maintenance operations."""

from __future__ import annotations

from typing import Final

from raftstorm.harness.nemesis.method_fault import fault
from raftstorm.harness.systems.etcd import wire
from raftstorm.harness.systems.etcd.key_operations import RANGE, Keys
from raftstorm.harness.systems.etcd.locks import Locks
from raftstorm.harness.systems.etcd.requester import SessionBase
from raftstorm.harness.systems.etcd.watches import Watches

COMPACTION: Final = "/v3/kv/compaction"
DEFRAGMENT: Final = "/v3/maintenance/defragment"
KEPT_REVISIONS: Final = (0, 0, 1, 10, 100)
"""A compaction close to the newest revision is the one that overtakes watchers."""


class Maintenance(SessionBase):
    """etcd's maintenance requests, as faults."""

    @fault(effects=(), arguments=lambda rng: {"keep": rng.choice(KEPT_REVISIONS)}, opt_in=True)
    async def compact(self, keep: int = 0) -> dict[str, int] | bool:
        """Discards the history of the whole cluster, except for the last `keep` revisions."""
        revision = wire.revision(await self._requester.call(RANGE, {"key": wire.key("compact")})) - keep
        if revision < 1:
            return False
        # With `physical`, the response waits until this member has removed the revisions from its database.
        await self._requester.call(COMPACTION, {"revision": str(revision), "physical": True})
        return {"revision": revision}

    @fault(effects=(), target=("one", "leader", "all"), opt_in=True)
    async def defragment(self) -> None:
        """Rewrites this member's database file, which blocks its reads and writes."""
        await self._requester.call(DEFRAGMENT, {})


class EtcdSession(Keys, Locks, Watches, Maintenance):
    """A key-value session with an etcd node, with sets, transactions, locks and watches. Calls must not overlap."""
