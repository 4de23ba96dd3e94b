"""`random-faults on` in a run that began without --nemesis."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from raftstorm.harness.nemesis import load_kinds
from raftstorm.harness.run.planning import read_plan
from raftstorm.harness.steering.random_faults import default_kinds


@pytest.mark.processes
def test_faults_follow_until_they_are_healed(tmp_path: Path) -> None:
    script = "random-faults on\nrun 30s\nheal\nstop now\nrun 30s\nstop\n"
    command = [sys.executable, "-m", "raftstorm", "live", "--cluster=sim", "--nodes=3", "--seed=1"]
    out = subprocess.run(command, input=script, cwd=tmp_path, capture_output=True, text=True, check=False).stdout
    _, while_on, while_off = out.split("> run 30s")
    assert "stop does not take the argument 'now'" in while_on
    for text in (" killed", " paused", "the clock"):
        assert (text in while_on, text in while_off) == (True, False), out


def test_the_only_node_is_not_killed_if_durability_is_withdrawn() -> None:
    plan = read_plan({"cluster": "local", "nodes": 1, "nemesis": ["none"], "not-promised": ["durability"]})
    assert [*default_kinds(plan, load_kinds(["kill", "pause"]))] == ["pause"]
