"""Trace checkers on correct clusters and on clusters with one faulty node."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random
from typing import Any

import pytest

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.checkers.history import History
from raftstorm.checkers.raft.node_traces import LeaderSafety, StateMachineSafety
from raftstorm.checkers.verdict import Anomaly
from tests.checkers.cluster_of_logs import FIRST, NODES, Cluster, Node

Line = dict[str, Any]
SEEDS = range(250)


def found(traces: Mapping[str, Sequence[Line]], nemesis: Sequence[Event] = ()) -> list[Anomaly]:
    recording = Recording(History(nemesis), traces)
    return [found for checker in (LeaderSafety(), StateMachineSafety()) for found in _all(checker, recording)]


def _all(checker: Any, recording: Recording) -> list[Anomaly]:
    return checker.check(recording, Budget()).anomalies


def kinds(traces: Mapping[str, Sequence[Line]], nemesis: Sequence[Event] = ()) -> list[str]:
    return [anomaly.kind for anomaly in found(traces, nemesis)]


def grown(seed: int) -> tuple[Cluster, Random]:
    rng = Random(seed)
    cluster = Cluster(rng)
    cluster.run(rng.randint(20, 250))
    return cluster, rng


@pytest.mark.heavy
def test_correct_nodes() -> None:
    restarts = 0
    for seed in SEEDS:
        cluster, _ = grown(seed)
        assert found(cluster.traces) == [], seed
        restarts += sum(node.pid - 1 for node in cluster.nodes.values())
    assert restarts > len(SEEDS)


def was_there(before: Sequence[Line], last: Line) -> bool:
    """Returns True if a single earlier line shows that the last one lacks entries."""
    for position, line in enumerate(before):
        if line["event"] == "start" or line["durable_index"] <= last["last_index"]:
            continue
        if min(line["commit"], line["durable_index"]) > last["last_index"]:
            return True
        later = (*before[position:], last)
        if line["last_term"] == line["term"] and all(other["term"] <= line["term"] for other in later):
            return True
    return False


@pytest.mark.heavy
def test_lost_durable_entries() -> None:
    lost = 0
    for seed in SEEDS:
        cluster, rng = grown(seed)
        node = cluster.nodes[rng.choice(NODES)]
        cluster.recover(node, node.disk.term, node.disk.log[: rng.randint(0, len(node.disk.log))])
        *before, last = cluster.traces[node.name]
        named = [each.details["node"] for each in found(cluster.traces) if each.kind == "lost-entries"]
        assert named == [node.name] * was_there(before, last), seed
        lost += len(named)
    assert lost > len(SEEDS) / 3


def removed_behind_a_snapshot(cluster: Cluster) -> tuple[Node, list[Any]] | None:
    """Finds a node whose snapshot covers the replacements of its removed entries, and the removed entries that
    follow the snapshot."""
    for node in cluster.nodes.values():
        left = node.removed[max(node.disk.snapshot - node.removed_at, 0) :]
        if left and node.disk.snapshot > node.removed_at and left[-1][0] < node.log[node.disk.snapshot - 1][0]:
            return node, left
    return None


@pytest.mark.heavy
def test_truncated_entries_reappear() -> None:
    caught = revived = 0
    for seed in range(100):
        cluster = Cluster(Random(seed))
        while (revives := removed_behind_a_snapshot(cluster)) is None and len(cluster.committed) < 60:
            cluster.run(10)
        if revives is None:
            continue
        node, left = revives
        cluster.recover(node, node.term, node.log[: node.disk.snapshot] + left)
        named = [each.details["node"] for each in found(cluster.traces) if each.kind == "revived-entries"]
        assert named in ([], [node.name]), seed
        revived += 1
        caught += len(named)
    assert caught > 0.4 * revived > 10  # the rest needs a line that shows which term replaced them


@pytest.mark.heavy
def test_configuration_differs_from_the_log() -> None:
    caught = 0
    for seed in SEEDS:
        cluster, rng = grown(seed)
        node = cluster.nodes[rng.choice(NODES)]
        right = dict(zip(("voters", "outgoing", "learners"), node.members, strict=True))
        old = dict(zip(right, FIRST, strict=True))
        cluster.write(node, "interval")
        cluster.traces[node.name][-1] |= old
        end = node.end
        ends = [(line["last_term"], line["last_index"]) for trace in cluster.traces.values() for line in trace]
        wrong = [each for each in found(cluster.traces) if each.kind == "different-members"]
        assert bool(wrong) == (right != old and ends.count(end) > 1), seed
        caught += len(wrong)
    assert caught > len(SEEDS) / 4


def test_snapshots_differ() -> None:
    caught = 0
    for seed in range(100):
        cluster, rng = grown(seed)
        node = cluster.nodes[rng.choice(NODES)]
        others = [line for trace in cluster.traces.values() for line in trace]
        cluster.write(node, "interval")
        cluster.traces[node.name][-1]["snapshot"]["digest"] = "another"
        wrong = [each for each in found(cluster.traces) if each.kind == "different-snapshots"]
        at = node.snapshot
        assert bool(wrong) == (at > 0 and any(line["snapshot"]["index"] == at for line in others)), seed
        assert all(each.details["index"] == at for each in wrong)
        caught += len(wrong)
    assert caught > 15


def line(event: str, term: int, commit: int, durable: int, last: int, last_term: int, **more: Any) -> Line:
    return {
        "event": event,
        "pid": 1,
        "term": term,
        "role": "follower",
        "commit": commit,
        "durable_index": durable,
        "last_index": last,
        "last_term": last_term,
        "voters": ["n1", "n2"],
        "outgoing": [],
        "learners": [],
    } | more


BEFORE = line("interval", 4, 90, 110, 116, 3)
RESTARTED = line("start", 4, 0, 1, 1, 1, pid=2)


def fault(kind: str, **value: Any) -> Event:
    value = {"action": "begin", "targets": ["n1"]} | value
    return Event(index=0, time=5, process=NEMESIS, type=EventType.OK, f=kind, fault="f1", value=value)


@pytest.mark.parametrize(
    ("trace", "expected"),
    [
        ([BEFORE, RESTARTED], ["lost-entries"]),
        ([BEFORE, RESTARTED | {"last_index": 90}], []),
        ([BEFORE, RESTARTED | {"last_index": 89}], ["lost-entries"]),
        ([BEFORE | {"last_term": 4}, RESTARTED | {"last_index": 109}], ["lost-entries"]),
        ([BEFORE | {"last_term": 4}, RESTARTED | {"last_index": 109, "term": 5}], []),
        ([BEFORE | {"event": "start"}, RESTARTED], []),
        ([BEFORE, RESTARTED | {"event": "role"}], []),
        ([BEFORE, RESTARTED | {"last_index": 0, "voters": ["n2"]}], []),
        ([BEFORE, RESTARTED | {"last_index": 0}], ["lost-entries"]),
        ([BEFORE, line("interval", 4, 90, 80, 80, 3)], ["lost-entries"]),
        ([BEFORE, RESTARTED, BEFORE | {"pid": 2}, RESTARTED | {"pid": 3}], ["lost-entries"] * 2),
        ([BEFORE, {name: value for name, value in RESTARTED.items() if name != "last_index"}], []),
        ([{name: value for name, value in BEFORE.items() if name != "durable_index"}, RESTARTED], []),
    ],
    ids=[
        "a log that is cut",
        "uncommitted, and of an earlier leader",
        "committed",
        "of the term's leader",
        "for a newer leader",
        "recovered and never synced",
        "the start was not written down",
        "another machine",
        "the same machine",
        "while it runs",
        "each time",
        "a line that lacks the log",
        "from version 0.1.0",
    ],
)
def test_durable_prefix(trace: list[Line], expected: list[str]) -> None:
    assert kinds({"n1": trace}) == expected


@pytest.mark.parametrize(
    ("faults", "is_checked"),
    [
        ([fault("power"), fault("disk", shape="sync-fails")], True),
        ([fault("disk", shape="truncate", targets=["n2"])], True),
        ([fault("disk", shape="truncate")], False),
        ([fault("of-somebody-else", targets=None)], False),
    ],
    ids=["what was synced stays", "another node", "its files were damaged", "who knows"],
)
def test_deliberately_damaged_disks(faults: list[Event], is_checked: bool) -> None:
    assert kinds({"n1": [BEFORE, RESTARTED]}, faults) == ["lost-entries"] * is_checked


def test_a_replacement_uses_its_bootstrap_configuration() -> None:
    known = [line("interval", 4, index, index, index, 4) for index in (5, 6)]
    joins = [line("start", 0, 0, 0, 0, 0, voters=["n1"]), line("role", 4, 0, 0, 5, 4, voters=["n1"])]
    assert kinds({"n1": known, "n2": joins}) == []
    assert kinds({"n1": known, "n2": [*joins, line("role", 4, 0, 6, 6, 4, voters=["n2"])]}) == ["different-members"]


def test_loss_text() -> None:
    loss, members = found({"n1": [BEFORE, RESTARTED, RESTARTED | {"voters": ["n1"], "learners": ["n2"]}]})
    assert loss.text == (
        "n1 had a durable log up to index 90, which was committed, and started again with a log up to index 1 "
        "(persistent state, Raft paper, figure 2)"
    )
    assert "voters n1, n2, and voters n1 and learners n2 (the newest" in members.text
