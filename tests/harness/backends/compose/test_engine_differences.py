"""Compose runs at first boot, and on engines that keep several platforms of an image or do not propagate mounts."""

from __future__ import annotations

import asyncio
import hashlib
import io
import json
import tarfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import docker
import pytest
from docker.models.containers import Container
from docker.utils import version_lt

from raftstorm.harness.backends.compose.container import ServiceContainer, container_spec
from raftstorm.harness.backends.compose.images import prepare_images
from raftstorm.harness.backends.compose.project import parse_project
from raftstorm.harness.backends.docker import fuse_check
from raftstorm.harness.backends.docker.cleanup import remove_run
from raftstorm.harness.backends.docker.engine import RUN_LABEL
from raftstorm.harness.backends.docker.shared_fuse_mounts import create_shared_mount, propagation_problem
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.run.planning import read_plan
from raftstorm.harness.run.resolution import skipped_faults
from raftstorm.harness.world.real import RealWorld
from tests.end_to_end.processes import leftovers
from tests.harness.backends.compose.test_cluster import HttpSystem, create_cluster, get

pytestmark = [pytest.mark.docker, pytest.mark.usefixtures("compose_installed")]
needs_fuse = pytest.mark.skipif(fuse_check.is_missing(), reason=fuse_check.MISSING)

FIRST_BOOT = """
services:
  db:
    image: IMAGE
    working_dir: /data
    volumes: [/data]
    command: sh -c 'test -e conf || { mkdir d; for i in 1 2 3 4 5 6 7 8; do echo $$i > d/$$i; done; echo hba > conf; };
      exec python3 -m http.server 8080'
"""


@needs_fuse
def test_a_power_fault_spares_the_first_boot(tmp_path: Path, name: str, node_image: str) -> None:
    async def cut_power() -> None:
        system: Any = HttpSystem()
        power: Any = cluster.capabilities(RealWorld(1), system).power
        await cluster.finish_startup()
        outage = (await power.cut(["db"])).details["db"]
        assert (outage["files"], outage["names"]) == ([], [])
        assert (await power.restore(["db"])).effective
        assert get((cluster.nodes[0].host, cluster.nodes[0].port), "/conf") == "hba\n"

    cluster = create_cluster(tmp_path, FIRST_BOOT, name, node_image, faulty_disks=True)
    with asyncio.Runner() as runner:
        runner.run(cluster.up())
        try:
            runner.run(cut_power())
        finally:
            runner.run(cluster.down())


def test_this_engine_propagates_mounts(engine: docker.DockerClient, node_image: str) -> None:
    assert propagation_problem(engine, node_image) is None


@needs_fuse
def test_without_mount_propagation(
    tmp_path: Path, name: str, node_image: str, engine: docker.DockerClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(container: Container) -> None:
        raise docker.errors.APIError("", explanation="path /v is mounted on / but it is not a shared mount")

    monkeypatch.setattr(Container, "start", refuse)
    (tmp_path / "c.yml").write_text(FIRST_BOOT.replace("IMAGE", node_image))
    plan = read_plan({"compose": str(tmp_path / "c.yml"), "system": "etcd", "nemesis": "all"})
    assert "kill" in plan.kinds
    assert not plan.faulty_disks
    [(reason, kinds)] = skipped_faults(plan).items()
    assert (reason, sorted(kinds)) == ("the engine does not propagate mounts between containers", ["disk", "power"])

    create_shared_mount(engine, name, "/data", {RUN_LABEL: name}, node_image)
    remove_run(engine, name)
    assert leftovers(engine, name) == []


def tar(files: dict[str, bytes]) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for path, content in files.items():
            entry = tarfile.TarInfo(path)
            entry.size = len(content)
            archive.addfile(entry, io.BytesIO(content))
    return buffer.getvalue()


def image_archive(tag: str, architectures: list[str]) -> bytes:
    """Return an OCI image whose command, and whose only file, name the architecture."""
    files = {"oci-layout": b'{"imageLayoutVersion": "1.0.0"}'}

    def add(kind: str, content: Any) -> dict[str, Any]:
        media_type = f"application/vnd.oci.image.{kind}"
        if isinstance(content, dict):
            content = json.dumps({"schemaVersion": 2, "mediaType": media_type, **content}).encode()
        files[f"blobs/sha256/{(digest := hashlib.sha256(content).hexdigest())}"] = content
        return {"mediaType": media_type, "digest": f"sha256:{digest}", "size": len(content)}

    manifests = []
    for architecture in architectures:
        platform, layer = {"os": "linux", "architecture": architecture}, add("layer.v1.tar", tar({architecture: b""}))
        settings = {"config": {"Cmd": [architecture]}, "rootfs": {"type": "layers", "diff_ids": [layer["digest"]]}}
        config = add("config.v1+json", json.dumps(platform | settings).encode())
        manifests.append(add("manifest.v1+json", {"config": config, "layers": [layer]}) | {"platform": platform})
    index = add("index.v1+json", {"manifests": manifests}) | {"annotations": {"io.containerd.image.name": tag}}
    return tar(files | {"index.json": json.dumps({"schemaVersion": 2, "manifests": [index]}).encode()})


@pytest.fixture
def two_platforms(engine: docker.DockerClient, name: str) -> Iterator[str]:
    if "containerd" not in str(engine.info()["DriverStatus"]) or version_lt(engine.api.api_version, "1.49"):
        pytest.skip("needs Docker Engine 28.1 with the containerd image store")
    tag = f"localhost/raftstorm-{name}:latest"
    engine.images.load(image_archive(tag, ["amd64", "arm64"]))
    yield tag
    remove_run(engine, name)
    engine.images.remove(tag)


@pytest.mark.parametrize("architecture", ["amd64", "arm64"])
def test_a_service_gets_its_platform(
    engine: docker.DockerClient, name: str, two_platforms: str, architecture: str
) -> None:
    service = {"image": two_platforms, "platform": f"linux/{architecture}", "pull_policy": "never"}
    project = parse_project("c.yml", {"services": {"db": service}})
    image = prepare_images(project, lambda line: None)["db"]
    spec = container_spec(project.services["db"], image, ())
    assert spec.argv == [architecture]
    asyncio.run(ServiceContainer(engine, name, project.services["db"], image).create(spec, {RUN_LABEL: name}))
    content, _ = engine.api.get_archive(name, f"/{architecture}")
    assert b"".join(content)


def test_an_image_of_another_platform_is_not_used(node_image: str) -> None:
    service = {"image": node_image, "platform": "linux/s390x", "pull_policy": "never"}
    with pytest.raises(CannotRun, match="of service db for linux/s390x is missing"):
        prepare_images(parse_project("c.yml", {"services": {"db": service}}), lambda line: None)
