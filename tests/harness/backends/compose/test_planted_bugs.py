"""Triggers and searches on a compose system with a one-file client."""

import json
import re

import pytest

from raftstorm.harness.backends.docker import fuse_check
from tests.end_to_end import processes
from tests.end_to_end.processes import run
from tests.end_to_end.tinykv.project import write_project

pytestmark = [
    pytest.mark.slow,
    pytest.mark.docker,
    pytest.mark.usefixtures("compose_installed"),
    pytest.mark.skipif(fuse_check.is_missing(), reason=fuse_check.MISSING),
]
SEARCH_MINUTES = 20
FAILURES = {
    "snapshot-not-loaded": "(lost-write|stale-read|lost|stale): ",
    "vote-overwritten": "node-failed: .*the file meta is corrupt",
}
"""Each bug must show as an anomaly whose kind and text match this pattern."""
CRASHES_DURING_RECOVERY = """
[[fault]]
kind = "trigger"
at = 0
until = 40
steps = [
  {on = "log started with a log", node = "kv2", do = "power", for = 0.1},
  {on = "log started with a log", node = "same", do = "kill", for = 0.1},
]

[[fault]]
kind = "kill"
at = 5
for = 0.1
nodes = ["kv2"]
"""


def test_a_trigger_follows_a_container_through_its_restarts(tmp_path, node_image, name):
    write_project(tmp_path, node_image)
    (tmp_path / "story.toml").write_text(CRASHES_DURING_RECOVERY)
    options = ["--schedule=story.toml", "--time-limit=40", "--rate=30", f"--name={name}", "--json"]
    code, out, err = run(tmp_path, "run", "raftstorm.toml", *options)
    assert code == 0, out + err
    assert {row["kind"]: row["effective"] for row in json.loads(out)["faults"]} == {"trigger": 1, "power": 1, "kill": 2}
    assert (tmp_path / f"results/runs/{name}/nodes/kv2/node.log").read_text().count("started with a log") == 4


@pytest.mark.parametrize(
    ("bug", "failure"),
    [
        ("append-not-synced", "lost|stale|node-failed: .*the file wal is corrupt"),  # unsynced data may leave a hole
        ("replacement-not-synced", "node-failed"),
    ],
)
def test_a_default_power_failure_finds_a_missing_sync_of_data(tmp_path, node_image, name, bug, failure):
    write_project(tmp_path, node_image, bug)
    fault = 'for = 0.1\nkind = "power"\nvariant = "all"\nsemantics = "linux"\nbegin_when = {writes = 20}'
    (tmp_path / "power.toml").write_text("".join(f"[[fault]]\nat = {at}\n{fault}\n" for at in (1, 2, 3)))
    options = ["--schedule=power.toml", "--time-limit=40", "--rate=50", f"--name={name}", "--json"]
    code, out, err = run(tmp_path, "run", "raftstorm.toml", *options)
    assert code == 1, out + err
    assert any(re.match(failure, f"{each['kind']}: {each['text']}") for each in json.loads(out)["anomalies"]), out


def explore(directory, monkeypatch, minutes):
    monkeypatch.setattr(processes, "DEADLINE_S", 60 * minutes + 180)
    code, out, err = run(directory, "explore", "raftstorm.toml", f"--minutes={minutes}", "--seed=1", "--json")
    return code, json.loads(out), err


@pytest.mark.parametrize("bug", FAILURES)
def test_a_search_finds_a_planted_bug(tmp_path, node_image, monkeypatch, bug):
    write_project(tmp_path, node_image, bug)
    code, search, err = explore(tmp_path, monkeypatch, SEARCH_MINUTES)
    assert code == 1, err
    found = [f"{each['kind']}: {each['text']}" for each in search["findings"][0]["anomalies"]]
    assert any(re.match(FAILURES[bug], each) for each in found), found


def test_a_search_finds_nothing_in_the_correct_server(tmp_path, node_image, monkeypatch):
    write_project(tmp_path, node_image)
    code, search, err = explore(tmp_path, monkeypatch, 1.5)
    assert code == 0, err
    assert search["reached"]["elections"] > 0
