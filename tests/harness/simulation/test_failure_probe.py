"""The failure probe finds bugs on the node's error paths that the same run misses without it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from raftstorm.checkers.events import NOTE
from raftstorm.checkers.history import decode
from raftstorm.harness.simulation.bundled.failure_probe import FailureProbe
from raftstorm.harness.simulation.simulate import Simulated, simulate
from raftstorm.node_image.raft.learner_promotion import CatchUp
from raftstorm.node_image.raft.replication import Replication
from raftstorm.node_image.replica import Replica
from raftstorm.node_image.replica.admin_requests import Administration
from tests.harness.simulation.triggers.helpers import plan

pytestmark = pytest.mark.heavy

Patch = pytest.MonkeyPatch


def run(nemesis: str = "clock", **options: Any) -> Simulated:
    return simulate(plan(nemesis=nemesis, time_limit=1.0, **options))


def never_abandon_a_change(patch: Patch) -> None:
    patch.setattr(CatchUp, "has_failed", lambda self: False)


def time_out_transfers_at_once(patch: Patch) -> None:
    tick = Administration.tick
    patch.setattr(Administration, "tick", lambda self, now: tick(self, now + 60))


def drop_unconfirmed_reads(patch: Patch) -> None:
    reads = Replica.reads
    patch.setattr(Replica, "reads", lambda self, states: reads(self, [s for s in states if s.index is not None]))


def keep_removed_nodes(patch: Patch) -> None:
    patch.setattr(Replication, "forget_removed", lambda self: None)


@pytest.mark.parametrize(
    ("plant", "rule", "words"),
    [
        (never_abandon_a_change, "requests-get-responses", "does not respond to"),
        (time_out_transfers_at_once, "responses-follow-the-protocol", "instead of"),
        (drop_unconfirmed_reads, "requests-get-responses", "cut off"),
        (keep_removed_nodes, "resources-are-released", "which it has removed"),
    ],
)
def test_found_only_with_the_probe(plant: Callable[[Patch], None], rule: str, words: str, monkeypatch: Patch) -> None:
    plant(monkeypatch)
    [finding] = run().findings
    assert finding.rule == rule
    assert finding.text.startswith("during the final checks, ")
    assert words in finding.text
    monkeypatch.setattr(FailureProbe, "_leader", lambda self: None)
    assert run().findings == []


@pytest.mark.parametrize(
    "settings",
    [
        "read_timeout_s=0.25,forward_timeout_s=0.25,election_timeout_s=0.5",
        "snapshot_every_entries=1,trailing_entries=0,snapshot_chunk_bytes=100,max_pending=1,max_inflight=1",
    ],
)
def test_correct_node_passes_with_extreme_settings(settings: str) -> None:
    assert run(node_settings=settings).findings == []


@pytest.mark.parametrize(("nemesis", "nodes", "notes"), [("clock", 3, 6), ("none", 3, 0), ("clock", 2, 0)])
def test_cuts_are_noted_and_need_faults_and_a_spare_node(nemesis: str, nodes: int, notes: int) -> None:
    simulated = run(nemesis, nodes=nodes)
    assert simulated.findings == []
    assert sum(event.f == NOTE for event in decode(b"".join(simulated.history)).nemesis) == notes
