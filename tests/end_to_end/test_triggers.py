"""Triggers on the log of a small server, on the local backend."""

import json
import shutil
import sys

import pytest

from tests.command import RUN_NAME
from tests.end_to_end import versioned_server
from tests.end_to_end.processes import run_extended

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the local backend needs Linux")
SCHEDULE = """
[[fault]]
kind = "trigger"
at = 0
until = 20
steps = [{on = "log ^started", node = "n2", do = "kill", for = 0.1}]

[[fault]]
kind = "trigger"
at = 0
until = 1
optional = true
steps = [{on = "log never", do = "pause", for = 0.1}]

[[fault]]
kind = "kill"
at = 0.5
for = 0.1
nodes = ["n2"]
"""


@pytest.mark.slow
@pytest.mark.processes
def test_a_trigger_kills_a_server_that_is_still_starting(tmp_path):
    shutil.copy(versioned_server.__file__, tmp_path / "system.py")
    versioned_server.write_version(tmp_path / "v1")
    (tmp_path / "schedule.toml").write_text(SCHEDULE)
    options = "--system=system.py --cluster=local --nodes=2 --server=v1 --schedule=schedule.toml --time-limit=20"
    code, out, err = run_extended(tmp_path, "run", *options.split(), "--results=.", f"--name={RUN_NAME}")
    assert code == 0, out + err
    assert "A trigger did not fire, waiting for 'log never'." in " ".join(out.split())
    assert (tmp_path / RUN_NAME / "nodes/n2/node.log").read_text().splitlines() == ["started v1"] * 3
    events = map(json.loads, (tmp_path / RUN_NAME / "history.jsonl").read_text().splitlines())
    fired = next(event["evidence"] for event in events if event["f"] == "trigger" and event["type"] == "ok")
    assert fired.keys() == {"node", "line", "frozen_after_s", "fault"}
