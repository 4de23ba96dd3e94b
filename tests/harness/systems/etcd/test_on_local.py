"""etcd on the local backend."""

from __future__ import annotations

import platform
from pathlib import Path
from shutil import which

import pytest

from tests.end_to_end.processes import run

pytestmark = pytest.mark.skipif(platform.system() != "Linux", reason="local processes need Linux")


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
