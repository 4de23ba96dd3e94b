"""The impairments that the relay's paths support."""

from __future__ import annotations

import asyncio
from random import Random
from typing import Any

import pytest

from raftstorm.harness.backends.local.packet_faults import LocalPackets
from raftstorm.harness.backends.local.relay import link_state
from raftstorm.harness.backends.local.relay.link_state import Path
from raftstorm.harness.on_nodes.link_impairment import Impairment
from raftstorm.harness.plugins.node.capabilities import Link
from raftstorm.harness.run.planning import read_plan
from raftstorm.harness.world.real import RealWorld


@pytest.fixture
def path(monkeypatch: pytest.MonkeyPatch) -> Path:
    """A path whose clock is frozen at 100 s."""
    monkeypatch.setattr(link_state, "now", lambda: 100.0)
    return Path(Random(1))


def test_delays_add_up_and_the_lowest_bandwidth_wins(path: Path) -> None:
    assert path.arrives_at(1000) == 100.0
    path.impair("f1", Impairment(delay_s=0.5))
    path.impair("f2", Impairment(delay_s=0.25, bytes_per_s=1000.0))
    path.impair("f3", Impairment(bytes_per_s=500.0))
    assert path.arrives_at(1000) == 100.0 + 2.0 + 0.75
    assert path.arrives_at(500) == 100.0 + 3.0 + 0.75, "it waits until what came before is through"
    assert path.delayed_bytes == 1500
    for fault in ("f1", "f2", "f3"):
        path.remove_impairment(fault)
    assert path.arrives_at(1000) == 100.0


def test_jitter_varies_the_delay(path: Path) -> None:
    path.impair("f1", Impairment(delay_s=0.2, jitter_s=0.1))
    late = {path.arrives_at(1) - 100.0 for _ in range(100)}
    assert 0.1 <= min(late) < 0.15
    assert 0.25 < max(late) <= 0.3


def test_a_path_is_open_when_nothing_closes_it(path: Path) -> None:
    woken: list[bool] = []
    path.waiting.add(lambda: woken.append(path.open))
    path.cut("f1")
    path.cut("f2")
    path.impair("f3", Impairment(clogged=True))
    path.hold(7, dial=True)
    assert (path.cuts["f1"].bytes, path.cuts["f2"].dials) == (7, 1)
    for lift in (lambda: path.heal("f1"), lambda: path.heal("f2"), lambda: path.remove_impairment("f3")):
        assert not path.open
        lift()
    assert path.open
    assert woken[-1]


def test_packet_level_impairments_are_rejected() -> None:
    no_relay: Any = None  # the relay is never contacted
    packets = LocalPackets(RealWorld(1), [], no_relay, {})
    evidence = asyncio.run(packets.impair("f1", [Link("n1", "n2")], Impairment(loss=0.1, corrupt=0.2, delay_s=1.0)))
    assert not evidence.effective
    assert "do not support loss and corrupt" in str(evidence.reason)


def test_local_runs_use_only_supported_variants() -> None:
    local = read_plan({"cluster": "local", "nemesis": "packets"}).kinds["packets"].variants
    assert {name.rpartition("-")[0] for name in local} == {"slow", "unsteady", "narrow", "clogged"}
    docker = read_plan({"cluster": "docker", "nemesis": "packets"}).kinds["packets"].variants
    assert "lossy-node" in docker
