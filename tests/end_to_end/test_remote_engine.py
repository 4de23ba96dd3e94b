"""Runs on a private Docker engine that is remote, or restarts during the run.

The daemon and the harness are in separate network namespaces joined by a veth pair, so the host's network is untouched.
"""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import docker
import pytest

from raftstorm.checkers.history import decode
from tests.command import clean_run
from tests.end_to_end.processes import SHORT_HEAL_DEADLINE, finish, leftovers, lines, start, wait
from tests.harness.backends.docker.daemon import Daemon, storage_driver, unavailable_reason

pytestmark = [pytest.mark.docker, pytest.mark.slow]

HERE: Final = "10.77.0.1"
ENGINE: Final = "10.77.0.2"
URL: Final = f"tcp://{ENGINE}:2375"


class Elsewhere:
    """`through` is the command prefix that enters the harness's namespace."""

    def __init__(self, folder: Path) -> None:
        self.daemon = Daemon(folder, storage_driver(), also_on=[URL])
        self._machine = subprocess.Popen(
            ["unshare", "--net", "sh", "-c", "ip link set lo up; echo up; exec sleep infinity"], stdout=subprocess.PIPE
        )
        assert self._machine.stdout is not None
        assert self._machine.stdout.readline() == b"up\n"
        self.through: Sequence[str] = ["nsenter", f"--target={self._machine.pid}", "--net"]
        cable = f"ip link add cable type veth peer name cable netns {self._machine.pid}"
        for backend, words in (
            (self.daemon.inside, cable),
            (self.daemon.inside, f"ip address add {ENGINE}/30 dev cable"),
            (self.daemon.inside, "ip link set cable up"),
            (self.through, f"ip address add {HERE}/30 dev cable"),
            (self.through, "ip link set cable up"),
        ):
            subprocess.run([*backend, *words.split()], check=True)

    def close(self) -> None:
        self.daemon.close()
        self._machine.kill()
        self._machine.communicate()


@pytest.fixture(scope="module")
def elsewhere(node_image: str) -> Iterator[Elsewhere]:
    reason = unavailable_reason()
    if reason is not None:
        pytest.skip(reason)
    with TemporaryDirectory(prefix="raftstorm-") as folder:  # a socket's path must be short
        elsewhere = Elsewhere(Path(folder))
        try:
            elsewhere.daemon.start()
            elsewhere.daemon.load(node_image)
            yield elsewhere
        finally:
            elsewhere.close()


def test_remote_engine(tmp_path: Path, name: str, elsewhere: Elsewhere) -> None:
    arguments = ["run", "--cluster", "docker", "--nodes", "3", "--time-limit", "3", "--nemesis", "none", "--rate", "60"]
    process = start(tmp_path, *arguments, "--name", name, through=elsewhere.through, environment={"DOCKER_HOST": URL})
    code, out, err = finish(process)
    assert code == 0, out + err
    result = json.loads((tmp_path / "results" / "runs" / name / "run.json").read_text())
    assert {node["host"] for node in result["nodes"]} == {ENGINE}
    with closing(docker.DockerClient(elsewhere.daemon.url)) as engine:
        assert leftovers(engine, name) == []


def test_unreachable_nodes_fail_fast(tmp_path: Path, name: str, elsewhere: Elsewhere) -> None:
    """The engine's socket is local, as if forwarded, but its published ports are not."""
    arguments = ["run", "--cluster", "docker", "--nodes", "1", "--name", name]
    environment = {"DOCKER_HOST": elsewhere.daemon.url}
    code, _, err = finish(start(tmp_path, *arguments, through=elsewhere.through, environment=environment))
    assert code == 3, err
    assert "cannot be reached (Connection refused): run raftstorm on the engine's machine" in err
    with closing(docker.DockerClient(elsewhere.daemon.url)) as engine:
        assert leftovers(engine, name) == []


FORWARD: Final = """
import asyncio, sys
async def pass_on(reader, writer):
    while data := await reader.read(65536):
        writer.write(data)
    writer.close()
async def accept(reader, writer):
    there_reader, there_writer = await asyncio.open_unix_connection(sys.argv[2])
    await asyncio.gather(pass_on(reader, there_writer), pass_on(there_reader, writer), return_exceptions=True)
async def main():
    server = await asyncio.start_server(accept, sys.argv[1], 2375)
    print("up", flush=True)
    await server.serve_forever()
asyncio.run(main())
"""


def test_forwarded_engine_fails_fast(tmp_path: Path, name: str, elsewhere: Elsewhere) -> None:
    """The engine cannot publish ports on a forwarded address."""
    path = elsewhere.daemon.url.removeprefix("unix://")
    forward = [*elsewhere.through, sys.executable, "-c", FORWARD, HERE, path]
    arguments = ["run", "--cluster", "docker", "--nodes", "1", "--name", name]
    with subprocess.Popen(forward, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as forwarder:
        assert forwarder.stdout is not None
        assert forwarder.stdout.readline() == b"up\n"
        environment = {"DOCKER_HOST": f"tcp://{HERE}:2375"}
        code, _, err = finish(start(tmp_path, *arguments, through=elsewhere.through, environment=environment))
        forwarder.kill()
    assert code == 3, err
    assert f"engine's address {HERE} is forwarded" in err
    with closing(docker.DockerClient(elsewhere.daemon.url)) as engine:
        assert leftovers(engine, name) == []


def test_daemon_restart(
    tmp_path: Path,
    name: str,
    elsewhere: Elsewhere,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    daemon, history = elsewhere.daemon, tmp_path / "results" / "runs" / name / "history.jsonl"
    environment = {"DOCKER_HOST": daemon.url}
    arguments = ["run", "--cluster", "docker", "--nodes", "1", "--time-limit", "6", "--nemesis", "none", "--rate", "60"]
    process = start(
        tmp_path,
        *arguments,
        "--name",
        name,
        through=daemon.inside,
        environment=environment,
        program=SHORT_HEAL_DEADLINE,
    )
    wait(lambda: lines(history) > 300, "300 events", process)
    daemon.stop()
    daemon.start()
    code, out, err = finish(process)
    assert code == 2, out + err
    assert "Traceback" not in err
    assert json.loads((history.parent / "run.json").read_text())["trouble"]
    assert len(decode(history.read_bytes()).events) > 300

    monkeypatch.setenv("DOCKER_HOST", daemon.url)
    assert clean_run(name) == 0, capsys.readouterr().err
    with closing(docker.DockerClient(daemon.url)) as engine:
        assert leftovers(engine, name) == []
