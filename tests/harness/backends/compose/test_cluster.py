"""Compose semantics and isolation on a real engine. The server is a non-root HTTP server behind a wrapper script."""

from __future__ import annotations

import asyncio
import time
from contextlib import closing
from email.utils import parsedate_to_datetime
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import docker
import pytest

from raftstorm.client import Status
from raftstorm.harness.backends.clock_setup import ClockSetup
from raftstorm.harness.backends.compose import read_project
from raftstorm.harness.backends.compose.cluster import ComposeCluster
from raftstorm.harness.backends.compose.images import prepare_images
from raftstorm.harness.backends.docker import fuse_check
from raftstorm.harness.errors import RaftstormError
from raftstorm.harness.plugins.node import Address, Node
from raftstorm.harness.plugins.system import Traits
from raftstorm.harness.world.real import RealWorld
from tests.end_to_end.processes import leftovers

pytestmark = [pytest.mark.docker, pytest.mark.usefixtures("compose_installed")]

DAY_S = 86_400
PROJECT = """
services:
  prepare:
    image: IMAGE
    command: sh -c 'sleep 0.5; echo prepared > /shared/job'
    volumes: ["shared:/shared"]
  web:
    image: IMAGE
    command: sh -c 'sleep 0.5; touch /tmp/up; exec python3 -m http.server 81'
    healthcheck: {test: test -e /tmp/up && ss -ltn | grep -q :81, interval: 500ms}
    expose: [81]
    networks: {default: {aliases: [web.internal]}}
  db:
    image: IMAGE
    hostname: primary
    user: "1000"
    restart: always
    working_dir: /data
    mem_limit: 256m
    ulimits: {nofile: 999}
    tmpfs: /scratch
    environment: {GREETING: hello}
    ports: ["127.0.0.1:18080:8080"]
    secrets: [token]
    volumes: ["./data:/data", "./db.conf:/etc/db.conf", "./missing:/missing", "shared:/shared:ro", "own:/own"]
    depends_on: {prepare: {condition: service_completed_successfully}, web: {condition: service_healthy}}
    command:
      - bash
      - -ec
      - |
        : < /dev/tcp/web.internal/81
        echo $$(id -u) $$HOSTNAME $$GREETING $$(ulimit -n) $$(cat /shared/job /run/secrets/token; ls /own) > facts
        echo started | tee -a state /etc/db.conf
        python3 -m http.server 8080 & wait
  sidecar:
    image: IMAGE
    network_mode: service:db
    command: python3 -m http.server 8081
    healthcheck: {test: ss -ltn | grep -q :8081}
volumes: {shared: {}, own: {external: true, name: EXISTING}}
secrets: {token: {file: ./token}}
"""


def get(address: Address, path: str = "/", timeout_s: float = 10) -> str | None:
    try:
        with closing(HTTPConnection(*address, timeout=timeout_s)) as connection:
            connection.request("GET", path)
            return connection.getresponse().read().decode()
    except OSError:
        return None


def clock_offset_s(address: Address) -> float:
    with closing(HTTPConnection(*address, timeout=10)) as connection:
        connection.request("HEAD", "/")
        return parsedate_to_datetime(connection.getresponse().headers["Date"]).timestamp() - time.time()


class HttpSystem:
    async def status(self, world: object, node: Node, *, timeout_s: float) -> Status | None:
        return None if get((node.host, node.port)) is None else Status(role="ready")


def create_cluster(directory: Path, text: str, name: str, image: str, nodes=("db",), **options: Any) -> ComposeCluster:
    (directory / "c.yml").write_text(text.replace("IMAGE", image).replace("EXISTING", name))
    project = read_project(str(directory / "c.yml"), nodes)
    images = prepare_images(project, lambda line: None)
    return ComposeCluster(name, project, images, Traits(client_ports=(8080, 8081)), image=image, **options)


async def exercise(cluster: ComposeCluster) -> None:
    [node] = cluster.nodes
    main = (node.host, node.port)
    assert get(main, "/facts") == "1000 primary hello 999 prepared secret\n"
    assert node.resolve("PRIMARY", 8080) == node.resolve("localhost", 18080) == main != ("127.0.0.1", 18080)
    assert get(node.resolve("web.internal", 81))
    with pytest.raises(LookupError):
        node.resolve("localhost", 8080)

    system: Any = HttpSystem()
    faults: Any = cluster.capabilities(RealWorld(1), system)
    offset_s = 0 if faults.clocks is None else -DAY_S
    assert not offset_s or (await faults.clocks.shift("f1", {"db": offset_s})).effective
    assert (await faults.processes.pause(["db"])).effective
    assert get(main, timeout_s=0.3) is None, "the wrapper's child must be paused too"
    assert get(node.client_endpoint(8081)), "the sidecar is not part of the server"
    assert (await faults.processes.resume(["db"])).effective
    assert (await faults.processes.kill(["db"])).effective
    await asyncio.sleep(1.5)
    assert get(main) is None, "`restart: always` must not undo the kill"
    assert (await faults.processes.restart(["db"])).effective
    assert get(main, "/state") == "original\nstarted\nstarted\n"
    assert (await cluster.container_logs())["db"].count(b"started") == 2
    assert [exited.code for exited in await node.server.exits(time.monotonic_ns)] == [137], "a restart must not hide it"
    assert clock_offset_s(main) == pytest.approx(offset_s, abs=600), "the skew must survive a restart"
    assert clock_offset_s(node.client_endpoint(8081)) == pytest.approx(0, abs=600)
    if faults.power is not None:
        outage = await faults.power.cut(["db"])
        assert outage.details["db"]["lost_bytes"] > 0
        assert (await faults.power.restore(["db"])).effective
        assert (get(main, "/state") or "").startswith("original\n")


@pytest.mark.parametrize(("faulty_disks", "skew"), [(False, "vdso"), pytest.param(True, None, marks=pytest.mark.slow)])
def test_project_is_honoured_and_user_data_is_untouched(
    tmp_path: Path, name: str, node_image: str, engine: docker.DockerClient, faulty_disks: bool, skew: Any
) -> None:
    if faulty_disks and fuse_check.is_missing():
        pytest.skip(fuse_check.MISSING)
    (tmp_path / "data").mkdir()
    files = {"data/state": "original\n", "db.conf": "original\n", "token": "secret\n"}
    for path, text in files.items():
        (tmp_path / path).write_text(text)
    for path in (*files, "data"):
        (tmp_path / path).chmod(0o777)
    cluster = create_cluster(tmp_path, PROJECT, name, node_image, faulty_disks=faulty_disks, clocks=ClockSetup(skew))
    existing = engine.volumes.create(name)
    try:
        engine.containers.run(node_image, "touch /own/precious", volumes=[f"{name}:/own"], remove=True)
        with asyncio.Runner() as runner:
            runner.run(cluster.up())
            try:
                runner.run(exercise(cluster))
            finally:
                runner.run(cluster.down())
    finally:
        existing.remove()
    assert {path: (tmp_path / path).read_text() for path in files} == files
    assert {path.name for path in tmp_path.rglob("*")} == {"c.yml", "data", "state", "db.conf", "token"}
    assert leftovers(engine, name) == []


@pytest.mark.parametrize(
    ("command", "skew", "message"),
    [
        ("[sh, -c, 'echo bad flag; exit 7']", None, r"Service db exited with code 7\. Its log ends with: bad flag"),
        ("[sh, -c, 'echo bad flag; exit 7']", "vdso", r"Service db exited with code 7\. Its log ends with: bad flag"),
        ("[mistyped]", "vdso", "cannot execute mistyped: No such file"),
    ],
)
def test_failure_at_startup_is_explained(
    tmp_path: Path, name: str, node_image: str, engine: docker.DockerClient, command: str, skew: Any, message: str
) -> None:
    text = f"services: {{db: {{image: 'IMAGE', command: {command}}}}}"
    cluster = create_cluster(tmp_path, text, name, node_image, clocks=ClockSetup(skew))
    with pytest.raises(RaftstormError, match=message):
        asyncio.run(cluster.up())
    assert asyncio.run(cluster.container_logs()) == {"db": b"bad flag\n" if "bad flag" in command else b""}
    assert leftovers(engine, name) == []


STATIC = """
services:
  db:
    image: IMAGE
    command: sh -c 'hostname -i > address; cat /conf/a /b > copies; exec python3 -m http.server 8080'
    working_dir: /tmp
    volumes: ["./conf:/conf:ro,Z", "./b:/b:ro,z"]
    depends_on: {prepare: {condition: service_completed_successfully}}
    networks: {lan: {ipv4_address: 198.18.77.2}}
  prepare: {image: IMAGE, network_mode: none, command: test ! -e /sys/class/net/eth0}
networks: {lan: {ipam: {config: [{subnet: 198.18.77.0/28}]}}}
"""


def test_static_addresses_and_relabelled_mounts(tmp_path: Path, name: str, node_image: str) -> None:
    (tmp_path / "conf").mkdir()
    for path in ("conf/a", "b"):
        (tmp_path / path).write_text(f"{path}\n")
    cluster, second = (create_cluster(tmp_path, STATIC, run, node_image) for run in (name, f"{name}-2"))
    with asyncio.Runner() as runner:
        runner.run(cluster.up())
        try:
            [node] = cluster.nodes
            assert get((node.host, node.port), "/address") == "198.18.77.2\n"
            assert get((node.host, node.port), "/copies") == "conf/a\nb\n"
            mounts = cluster.client.api.inspect_container(f"raftstorm-{name}-db.service")["Mounts"]
            ours = [mount for mount in mounts if mount["Destination"] in ("/conf", "/b")]
            assert [(mount["Type"], mount["RW"]) for mount in ours] == [("volume", False)]
            with pytest.raises(RaftstormError, match=f"need the subnet 198.18.77.0/28, but .*{name}"):
                runner.run(second.up())
        finally:
            runner.run(cluster.down())
