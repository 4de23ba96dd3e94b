"""The evidence of disk faults is checked against the node's documented behaviour."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from raftstorm.checkers.checker import Recording
from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.checkers.history import History
from raftstorm.checkers.servers.disk_fault_handling import DiskFaultResponse
from raftstorm.harness.options.loading import read_schedule
from raftstorm.harness.options.plan import create_plan
from raftstorm.harness.plugins.node.capabilities import Corruption
from raftstorm.harness.run.in_memory_check import verdict_in_memory
from raftstorm.harness.simulation import final_checks
from raftstorm.harness.simulation.disk import Damage, Disk
from raftstorm.harness.simulation.simulate import simulate
from tests.harness.search.helpers import experiment

SCHEDULE = """
[[fault]]
at = 1.0
until = 1.5
kind = "disk"
shape = "bit-flip"
nodes = ["n1"]
"""
FLIPPED = {"file": "snapshot", "byte": 7}


@pytest.mark.parametrize(
    ("shape", "begin", "end", "expected"),
    [
        ("bit-flip", {**FLIPPED, "starts": False}, {"pid": 2}, None),
        ("bit-flip", {**FLIPPED, "starts": True, "pid": 2}, {"pid": 2}, "snapshot was damaged at byte 7 (bit-flip)"),
        ("truncate", {"file": "wal-1", "size_bytes": 9, "starts": True}, {}, "wal-1 was damaged at byte 9 (truncate)"),
        ("read-fails", {"starts": True}, {}, "its files could not be read"),
        ("sync-fails", {"pid": 1}, {"pid": 2, "syncs_failed": 2}, None),
        ("sync-fails", {"pid": 1}, {"pid": 1, "syncs_failed": 0}, None),
        ("sync-fails", {}, {"pid": 1, "syncs_failed": 4}, None),
        ("sync-fails", {"pid": 1}, {"pid": 1, "syncs_failed": 1}, "1 of its syncs failed"),
        ("sync-fails", {"pid": 1}, {"killed": 1, "pid": 2, "syncs_failed": 1}, "1 of its syncs failed"),
    ],
)
def test_evidence(shape: str, begin: dict[str, Any], end: dict[str, Any], expected: str | None) -> None:
    common = {"process": NEMESIS, "type": EventType.OK, "f": "disk", "fault": "f1"}
    events = [
        Event(index=0, time=0, value={"action": "begin", "shape": shape}, evidence={"n1": begin}, **common),
        Event(index=1, time=1, value={"action": "end"}, evidence={"n1": end}, **common),
    ]
    anomalies = DiskFaultResponse().check(Recording(History(events)), None).anomalies
    assert [anomaly.text.split(" although ")[1].split(":")[0] for anomaly in anomalies] == (
        [expected] if expected else []
    )


@pytest.mark.heavy
def test_node_that_does_not_verify_its_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The flipped bit is harmless here, so only the evidence shows that the node did not notice it."""
    monkeypatch.setattr(Disk, "_flip", lambda self, name, byte, bit: Damage(name, byte, b"", Corruption.BIT_FLIP))
    monkeypatch.setattr(final_checks, "check_damaged_copies", lambda cluster: None)
    schedule = tmp_path / "schedule.toml"
    schedule.write_text(SCHEDULE)
    options = experiment(nodes=3, time_limit=2, schedule=str(schedule))
    verdict = verdict_in_memory(simulate(create_plan(options, read_schedule(options))))
    assert verdict["cause"]["rule"] == "disk-faults-stop-the-node"
    assert {anomaly["checker"] for anomaly in verdict["anomalies"]} == {"disk-faults"}
