"""The restart of all nodes after the final reads, on real processes."""

from __future__ import annotations

import json
import platform
from pathlib import Path

import pytest

from raftstorm.harness.driver.recovery.final_restart import wants_final_restart
from raftstorm.harness.run.planning import read_plan
from tests.end_to_end.processes import run_extended
from tests.harness.simulation.test_changed_node import copied

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(platform.system() != "Linux", reason="local processes need Linux"),
]

EMPTY_ENTRIES = "entries=[Entry(each.term, each.index, type(each.kind).NOOP, b'') for each in recovered.entries]"


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({"nemesis": "partition,kill"}, True),
        ({"nemesis": "restart"}, True),
        ({"nemesis": "partition,pause"}, False),
        ({"nemesis": "kill", "final-restart": False}, False),
        ({"nemesis": "none", "final-restart": True}, True),
    ],
)
def test_default_follows_the_random_faults(options: dict[str, object], expected: bool) -> None:
    assert wants_final_restart(read_plan({"cluster": "local", **options})) is expected


@pytest.mark.parametrize(("flag", "lost"), [("--final-restart", True), ("--no-final-restart", False)])
def test_node_that_recovers_empty_entries(tmp_path: Path, flag: str, lost: bool) -> None:
    source = copied(str(tmp_path / "node"), ("driver/node.py", r"entries=recovered\.entries", EMPTY_ENTRIES))
    options = "--cluster local --nodes 3 --workload set --nemesis none --time-limit 1 --rate 60 --name r"
    run_extended(tmp_path, "run", *options.split(), "--node-source", str(source), flag)
    verdict = json.loads((tmp_path / "results/runs/r/verdict.json").read_text())
    assert any(anomaly["checker"].startswith("set: ") for anomaly in verdict["anomalies"]) is lost
    assert (verdict["verdict"] == "invalid") is lost
