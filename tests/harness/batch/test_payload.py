"""What goes to a worker and comes back from it."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest

from raftstorm.harness.batch.dask import payload as module
from raftstorm.harness.batch.dask.payload import Request, back, packed_node, received, unpack
from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.harness.nightly.run_result import RunResult, error_entry
from raftstorm.harness.node.bundle import node_files, shipped_source
from raftstorm.harness.run.config.experiment import Experiment
from raftstorm.harness.run.config.plan import create_plan
from raftstorm.harness.simulation.record import record
from raftstorm.results.nightly.journal_entry import Revision
from raftstorm.results.store import RunFolder, create

SENT = Revision(commit="a1b2c3", raftstorm="0.1.0")


@pytest.fixture
def sent(tmp_path: Path) -> PlannedRun:
    """As this machine has it."""
    experiment = Experiment(
        cluster="sim",
        seed=3,
        nodes=3,
        time_limit=1,
        workload=("register",),
        nemesis=(),
        name="a-0",
        results=str(tmp_path / "night" / "runs"),
        node_source="our_node",
    )
    return PlannedRun("a", 0, experiment)


def made(sent: PlannedRun, folder: Path) -> tuple[PlannedRun, RunResult]:
    """What a worker that has only this folder makes of it."""
    folder.mkdir()
    run = Request(sent, "").unpacked(folder, folder / "node", "a-0-again")
    record(create_plan(run.experiment), create(folder, "a-0-again"), command=run.command)
    ended = msgspec.structs.replace(error_entry(run, "", Revision(version="3.4")), run=run.kept)
    return run, RunResult(ended)


def test_what_comes_back_has_no_path_of_the_worker(sent: PlannedRun, tmp_path: Path) -> None:
    worker = tmp_path / "worker"
    ended = received(sent, SENT, back(*made(sent, worker))).ended
    assert ended.run == "runs/a-0"
    assert ended.command == sent.command
    assert ended.tested == msgspec.structs.replace(SENT, version="3.4")
    folder = RunFolder(tmp_path / "night" / ended.run)
    assert folder.run()["command"] == sent.command
    assert [path for path in folder.path.rglob("*.json*") if str(worker) in path.read_text()] == []


def test_a_folder_that_is_too_large_stays_there(
    sent: PlannedRun, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "MOST_MB", -1)
    ended = received(sent, SENT, back(*made(sent, tmp_path / "worker"))).ended
    assert ended.run is None
    assert ended.reason == "not kept: its folder has 0 MB, and no more than -1 come back from a worker"
    assert not sent.folder.exists()


def test_a_folder_for_which_there_is_no_place(sent: PlannedRun, tmp_path: Path) -> None:
    came = back(*made(sent, tmp_path / "worker"))
    (tmp_path / "night").write_text("a file")
    ended = received(sent, SENT, came).ended
    assert ended.run is None
    assert ended.reason is not None
    assert ended.reason.startswith("not kept: ")


def test_a_changed_node_is_whole_at_the_worker(tmp_path: Path) -> None:
    unpack(packed_node(str(shipped_source())), tmp_path)
    assert node_files(tmp_path) == node_files(shipped_source())
