"""Graceful stops and upgrades of a small server, on the local backend."""

import json
import shutil
import sys

import pytest

from raftstorm.harness.backends.local import faulty_disk
from raftstorm.harness.errors import BadInput
from raftstorm.harness.run.planning import read_plan
from raftstorm.harness.shrink.replay.planning import plan_replay
from raftstorm.results.storage.store import RunFolder
from raftstorm.testing import Cluster
from tests.command import RUN_NAME
from tests.end_to_end import versioned_server
from tests.end_to_end.processes import run, run_extended
from tests.end_to_end.versioned_server import write_version

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(sys.platform != "linux", reason="the local backend needs Linux"),
]
OPTIONS = {"system": "system.py", "cluster": "local", "nodes": 2, "server": "v1", "upgrade-to": "v2"}


@pytest.fixture(autouse=True)
def files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    shutil.copy(versioned_server.__file__, tmp_path / "system.py")
    write_version(tmp_path / "v1")
    write_version(tmp_path / "v2")


def random_upgrade(folder, run=run):
    flags = [f"--{name}={value}" for name, value in OPTIONS.items()]
    code, out, _ = run(
        folder, "run", *flags, "--nemesis=upgrade", "--time-limit=2", f"--name={RUN_NAME}", "--no-final-restart"
    )
    return code, " ".join(out.split())


def test_a_session_stops_gracefully_upgrades_and_downgrades(tmp_path):
    write_version(tmp_path / "v2", stubborn=True)
    with (tmp_path / "system.py").open("a") as file:
        file.write("SYSTEM.stop_signal = 'SIGUSR1'\n")
    cluster = Cluster(tmp_path / RUN_NAME, OPTIONS, tmp_path, print)
    try:
        cluster.wait_until_up()
        assert cluster.terminate("n2", hold=True)["evidence"]["n2"]["forced"] is False
        assert cluster.undo()["text"].startswith("n2 restarted")
        cluster.upgrade("n1", hold=True)
        assert cluster.undo()["text"].startswith("n1 runs v2")
        with pytest.raises(ValueError, match="n1 already runs the new version"):
            cluster.upgrade("n1")
        stopped = cluster.downgrade("n1", hold=True)["evidence"]["n1"]
        assert stopped["forced"] is True
        assert stopped["waited_s"] >= versioned_server.VersionedClient.stop_grace_period_s
        assert cluster.undo()["evidence"]["versions"] == {"n1": "v1", "n2": "v1"}
        verdict = cluster.stop()
    finally:
        cluster.close()
    assert verdict["verdict"] == "valid"
    assert "n1 was killed, because it was still running" in json.dumps(verdict)
    assert "n2 never ran the new version" in json.dumps(verdict)
    log = (tmp_path / f"{RUN_NAME}/nodes/n1/node.log").read_text().splitlines()
    assert log == ["started v1", "got SIGUSR1", "started v2", "got SIGUSR1", "started v1"]
    shown = json.JSONDecoder().raw_decode(
        (tmp_path / f"{RUN_NAME}/report.html").read_text().split('"versions":', 1)[1]
    )[0]
    assert {node: [row[2] for row in rows] for node, rows in shown.items()} == {"n1": ["v1", "v2", "v1"], "n2": ["v1"]}

    folder, named = RunFolder(tmp_path / RUN_NAME), {"system": "system.py", "server": "v1"}
    plan, _ = plan_replay(folder, named, tmp_path)
    assert plan.experiment.upgrade_to == "v2"
    assert [(fault.kind, fault.exact["nodes"]) for fault in plan.script.faults] == [
        ("terminate", ["n2"]), ("upgrade", ["n1"]), ("downgrade", ["n1"]),
    ]  # fmt: skip


@pytest.mark.slow
def test_a_version_that_refuses_the_old_data_is_invalid(tmp_path):
    write_version(tmp_path / "v2", data_format="2")
    code, out = random_upgrade(tmp_path)
    assert code == 1
    assert "cannot restart after its upgrade from v1 to v2" in " ".join(out.split())
    assert "unknown data format 1" in out


def test_an_upgrade_is_ineffective_if_the_system_launches_another_file(tmp_path):
    with (tmp_path / "system.py").open("a") as file:
        file.write(f"SYSTEM.command = {(sys.executable, str(tmp_path / 'v1'))!r}\n")
    code, out = random_upgrade(tmp_path)
    assert code == 2
    assert "no upgrade took effect" in out
    assert 'give an interpreter the path "programs/versioned-server"' in out
    assert "The upgrade from" not in out


@pytest.mark.slow
def test_an_upgrade_to_a_wrapper_that_replaces_itself_counts(tmp_path):
    write_version(tmp_path / "real")
    (tmp_path / "v2").write_text(f'#!/bin/sh\nexec {sys.executable} {tmp_path}/real "$@"\n')
    code, out = random_upgrade(tmp_path, run_extended)
    assert (code, "upgrade)" in out) == (0, True)
    assert "The upgrade from v1 to v2 reached n" in (tmp_path / "results/runs" / RUN_NAME / "report.html").read_text()


@pytest.mark.slow
def test_a_version_that_ignores_the_old_data_is_invalid(tmp_path):
    write_version(tmp_path / "v2", table="b")
    code, out = random_upgrade(tmp_path)
    assert code == 1
    assert "The upgrade from v1 to v2 reached n" in out


@pytest.mark.parametrize(
    ("nemesis", "kinds"),
    [
        ("usual", ("clock", "kill", "partition", "pause", "power", "upgrade")),
        ("downgrade", ("downgrade", "upgrade")),
        ("none", ()),
    ],
)
def test_the_option_adds_the_fault(monkeypatch, nemesis, kinds):
    monkeypatch.setattr(faulty_disk, "unavailable_reason", lambda: None)
    assert read_plan(OPTIONS, {"nemesis": nemesis}).experiment.nemesis == kinds


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ({"cluster": "local", "nemesis": "upgrade"}, "cannot do upgrade faults: give --upgrade-to"),
        ({"cluster": "local", "upgrade-to": "v2"}, "--system raft does not support --upgrade-to: its `program`"),
        ({"cluster": "sim", "upgrade-to": "v2"}, "--cluster sim cannot do upgrade faults"),
        ({**OPTIONS, "upgrade-to": "missing"}, "missing cannot be read"),
    ],
)
def test_an_impossible_upgrade_is_refused(options, error):
    with pytest.raises(BadInput, match=error):
        read_plan(options)
