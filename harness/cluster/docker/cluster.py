"""Nodes in Docker containers.

A cluster is a network and a container for each node. Containers run an SSH daemon under a small init process, and the
server under test is started over SSH. SSH and the client port are published at an address that can be reached from here
(published.py), at ports that the kernel picks. So containers need not be reachable directly, which is impossible with
Docker Desktop.

Everything is created and removed in parallel, since each step takes the engine tenths of a second. Each run has new
keys, which containers get as environment variables, so a container is ready when its daemon is.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from typing import Any, Final, TypeVar

import docker
import docker.errors
import paramiko
from docker.types import Mount

from raftstorm.harness.cluster.cleanup import remove_run
from raftstorm.harness.cluster.docker.engine import KEEP_LABEL, NODE_LABEL, OWNER_LABEL, RUN_LABEL, connect, told
from raftstorm.harness.cluster.docker.fuse import DEVICE
from raftstorm.harness.cluster.docker.image import require
from raftstorm.harness.cluster.docker.limits import ContainerLimits
from raftstorm.harness.cluster.docker.podman import limit, name_and_version
from raftstorm.harness.cluster.docker.published import LOOPBACK, at, check_reached, port_of, published_at
from raftstorm.harness.cluster.owner import owner
from raftstorm.harness.cluster.together import all_of, to_the_end
from raftstorm.harness.control.keys import generate, private_text, public_text
from raftstorm.harness.control.ssh import Endpoint, SshControl
from raftstorm.harness.errors import CannotRun, ControlError
from raftstorm.harness.node import Node
from raftstorm.harness.node.capabilities import Capabilities
from raftstorm.harness.node.layout import CLIENT_PORT, IMAGE, PEER_PORT
from raftstorm.harness.shell import capabilities
from raftstorm.harness.shell.disks import wait_for_disk
from raftstorm.harness.system import System
from raftstorm.harness.world import World

SSH_PORT: Final = 22
STORE: Final = "/var/lib/raftstorm-store"
"""The mount point of the volume, with the durable data, if the data folder is on a disk that can fail."""

T = TypeVar("T")

CAPABILITIES: Final = ("NET_ADMIN", "NET_RAW", "NET_BIND_SERVICE", "SETUID", "SETGID", "SYS_CHROOT")
"""Packet filters, pings and copies of packets, and what sshd needs: its port, where the engine keeps low ones for the
privileged (Podman does), and to separate its privileges. Killing and stopping
need none: everything runs as root in there. The clock cannot be set (no SYS_TIME)."""

MOUNTING: Final = "SYS_ADMIN"
"""What a file system in user space needs. Only nodes that have one get this capability."""

_TRY_S: Final = 2.0
_TRIES: Final = 15
"""A daemon answers within half a second, but on a busy machine it may take many times as long."""


class DockerCluster:
    """A `Cluster`. `keep`: it will outlive the run, so the next run must not remove it as a leftover. `frail_disks`:
    the nodes' data are on disks that can lose power and fail (node_image/disk). `clock_rates`: those of nodes whose
    clocks drift."""

    def __init__(
        self,
        name: str,
        node_names: Sequence[str],
        *,
        image: str,
        keep: bool = False,
        frail_disks: bool = False,
        clock_rates: Mapping[str, float] | None = None,
    ) -> None:
        self._name = name
        self._node_names = tuple(node_names)
        self._image = image
        self._frail_disks = frail_disks
        self._clock_rates = clock_rates or {}
        self._labels = {RUN_LABEL: name, OWNER_LABEL: owner()} | ({KEEP_LABEL: "true"} if keep else {})
        self._client: docker.DockerClient | None = None
        self._host = LOOPBACK
        """The address at which nodes publish their ports."""
        self._nodes: tuple[Node, ...] = ()
        self._controls: dict[str, SshControl] = {}
        self._made = False

    @property
    def nodes(self) -> Sequence[Node]:
        return self._nodes

    @property
    def engine(self) -> str:
        """The engine's version, for the record. Known once the cluster is up."""
        assert self._client is not None, "the cluster has not been brought up"
        return name_and_version(self._client)

    async def up(self) -> None:
        try:
            await self._up()
        except BaseException:
            await self.down()
            raise

    async def down(self) -> None:
        await asyncio.gather(*(control.close() for control in self._controls.values()))
        self._controls, self._nodes = {}, ()
        if self._client is not None:
            client, self._client = self._client, None
            await asyncio.to_thread(self._remove, client)

    def _remove(self, client: docker.DockerClient) -> None:
        with closing(client):
            if self._made:
                remove_run(client, self._name)
                self._made = False

    def leave(self) -> None:
        """Containers stay by themselves."""

    def able(self, world: World, system: System) -> Capabilities:
        reached = capabilities(world, self._nodes, system, frail_disks=self._frail_disks)
        assert reached.processes is not None
        return replace(reached, limits=ContainerLimits(world, self._nodes, system, reached.processes, self._update))

    async def _update(self, node: Node, **limits: Any) -> None:
        """Raises CannotRun."""
        await _in_thread(partial(self._limit, node, **limits))

    def _limit(self, node: Node, **limits: Any) -> None:
        assert self._client is not None, "the cluster has not been brought up"
        with told(f"limit node {node.name}"):
            limit(self._client, self._container(node.name), **limits)

    def shell_command(self, node: Node) -> str:
        return f"docker exec -it {self._container(node.name)} bash"

    async def _up(self) -> None:
        self._client = client = await _in_thread(connect)
        await _in_thread(require, self._image, client)
        self._host = await _in_thread(published_at, client)
        network = await _in_thread(self._make_network, client)
        client_key = generate()
        made = [_in_thread(self._make_node, client, network, name, client_key) for name in self._node_names]
        self._nodes = tuple(await all_of(made))
        await all_of([self._connect(client, node) for node in self._nodes])
        if self._frail_disks:
            await all_of([wait_for_disk(node) for node in self._nodes])

    async def _connect(self, client: docker.DockerClient, node: Node) -> None:
        """Waits until the node's daemon answers, or its container has ended."""
        control = self._controls[node.name]
        for last in (False,) * (_TRIES - 1) + (True,):
            try:
                await control.connect(timeout_s=_TRY_S)
                return
            except ControlError:
                await _in_thread(self._check_runs, client, node)
                if last:
                    raise

    def _check_runs(self, client: docker.DockerClient, node: Node) -> None:
        """Raises CannotRun if there is no point in waiting any longer."""
        with told(f"look at the container of node {node.name}"):
            facts = client.api.inspect_container(self._container(node.name))
            if not facts["State"]["Running"]:
                raise CannotRun(_ended(client, facts, node.name))
        check_reached(client, facts, node.name, self._host, SSH_PORT)

    def _make_network(self, client: docker.DockerClient) -> str:
        """Returns its name. It is created first because that decides who owns the run's name: from then on, everything
        with this name is ours."""
        name = self._container("net")
        try:
            with told(f"make the network {name}"):
                client.networks.create(name, driver="bridge", labels=self._labels, check_duplicate=True)
        except CannotRun as error:
            if isinstance(error.__cause__, docker.errors.APIError) and error.__cause__.status_code == 409:
                raise CannotRun(
                    f"There is already a cluster of a run named {self._name!r}: choose another --name, or remove that "
                    "one with `raftstorm clean`."
                ) from error
            raise
        self._made = True
        return name

    def _make_node(
        self,
        client: docker.DockerClient,
        network: str,
        name: str,
        client_key: paramiko.PKey,
    ) -> Node:
        labels, host_key = self._labels | {NODE_LABEL: name}, generate()
        with at(self._host), told(f"start the container of node {name}"):
            container = client.api.create_container(
                self._image,
                name=self._container(name),
                hostname=name,
                labels=labels,
                environment={
                    "RAFTSTORM_HOST_KEY": private_text(host_key),
                    "RAFTSTORM_CLIENT_KEY": public_text(client_key),
                    **({"RAFTSTORM_STORE": STORE} if self._frail_disks else {}),
                },
                ports=[SSH_PORT, CLIENT_PORT],
                host_config=self._host_config(client, labels),
                networking_config={"EndpointsConfig": {network: {"Aliases": [name]}}},
            )
            client.api.start(container["Id"])
            facts = client.api.inspect_container(container["Id"])
        return self._node(client, facts, name, host_key, client_key)

    def _host_config(self, client: docker.DockerClient, labels: dict[str, str]) -> dict[str, Any]:
        """Data and logs are on anonymous volumes: these are removed with the container, and writing and syncing does
        not go through the storage driver of images. The clock's control file is in memory, since the server reads it
        whenever it reads the wall clock, and some storage drivers make that a thousand times slower."""
        data = STORE if self._frail_disks else IMAGE.data
        config: dict[str, Any] = client.api.create_host_config(
            init=True,
            port_bindings=dict.fromkeys((SSH_PORT, CLIENT_PORT), (self._host, None)),
            mounts=[Mount(target=target, source=None, type="volume", labels=labels) for target in (data, IMAGE.logs)],
            tmpfs={IMAGE.state: "size=1m,mode=0755"},
            **privileges(client, mounting=self._frail_disks),
        )
        return config

    def _node(
        self,
        client: docker.DockerClient,
        facts: dict[str, Any],
        name: str,
        host_key: paramiko.PKey,
        client_key: paramiko.PKey,
    ) -> Node:
        ports = facts["NetworkSettings"]["Ports"]
        [network] = facts["NetworkSettings"]["Networks"].values()
        if not network["IPAddress"] or not ports:
            raise CannotRun(_ended(client, facts, name))
        control = SshControl(Endpoint(name, self._host, port_of(facts, SSH_PORT), (host_key,), (client_key,)))
        self._controls[name] = control
        return Node(
            name=name,
            host=self._host,
            port=port_of(facts, CLIENT_PORT),
            peer_address=f"{network['IPAddress']}:{PEER_PORT}",
            control=control,
            layout=replace(IMAGE, clock_rate=self._clock_rates.get(name, 1.0)),
        )

    def _container(self, part: str) -> str:
        """Docker allows fewer characters in names than folders do."""
        return f"raftstorm-{re.sub(r'[^a-zA-Z0-9_.-]', '-', self._name)}-{part}"


def privileges(client: docker.DockerClient, *, mounting: bool) -> dict[str, Any]:
    """The privileges of a node, as options of its container. `mounting`: it may also mount file systems in user
    space."""
    security = ["no-new-privileges:true"]
    with told("tell about itself"):
        options = client.info().get("SecurityOptions") or ()
    if mounting and any("name=apparmor" in option for option in options):
        security.append("apparmor=unconfined")  # Docker's own profile forbids every mount
    return {
        "cap_drop": ["ALL"],
        "cap_add": [*CAPABILITIES, *([MOUNTING] if mounting else [])],
        "devices": [f"{DEVICE}:{DEVICE}:rwm"] if mounting else [],
        "security_opt": security,
    }


def _ended(client: docker.DockerClient, facts: dict[str, Any], name: str) -> str:
    return f"The container of node {name} ended as soon as it was started: {_last_words(client, facts)}."


def _last_words(client: docker.DockerClient, facts: dict[str, Any]) -> str:
    with suppress(docker.errors.DockerException):
        said: bytes = client.api.logs(facts["Id"], tail=3)
        return said.decode(errors="replace").strip() or "it said nothing"
    return "its log cannot be read"


async def _in_thread(work: Callable[..., T], *arguments: Any) -> T:
    """Waits for the work to end even when cancelled, so that whatever it creates can be removed."""
    return await to_the_end(asyncio.get_running_loop().run_in_executor(None, work, *arguments))
