"""Queries an etcd node's Raft status and a hash of its store.

The status comes from /debug/vars, because Maintenance/Status makes a just-removed server panic (etcd issue 21966).
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from hashlib import sha256
from typing import Final

import msgspec

from raftstorm.harness.plugins.system import Definite, Indefinite, ReplicaSummary, Status
from raftstorm.harness.systems.etcd import wire
from raftstorm.harness.systems.etcd.connection import VERSION
from raftstorm.harness.systems.etcd.requester import Requester
from raftstorm.results.storage.untrusted_values import mapping

VARIABLES: Final = "/debug/vars"
RAFT: Final = "raft.status"
MEMBERS: Final = "/v3/cluster/member/list"
STATUS: Final = "/v3/maintenance/status"
TRANSFER: Final = "/v3/maintenance/transfer-leadership"
HASH_KV: Final = "/v3/maintenance/hashkv"
HASH_KV_SINCE: Final = (3, 5, 10)
"""Older gateways only expose Hash, which is meant for etcd's own tests and covers more than the keys."""
RANGE: Final = "/v3/kv/range"


async def query_status(requester: Requester, name: str, nodes: Mapping[str, str] | None = None) -> Status:
    """Returns the status of the node called `name`. Raises Definite (no effect) or Indefinite (unknown outcome).

    `nodes` has their names by peer URL, since a member has no name until it has started."""
    raft = wire.submessage(await requester.call(VARIABLES, None), RAFT)
    if raft.get("id") == "0":  # a node that is shutting down reports zeros
        return Status(id=name, role="follower")
    members = await _members(requester)
    is_learner = {_node_of(member, nodes or {}): bool(member.get("isLearner")) for member in members}
    return Status(
        id=name,
        term=wire.integer(raft, "term"),
        role=wire.text(raft, "raftState").removeprefix("State").lower(),
        leader=_names(members).get(wire.text(raft, "lead")),
        commit=wire.integer(raft, "commit"),
        applied=wire.integer(raft, "applied"),
        vote=raft.get("vote"),
        last_index=mapping(mapping(raft.get("progress")).get(str(raft.get("id")))).get("match"),  # only a leader tells
        voters=[node for node in is_learner if not is_learner[node]] or None,
        learners=[node for node in is_learner if is_learner[node]] if members else None,
    )


async def request_transfer(requester: Requester, to: str) -> None:
    for member, name in _names(await _members(requester)).items():
        if name == to:
            await requester.call(TRANSFER, {"targetID": str(int(member, 16))})


async def wait_until_applied(requester: Requester) -> None:
    """Returns once the node's store has all committed entries, which a linearizable read waits for.

    The status counts an entry as applied once Raft has queued it, and the store can be seconds behind that."""
    with suppress(Definite, Indefinite):  # the final reads show what is wrong with such a node
        await requester.call(RANGE, {**wire.EVERYTHING, "count_only": True})


async def query_state(requester: Requester) -> ReplicaSummary | None:
    """Returns the node's revision and hash, or None if it applied entries meanwhile.

    This uses Maintenance/Status, so call it only on current members. Raises Definite (no effect) or Indefinite
    (unknown outcome)."""
    before = wire.integer(await requester.call(STATUS, {}), "raftAppliedIndex")
    content = await _hash_keys(requester)
    after = wire.integer(await requester.call(STATUS, {}), "raftAppliedIndex")
    if before != after:
        return None
    return ReplicaSummary(after, content)


async def _hash_keys(requester: Requester) -> dict[str, int | str]:
    """Hashes all revisions with HashKV or, on older servers, the current keys as this member stores them."""
    version = wire.text(await requester.call(VERSION, None), "etcdserver")
    if tuple(map(int, re.findall(r"\d+", version))) >= HASH_KV_SINCE:
        response = await requester.call(HASH_KV, {})
        return {"revision": wire.revision(response), "hash": wire.integer(response, "hash")}
    response = await requester.call(RANGE, {**wire.EVERYTHING, "serializable": True})
    keys = msgspec.json.encode(wire.messages(response, "kvs"), order="sorted")
    return {"revision": wire.revision(response), "hash": sha256(keys).hexdigest()[:16]}


async def _members(requester: Requester) -> Sequence[wire.Message]:
    """Learners report none. Raises Indefinite."""
    with suppress(Definite):
        return wire.messages(await requester.call(MEMBERS, {}), "members")
    return ()


def _names(members: Sequence[wire.Message]) -> dict[str, str]:
    """Returns member names by hexadecimal id."""
    return {f"{wire.integer(member, 'ID'):x}": str(member["name"]) for member in members if "name" in member}


def _node_of(member: wire.Message, nodes: Mapping[str, str]) -> str:
    known = (nodes[url] for url in member.get("peerURLs") or () if url in nodes)
    return next(known, str(member.get("name") or f"{wire.integer(member, 'ID'):x}"))
