"""Storms and rolling restarts in virtual time: the order and timing of kills, and their evidence."""

from __future__ import annotations

from typing import Any

from raftstorm.checkers.events import EventType
from raftstorm.harness.nemesis import Heal, Inject, Nemesis, load_kinds
from raftstorm.harness.world.virtual import VirtualWorld
from tests.harness.nemesis.fakes import FakeCluster, FakeRecorder
from tests.harness.nemesis.test_nemesis import Stage

KINDS = load_kinds(["restart", "kill"])


def stage(scripts: dict[str, list[str]] | None = None) -> Stage:
    world = VirtualWorld(3)
    cluster, recorder = FakeCluster(world, scripts=scripts or {}), FakeRecorder(world)
    return Stage(world, cluster, recorder, Nemesis(world, KINDS, cluster.capabilities, recorder, cluster.statuses))


def kills(played: Stage, fault: str) -> list[dict[str, Any]]:
    """Return the kills listed in a fault's end event."""
    (end,) = [e for e in played.recorder.events if e.fault == fault and e.value["action"] == "end" and e.evidence]
    listed: list[dict[str, Any]] = end.evidence["kills"]
    return listed


def test_storm_kills_the_same_nodes_repeatedly() -> None:
    played = stage()
    storm = {"nodes": ["n2", "n4"], "shape": "storm", "up_s": 0.2, "down_s": 0.1}
    lines = played.play((1, Inject("restart", id="f1", exact=storm)), (5, Heal("f1")))
    assert lines == ["f1 begin ok", "f1 end ok", "heal ok"]
    result = kills(played, "f1")
    assert result == [{"nodes": ["n2", "n4"]}] * len(result)
    # 0.3 s, plus two calls of 0.01 s each.
    assert len(result) in (12, 13, 14)
    assert played.cluster.calls.count("kill") == len(result)
    assert played.cluster.healthy


def test_a_rolling_restart_takes_one_node_after_another() -> None:
    played = stage()
    order = ["n3", "n1", "n5", "n2", "n4"]
    rolling = Inject("restart", id="f1", exact={"nodes": order, "shape": "rolling"})
    assert played.play((1, rolling), (5, Heal("f1"))) == ["f1 begin ok", "f1 end ok", "heal ok"]
    assert kills(played, "f1") == [{"nodes": [name]} for name in order]
    assert [call for call in played.cluster.calls if call in ("kill", "restart")][:10] == ["kill", "restart"] * 5


def test_interrupted_rolling_restart_leaves_no_node_down() -> None:
    played = stage()
    order = ["n3", "n1", "n5", "n2", "n4"]
    lines = played.play((1, Inject("restart", id="f1", exact={"nodes": order, "shape": "rolling"})), (1.05, Heal("f1")))
    assert lines == ["f1 begin ok", "f1 end ok", "heal ok"]
    assert 1 < len(kills(played, "f1")) < 5
    assert played.cluster.healthy


def test_rolling_restart_stops_at_a_node_that_stays_down() -> None:
    played = stage(scripts={"restart": ["fine", "weak", "fine"]})
    order = ["n3", "n1", "n5"]
    lines = played.play((1, Inject("restart", id="f1", exact={"nodes": order, "shape": "rolling"})), (3, Heal("f1")))
    assert lines == ["f1 begin ok", "f1 end ok", "heal ok"]
    assert kills(played, "f1") == [{"nodes": ["n3"]}, {"nodes": ["n1"]}]
    assert played.cluster.healthy


def test_ineffective_kill_in_a_storm_is_reported() -> None:
    played = stage(scripts={"kill": ["fine", "weak", "fine"]})
    storm = {"nodes": ["n2"], "shape": "storm", "up_s": 0.5, "down_s": 0.1}
    played.play((1, Inject("restart", id="f1", exact=storm)), (3, Heal("f1")))
    assert kills(played, "f1")[1] == {"nodes": ["n2"], "trouble": "n3: no kill"}
    assert played.cluster.healthy


def test_nodes_in_a_storm_are_hit_by_no_other_fault() -> None:
    played = stage()
    storm = {"nodes": ["n2"], "shape": "storm", "up_s": 0.2, "down_s": 0.1}
    lines = played.play(
        (1, Inject("restart", id="f1", exact=storm)),
        (2, Inject("kill", id="f2", exact={"nodes": ["n2"]})),
        (3, Heal("f2")),
        (4, Heal("f1")),
    )
    assert lines == ["f1 begin ok", "f2 begin fail no-target", "f1 end ok", "heal ok"]
    assert all(event.type is not EventType.INFO for event in played.recorder.events)
