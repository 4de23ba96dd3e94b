"""Three real processes on loopback: elections, reads, forwarding, kill -9 and restart."""

from __future__ import annotations

import json
import signal
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftstorm.node_image.runtime.listeners import MAX_LINE_BYTES
from tests.node_image.runtime.cluster import DEADLINE_S, Nodes, nodes, until

ELECTION_TIMEOUT_S = 2
"""Longer than the default, so that a stall of a busy machine does not depose the leader."""


@pytest.fixture(scope="module")
def three_nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    """A shared cluster. Tests must use their own keys and sessions, and leave it running."""
    with nodes(tmp_path_factory.mktemp("trio"), election_timeout_s=ELECTION_TIMEOUT_S) as made:
        made.leader()
        yield made


@pytest.mark.processes
@pytest.mark.parametrize("writer", range(3))
@pytest.mark.parametrize("mode", ["linearizable", "lease", "sequential", "stale"])
def test_write_and_read_on_any_node(three_nodes: Nodes, writer: int, mode: str) -> None:
    key = f"{mode}-{writer}"
    written = three_nodes.all[writer].send("write", key=key, value=writer)
    assert written["ok"], written
    for node in three_nodes.all:
        read = node.send("read", key=key, mode=mode, min_index=written["index"])
        if mode == "stale":
            assert read["value"] in (writer, None)
        else:
            assert (read["ok"], read["value"]) == (True, writer)
        if mode == "sequential":
            assert read["index"] >= written["index"]


@pytest.mark.processes
def test_cas_through_a_follower(three_nodes: Nodes) -> None:
    follower = three_nodes.followers()[0]
    follower.send("write", key="cas", value=1)
    assert follower.send("cas", key="cas", expected=1, new=2)["matched"]
    refused = follower.send("cas", key="cas", expected=1, new=3)
    assert (refused["ok"], refused["matched"], refused["value"]) == (True, False, 2)


@pytest.mark.processes
def test_retry_through_any_node_takes_effect_once(three_nodes: Nodes) -> None:
    command = {"key": "once", "value": 1, "session": "once", "seq": 1}
    first = three_nodes.all[0].send("write", **command)
    three_nodes.all[1].send("write", key="once", value=2)
    assert [node.send("write", **command)["index"] for node in three_nodes.all] == [first["index"]] * 3
    assert three_nodes.all[2].send("read", key="once")["value"] == 2


@pytest.mark.processes
def test_pipelined_requests_all_get_responses(three_nodes: Nodes) -> None:
    requests = [{"id": n, "op": "write", "key": f"p{n}", "value": n} for n in range(200)]
    with three_nodes.all[0].connect() as connection, connection.makefile("rwb") as stream:
        stream.write(b"".join(json.dumps(request).encode() + b"\n" for request in requests))
        stream.flush()
        hello, *responses = [json.loads(stream.readline()) for _ in range(201)]
    assert hello["hello"] == "raftstorm"
    assert sorted(response["id"] for response in responses) == list(range(200))
    assert all(response["ok"] for response in responses)


@pytest.mark.processes
@pytest.mark.parametrize(
    ("line", "id_"),
    [
        (b"{", None),
        (b"[1]", None),
        (b"\xff", None),
        (b'{"id": 1, "op": "write", "key": "k", "value": NaN}', None),
        (b'{"id": 1, "op": "status", "x": ' + b"[" * 100_000, None),
        (b'{"id": 1, "op": "write", "key": "k", "value": ' + b"[" * 100 + b"]" * 100 + b"}", 1),
    ],
)
def test_connection_survives_a_bad_line(three_nodes: Nodes, line: bytes, id_: object) -> None:
    with three_nodes.all[0].connect() as connection, connection.makefile("rwb") as stream:
        stream.write(line + b"\n" + b'{"id": 2, "op": "status"}\n')
        stream.flush()
        _, refused, status = [json.loads(stream.readline()) for _ in range(3)]
    assert (refused["id"], refused["error"], refused["definite"]) == (id_, "bad-request", True)
    assert status["ok"]


@pytest.mark.processes
def test_oversized_line(three_nodes: Nodes) -> None:
    with three_nodes.all[0].connect() as connection, connection.makefile("rwb") as stream:
        stream.write(b"x" * (MAX_LINE_BYTES + 1))
        stream.flush()
        _, refused = stream.readline(), json.loads(stream.readline())
        assert refused["error"] == "bad-request"
        assert stream.readline() == b""


@pytest.mark.processes
def test_unknown_peer_is_disconnected(three_nodes: Nodes) -> None:
    node = three_nodes.all[0]
    with socket.create_connection((node.host, node.port + 1), DEADLINE_S) as connection:
        connection.sendall(b"GET / HTTP/1.1\r\n\r\n")
        assert connection.recv(1) == b""
    assert node.status()


def test_kill_the_leader_and_restart_it(tmp_path: Path) -> None:
    with nodes(tmp_path) as three_nodes:
        old = three_nodes.leader()
        written = old.send("write", key="k", value=1, session="s", seq=1)
        assert old.stop(signal.SIGKILL) == -signal.SIGKILL
        follower = three_nodes.followers()[0]
        assert follower.send("write", key="k", value=2)["ok"]
        assert follower.send("write", key="k", value=1, session="s", seq=1)["index"] == written["index"]
        last = follower.send("write", key="k", value=3)
        old.start()
        three_nodes.leader()
        read = old.send("read", key="k", mode="sequential", min_index=last["index"])
        assert read["value"] == 3
        _check_traces(three_nodes)


def _check_traces(three_nodes: Nodes) -> None:
    """Checks state machine safety and election safety (paper, figure 3) in the traces."""
    lines = [line for node in three_nodes.all for line in node.trace_lines()]
    hashes = {(line["applied"], line["hash"]) for line in lines}
    assert len(hashes) == len({applied for applied, _ in hashes})
    leaders = {(line["term"], line["node"]) for line in lines if line["role"] == "leader"}
    assert len(leaders) == len({term for term, _ in leaders})


@pytest.mark.processes
def test_cluster_recovers_after_losing_its_majority(tmp_path: Path) -> None:
    with nodes(tmp_path, election_timeout_s=ELECTION_TIMEOUT_S) as three_nodes:
        alone, *others = [three_nodes.leader(), *three_nodes.followers()]
        written = [alone.send("write", key="k", value=n)["index"] for n in range(5)]
        for node in others:
            node.stop(signal.SIGKILL)
        until(lambda: (alone.status() or {}).get("leader", "") is None, "a leader alone steps down")
        assert alone.send("write", key="k", value=9)["error"] == "no-leader"
        assert alone.send("read", key="k", mode="stale")["value"] == 4
        for node in others:
            node.start()
        three_nodes.leader()
        assert [node.send("read", key="k")["value"] for node in three_nodes.all] == [4, 4, 4]
        assert others[0].send("write", key="k", value=10)["index"] > written[-1]


@pytest.mark.processes
def test_lagging_node_catches_up_from_a_snapshot(tmp_path: Path) -> None:
    with nodes(
        tmp_path, snapshot_every_entries=50, trailing_entries=10, election_timeout_s=ELECTION_TIMEOUT_S
    ) as three_nodes:
        away = three_nodes.followers()[0]
        away.stop(signal.SIGKILL)
        leader = three_nodes.leader()
        last = [leader.send("write", key=f"k{n % 7}", value=n, session="s", seq=n + 1) for n in range(200)][-1]
        away.start()
        three_nodes.leader()
        assert away.send("read", key="k3", mode="sequential", min_index=last["index"])["value"] == 199
        assert (away.status() or {})["first_index"] > 50
        again = away.send("write", key="k3", value=199, session="s", seq=200)
        assert again["index"] == last["index"]
        _check_traces(three_nodes)


@pytest.mark.processes
def test_a_cluster_grows_hands_over_and_shrinks(tmp_path: Path) -> None:
    """From one voter to three, then the first one is removed."""
    with nodes(tmp_path, voters=["n1"], election_timeout_s=ELECTION_TIMEOUT_S) as cluster:
        first, second, third = cluster.all
        until(lambda: (first.status() or {}).get("commit", 0) > 0, "n1 leads, and has committed an entry")
        grown = first.send("reconfigure", voters=["n1", "n2", "n3"])
        assert (grown["ok"], grown["voters"]) == (True, ["n1", "n2", "n3"])
        assert first.send("write", key="k", value=1)["ok"]
        assert first.send("transfer", to="n2")["leader"] == "n2"
        until(lambda: second.send("reconfigure", voters=["n2", "n3"])["ok"], "n2 has committed an entry of its term")
        first.stop(signal.SIGKILL)
        assert third.send("read", key="k")["value"] == 1
        status = third.status() or {}
        assert (status["voters"], status["outgoing"], status["learners"]) == (["n2", "n3"], [], [])
