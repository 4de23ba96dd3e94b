"""Checks the prerequisites of the Docker backend for `raftstorm doctor`, with a hint for each that is missing.

Every check really exercises the feature, for example by adding a firewall rule in a container. Nothing is built or
downloaded.
"""

from __future__ import annotations

import shlex
from base64 import b64encode
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, Final
from uuid import uuid4

import docker
import docker.errors
from msgspec.structs import replace

from raftstorm.harness.backends.docker.cleanup import leftovers
from raftstorm.harness.backends.docker.cluster import privileges
from raftstorm.harness.backends.docker.engine import OWNER_LABEL, RUN_LABEL, connect, engine_errors, reason
from raftstorm.harness.backends.docker.engine_address import find_engine
from raftstorm.harness.backends.docker.fuse_check import DEVICE, MISSING, is_missing
from raftstorm.harness.backends.docker.image import default_tag
from raftstorm.harness.backends.docker.image.base import BOOTSTRAPPED, PREFERRED, credentials, present
from raftstorm.harness.backends.docker.image.bootstrap import check_machine
from raftstorm.harness.backends.docker.podman_workarounds import name_and_version
from raftstorm.harness.backends.docker.published_ports import check_publishing
from raftstorm.harness.backends.docker.resource_limits import unsupported_reason
from raftstorm.harness.backends.docker.shared_fuse_mounts import propagation_problem
from raftstorm.harness.backends.owner_process import owner
from raftstorm.harness.backends.prerequisites import GB, free_space_row, leftovers_row
from raftstorm.harness.errors import CannotRun, RaftstormError
from raftstorm.harness.on_nodes import disk_client
from raftstorm.harness.on_nodes.archive import archive, script
from raftstorm.harness.plugins.backend import Row
from raftstorm.harness.plugins.node.layout import IMAGE

_ENGINE_DISK_GB: Final = 2.0
_MEMORY_GB: Final = 1.0
_CPUS: Final = 2
_NO_IMAGE: Final = "not tried: there is no node image yet"


def diagnose() -> list[Row]:
    try:
        client = connect()
    except CannotRun as error:
        hint = (
            "start Docker Engine or Podman and give this user access; without an engine, nodes run as local processes"
        )
        return [Row(item="Docker engine", ok=False, found=str(error), hint=hint)]
    with closing(client):
        return list(_on_engine(client))


def _on_engine(client: docker.DockerClient) -> Iterator[Row]:
    checks: list[tuple[str, Callable[[docker.DockerClient], Row]]] = [
        ("Docker engine", _engine),
        ("disk for the engine", _engine_disk),
        ("node image", _image),
        ("container network", _network),
        ("published ports", _published),
        ("packet filter", _packet_filter),
        ("packet queue", _packet_queue),
        ("disks that can fail", _faulty_disks),
        ("mount propagation", _propagation),
        ("limits", _limits),
        ("leftovers", _leftovers),
    ]
    for item, check in checks:
        try:
            yield check(client)
        except (RaftstormError, docker.errors.DockerException) as error:
            yield Row(item=item, ok=False, found=str(error), hint="`docker info` shows the engine's state")


def _engine(client: docker.DockerClient) -> Row:
    engine = find_engine()
    with engine_errors("report its configuration"):
        info: dict[str, Any] = client.info()
    cpus, memory_gb = info["NCPU"], info["MemTotal"] / GB
    return Row(
        item="Docker engine",
        ok=cpus >= _CPUS and memory_gb >= _MEMORY_GB and info["OSType"] == "linux",
        found=f"{name_and_version(client)} at {engine.url}, {engine.named_by or 'the usual address'}; "
        f"{info['OSType']} {info['KernelVersion']}, {cpus} CPUs, {memory_gb:.0f} GB",
        hint=f"five nodes need {_CPUS} CPUs, {_MEMORY_GB:g} GB of memory and Linux containers",
    )


def _engine_disk(client: docker.DockerClient) -> Row:
    """Checks the engine's free disk space, if its data directory is on this machine."""
    with engine_errors("report its configuration"):
        folder = Path(client.info()["DockerRootDir"])
    with suppress(OSError):
        return free_space_row("disk for the engine", folder, _ENGINE_DISK_GB)
    return Row(
        item="disk for the engine", ok=True, found=f"unknown: {folder} is not on this machine, or not accessible"
    )


def _image(client: docker.DockerClient) -> Row:
    tag = default_tag()
    if present(client, tag):
        return Row(item="node image", ok=True, found=tag)
    way = _base_image_source(client)
    return Row(
        item="node image",
        ok=way is not None,
        found=f"not built yet; the next run builds it, {way}"
        if way
        else "not built yet, and no base image is available",
        hint=f"run `docker pull {PREFERRED}`, or without a registry `raftstorm image build` as root",
    )


def _base_image_source(client: docker.DockerClient) -> str | None:
    for name in (PREFERRED, BOOTSTRAPPED):
        if present(client, name):
            return f"on {name}"
    with suppress(docker.errors.DockerException):
        client.images.get_registry_data(PREFERRED, auth_config=credentials(PREFERRED)[0])
        return f"on {PREFERRED} from its registry"
    with suppress(CannotRun):
        check_machine()
        return "on a Debian bootstrapped from packages, since no registry is reachable"
    return None


def _network(client: docker.DockerClient) -> Row:
    name = f"raftstorm-doctor-{uuid4().hex[:8]}"
    with engine_errors("make a network"):
        network = client.networks.create(name, driver="bridge", labels=_labels(name))
        network.remove()
    return Row(item="container network", ok=True, found="one was created and removed")


def _published(client: docker.DockerClient) -> Row:
    """Checks that the harness can reach a container's published port."""
    item, tag = "published ports", default_tag()
    if not present(client, tag):
        return Row(item=item, ok=True, found=_NO_IMAGE)
    try:
        host = check_publishing(client, tag, _labels("raftstorm-doctor"))
    except CannotRun as error:
        hint = "run raftstorm on the engine's machine, or on one that can reach it (raftstorm docs backends)"
        return Row(item=item, ok=False, found=str(error), hint=hint)
    return Row(item=item, ok=True, found=f"a container was reached at {host}")


def _packet_filter(client: docker.DockerClient) -> Row:
    return _try_in_container(
        client,
        Row(
            item="packet filter",
            ok=True,
            found="iptables works inside containers",
            hint="partitions need the kernel's nf_tables or ip_tables: `modprobe nf_tables` on the engine's machine",
        ),
        "iptables -A INPUT -s 192.0.2.1 -j DROP && iptables -C INPUT -s 192.0.2.1 -j DROP",
        privileges(client, mounting=False),
    )


def _packet_queue(client: docker.DockerClient) -> Row:
    """Checks that the packet daemon can bind an NFQUEUE inside a container."""
    row = Row(
        item="packet queue",
        ok=True,
        found="NFQUEUE works inside containers",
        hint="packets faults need nfnetlink_queue and xt_NFQUEUE in the engine's kernel; other faults do not",
    )
    install = f"echo {b64encode(archive('packets')).decode()} | base64 -d > /run/packets.pyz"
    test = "python3 -S -E /run/packets.pyz"
    return _try_in_container(client, row, f"{install} && {test}", privileges(client, mounting=False))


def _faulty_disks(client: docker.DockerClient) -> Row:
    row = Row(
        item="disks that can fail",
        ok=True,
        found=f"{DEVICE} works inside containers",
        hint=f"power and disk faults need {DEVICE} on the engine's machine (`modprobe fuse`); other faults do not",
    )
    if is_missing():
        return replace(row, ok=False, found=MISSING)
    disk = f"python3 -m node_image.disk --store /mnt --mount {IMAGE.data} --control {IMAGE.state}/disk.sock"
    log = f"{IMAGE.logs}/disk.log"
    probe = shlex.join(["python3", "-c", script(disk_client), IMAGE.state, IMAGE.data])
    return _try_in_container(
        client,
        row,
        f"cd {IMAGE.code} && {{ {disk} > {log} 2>&1 & {probe}; }} || {{ tail -n 1 {log} >&2; exit 1; }}",
        privileges(client, mounting=True),
    )


def _propagation(client: docker.DockerClient) -> Row:
    item, tag = "mount propagation", default_tag()
    if not present(client, tag):
        return Row(item=item, ok=True, found=_NO_IMAGE)
    problem = propagation_problem(client, tag)
    hint = "with --compose, power and disk faults need Docker Engine on Linux; other faults do not"
    return Row(item=item, ok=problem is None, found=problem or "containers can share a mount", hint=hint)


def _try_in_container(client: docker.DockerClient, row: Row, command: str, options: dict[str, Any]) -> Row:
    """Runs a command in the node image, and marks the row as failed if the command fails."""
    tag = default_tag()
    if not present(client, tag):
        return replace(row, found=_NO_IMAGE)
    try:
        client.containers.run(
            tag, ["sh", "-c", command], remove=True, labels=_labels("raftstorm-doctor"), stderr=True, **options
        )
    except docker.errors.ContainerError as error:
        output = error.stderr.decode(errors="replace").strip() if isinstance(error.stderr, bytes) else str(error)
        return replace(row, ok=False, found=output)
    except docker.errors.APIError as error:
        return replace(row, ok=False, found=reason(error))
    return row


def _limits(client: docker.DockerClient) -> Row:
    with engine_errors("report its configuration"):
        why = unsupported_reason(client.info())
    hint = "cpu and memory faults need an engine that can limit containers; other faults do not"
    return Row(item="limits", ok=not why, found=why or "containers can be limited", hint=hint)


def _leftovers(client: docker.DockerClient) -> Row:
    return leftovers_row("leftovers", leftovers(client))


def _labels(name: str) -> dict[str, str]:
    return {RUN_LABEL: name, OWNER_LABEL: owner()}
