"""Query an etcd node's Raft status and a hash of its store.

The status comes from /debug/vars, because Maintenance/Status makes a just-removed server panic (etcd issue 21966).
"""

from __future__ import annotations

import re
from contextlib import suppress
from hashlib import sha256
from typing import Final

import msgspec

from raftstorm.harness.system import Definite, ReplicaSummary, Status
from raftstorm.harness.systems.etcd import wire
from raftstorm.harness.systems.etcd.calls import Calls
from raftstorm.harness.systems.etcd.connection import VERSION

VARIABLES: Final = "/debug/vars"
RAFT: Final = "raft.status"
MEMBERS: Final = "/v3/cluster/member/list"
STATUS: Final = "/v3/maintenance/status"
HASH_KV: Final = "/v3/maintenance/hashkv"
HASH_KV_SINCE: Final = (3, 5, 10)
"""Older gateways only expose Hash, which is meant for etcd's own tests and covers more than the keys."""
RANGE: Final = "/v3/kv/range"


async def ask_status(calls: Calls, name: str) -> Status:
    """Return the status of the node called `name`. Raises Definite or Indefinite."""
    raft = wire.part(await calls.call(VARIABLES, None), RAFT)
    return Status(
        id=name,
        term=wire.whole(raft, "term"),
        role=wire.text(raft, "raftState").removeprefix("State").lower(),
        leader=(await _names(calls)).get(wire.text(raft, "lead")),
        commit=wire.whole(raft, "commit"),
        applied=wire.whole(raft, "applied"),
    )


async def ask_state(calls: Calls) -> ReplicaSummary | None:
    """Return the node's revision and hash, or None if it applied entries meanwhile.

    This uses Maintenance/Status, so call it only on current members. Raises Definite or Indefinite.
    """
    before = wire.whole(await calls.call(STATUS, {}), "raftAppliedIndex")
    content = await _hash_keys(calls)
    after = wire.whole(await calls.call(STATUS, {}), "raftAppliedIndex")
    if before != after:
        return None
    return ReplicaSummary(after, content)


async def _hash_keys(calls: Calls) -> dict[str, int | str]:
    """Hash all revisions with HashKV or, on older servers, the current keys as this member stores them."""
    version = wire.text(await calls.call(VERSION, None), "etcdserver")
    if tuple(map(int, re.findall(r"\d+", version))) >= HASH_KV_SINCE:
        response = await calls.call(HASH_KV, {})
        return {"revision": wire.revision(response), "hash": wire.whole(response, "hash")}
    response = await calls.call(RANGE, {**wire.EVERYTHING, "serializable": True})
    keys = msgspec.json.encode(wire.several(response, "kvs"), order="sorted")
    return {"revision": wire.revision(response), "hash": sha256(keys).hexdigest()[:16]}


async def _names(calls: Calls) -> dict[str, str]:
    """Return member names by hexadecimal id. Learners report none. Raises Indefinite."""
    with suppress(Definite):
        members = wire.several(await calls.call(MEMBERS, {}), "members")
        return {f"{wire.whole(member, 'ID'):x}": str(member["name"]) for member in members if "name" in member}
    return {}
