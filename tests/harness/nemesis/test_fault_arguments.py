"""Exact faults hit only their targets, and wait for nodes that another fault holds."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis import Heal, Inject
from raftstorm.harness.nemesis.clock import FAULT as CLOCK
from raftstorm.harness.nemesis.clock import Drift, Jump, Strobe
from raftstorm.harness.nemesis.disk import FAULT as DISK
from raftstorm.harness.nemesis.disk import FaultyDisks
from raftstorm.harness.nemesis.fault_arguments import EXACT
from raftstorm.harness.nemesis.packets import FAULT as PACKETS
from raftstorm.harness.nemesis.packets import ImpairedLinks
from raftstorm.harness.nemesis.partition import FAULT as PARTITION
from raftstorm.harness.nemesis.power import FAULT as POWER
from raftstorm.harness.nemesis.power import Outage
from raftstorm.harness.nemesis.process import KILL, PAUSE
from raftstorm.harness.nemesis.resource_limits import CPU, MEMORY, CpuLimit, MemoryLimit
from raftstorm.harness.nemesis.restart import FAULT as RESTART
from raftstorm.harness.nemesis.restart import Rolling, Storm
from raftstorm.harness.on_nodes.link_impairment import Impairment
from raftstorm.harness.plugins.fault import ClusterView, FaultKind, NoTarget
from raftstorm.harness.plugins.node.capabilities import FileKind, Link
from tests.harness.nemesis.test_nemesis import after, stage
from tests.harness.nemesis.test_plans import FIVE

KINDS: list[FaultKind] = [PARTITION, KILL, PAUSE, RESTART, CPU, MEMORY, CLOCK, PACKETS, POWER, DISK]
VIEW = ClusterView(FIVE, "n2", deposed="n4")


@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.name)
def test_begin_event_rebuilds_the_same_injection(kind: FaultKind) -> None:
    for variant in kind.variants:
        for seed in range(10):
            planned = kind.plan(variant, VIEW, Random(seed))
            again = kind.from_schedule(kind.to_schedule({"targets": planned.targets, **planned.describe()}), VIEW)
            assert again.targets == planned.targets
            assert getattr(again, "links", None) == getattr(planned, "links", None)
            assert type(again) is type(planned)
            if kind is not PARTITION:
                assert again == planned


@pytest.mark.parametrize(
    ("details", "injection"),
    [
        ({"nodes": ["n1"], "offset_s": -5}, Jump(("n1",), -5.0)),
        ({"nodes": ["n3", "n1"], "offset_s": 0.5, "period_s": 0.2}, Strobe(("n1", "n3"), 0.5, 0.2)),
        ({"nodes": ["n1"], "step_s": 0.001}, Drift(("n1",), 0.001, 0.2)),
        ({"nodes": ["n1"], "step_s": 0.001, "period_s": 1}, Drift(("n1",), 0.001, 1.0)),
    ],
)
def test_shapes_of_clock_faults(details: dict[str, Any], injection: Jump) -> None:
    created = CLOCK.from_schedule(details, VIEW)
    assert created == injection
    assert type(created) is type(injection)


def test_only_links_between_groups_are_cut() -> None:
    cut = PARTITION.from_schedule({"groups": [["n1"], ["n2", "n3"]]}, VIEW)
    assert cut.links == {Link("n1", "n2"), Link("n2", "n1"), Link("n1", "n3"), Link("n3", "n1")}
    assert cut.targets == ("n1", "n2", "n3")


def test_links_are_cut_one_way() -> None:
    cut = PARTITION.from_schedule({"links": [["n1", "n2"], ["n3", "n2"]]}, VIEW)
    assert cut.links == {Link("n1", "n2"), Link("n3", "n2")}
    assert cut.groups == (("n1", "n3"), ("n2",))


@pytest.mark.parametrize(
    ("kind", "details", "injection"),
    [
        (
            PACKETS,
            {"links": [["n1", "n2"], ["n2", "n1"]], "loss": 0.5},
            ImpairedLinks(frozenset({Link("n1", "n2"), Link("n2", "n1")}), Impairment(loss=0.5)),
        ),
        (
            PACKETS,
            {"links": [["n1", "n2"]], "slow": 1, "slow_s": 2, "delay_s": 0.1, "duplicate": 0.25},
            ImpairedLinks(frozenset({Link("n1", "n2")}), Impairment(slow=1.0, slow_s=2.0, delay_s=0.1, duplicate=0.25)),
        ),
        (
            PACKETS,
            {"links": [["n1", "n2"]], "clogged": True},
            ImpairedLinks(frozenset({Link("n1", "n2")}), Impairment(clogged=True)),
        ),
        (POWER, {"nodes": ["n3", "n1"]}, Outage(("n1", "n3"))),
        (POWER, {"nodes": ["n3"], "after_effects": 0}, Outage(("n3",), 0)),
        (DISK, {"nodes": ["n1", "n2"], "shape": "slow", "sync_s": 0.3}, FaultyDisks(("n1", "n2"), "slow", 0.3)),
        (DISK, {"nodes": ["n1", "n2"], "shape": "full"}, FaultyDisks(("n1", "n2"), "full")),
        (DISK, {"nodes": ["n5"], "shape": "sync-fails"}, FaultyDisks(("n5",), "sync-fails")),
        (POWER, {"nodes": ["n3"], "torn": True}, Outage(("n3",), torn=True)),
        (POWER, {"nodes": ["n3"], "torn": "sector"}, Outage(("n3",), torn="sector")),
        (DISK, {"nodes": ["n5"], "shape": "write-fails"}, FaultyDisks(("n5",), "write-fails")),
        (DISK, {"nodes": ["n5"], "shape": "read-fails"}, FaultyDisks(("n5",), "read-fails")),
        (DISK, {"nodes": ["n5"], "shape": "bit-flip"}, FaultyDisks(("n5",), "bit-flip")),
        (DISK, {"nodes": ["n5", "n4"], "shape": "truncate"}, FaultyDisks(("n4", "n5"), "truncate")),
        (
            DISK,
            {"nodes": ["n5"], "shape": "bit-flip", "file": "snapshot"},
            FaultyDisks(("n5",), "bit-flip", file_kind=FileKind.SNAPSHOT),
        ),
        (CPU, {"nodes": ["n4", "n1"], "share": 0.05}, CpuLimit(("n1", "n4"), 0.05)),
        (MEMORY, {"nodes": ["n4", "n1"]}, MemoryLimit(("n1", "n4"))),
        (RESTART, {"nodes": ["n4", "n1"], "shape": "rolling"}, Rolling(("n4", "n1"))),
        (RESTART, {"nodes": ["n4", "n1"], "shape": "storm", "up_s": 1, "down_s": 0.1}, Storm(("n1", "n4"), 1.0, 0.1)),
    ],
)
def test_shapes_of_packets_power_and_disk_faults(kind: FaultKind, details: dict[str, Any], injection: object) -> None:
    created = kind.from_schedule(details, VIEW)
    assert created == injection
    assert kind.from_schedule(kind.to_schedule({"targets": created.targets, **created.describe()}), VIEW) == injection


@pytest.mark.parametrize(
    ("kind", "details", "message"),
    [
        (PACKETS, {"links": [["n1", "n2"]]}, "takes 'loss', 'duplicate', 'corrupt', 'slow', 'delay_s', "),
        (PACKETS, {"links": [["n1", "n9"]], "loss": 0.1}, "there is no node 'n9'"),
        (PACKETS, {"links": [["n1"]], "loss": 0.1}, "each of the 'links' takes two different nodes"),
        (PACKETS, {"links": [["n1", "n1"]], "loss": 0.1}, "'links' names a node twice"),
        (PACKETS, {"loss": 0.1}, "'links' takes a list of pairs of nodes"),
        (PACKETS, {"links": [["n1", "n2"]], "loss": 2}, "'loss' takes a probability from 0 to 1, not 2"),
        (PACKETS, {"links": [["n1", "n2"]], "clogged": 1}, "'clogged' takes true or false, not 1"),
        (PACKETS, {"links": [["n1", "n2"]], "delay_s": -1}, "'delay_s' takes seconds above 0"),
        (PACKETS, {"links": [["n1", "n2"]], "bytes_per_s": 10}, "'bytes_per_s' must be at least 1000 bytes per second"),
        (PACKETS, {"links": [["n1", "n2"]], "lost": 1}, "a packets fault has no 'lost': did you mean 'loss'?"),
        (POWER, {"nodes": ["n1"], "after_effects": -1}, "'after_effects' must be a non-negative integer, not -1"),
        (POWER, {"nodes": ["n1"], "after_effects": True}, "'after_effects' must be a non-negative integer"),
        (POWER, {"nodes": []}, "'nodes' takes a list of nodes"),
        (DISK, {"nodes": ["n1"]}, "'shape' takes slow, full, write-fails, sync-fails, read-fails,"),
        (DISK, {"nodes": ["n1"], "shape": "slow"}, "'sync_s' is required for the shape slow"),
        (DISK, {"nodes": ["n1"], "shape": "full", "sync_s": 1}, "'sync_s' is required for the shape slow"),
        (
            DISK,
            {"nodes": ["n1", "n2", "n3"], "shape": "bit-flip"},
            "bit-flip must target fewer than half of all nodes",
        ),
        (
            DISK,
            {"nodes": ["n1", "n2", "n3"], "shape": "truncate"},
            "truncate must target fewer than half of all nodes",
        ),
        (DISK, {"nodes": ["n1"], "shape": "bit-flip", "file": "wal"}, "'file' takes log or snapshot, not 'wal'"),
        (
            DISK,
            {"nodes": ["n1"], "shape": "full", "file": "log"},
            "'file' is only for the shapes bit-flip and truncate",
        ),
        (POWER, {"nodes": ["n1"], "torn": 1}, "'torn' takes true, false or 'sector', not 1"),
        (POWER, {"nodes": ["n1"], "torn": True, "after_effects": 1}, "'after_effects' or 'torn', not both"),
        (CPU, {"nodes": ["n1"]}, "'share' must be a fraction of one CPU, from 0.01 to 1, not 0"),
        (CPU, {"nodes": ["n1"], "share": 2}, "'share' takes a probability from 0 to 1"),
        (MEMORY, {"nodes": ["n1"], "share": 0.1}, "a memory fault has no 'share'"),
        (RESTART, {"nodes": ["n1"]}, "'shape' takes storm or rolling, and is missing"),
        (RESTART, {"nodes": ["n1"], "shape": "rolling", "up_s": 1}, "'up_s' and 'down_s' apply only to storms"),
        (RESTART, {"nodes": ["n1"], "shape": "storm", "up_s": 1}, "'down_s' takes seconds, not None"),
    ],
)
def test_invalid_details(kind: FaultKind, details: dict[str, Any], message: str) -> None:
    with pytest.raises(BadInput) as error:
        kind.from_schedule(details, VIEW)
    assert message in str(error.value)
    assert not str(error.value).endswith(".")


@pytest.mark.parametrize("kind", [KILL, PAUSE, RESTART, CPU, MEMORY, CLOCK, POWER, DISK], ids=lambda kind: kind.name)
def test_busy_nodes_are_not_targets(kind: FaultKind) -> None:
    details = {
        "nodes": ["n1", "n2"],
        **({"offset_s": 1} if kind is CLOCK else {}),
        **({"shape": "full"} if kind is DISK else {}),
        **({"shape": "rolling"} if kind is RESTART else {}),
        **({"share": 0.1} if kind is CPU else {}),
    }
    with pytest.raises(NoTarget, match="n2 is held by another fault"):
        kind.from_schedule(details, ClusterView(FIVE, None, frozenset({"n2", "n3"})))


def test_busy_nodes_can_be_partitioned() -> None:
    assert PARTITION.from_schedule(
        {"groups": [["n1"], ["n2"]]}, ClusterView(FIVE, None, frozenset({"n2"}))
    ).targets == (
        "n1",
        "n2",
    )


def test_exact_fault_hits_its_nodes() -> None:
    played = stage()
    killing = Inject("kill", id="f1", exact={"nodes": ["n4", "n2"]})
    down: list[set[str]] = []
    after(played.world, 2, lambda: down.append(set(played.cluster.down)))
    assert played.play((1, killing), (3, Heal("f1"))) == ["f1 begin ok", "f1 end ok", "heal ok"]
    assert down == [{"n2", "n4"}]
    assert played.recorder.events[0].value == {
        "action": "begin",
        "kind": "kill",
        "variant": EXACT,
        "targets": ["n2", "n4"],
    }


def test_exact_fault_waits_for_a_busy_node() -> None:
    played = stage()
    lines = played.play(
        (1, Inject("kill", id="f1", exact={"nodes": ["n1"]})),
        (2, Inject("pause", id="f2", exact={"nodes": ["n1"]})),
        (3.2, Heal("f1")),
        (9, Heal("f2")),
    )
    assert lines == ["f1 begin ok", "f2 begin fail no-target", "f1 end ok", "f2.2 begin ok", "f2.2 end ok", "heal ok"]


def test_exact_fault_never_switches_variants() -> None:
    played = stage()
    lines = played.play(
        (1, Inject("kill", id="f1", exact={"nodes": ["n1"]})),
        (2, Inject("pause", id="f2", exact={"nodes": ["n1"]})),
        (40, Heal("f2")),
        (41, Heal("f1")),
    )
    assert lines == ["f1 begin ok", "f2 begin fail no-target", "f1 end ok", "heal ok"]


def test_ineffective_exact_fault_is_retried_unchanged() -> None:
    played = stage(scripts={"pause": ["weak", "fine"]})
    lines = played.play((1, Inject("pause", id="f1", exact={"nodes": ["n5"]})), (4, Heal("f1")))
    assert lines == ["f1 begin fail no-effect", "f1.2 begin ok", "f1.2 end ok", "heal ok"]
    assert {tuple(event.value["targets"]) for event in played.recorder.events if event.fault} == {("n5",)}


def test_invalid_details_are_recorded_and_skipped() -> None:
    played = stage()
    assert played.play((1, Inject("kill", id="f1", exact={"nodes": ["n9"]}))) == ["command fail bad-command", "heal ok"]
    assert "there is no node 'n9'" in str(played.recorder.events[1].error)
