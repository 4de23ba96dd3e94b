"""The Docker backend: one network per run, and one container per node.

A container runs sshd under a small init process, and the server under test is started over SSH. The SSH and client
ports are published at ephemeral host ports, because container addresses are unreachable with Docker Desktop. Where they
are reachable, the harness's own clients use them (`Node.direct_address`), which saves a proxy process. Each run
generates new keys and passes them in the environment, so a container is ready as soon as sshd is.
"""

from __future__ import annotations

import asyncio
import re
from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, Final

import docker
import docker.errors
import paramiko
from docker.types import IPAMConfig, Mount

from raftstorm.harness.backends.clock_setup import DEFAULT_CLOCKS, ClockSetup
from raftstorm.harness.backends.control.ssh import Endpoint, SshControl
from raftstorm.harness.backends.control.ssh_keys import generate, private_text, public_text
from raftstorm.harness.backends.docker.cleanup import remove_run
from raftstorm.harness.backends.docker.engine import (
    KEEP_LABEL,
    NODE_LABEL,
    OWNER_LABEL,
    RUN_LABEL,
    USER_LABEL,
    connect,
    engine_errors,
    reason,
)
from raftstorm.harness.backends.docker.fuse_check import DEVICE
from raftstorm.harness.backends.docker.image import require
from raftstorm.harness.backends.docker.podman_workarounds import limit, name_and_version
from raftstorm.harness.backends.docker.published_ports import (
    LOOPBACK,
    check_reachable,
    explain_bind_errors,
    has_bridge,
    publish_address,
    published_port,
    wait_published,
)
from raftstorm.harness.backends.docker.resource_limits import ContainerLimits
from raftstorm.harness.backends.owner_process import owner, user
from raftstorm.harness.backends.uncancellable_tasks import gather_all, in_thread
from raftstorm.harness.errors import CannotRun, ControlError, DiskUnusable, HelperFailed, NameTaken, OutOfCapacity
from raftstorm.harness.plugins.backend import Cluster
from raftstorm.harness.plugins.node import Address, Node
from raftstorm.harness.plugins.node.capabilities import Capabilities
from raftstorm.harness.plugins.node.layout import IMAGE, DeclaredPorts, Layout
from raftstorm.harness.plugins.system import System
from raftstorm.harness.shell import capabilities
from raftstorm.harness.shell.connection_faults import ShellResets
from raftstorm.harness.shell.disk_faults import wait_for_disk
from raftstorm.harness.world import World

NO_FREE_SUBNET: Final = ("non-overlapping IPv4 address pool", "address pools have been fully subnetted")
"""How older and newer engines refuse a network once their address pools, of about 30 subnets, are used up."""
CONTROL_CHANNELS: Final = 32
"""The concurrent commands per node. Each armed trigger occupies one."""
SSH_PORT: Final = 22
STORE: Final = "/var/lib/raftstorm-store"
"""The mount point of the volume that backs a faulty disk."""

CAPABILITIES: Final = ("NET_ADMIN", "NET_RAW", "NET_BIND_SERVICE", "SETUID", "SETGID", "SYS_CHROOT", "KILL")
"""What iptables, raw sockets, sshd and a server under another user need.

SYS_TIME is absent, so a node cannot set the host's clock."""
MOUNT_CAPABILITY: Final = "SYS_ADMIN"
"""The capability that FUSE needs. Only nodes with a faulty disk get it."""

_DISK_EXIT: Final = re.compile(rb"the faulty disk (exited with code \d+)")
"""node-boot prints this line."""
_CONNECT_TIMEOUT_S: Final = 2.0
_CONNECT_ATTEMPTS: Final = 15
"""sshd normally responds within half a second, but takes many times longer on a busy machine."""


@dataclass(frozen=True, kw_only=True)
class NodeSpec:
    """The settings that differ between containers of the node image."""

    hostname: str
    aliases: Sequence[str]
    layout: Layout
    client_ports: Sequence[int]
    mounts: Sequence[Mount] = ()
    capabilities: Sequence[str] = ()
    host_options: Mapping[str, Any] = field(default_factory=dict)


class DockerCluster(Cluster):
    """Nodes in containers. `keep` protects them from the next run's cleanup; `faulty_disks` enables disk faults."""

    def __init__(
        self,
        name: str,
        node_names: Sequence[str],
        *,
        image: str,
        keep: bool = False,
        faulty_disks: bool = False,
        clock_rates: Mapping[str, float] | None = None,
        ports: Mapping[str, DeclaredPorts] | None = None,
        clocks: ClockSetup = DEFAULT_CLOCKS,
    ) -> None:
        self._clocks = clocks
        self._name = name
        self._node_names = tuple(node_names)
        self._image = image
        self._faulty_disks = faulty_disks
        self._clock_rates = clock_rates or {}
        self._ports = defaultdict(DeclaredPorts, ports or {})
        self._labels = {RUN_LABEL: name, OWNER_LABEL: owner(), USER_LABEL: user()}
        if keep:
            self._labels[KEEP_LABEL] = "true"
        self._network = self._resource_name("net")
        self._client: docker.DockerClient | None = None
        self._host = LOOPBACK
        """The address at which nodes publish their ports."""
        self._nodes: tuple[Node, ...] = ()
        self._controls: dict[str, SshControl] = {}
        self._routes: dict[Address, Address] = {}
        self._direct_routes: dict[Address, Address] = {}
        self._owns_name = False
        """True once this cluster has created the run's network, so that resources with the run's name are its own."""

    @property
    def nodes(self) -> Sequence[Node]:
        return self._nodes

    @property
    def client(self) -> docker.DockerClient:
        assert self._client is not None, "the cluster has not been brought up"
        return self._client

    @property
    def engine(self) -> str:
        return name_and_version(self.client)

    def images(self) -> dict[str, dict[str, Any]]:
        with engine_errors(f"inspect the image {self._image}"):
            return dict.fromkeys(self._node_names, image_record(self._image, self.client.images.get(self._image).attrs))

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
            if self._owns_name:
                remove_run(client, self._name)
                self._owns_name = False

    def detach(self) -> None:
        """Does nothing: containers keep running without the harness."""

    def capabilities(self, world: World, system: System) -> Capabilities:
        common = capabilities(world, self._nodes, system, faulty_disks=self._faulty_disks)
        assert common.processes is not None
        limits = ContainerLimits(world, self._nodes, system, common.processes, self._set_limits)
        return replace(common, limits=limits, resets=ShellResets(world, self._nodes))

    async def check_helpers(self) -> None:
        with engine_errors("inspect the run's containers"):
            await in_thread(self._check_containers)

    def _check_containers(self) -> None:
        for name in self._node_names:
            container = self._resource_name(name)
            if self._container_status(container) != "running":
                message = f"The container {container} of node {name} was stopped or removed, but not by a fault."
                raise HelperFailed(message, disk_of=name if self._faulty_disks else None)
            with suppress(docker.errors.APIError):  # the engine may keep no logs
                if self._faulty_disks and (exited := _DISK_EXIT.search(self.client.api.logs(container, stderr=False))):
                    raise HelperFailed(f"raftstorm's disk process on {name} {exited[1].decode()}.", disk_of=name)

    def _container_status(self, container: str) -> str | None:
        """Returns None for a container that has been removed, or is being removed."""
        try:
            status: str = self.client.api.inspect_container(container)["State"]["Status"]
        except docker.errors.NotFound:
            return None
        return None if status in ("removing", "dead") else status

    async def _set_limits(self, node: Node, **limits: Any) -> None:
        with engine_errors(f"limit node {node.name}"):
            await in_thread(partial(limit, self.client, self._resource_name(node.name), **limits))

    def shell_command(self, node: Node) -> str:
        return f"docker exec -it {self._resource_name(node.name)} bash"

    async def _up(self) -> None:
        self._client = await in_thread(connect)
        await in_thread(require, self._image, self.client)
        self._host = await in_thread(publish_address, self.client)
        await in_thread(self._create_network)
        key = generate()
        self._nodes = tuple(await gather_all([in_thread(self._create_node, name, key) for name in self._node_names]))
        await gather_all([self._connect(node) for node in self._nodes])
        if self._faulty_disks:
            await gather_all([wait_for_disk(node) for node in self._nodes])
        self._nodes = await self._clocks.install(self._nodes)

    async def _connect(self, node: Node) -> None:
        """Waits until the node's sshd responds or its container exits."""
        for attempt in range(1, _CONNECT_ATTEMPTS + 1):
            try:
                await self._controls[node.name].connect(timeout_s=_CONNECT_TIMEOUT_S)
                return
            except ControlError:
                await in_thread(self._check_running, node)
                if attempt == _CONNECT_ATTEMPTS:
                    raise

    def _check_running(self, node: Node) -> None:
        """Raises CannotRun if the node's container has exited or its published port is unreachable."""
        with engine_errors(f"inspect the container of node {node.name}"):
            container = self.client.api.inspect_container(self._resource_name(node.name))
            if not container["State"]["Running"]:
                raise _exited_error(self.client, container, node.name)
        check_reachable(self.client, container, node.name, self._host, SSH_PORT)

    def _create_network(self) -> None:
        """Creates the run's network.

        The network is created before any container, because it also acts as a lock on the run's name."""
        try:
            with engine_errors(f"create the network {self._network}"):
                pools = self._address_pools()
                self.client.networks.create(
                    self._network,
                    driver="bridge",
                    ipam=pools,
                    enable_ipv6=pools is not None and any(":" in pool["Subnet"] for pool in pools["Config"]),
                    labels=self._labels,
                    check_duplicate=True,
                )
        except CannotRun as error:
            if isinstance(error.__cause__, docker.errors.APIError) and error.__cause__.status_code == 409:
                raise NameTaken(self._name) from error
            if any(words in str(error.__cause__) for words in NO_FREE_SUBNET):
                raise OutOfCapacity(str(error)) from error
            raise
        self._owns_name = True

    def _address_pools(self) -> IPAMConfig | None:
        """Returns the network's subnet, or None to let the engine choose one."""
        return None

    def _endpoint(self, name: str, aliases: Sequence[str]) -> dict[str, Any]:
        return {"Aliases": list(aliases)}

    def _node_spec(self, name: str) -> NodeSpec:
        ports = self._ports[name]
        layout = ports.assign(replace(IMAGE, clock_rate=self._clock_rates.get(name, 1.0)))
        return NodeSpec(hostname=name, aliases=[name], layout=layout, client_ports=ports.client_listeners(layout))

    def _create_node(self, name: str, client_key: paramiko.PKey) -> Node:
        api, labels, host_key = self.client.api, self._labels | {NODE_LABEL: name}, generate()
        with explain_bind_errors(self._host), engine_errors(f"start the container of node {name}"):
            spec = self._node_spec(name)
            created = api.create_container(
                self._image,
                name=self._resource_name(name),
                hostname=spec.hostname,
                labels=labels,
                environment={
                    "RAFTSTORM_HOST_KEY": private_text(host_key),
                    "RAFTSTORM_CLIENT_KEY": public_text(client_key),
                    **({"RAFTSTORM_STORE": STORE} if self._faulty_disks else {}),
                },
                ports=[SSH_PORT, *spec.client_ports],
                host_config=self._host_config(spec, labels),
                networking_config={"EndpointsConfig": {self._network: self._endpoint(name, spec.aliases)}},
            )
            self._start_container(created["Id"], name)
        container = wait_published(self.client, created["Id"])
        [network] = container["NetworkSettings"]["Networks"].values()
        if not network["IPAddress"] or not container["State"]["Running"]:
            raise _exited_error(self.client, container, name)
        self._add_routes(container, spec.aliases)
        if has_bridge(network["NetworkID"]):  # a node's container is never restarted, so it keeps its address
            for port in (SSH_PORT, *spec.client_ports):
                self._direct_routes[self._host, published_port(container, port)] = network["IPAddress"], port
        ssh_address = self._host, published_port(container, SSH_PORT)
        endpoint = Endpoint(name, *self._direct_routes.get(ssh_address, ssh_address), (host_key,), (client_key,))
        self._controls[name] = SshControl(endpoint, threads=CONTROL_CHANNELS)
        return Node(
            name=name,
            host=self._host,
            port=published_port(container, spec.layout.client_port),
            peer_address=f"{network['IPAddress']}:{spec.layout.peer_port}",
            control=self._controls[name],
            layout=spec.layout,
            routes=self._routes,
            direct_routes=self._direct_routes,
        )

    def _start_container(self, container: str, name: str) -> None:
        """A remote or rootless engine reveals only now that it cannot provide the device for a faulty disk."""
        try:
            self.client.api.start(container)
        except docker.errors.APIError as error:
            if self._faulty_disks and DEVICE in str(error):
                raise DiskUnusable(f"The container of node {name} cannot use {DEVICE}: {reason(error)}.") from error
            raise

    def _host_config(self, spec: NodeSpec, labels: dict[str, str]) -> dict[str, Any]:
        # Data and logs go on anonymous volumes, which bypass the storage driver. The clock offset file goes on a tmpfs:
        # the server reads it on every wall-clock read, and some storage drivers make that a thousand times slower.
        data = STORE if self._faulty_disks else IMAGE.data
        volumes = [Mount(target=target, source=None, type="volume", labels=labels) for target in (data, IMAGE.logs)]
        options = privileges(self.client, mounting=self._faulty_disks)
        options["cap_add"] += spec.capabilities
        config: dict[str, Any] = self.client.api.create_host_config(
            init=True,
            port_bindings=dict.fromkeys((SSH_PORT, *spec.client_ports), (self._host, None)),
            mounts=[*volumes, *spec.mounts],
            tmpfs={IMAGE.state: "size=1m,mode=0755"},
            **options,
            **spec.host_options,
        )
        return config

    def _add_routes(self, container: dict[str, Any], aliases: Sequence[str]) -> None:
        """Routes every name and address of a container to its published ports."""
        settings, name = container["NetworkSettings"], container["Name"].lstrip("/")
        addresses = [network["IPAddress"] for network in (settings["Networks"] or {}).values()]
        ports = {int(port.partition("/")[0]) for port, bindings in (settings["Ports"] or {}).items() if bindings}
        for host in (*aliases, *addresses, name, f"{name}.{self._network}"):  # reverse DNS returns the last form
            for port in ports - {SSH_PORT}:
                self._routes[host.lower(), port] = (self._host, published_port(container, port))

    def _resource_name(self, part: str) -> str:
        """Returns a name that is unique to the run and uses only characters that Docker allows."""
        return f"raftstorm-{re.sub(r'[^a-zA-Z0-9_.-]', '-', self._name)}-{part}"


def image_record(name: str | None, image: Mapping[str, Any]) -> dict[str, Any]:
    """Summarises an inspected image for run.json. Only images from a registry have `digests`."""
    return {"name": name, "id": image["Id"], "digests": image.get("RepoDigests") or []}


def privileges(client: docker.DockerClient, *, mounting: bool) -> dict[str, Any]:
    """Returns the security options of a node's container. `mounting` also permits FUSE mounts."""
    security = ["no-new-privileges:true"]
    with engine_errors("report its configuration"):
        options = client.info().get("SecurityOptions") or ()
    if mounting and any("name=apparmor" in option for option in options):
        security.append("apparmor=unconfined")  # Docker's own profile forbids every mount
    return {
        "cap_drop": ["ALL"],
        "cap_add": [*CAPABILITIES, *([MOUNT_CAPABILITY] if mounting else [])],
        "devices": [f"{DEVICE}:{DEVICE}:rwm"] if mounting else [],
        "security_opt": security,
    }


def _exited_error(client: docker.DockerClient, container: dict[str, Any], name: str) -> CannotRun:
    output = "its log cannot be read"
    with suppress(docker.errors.DockerException):
        output = client.api.logs(container["Id"], tail=3).decode(errors="replace").strip() or "its log is empty"
    return CannotRun(f"The container of node {name} exited immediately: {output}.")
