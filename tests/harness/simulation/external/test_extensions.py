"""The features `bootstrap_entry` and `configuration_index`, and their absence from other adapters' requests."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import closing, contextmanager

import pytest

from raftstorm.harness.simulation.cluster import SimulatedCluster
from raftstorm.harness.simulation.external.implementation import ExternalImplementation
from raftstorm.harness.simulation.external.process import AdapterProcess
from raftstorm.harness.simulation.interface import CONFIGURATION
from raftstorm.harness.simulation.safety import Violation
from tests.harness.simulation.clusters import follower, lead, pass_time, started, until
from tests.harness.simulation.external.test_commands import adapter
from tests.harness.simulation.test_progress_check import ask

pytestmark = pytest.mark.processes

NAMES = ["n1", "n2", "n3", "n4"]


@contextmanager
def recorded(mode: str) -> Iterator[tuple[SimulatedCluster, list]]:
    transcript = []
    with closing(ExternalImplementation(AdapterProcess(adapter(mode), transcript), NAMES)) as implementation:
        cluster = started(4, implementation=implementation, snapshot_every_entries=4, trailing_entries=0)
        cluster.safety.notice = lambda found: pytest.fail(found.text)
        yield cluster, transcript


def starts(transcript: list) -> list[dict]:
    return [request for line, _ in transcript if (request := json.loads(line))["type"] == "start"]


def lag_behind_a_snapshot(cluster: SimulatedCluster, *, reconfigure: bool):
    """Starts a follower again after the leader has compacted the entries that it missed."""
    lagging = follower(cluster)
    lagging.kill()
    if reconfigure:
        ask(cluster, op="reconfigure", voters=[name for name in NAMES if name != follower(cluster).name])
    for value in range(8):
        pass_time(cluster, 0.05)
        ask(cluster, op="write", key="k", value=value)
    lagging.start()
    return lagging


def test_bootstrap_entry_is_given_once_and_survives_a_restart() -> None:
    with recorded("bootstrap") as (cluster, transcript):
        pass_time(cluster, 0.2)
        restarted = follower(cluster)
        restarted.kill()
        restarted.start()
        until(cluster, lambda: restarted.node.replica.applied == 2)
        assert cluster.safety.violation is None
        assert lead(cluster).node.raft.term >= 2
    members = {"voters": [1, 2, 3, 4], "outgoing": [], "learners": []}
    bootstrap = {"index": 1, "term": 1, "kind": "configuration", "data": "", "configuration": members}
    *first, again = starts(transcript)
    assert [(start["hard_state"], start["entries"]) for start in first] == 4 * [
        ({"term": 1, "vote": 0, "commit": 1}, [bootstrap])
    ]
    assert again["hard_state"]["term"] >= 2
    assert [entry["kind"] for entry in again["entries"]] == ["configuration", "noop"]


@pytest.mark.parametrize(
    ("mode", "reconfigure", "changes"), [("indexed", False, 0), ("bootstrap", False, 1), ("bootstrap", True, 3)]
)
def test_installed_snapshot_keeps_its_configuration_index(mode: str, reconfigure: bool, changes: int) -> None:
    with recorded(mode) as (cluster, transcript):
        pass_time(cluster, 0.2)
        lagging = lag_behind_a_snapshot(cluster, reconfigure=reconfigure)
        until(cluster, lambda: cluster.safety.installed > 0)
        pass_time(cluster, 0.2)
        lagging.kill()
        lagging.start()
        assert cluster.safety.violation is None
        indexes = [each.entry.index for each in cluster.safety.committed if each.entry.kind == CONFIGURATION]
    assert len(indexes) == changes
    assert starts(transcript)[-1]["snapshot"]["configuration_index"] == max(indexes, default=0)


def test_wrong_configuration_index_is_a_violation() -> None:
    with recorded("configuration-index-lost") as (cluster, _):
        lag_behind_a_snapshot(cluster, reconfigure=False)
        with pytest.raises(Violation, match="whose configuration index is 0 instead of 1"):
            pass_time(cluster, 2)


def test_using_an_older_configuration_is_reported_and_the_run_continues() -> None:
    with recorded("stale-configuration") as (cluster, _):
        found = []
        cluster.safety.notice = found.append
        pass_time(cluster, 0.2)
        assert found == []
        ask(cluster, op="reconfigure", voters=[name for name in NAMES if name != follower(cluster).name])
        until(cluster, lambda: len(cluster.safety.committed) == 4)
    assert [each.rule for each in found] == ["newest-configuration-counts"]
    assert "takes its configuration to be entry 1, but its newest one is entry 3" in found[0].text


def test_other_adapters_get_neither() -> None:
    with recorded("correct") as (cluster, transcript):
        lag_behind_a_snapshot(cluster, reconfigure=False)
        until(cluster, lambda: cluster.safety.installed > 0)
    assert (starts(transcript)[0]["hard_state"]["term"], starts(transcript)[0]["entries"]) == (0, [])
    assert not any(b"configuration_index" in request for request, _ in transcript)
