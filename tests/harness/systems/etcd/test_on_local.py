"""etcd on the local backend."""

from __future__ import annotations

import json
import platform
from pathlib import Path
from shutil import which

import pytest

from tests.command import RUN_NAME
from tests.end_to_end.processes import run

pytestmark = pytest.mark.skipif(platform.system() != "Linux", reason="local processes need Linux")


@pytest.mark.processes
@pytest.mark.parametrize("cluster", ["auto", "local"])
def test_a_missing_executable_is_reported_before_the_start(tmp_path: Path, cluster: str) -> None:
    commands = tmp_path / "bin"
    commands.mkdir()
    (commands / "sh").symlink_to(str(which("sh")))
    here = {"PATH": str(commands), "DOCKER_HOST": "unix:///nowhere/docker.sock", "TMPDIR": str(tmp_path)}
    code, _, err = run(tmp_path, "run", "--system", "etcd", "--cluster", cluster, environment=here)
    assert code == 3
    assert err.splitlines()[-1].endswith("This machine cannot run a node: it lacks etcd (install etcd-server).")
    assert not list(tmp_path.glob("raftstorm-*/*"))


needs_etcd = pytest.mark.skipif(which("etcd") is None, reason="etcd is not installed here (Debian: etcd-server)")
WATCH = ["run", "--system=etcd", "--cluster=local", "--nodes=3", "--workload=watch", f"--name={RUN_NAME}", "--json"]


def valid_history(directory: Path, *options: str) -> str:
    code, out, err = run(directory, *WATCH, *options)
    assert code == 0, out + err
    return (directory / f"results/runs/{RUN_NAME}/history.jsonl").read_text()


@pytest.mark.slow
@pytest.mark.processes
@needs_etcd
def test_deletes_and_transactions_are_valid_under_defragmentation(tmp_path: Path) -> None:
    history = valid_history(tmp_path, "--nemesis=defragment,kill", "--nemesis-interval=2", "--time-limit=12")
    assert ',null,"0"]' in history  # the event of a delete


@pytest.mark.slow
@pytest.mark.processes
@needs_etcd
def test_watches_are_valid_under_compaction(tmp_path: Path) -> None:
    """The operations are scripted to end with a put, because older servers drop a delete at the compacted revision."""
    writes = [[["0", 2 * n], ["1", None if n % 2 else 2 * n + 1]] for n in range(13)]
    operations = [(0.1, 0, "write", each) for each in writes] + [(at, 1, "watch", 0) for at in (1, *[4] * 10)]
    table = '[[operation]]\nat = {}\nprocess = {}\nf = "{}"\nkey = "watch0"\nvalue_json = \'{}\''
    tables = [table.format(at, process, f, json.dumps(value)) for at, process, f, value in operations]
    compact = '[[fault]]\nat = 3\nfor = 0.5\nkind = "compact"\nnodes = ["leader"]'
    (tmp_path / "story.toml").write_text("\n".join([*tables, compact]))
    assert '{"compacted":{"0":24,"1":25}}' in valid_history(tmp_path, "--schedule=story.toml", "--time-limit=6")
