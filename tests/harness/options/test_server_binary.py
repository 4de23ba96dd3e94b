"""Tests `--server`: validation, reduced prerequisites, and runs with an executable that the nodes lack."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest

from raftstorm.harness import plugins
from raftstorm.harness.errors import BadInput
from raftstorm.harness.options.server_binary import remaining_prerequisites, required_packages
from raftstorm.harness.run.planning import read_plan
from tests.end_to_end.server_binary import check

needs_etcd = pytest.mark.skipif(shutil.which("etcd") is None, reason="etcd is not installed here (Debian: etcd-server)")


@pytest.mark.parametrize(
    ("options", "sentence"),
    [
        ({"system": "raft"}, "--system raft does not support --server (give --node-source)."),
        ({"cluster": "sim"}, "--system raft does not support --server (give --node-source)."),
        ({"system": "etcd", "server": "nowhere"}, "The server nowhere cannot be read: No such file or directory."),
        ({"system": "etcd", "server": "."}, "The server . cannot be read: Is a directory."),
        ({"system": "etcd"}, "is not a program: pass the executable itself, not an archive."),
    ],
    ids=["a system without one", "sim", "no file", "a folder", "no program"],
)
def test_invalid_use_is_rejected(options: dict[str, str], sentence: str, tmp_path: Path) -> None:
    archive = tmp_path / "etcd.tar.gz"
    archive.write_bytes(b"\x1f\x8b")
    with pytest.raises(BadInput) as error:
        read_plan({"server": str(archive), **options})
    assert str(error.value).endswith(sentence)


def test_a_supplied_server_is_not_a_prerequisite() -> None:
    system = plugins.load("system", "etcd")
    needed = {**system.prerequisites(), "tar": "command -v tar"}
    assert list(required_packages(system, own_server=False)) == ["etcd-server"]
    assert list(required_packages(system, own_server=True)) == []
    assert remaining_prerequisites(system, needed, own_server=False) == needed
    assert list(remaining_prerequisites(system, needed, own_server=True)) == ["tar"]


@pytest.mark.slow
@pytest.mark.processes
@needs_etcd
def test_on_this_machine(tmp_path: Path) -> None:
    """PATH contains every command except etcd."""
    commands = tmp_path / "bin"
    commands.mkdir()
    for folder in os.environ["PATH"].split(os.pathsep):
        for there in Path(folder).glob("*"):
            if there.name != "etcd" and not (commands / there.name).exists():
                (commands / there.name).symlink_to(there)
    check(tmp_path, ["--cluster", "local", "--nodes", "3"], PATH=str(commands))


@pytest.mark.slow
@needs_etcd
@pytest.mark.docker
@pytest.mark.usefixtures("node_image")
def test_in_containers(tmp_path: Path, name: str) -> None:
    """The bundled node's image does not contain etcd."""
    check(tmp_path, ["--cluster", "docker", "--nodes", "2", "--name", name])
