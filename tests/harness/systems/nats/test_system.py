"""NATS's configuration, status and replica comparison, and a run against a real server."""

from __future__ import annotations

import json
import platform
from pathlib import Path
from shutil import which
from typing import Any
from unittest.mock import ANY

import pytest

from raftstorm.harness.driver.recovery.replica_comparison import compare_states, keep_first_conflict
from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import ReplicaSummary, Status
from raftstorm.harness.run.planning import build_experiment
from raftstorm.harness.systems.nats import SYNCED, SYSTEM
from raftstorm.harness.systems.nats.system import configuration, parse_blocks
from raftstorm.harness.world.virtual import VirtualWorld
from tests.end_to_end.processes import run_extended
from tests.harness.systems.nats.fake import SILENCE, FakeNats, Reply, node, record

NODES = [Node(f"n{n}", "127.0.0.1", 32000 + n, f"10.0.0.{n}:7000", None) for n in (1, 2, 3)]  # type: ignore[arg-type]


def test_servers_advertise_their_peer_addresses() -> None:
    result = json.loads(configuration(NODES[1], NODES, None))
    assert result["cluster"]["advertise"] == "10.0.0.2:7000"
    assert result["cluster"]["routes"] == ["nats://10.0.0.1:7000", "nats://10.0.0.3:7000"]
    assert "sync_interval" not in result["jetstream"]
    assert json.loads(configuration(NODES[1], NODES, "always"))["jetstream"]["sync_interval"] == "always"


def test_default_workload() -> None:
    assert build_experiment({"system": "nats", "cluster": "local"}).workload == ("stream",)
    assert build_experiment({"system": "nats", "workload": "register"}).workload == ("register",)
    assert {SYSTEM.name, SYNCED.name} == {"nats", "nats-synced"}


def test_replica_limit() -> None:
    with pytest.raises(BadInput, match="at most 5 replicas: use --nodes 5"):
        VirtualWorld().run(SYSTEM.install([*NODES, *NODES], {}))


STREAM = {"name": "raftstorm", "state": {"messages": 9, "first_seq": 1, "last_seq": 9}, "stream_raft_group": "S-R3"}
GROUP = {"state": "FOLLOWER", "id": "a", "leader": "b", "term": 4, "committed": 12, "applied": 11}
PEERS = {"peers": {"b": {"name": "n2"}, "c": {"name": "n3"}}}
OLD = {**STREAM, "cluster": {"leader": "n1"}}
OLD_HELD = {"the stream": ReplicaSummary(9, {"messages": 9, "first": 1, "last": 9, "hash": ANY})}
HELD = {"the stream": ReplicaSummary(11, {"messages": 9, "first": 1, "last": 9, "hash": ANY})}


def servers(*streams: dict[str, Any]) -> dict[str, Any]:
    return {"server": {}, "data": {"account_details": [{"name": "CLIENTS", "stream_detail": list(streams)}]}}


def groups(account: str, name: str) -> dict[str, Any]:
    return {"server": {}, "data": {account: {name: {**GROUP, **PEERS}}}}


@pytest.mark.parametrize(
    ("responses", "status", "state"),
    [
        ([servers(STREAM), groups("CLIENTS", "S-R3")], (4, "follower", "n2", 12, 11), HELD),
        ([servers(), groups("SYS", "_meta_")], (4, "follower", "n2", 12, 11), {}),
        ([servers(STREAM), {"server": {}}], None, {}),
        ([servers(OLD), Reply({}, status="503")], (0, "leader", "n1", 9, 9), OLD_HELD),
        ([servers(), Reply({}, status="503")], (0, "follower", None, 0, 0), {}),
        ([servers(STREAM), SILENCE], None, None),
    ],
    ids=[
        "of the stream",
        "of all servers",
        "not yet in the group",
        "of an old server",
        "of an old server, without a leader",
        "silent",
    ],
)
def test_status_and_state(responses: list[Any], status: Any, state: Any) -> None:
    def result(requested: Any) -> Any:
        world = VirtualWorld()
        FakeNats(world, list(responses))
        return world.run(requested(world, node(), timeout_s=1.0))

    found: Status | None = result(SYSTEM.status)
    assert (found and (found.term, found.role, found.leader, found.commit, found.applied)) == status
    assert result(SYSTEM.state) == state


@pytest.mark.processes
@pytest.mark.skipif(platform.system() != "Linux", reason="local processes need Linux")
@pytest.mark.skipif(which("nats-server") is None, reason="nats-server (Debian's package) is not installed")
def test_local_run(tmp_path: Path) -> None:
    story = '[[fault]]\nat = 1\nfor = 1\nkind = "pause"\nnodes = ["n2"]\n'
    (tmp_path / "story.toml").write_text(story)
    command = ["run", "--system", "nats", "--cluster", "local", "--nodes", "3", "--seed", "1", "--json"]
    code, out, err = run_extended(tmp_path, *command, "--schedule", "story.toml", "--time-limit", "3", "--rate", "60")
    assert code == 0, (out, err)
    verdict = json.loads(out.splitlines()[-1])
    assert verdict["operations"]["ok"] > 50
    checkers = [checker["checker"] for checker in verdict["checkers"]]
    assert checkers[:3] == ["server-exits", "stream: exactly-once", "stream: one-order"]
    states = json.loads((tmp_path / verdict["run"] / "run.json").read_text())["states"]
    assert states["n1"]["the stream"]["content"]["hash"] != replica("")["the stream"].content["hash"]


def replica(payloads: str) -> Any:
    """Return the state of a 2.9 server that stores one message per character."""
    world, count = VirtualWorld(), len(payloads)
    stream = {**OLD, "state": {"messages": count, "first_seq": 1, "last_seq": count}}
    FakeNats(world, [servers(stream), Reply({}, status="503")])
    block = b"".join(record(sequence, payload.encode()) for sequence, payload in enumerate(payloads, 1))
    return world.run(SYSTEM.state(world, node(block), timeout_s=1.0))


@pytest.mark.parametrize(
    ("other", "verdict"), [("123", "valid"), ("193", "invalid"), ("19", "invalid"), ("12", "unknown")]
)
def test_replicas_are_compared_by_content_even_if_their_lengths_differ(other: str, verdict: str) -> None:
    result = compare_states(keep_first_conflict({"n1": replica("123"), "n2": replica(other)}))
    assert result.verdict == verdict
    if verdict == "invalid":
        assert "message 2 of the stream: n1 has 'log.s 2', n2 has 'log.s 9'" in result.anomalies[0].text


def test_block_files_with_headers_tombstones_and_a_torn_record() -> None:
    blocks = [record(1, b"a", b"NATS/1.0") + record(2, b"b"), record(2 | 1 << 62, b"") + record(3, b"c")[:-1]]
    assert parse_blocks(blocks) == {1: "log.s a"}


def test_nats_synced_refuses_an_old_server_before_starting_it() -> None:
    VirtualWorld().run(SYNCED.install([node(version="2.10.0")], {}))
    with pytest.raises(BadInput, match=r"needs nats-server 2\.10 or later .* n1 has 2\.9\.10: .* --server"):
        VirtualWorld().run(SYNCED.install([node(version="2.9.10")], {}))
