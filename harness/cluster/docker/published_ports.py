"""The address at which published ports can be reached from here. Nodes publish their ports only there.

This is the loopback address if the engine is on this machine, and otherwise the address of the engine itself. If
raftstorm runs in a container of the same engine (CI jobs often get its socket), it is the address of the engine's
machine in that container's network.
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

from raftstorm.harness.cluster.docker.address import find
from raftstorm.harness.cluster.docker.engine import ssh_host, told
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.node.layout import CLIENT_PORT

LOOPBACK: Final = "127.0.0.1"
_DIAL_S: Final = 5.0
_GREETED_S: Final = 10.0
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


def published_at(client: docker.DockerClient) -> str:
    """Return the address on which nodes should publish their ports. Raises CannotRun."""
    container = _enclosing_container(client)
    if container is not None and container["HostConfig"]["NetworkMode"] != "host":
        return _gateway(container)
    url = urlsplit(find().url)
    if url.scheme not in ("tcp", "http", "https", "ssh") or not url.hostname:
        return LOOPBACK
    return _address_of(*ssh_host(find().url) if url.scheme == "ssh" else (url.hostname, url.port or 0))


@contextmanager
def at(host: str) -> Iterator[None]:
    """Add advice to the error that occurs when the engine's machine does not have the address `host`."""
    try:
        yield
    except CannotRun as error:
        if "cannot assign requested address" not in str(error):
            raise
        raise CannotRun(
            f"The engine is reached at {host}, which is no address of its own machine (something forwards to it), so "
            "nodes cannot be reached: name it by that machine's own address (DOCKER_HOST), run raftstorm there, or "
            "give --cluster local."
        ) from error


def port_of(facts: dict[str, Any], port: int) -> int:
    """Return the host port of a published port, given the container's inspect data."""
    return int(facts["NetworkSettings"]["Ports"][f"{port}/tcp"][0]["HostPort"])


def check_reached(client: docker.DockerClient, facts: dict[str, Any], node: str, host: str, port: int) -> None:
    """Raises CannotRun if the node listens at this port but the published port cannot be reached: then there is no
    point in waiting."""
    try:
        socket.create_connection((host, port_of(facts, port)), _DIAL_S).close()
    except OSError as error:
        if _listens(client, facts["Id"], port):
            raise CannotRun(
                f"Node {node} is up, but its port that the engine published on {host} cannot be reached "
                f"({error.strerror or error}): run raftstorm on the engine's machine, name the engine by that "
                "machine's own address (DOCKER_HOST), or use --cluster local."
            ) from error


def tried(client: docker.DockerClient, image: str, labels: Mapping[str, str]) -> str:
    """Test port publishing with a temporary container, and return the address used. Raises CannotRun."""
    host, port = published_at(client), CLIENT_PORT
    ports: Any = {f"{port}/tcp": (host, None)}
    with at(host), told("start a container"):
        container = client.containers.run(
            image, ["python3", "-c", _GREETER], detach=True, ports=ports, labels=dict(labels), init=True
        )
    try:
        with told("inspect a container"):
            container.reload()
        return _wait_greeting(host, port_of(container.attrs, port))
    finally:
        with told("remove a container"):
            container.remove(force=True, v=True)


def _wait_greeting(host: str, port: int) -> str:
    last = time.monotonic() + _GREETED_S
    while time.monotonic() < last:
        with suppress(OSError), socket.create_connection((host, port), _DIAL_S) as connection:
            connection.settimeout(_DIAL_S)
            if connection.recv(len(_HELLO)) == _HELLO:  # a published port accepts before anybody listens behind it
                return host
        time.sleep(_RETRY_INTERVAL_S)
    raise CannotRun(f"A port that the engine published on {host} cannot be reached from here.")


def _listens(client: docker.DockerClient, container: str, port: int) -> bool:
    """Return True if a process in the container listens on the port."""
    command = ["grep", "-qsE", f":{port:04X} [0-9A-F]+:0000 0A ", "/proc/net/tcp", "/proc/net/tcp6"]
    with told("check whether a node listens"):
        exec_id = client.api.exec_create(container, command)["Id"]
        client.api.exec_start(exec_id)
        return bool(client.api.exec_inspect(exec_id)["ExitCode"] == 0)


def _enclosing_container(client: docker.DockerClient) -> dict[str, Any] | None:
    """Inspect the container in which raftstorm runs, if it belongs to this engine."""
    with suppress(OSError):
        for name in _CONTAINER.findall(_MOUNTS.read_text("utf-8", "replace")):
            with told("inspect raftstorm's own container"), suppress(docker.errors.NotFound):
                found: dict[str, Any] = client.api.inspect_container(name)
                shared = found["HostConfig"]["NetworkMode"].partition("container:")[2]
                return client.api.inspect_container(shared) if shared else found
    return None


def _gateway(container: dict[str, Any]) -> str:
    for network in container["NetworkSettings"]["Networks"].values():
        if network.get("Gateway"):
            return str(network["Gateway"])
    raise CannotRun(
        "raftstorm runs in a container that cannot reach the engine's machine, nor any nodes there: give the "
        "container a network, or use --cluster local."
    )


def _address_of(host: str, port: int) -> str:
    """Return the IP address that actually accepts connections, since a name may have several."""
    try:
        with socket.create_connection((host, port), _DIAL_S) as connection:
            address = str(connection.getpeername()[0])
    except OSError as error:
        raise CannotRun(
            f"Nodes are reached at the address of the engine's machine, but {host} does not answer at port {port} "
            f"({error.strerror or error}): run raftstorm on that machine, or use --cluster local."
        ) from error
    return LOOPBACK if ip_address(address).is_loopback else address
