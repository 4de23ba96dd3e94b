"""With a full disk, an anomaly is still reported, but a run that was not stored does not pass."""

from __future__ import annotations

import errno
import json
from pathlib import Path

import pytest

import raftstorm
from raftstorm.harness.errors import CannotRun
from raftstorm.results.storage.store import RunFolder
from tests.command import command

pytestmark = pytest.mark.usefixtures("in_tmp_path")
SMALL = ("run", "--cluster", "sim", "--time-limit", "4", "--rate", "40", "--nemesis", "none", "--name", "one")


def fill(monkeypatch: pytest.MonkeyPatch, *files: str) -> None:
    """From now on writing files with these names fails as on a full disk."""
    real = Path.write_bytes

    def write_bytes(path: Path, data: bytes) -> int:
        if any(f".{file}." in path.name for file in files):
            real(path, data[:10])
            raise OSError(errno.ENOSPC, "No space left on device")
        return real(path, data)

    monkeypatch.setattr(Path, "write_bytes", write_bytes)


FOUND = ("--bug", "forget-vote", "--nemesis", "restart", "--nemesis-interval", "1")


@pytest.mark.heavy
@pytest.mark.parametrize(("bug", "code"), [((), 2), (FOUND, 1)])
@pytest.mark.parametrize("file", ["history.jsonl", "run.json", "verdict.json"])
def test_run_on_a_full_disk(
    file: str, bug: tuple[str, ...], code: int, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    fill(monkeypatch, file)
    assert command(*SMALL, "--seed", "1", *bug, "--json") == code
    out, err = capsys.readouterr()
    output = json.loads(out.splitlines()[-1])
    assert output["verdict"] == {1: "invalid", 2: "unknown"}[code]
    assert "No space left on device" in output["not_kept"]
    assert "This result was not stored: " in err
    assert not [*Path("results").rglob("*.part")]


@pytest.mark.heavy
def test_the_python_function_raises(monkeypatch: pytest.MonkeyPatch) -> None:
    fill(monkeypatch, "history.jsonl")
    with pytest.raises(CannotRun, match="No space left on device"):
        raftstorm.run(cluster="sim", time_limit=1, nemesis="none")


@pytest.mark.heavy
def test_check_on_a_full_disk(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    assert command(*SMALL, "--seed", "1") == 0
    before = RunFolder(Path("results/runs/one")).verdict()
    fill(monkeypatch, "verdict.json")
    assert command("check", "one") == 0
    assert "This result was not stored: " in capsys.readouterr().out
    assert RunFolder(Path("results/runs/one")).verdict() == before


def test_explore_on_a_full_disk(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    fill(monkeypatch, "history.jsonl")
    search = ("explore", "--bug", "short-majority", "--seed", "1", "--runs", "40", "--jobs", "1", "--json")
    assert command(*search) == 1
    out, err = capsys.readouterr()
    (finding,) = json.loads(out.splitlines()[-1])["findings"]
    assert finding["run"] is None
    assert finding["command"].startswith("raftstorm run")
    assert "not stored: " in err
