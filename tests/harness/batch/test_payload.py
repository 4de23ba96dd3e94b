"""Transferring a task to a Dask worker, and its run directory back."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest

from raftstorm.harness.batch.dask import payload
from raftstorm.harness.nightly.journal_entries import error_entry
from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.harness.nightly.runners import with_local_paths
from raftstorm.harness.options.experiment import run_command
from raftstorm.harness.options.plan import create_plan
from raftstorm.harness.plugins.node.bundle import node_files, shipped_source
from raftstorm.harness.run.execute import store_simulation
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.store import RunFolder, create
from tests.harness.search.helpers import experiment

pytestmark = pytest.mark.heavy


@pytest.fixture
def local(tmp_path: Path) -> PlannedRun:
    options = experiment(nodes=3, time_limit=1, nemesis="none", name="a-0", results=str(tmp_path / "client" / "runs"))
    return PlannedRun("a", 0, msgspec.structs.replace(options, node_source="our_node"))


@pytest.fixture
def remote(local: PlannedRun, tmp_path: Path) -> PlannedRun:
    """The same run after a worker has executed it."""
    request = payload.Request(local, "", {"node_source": payload.pack_input(str(shipped_source()))})
    run = request.unpack(tmp_path / "worker", tmp_path / "worker")
    store_simulation(create_plan(run.experiment), create(run.folder.parent, run.folder.name))
    return run


def test_round_trip_leaves_no_worker_paths(local: PlannedRun, remote: PlannedRun, tmp_path: Path) -> None:
    assert node_files(Path(remote.experiment.node_source)) == node_files(shipped_source())
    payload.unpack_run(local.experiment, payload.pack_run(remote.experiment))
    entry = with_local_paths(local, msgspec.structs.replace(error_entry(remote, ""), run=remote.relative_folder))
    assert entry.run == "runs/a-0"
    assert entry.command == RunFolder(local.folder).run()["command"] == run_command(local.experiment)
    assert [path for path in local.folder.rglob("*.json*") if str(tmp_path / "worker") in path.read_text()] == []


def test_oversized_run_is_reported_as_not_stored(
    local: PlannedRun, remote: PlannedRun, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(payload, "MAX_MB", 0)
    assert payload.pack_run(remote.experiment) is None
    entry = with_local_paths(local, msgspec.structs.replace(error_entry(remote, ""), run=remote.relative_folder))
    assert entry.run is None
    assert entry.reason.startswith("not stored: ")


def test_unwritable_target_raises_store_error(local: PlannedRun, remote: PlannedRun, tmp_path: Path) -> None:
    (tmp_path / "client").write_text("a file")
    with pytest.raises(StoreError, match="cannot be written"):
        payload.unpack_run(local.experiment, payload.pack_run(remote.experiment))
