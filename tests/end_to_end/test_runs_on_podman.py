"""Runs on a private Podman service, in separate namespaces so that the host's firewall and mounts are untouched."""

from __future__ import annotations

import json
import os
import re
import resource
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import docker
import pytest

from tests.end_to_end.processes import finish, leftovers, start

pytestmark = pytest.mark.docker

DEADLINE_S: Final = 60.0
NEEDED: Final = ("podman", "unshare", "nsenter", "ip")


class Podman:
    """`through` is the command prefix that enters the namespace of its published ports."""

    def __init__(self, folder: Path) -> None:
        self.url = f"unix://{folder}/podman.sock"
        # Some of Podman's directories are not configurable, so they are mounted inside the namespace.
        hide = "mount -t tmpfs none /run && mount -t tmpfs none /var/lib"
        hold = f"{hide} && ip link set lo up && echo up && exec sleep infinity"
        self._namespace = subprocess.Popen(["unshare", "--net", "--mount", "sh", "-c", hold], stdout=subprocess.PIPE)
        assert self._namespace.stdout is not None
        assert self._namespace.stdout.readline() == b"up\n"
        self.through: Sequence[str] = ["nsenter", f"--target={self._namespace.pid}", "--net"]
        (folder / "containers.conf").write_text(_configuration())
        directories = [f"--{name}={folder / name}" for name in ("root", "runroot", "tmpdir")]
        with (folder / "log").open("wb") as log:
            self._service = subprocess.Popen(
                [*self.through, "--mount", "podman", *directories, "system", "service", "--time=0", self.url],
                env={**os.environ, "CONTAINERS_CONF": str(folder / "containers.conf")},
                stdout=log,
                stderr=log,
            )
        deadline = time.monotonic() + DEADLINE_S
        while not (folder / "podman.sock").exists():
            assert self._service.poll() is None, (folder / "log").read_text()
            assert time.monotonic() < deadline, "Podman does not answer"
            time.sleep(0.1)

    def close(self) -> None:
        self._service.send_signal(signal.SIGTERM)
        self._service.wait(DEADLINE_S)
        self._namespace.kill()
        self._namespace.communicate()


def _configuration() -> str:
    """Configure Podman to work without systemd and within this process's resource limits."""
    files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    processes = min(resource.getrlimit(resource.RLIMIT_NPROC)[1] % (1 << 63), 1 << 15)
    netavark = any(Path(folder, "podman/netavark").exists() for folder in ("/usr/lib", "/usr/libexec"))
    return f"""\
[containers]
default_ulimits = ["nofile={files}:{files}", "nproc={processes}:{processes}"]
[network]
network_backend = "{"netavark" if netavark else "cni"}"
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
"""


@pytest.fixture
def podman(node_image: str) -> Iterator[Podman]:
    missing = [program for program in NEEDED if shutil.which(program) is None]
    if missing or os.geteuid() != 0:
        pytest.skip(f"a Podman of the test's own takes {', '.join(missing) or 'root'}")
    with TemporaryDirectory(prefix="raftstorm-") as folder:
        podman = Podman(Path(folder))
        try:
            load = ["docker", "--host", podman.url, "load", "--quiet"]
            with subprocess.Popen(["docker", "save", node_image], stdout=subprocess.PIPE) as save:
                subprocess.run(load, stdin=save.stdout, check=True, capture_output=True)
            yield podman
        finally:
            podman.close()


SCHEDULE: Final = """\
[[fault]]
at = 1.0
for = 4.0
kind = "partition"
groups = [["n1"], ["n2", "n3"]]
[[fault]]
at = 6.0
for = 7.0
kind = "cpu"
nodes = ["n2"]
share = 0.03
"""

CLIENT: Final = """\
from raftstorm.client import Client

class InMemory(Client):
    values = {}
    def connect(self): pass
    def read(self, key): return self.values.get(key)
    def write(self, key, value): self.values[key] = value
"""


def test_a_run(tmp_path: Path, name: str, podman: Podman) -> None:
    """Covers firewall faults, and resource limits, which need Podman's own API."""
    (tmp_path / "schedule.toml").write_text(SCHEDULE)
    arguments = ["run", "--cluster", "docker", "--nodes", "3", "--time-limit", "16", "--schedule", "schedule.toml"]
    environment = {"DOCKER_HOST": podman.url}
    process = start(tmp_path, *arguments, "--name", name, through=podman.through, environment=environment)
    code, out, err = finish(process)
    assert code == 0, out + err
    folder = tmp_path / "results" / "runs" / name
    faults = json.loads((folder / "verdict.json").read_text())["faults"]
    assert {fault["kind"]: (fault["effective"], fault["lifted"]) for fault in faults} == {
        "cpu": (1, 1),
        "partition": (1, 1),
    }
    result = json.loads((folder / "run.json").read_text())
    assert result["engine"].startswith("Podman ")
    assert "trouble" not in result
    with closing(docker.DockerClient(podman.url)) as engine:
        assert leftovers(engine, name) == []


def test_blocking_outbound_connections_opens_only_the_resolver(
    tmp_path: Path, name: str, node_image: str, podman: Podman
) -> None:
    """Podman's resolver is on the gateway, whose other ports belong to the host."""
    try_host = "bash -c \": < /dev/tcp/$$(ip route | awk '/default/ {print $$3}')/9\""
    script = f"{try_host}; getent hosts db && exec python3 -m http.server 80"
    services = {
        "web": {"image": node_image, "command": ["sh", "-c", script], "depends_on": ["db"]},
        "db": {"image": node_image, "command": ["sleep", "infinity"]},
    }
    (tmp_path / "compose.yml").write_text(json.dumps({"services": services}))
    (tmp_path / "system.py").write_text(CLIENT)
    arguments = ["run", "--compose=compose.yml", "--system=system.py", "--services=web:80", "--block-outbound"]
    arguments += ["--nemesis=none", "--time-limit=3", "--name", name]
    code, out, err = finish(
        start(tmp_path, *arguments, through=podman.through, environment={"DOCKER_HOST": podman.url})
    )
    assert code == 0, out + err
    assert re.search(r"web was blocked from reaching [\d.]+:9$", out + err, re.MULTILINE), out + err
