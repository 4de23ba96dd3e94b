"""`raftstorm doctor` with various prerequisites missing."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftstorm.harness.backends.local import backend as local_backend
from raftstorm.harness.cli import doctor
from raftstorm.harness.cli.doctor import examine
from raftstorm.harness.errors import CannotRun


def found(results: Path) -> dict[str, doctor.Row]:
    return {row.item: row for row in examine(results=results)}


@pytest.mark.processes
def test_a_missing_engine_does_not_stop_other_checks(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("DOCKER_HOST", "unix:///nonexistent/docker.sock")
    rows = found(tmp_path / "not" / "yet")
    assert {name for name, row in rows.items() if not row.ok} == {"Docker engine"}
    assert "/nonexistent/docker.sock" in rows["Docker engine"].found
    assert rows["Docker engine"].hint
    assert rows["Python"].hint == ""


def test_what_is_missing_has_a_hint(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    async def check_clock_skew() -> None:
        raise CannotRun("Clock skew cannot work here.")

    monkeypatch.setenv("DOCKER_HOST", "unix:///nonexistent/docker.sock")
    monkeypatch.setattr(local_backend, "check_clock_skew", check_clock_skew)
    monkeypatch.setattr(doctor, "_RESULTS_DISK_GB", 1e9)
    (tmp_path / "file").write_text("")
    rows = found(tmp_path / "file" / "runs")
    assert {name for name, row in rows.items() if not row.ok} == {
        "Docker engine",
        "local processes",
        "results folder",
        "disk for results",
    }
    assert all(row.hint for row in rows.values() if not row.ok)


@pytest.mark.docker
def test_on_a_machine_that_has_everything(tmp_path: Path) -> None:
    rows = found(tmp_path)
    assert {name: row for name, row in rows.items() if not row.ok} == {}
    expected = {"node image", "packet filter", "packet queue", "disks that can fail", "container network", "leftovers"}
    assert expected <= rows.keys()
    assert "NFQUEUE works" in rows["packet queue"].found
