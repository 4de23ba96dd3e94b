"""A version that has become slower, a night later."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

from raftstorm.harness.nightly.git_checkout import export_commit
from raftstorm.harness.node.bundle import shipped_source
from raftstorm.results.nightly.reader import read_result, read_results
from raftstorm.results.nightly.regressions import confirmed_regressions
from tests.command import command

pytestmark = pytest.mark.usefixtures("in_a_folder_of_its_own")

NIGHT = """
[[cell]]
name = "own"
cluster = "sim"
node-source = "node"
runs = 6
time-limit = 2
rate = 40
nodes = 3
seed = 2
workload = "register"
nemesis = "none"
"""


def git(*words: str) -> str:
    identity = ("-c", "user.name=a", "-c", "user.email=a@example.org", "-c", "commit.gpgsign=false")
    return subprocess.run(["git", *identity, *words], check=True, capture_output=True, text=True).stdout.strip()


def commit() -> str:
    git("add", "node", "night.toml")
    git("commit", "-m", "another version")
    return git("rev-parse", "HEAD")


@pytest.fixture
def node() -> Path:
    """The bundled node's sources, under git."""
    shutil.copytree(shipped_source(), "node", ignore=shutil.ignore_patterns("__pycache__"))
    Path("night.toml").write_text(NIGHT)
    git("init", "--quiet")
    return Path("node")


def nights() -> list[Path]:
    return sorted(path.parent for path in Path("results/nights").glob("2*/plan.json"))


def night(seed: int) -> list[str]:
    """What the pairs of another night confirm to be slower."""
    assert command("nightly", "night.toml", "--seed", str(seed)) == 0
    *earlier, last = nights()
    return [found.figure for found in confirmed_regressions(read_result(last), read_results(earlier))]


def test_what_has_become_slower_is_proven_by_pairs_the_same_night(node: Path) -> None:
    commit()
    assert night(1) == []
    disk = node / "driver" / "group_commit.py"
    usual, slow = (
        "        self._syncing = None\n        self._settle",
        (
            "        self._syncing = None\n        self._syncs = getattr(self, '_syncs', 0) + 1\n"
            "        if self._syncs % 24:\n            return [self._sync()], None\n        self._settle"
        ),
    )
    assert usual in disk.read_text()
    disk.write_text(disk.read_text().replace(usual, slow))
    commit()
    assert "p50 ms" in night(2)
    assert [path.parent for path in Path("results/nights").glob("2*/pairs.jsonl")] == nights()[1:]


def test_sources_of_an_earlier_commit(node: Path, tmp_path: Path) -> None:
    (node / "mine.py").write_text("first")
    first = commit()
    (node / "mine.py").write_text("second")
    commit()
    sources = export_commit(node, first, tmp_path / "old")
    assert sources is not None
    assert (sources / "mine.py").read_text() == "first"
    assert export_commit(node, "0" * 40, tmp_path / "other") is None
    assert export_commit(tmp_path.parent, first, tmp_path / "no repository") is None
    assert (export_commit(tmp_path, first, tmp_path / "root") / "node" / "mine.py").exists()


def test_earlier_sources_keep_their_links(node: Path, tmp_path: Path) -> None:
    (node / "mine.py").write_text("first")
    (node / "linked.py").symlink_to("mine.py")
    sources = export_commit(node, commit(), tmp_path / "old")
    assert sources is not None
    assert (sources / "linked.py").read_text() == "first"
