"""Finds the address on which nodes publish their ports, so that the harness can reach them.

This is loopback for a local engine, and the engine's own address for a remote one. If raftstorm itself runs in a
container of the engine, as in many CI jobs, it is that container's gateway.
"""

from __future__ import annotations

import re
import socket
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from ipaddress import ip_address
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

import docker
import docker.errors

from raftstorm.harness.backends.docker.engine import engine_errors, ssh_host
from raftstorm.harness.backends.docker.engine_address import find_engine
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.plugins.node.layout import CLIENT_PORT

LOOPBACK: Final = "127.0.0.1"
_CONNECT_TIMEOUT_S: Final = 5.0
_GREETING_TIMEOUT_S: Final = 10.0
_PUBLISH_TIMEOUT_S: Final = 15.0
_RETRY_INTERVAL_S: Final = 0.1
_HELLO: Final = b"hello"
_GREETER: Final = f"""\
import socket
listener = socket.create_server(("", {CLIENT_PORT}))
while True:
    listener.accept()[0].sendall({_HELLO!r})
"""
_MOUNTS: Final = Path("/proc/self/mountinfo")
_CONTAINER: Final = re.compile(r"containers/([0-9a-f]{64})/\S* /etc/hostname ")
"""Engines mount a few files of their own into a container, from a folder with the container's id in its name."""


def publish_address(client: docker.DockerClient) -> str:
    """Returns the address on which nodes should publish their ports. Raises CannotRun."""
    container = _enclosing_container(client)
    if container is not None and container["HostConfig"]["NetworkMode"] != "host":
        return _gateway(container)
    url = urlsplit(find_engine().url)
    if url.scheme not in ("tcp", "http", "https", "ssh") or not url.hostname:
        return LOOPBACK
    return _address_of(*ssh_host(find_engine().url) if url.scheme == "ssh" else (url.hostname, url.port or 0))


def has_bridge(network_id: str) -> bool:
    """Returns whether the bridge of a Docker network is an interface of this machine.

    Containers can then be reached at their own addresses, by the path and from the source address that Docker's proxy
    uses. A remote or rootless engine, and that of Docker Desktop, has its bridges elsewhere. Podman names its own
    otherwise. Trying an address instead could reach some other machine that happens to have it."""
    try:
        return socket.if_nametoindex(f"br-{network_id[:12]}") > 0
    except OSError:
        return False


@contextmanager
def explain_bind_errors(host: str) -> Iterator[None]:
    """Adds advice to the error that occurs when the engine's machine does not have the address `host`."""
    try:
        yield
    except CannotRun as error:
        if "cannot assign requested address" not in str(error):
            raise
        raise CannotRun(
            f"Nodes cannot be reached, because the Docker engine's address {host} is forwarded from another "
            "machine: set DOCKER_HOST to the address of the engine's machine, run raftstorm there, or use "
            "--cluster local."
        ) from error


def wait_published(client: docker.DockerClient, container: str) -> dict[str, Any]:
    """Inspects a started container once its host ports are known, or it has exited. Raises CannotRun.

    Docker Desktop assigns the ports a moment after the start has returned."""
    deadline = time.monotonic() + _PUBLISH_TIMEOUT_S
    while True:
        with engine_errors("inspect a container"):
            inspected: dict[str, Any] = client.api.inspect_container(container)
        assigned = inspected["NetworkSettings"]["Ports"] or {}
        missing = [port for port in inspected["HostConfig"]["PortBindings"] or () if not assigned.get(port)]
        if not missing or not inspected["State"]["Running"] or inspected["State"].get("Restarting"):
            return inspected
        if time.monotonic() > deadline:
            raise CannotRun(
                f"Docker did not publish {', '.join(missing)} of the container {inspected['Name'].lstrip('/')} "
                f"within {_PUBLISH_TIMEOUT_S:g} s."
            )
        time.sleep(_RETRY_INTERVAL_S)


def published_port(inspected: dict[str, Any], port: int) -> int:
    """Returns the host port of a published port, given the container's inspect data."""
    return int(inspected["NetworkSettings"]["Ports"][f"{port}/tcp"][0]["HostPort"])


def check_reachable(client: docker.DockerClient, inspected: dict[str, Any], node: str, host: str, port: int) -> None:
    """Raises CannotRun if the node listens but its published port is unreachable, since waiting would not help."""
    try:
        socket.create_connection((host, published_port(inspected, port)), _CONNECT_TIMEOUT_S).close()
    except OSError as error:
        if _listens(client, inspected["Id"], port):
            raise CannotRun(
                f"Node {node} is up, but its published port on {host} cannot be reached "
                f"({error.strerror or error}): run raftstorm on the engine's machine, set DOCKER_HOST to that "
                "machine's own address, or use --cluster local."
            ) from error


def check_publishing(client: docker.DockerClient, image: str, labels: Mapping[str, str]) -> str:
    """Tests port publishing with a temporary container, and returns the address used. Raises CannotRun."""
    host, port = publish_address(client), CLIENT_PORT
    ports: Any = {f"{port}/tcp": (host, None)}
    with explain_bind_errors(host), engine_errors("start a container"):
        container = client.containers.run(
            image, ["python3", "-c", _GREETER], detach=True, ports=ports, labels=dict(labels), init=True
        )
    try:
        inspected = wait_published(client, str(container.id))
        if not inspected["State"]["Running"]:
            raise CannotRun(f"A container of the image {image} exited immediately.")
        return _wait_greeting(host, published_port(inspected, port))
    finally:
        with engine_errors("remove a container"):
            container.remove(force=True, v=True)


def _wait_greeting(host: str, port: int) -> str:
    deadline = time.monotonic() + _GREETING_TIMEOUT_S
    while time.monotonic() < deadline:
        with suppress(OSError), socket.create_connection((host, port), _CONNECT_TIMEOUT_S) as connection:
            connection.settimeout(_CONNECT_TIMEOUT_S)
            if connection.recv(len(_HELLO)) == _HELLO:  # a published port accepts before anybody listens behind it
                return host
        time.sleep(_RETRY_INTERVAL_S)
    raise CannotRun(f"A port that the engine published on {host} cannot be reached from here.")


def _listens(client: docker.DockerClient, container: str, port: int) -> bool:
    """Returns True if a process in the container listens on the port."""
    command = ["grep", "-qsE", f":{port:04X} [0-9A-F]+:0000 0A ", "/proc/net/tcp", "/proc/net/tcp6"]
    with engine_errors("check whether a node listens"):
        exec_id = client.api.exec_create(container, command)["Id"]
        client.api.exec_start(exec_id)
        return bool(client.api.exec_inspect(exec_id)["ExitCode"] == 0)


def _enclosing_container(client: docker.DockerClient) -> dict[str, Any] | None:
    """Inspects the container in which raftstorm runs, if it belongs to this engine."""
    with suppress(OSError):
        for name in _CONTAINER.findall(_MOUNTS.read_text("utf-8", "replace")):
            with engine_errors("inspect raftstorm's own container"), suppress(docker.errors.NotFound):
                found: dict[str, Any] = client.api.inspect_container(name)
                shared = found["HostConfig"]["NetworkMode"].partition("container:")[2]
                return client.api.inspect_container(shared) if shared else found
    return None


def _gateway(container: dict[str, Any]) -> str:
    for network in container["NetworkSettings"]["Networks"].values():
        if network.get("Gateway"):
            return str(network["Gateway"])
    raise CannotRun(
        "raftstorm runs in a container that cannot reach the Docker host or its nodes: give the container a "
        "network, or use --cluster local."
    )


def _address_of(host: str, port: int) -> str:
    """Returns the IP address that actually accepts connections, since a name may have several."""
    try:
        with socket.create_connection((host, port), _CONNECT_TIMEOUT_S) as connection:
            address = str(connection.getpeername()[0])
    except OSError as error:
        raise CannotRun(
            f"Nodes are reached at the address of the engine's machine, but {host} does not respond on port {port} "
            f"({error.strerror or error}): run raftstorm on that machine, or use --cluster local."
        ) from error
    return LOOPBACK if ip_address(address).is_loopback else address
