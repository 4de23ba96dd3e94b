"""Tests how RUN is resolved: names, moved directories, artifacts and damaged archives."""

from __future__ import annotations

import shutil
import tarfile
import zipfile
from pathlib import Path

import pytest

from raftstorm.harness.errors import BadInput
from raftstorm.harness.shrink.replay import archive
from raftstorm.harness.shrink.replay.locate import locate_run
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.store import DEFAULT_ROOT, create


@pytest.fixture(autouse=True)
def working_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "cwd").mkdir()
    monkeypatch.chdir(tmp_path / "cwd")


def store(path: str, anomaly: str | None = None, seconds: float = 10) -> None:
    """Stores a run whose history is its path, so that tests can tell which one was found."""
    folder = create(Path(path).parent, Path(path).name)
    folder.save_run({"name": folder.name, "run_seconds": seconds})
    anomalies = [{"checker": "register: linearizability", "kind": anomaly, "text": "..."}] if anomaly else []
    folder.save_verdict({"verdict": "invalid" if anomaly else "valid", "anomalies": anomalies})
    folder.history_path.write_text(path)


def locate(reference: str) -> str:
    return locate_run(reference, DEFAULT_ROOT, Path.cwd().parent).folder.history_path.read_text()


@pytest.mark.parametrize(
    ("reference", "expected"),
    [
        ("a", "results/runs/a"),
        ("latest", "results/runs/a"),
        ("ci/monday/a/run.json", "ci/monday/a"),
        ("/no/such/checkout/tuesday/a", "ci/tuesday/a"),
        ("ci", "ci/tuesday/a"),
        ("ci.zip", "ci/tuesday/a"),
        ("ci.zip/monday/a", "ci/monday/a"),
        ("ci.zip/b", "ci/monday/b"),
    ],
)
def test_references(reference: str, expected: str) -> None:
    store("results/runs/a")
    store("ci/monday/a", "stale-read")
    store("ci/monday/b", seconds=1)
    store("ci/tuesday/a", "stale-read", seconds=2)
    shutil.make_archive("ci", "zip", "ci")
    assert locate(reference) == expected


def test_different_failures_are_listed() -> None:
    store("ci/a", "stale-read")
    store("ci/b", "lost-write")
    with pytest.raises(BadInput, match=r"ci/a  stale.read.*\n  ci/b  lost.write"):
        locate("ci")


def test_a_wrong_name_does_not_select_another_run() -> None:
    store("ci/a", "stale-read")
    with pytest.raises(StoreError, match="No run named 'ci/b'"):
        locate("ci/b")


@pytest.mark.parametrize("archive_format", ["zip", "gztar", "xztar"])
@pytest.mark.parametrize("fraction", [0, 0.5])
def test_truncated_download(archive_format: str, fraction: float) -> None:
    store("ci/a")
    file = Path(shutil.make_archive("ci", archive_format, "ci"))
    file.write_bytes(file.read_bytes()[: int(file.stat().st_size * fraction)])
    with pytest.raises(BadInput, match="archive"):
        locate(file.name)


def test_links_and_escaping_paths_are_not_extracted(tmp_path: Path) -> None:
    link = tarfile.TarInfo("a/run.json")
    link.type, link.linkname = tarfile.SYMTYPE, "elsewhere"
    with tarfile.open("ci.tar", "w") as tar:
        tar.addfile(link)
        tar.addfile(tarfile.TarInfo("../run.json"))
    with pytest.raises(BadInput, match="contains no run"):
        locate("ci.tar")
    assert not list(tmp_path.rglob("*.json"))


def test_size_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(archive, "MAX_EXTRACTED_MB", 1)
    with zipfile.ZipFile("ci.zip", "w", zipfile.ZIP_DEFLATED) as zip_:
        zip_.writestr("run.json", b" " * 2_000_000)
    with pytest.raises(BadInput, match="exceed 1 MiB"):
        locate("ci.zip")
