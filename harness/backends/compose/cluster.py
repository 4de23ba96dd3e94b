"""A Docker cluster whose servers are the services of a compose project.

Each node is two containers. The *holder* runs raftstorm's node image, owns the network and process namespaces, and
executes the faults. The service's own container joins those namespaces, so its image needs no tools. A *supporting*
service gets no faults, and owns its network namespace. There are two exceptions: one with `network_of` joins that of
another service, and one whose outbound connections are blocked joins that of a holder, which has the firewall rules.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from functools import partial
from typing import Any, Final

from docker.types import IPAMConfig, IPAMPool, Mount

from raftstorm.harness.backends.clock_setup import NO_CLOCKS, ClockSetup
from raftstorm.harness.backends.compose import outbound, server_process
from raftstorm.harness.backends.compose.client_service import ComposeClientService
from raftstorm.harness.backends.compose.container import ContainerSpec, ServiceContainer, container_spec, server_setup
from raftstorm.harness.backends.compose.images import BUILD_REPOSITORY, Image, Upgrade, image_volumes
from raftstorm.harness.backends.compose.observation import LONG_TIMEOUT_S, POLL_INTERVAL_S, Observer
from raftstorm.harness.backends.compose.port_plan import PortPlan
from raftstorm.harness.backends.compose.ports import find_ports
from raftstorm.harness.backends.compose.project import Project
from raftstorm.harness.backends.compose.roles import find_jobs, may_be_job
from raftstorm.harness.backends.compose.server_process import ContainerServer
from raftstorm.harness.backends.compose.sidecars import ProcessesWithSidecars
from raftstorm.harness.backends.compose.software import configuration
from raftstorm.harness.backends.compose.startup import READY_TIMEOUT_S, Startup
from raftstorm.harness.backends.compose.subnet import random_ipv6_subnet
from raftstorm.harness.backends.compose.topology import infer_topology, possible_jobs
from raftstorm.harness.backends.compose.volumes import COPY_TO_DISK, Volumes
from raftstorm.harness.backends.docker.cluster import DockerCluster, NodeSpec, image_record
from raftstorm.harness.backends.docker.podman_workarounds import is_podman
from raftstorm.harness.backends.docker.published_ports import wait_published
from raftstorm.harness.backends.docker.shared_fuse_mounts import create_shared_mount
from raftstorm.harness.backends.uncancellable_tasks import gather_all, in_thread
from raftstorm.harness.errors import CannotRun, HelperFailed, PluginError, StartFailed, warning
from raftstorm.harness.plugins.backend import ClientProbe, FileContent, ServerSetup, StartHook
from raftstorm.harness.plugins.node import Address, Node
from raftstorm.harness.plugins.node.capabilities import Capabilities
from raftstorm.harness.plugins.node.layout import IMAGE, DeclaredPorts
from raftstorm.harness.plugins.system import System, Traits
from raftstorm.harness.plugins.topology import Topology
from raftstorm.harness.shell.assertion_files import output_environment
from raftstorm.harness.shell.disk_faults import excusing_unsupported_calls, mark_seeded, sync_disk
from raftstorm.harness.shell.server import run_checked
from raftstorm.harness.shell.sockets import read_sockets
from raftstorm.harness.world import World

log = logging.getLogger("raftstorm")

_HOLDER_CAPABILITIES: Final = ("KILL", "CHOWN", "FOWNER", "FSETID", "DAC_OVERRIDE", "SYS_PTRACE")
"""The holder inspects and signals processes, and copies files, that belong to other users."""
_REMOVE_DATA: Final = '[ ! -d "$0" ] || { find "$0" -mindepth 1 -delete && sync "$0"; }'
"""Empties the directory that is given as $0, if it exists."""
_HOST_NAMES: Final = ("localhost", "127.0.0.1", "host.docker.internal")

_LONG_RUNNING: Final[dict[str, set[str]]] = defaultdict(set)
"""For each compose file, the services that an earlier run of this process waited for in vain. They are not jobs."""


class ComposeCluster(DockerCluster):
    """A cluster that runs a compose project.

    `image` is the node image, which the holders run. Unlike in other backends, `up` also starts the servers."""

    def __init__(
        self,
        name: str,
        project: Project,
        service_images: Mapping[str, Image],
        traits: Traits,
        *,
        image: str,
        keep: bool = False,
        faulty_disks: bool = False,
        notify: Callable[[str], object] = lambda message: None,
        topology: Topology | None = None,
        upgrade: Upgrade | None = None,
        clocks: ClockSetup = NO_CLOCKS,
        on_start: StartHook | None = None,
        probe: ClientProbe | None = None,
        standby_probe: ClientProbe | None = None,
        block_outbound: bool = True,
    ) -> None:
        # These ports also apply to supporting services.
        declared = DeclaredPorts(traits.client_ports, traits.peer_ports, protocol=traits.protocol_ports)
        self._topology = topology or infer_topology(project, declared)
        ports = dict.fromkeys(project.services, declared) | self._topology.ports
        super().__init__(
            name, project.nodes, image=image, keep=keep, faulty_disks=faulty_disks, ports=ports, clocks=clocks
        )
        self._project = project
        self._images = service_images
        self._upgrade = upgrade
        self._traits = traits
        self._notify = notify
        self._on_start = on_start
        self._probe, self._standby_probe = probe, standby_probe
        self._volumes = Volumes(
            project, service_images, self._labels, self._resource_name, traits.data_directory, faulty_disks
        )
        self._diskless = project.diskless_nodes(traits.data_directory, self._image_volumes)
        self._containers: dict[str, ServiceContainer] = {}
        self._firewalled = outbound.services_to_block(project, block_all=block_outbound)
        """The services that may not connect to anything outside the stack."""
        self._firewall_holders: dict[str, ServiceContainer] = {}
        self._blocked_destinations: dict[str, list[str]] = {}
        self._client_containers: list[ServiceContainer] = []
        self._recreating = {name: asyncio.Lock() for name in project.services}
        self._failed_logs: dict[str, bytes] | None = None
        """The logs after a failed start, which removes the containers."""
        self._port_plan = PortPlan(project, self._topology, service_images, declared, can_probe=probe is not None)

    def images(self) -> dict[str, dict[str, Any]]:
        used = {name: image_record(self._project.services[name].image, image) for name, image in self._images.items()}
        for name, image in self._images.items():
            if _is_built(image):
                used[name] = used[name] | {"built": True}
        if self._upgrade:
            used["--upgrade-to"] = image_record(self._upgrade.tag, self._upgrade.image)
        return used

    async def container_logs(self) -> dict[str, bytes]:
        return await self._read_logs(stamped=False) if self._failed_logs is None else self._failed_logs

    async def stamped_logs(self) -> dict[str, bytes]:
        return await self._read_logs(stamped=True) if self._failed_logs is None else {}

    async def _read_logs(self, *, stamped: bool) -> dict[str, bytes]:
        logs = {}
        for name, container in self._containers.items():
            try:
                logs[name] = await container.log(stamped=stamped)
            except CannotRun as error:
                log.warning("%s", error)
        return logs

    def server_setups(self) -> dict[str, ServerSetup]:
        return {name: server_setup(service, self._images[name]) for name, service in self._project.services.items()}

    async def read_data(
        self, name: str, admits: Callable[[str, int], bool], add: Callable[[str, FileContent], None]
    ) -> None:
        container = self._containers[name]
        holder = await container.call("inspect", partial(self.client.api.inspect_container, self._resource_name(name)))
        # What a volume got from an image or from the host has kept its older time.
        since_s = int(datetime.fromisoformat(holder["Created"]).timestamp())
        volumes = self._project.volumes(name, self._traits.data_directory, self._image_volumes(name))
        targets = {each.target for each in volumes if each.kind != "inline" and self._project.holds_node_data(each)}
        for target in sorted(targets):
            if not any(target.startswith(f"{outer}/") for outer in targets):
                await container.call("copy files from", partial(container.read_files, target, since_s, add))

    def capabilities(self, world: World, system: System) -> Capabilities:
        unsupported = self._project.unsupported_capabilities(self._traits.data_directory, self._image_volumes)
        capabilities = super().capabilities(world, system)
        if sidecars := {name: self._containers[name] for name in self._topology.sidecars}:
            processes = ProcessesWithSidecars(world, self.nodes, system, sidecars)
            capabilities = replace(capabilities, processes=processes, shutdowns=processes)
        return capabilities.without(unsupported)

    def _image_volumes(self, name: str) -> list[str]:
        return image_volumes(self._images[name])

    async def finish_startup(self) -> None:
        """Makes the first boot durable.

        Entrypoints write files such as pg_hba.conf without fsync. A real kernel has long written them back when the
        power fails, but the faulty disk never does."""
        if self._faulty_disks:
            await gather_all([sync_disk(node) for node in self.nodes])

    async def check_helpers(self) -> None:
        await super().check_helpers()
        for container in (*self._containers.values(), *self._client_containers):
            name = container.service.name
            async with self._recreating[name]:
                if await container.call("inspect", partial(self._container_status, container.name)) is None:
                    raise HelperFailed(f"The container of service {name} was removed, but not by a fault.")
            if container.log_mirror is not None and not container.log_mirror.is_alive():
                raise HelperFailed(
                    f"raftstorm's copy of the log of {name} has stopped, so triggers cannot see its lines."
                )

    async def down(self) -> None:
        try:
            if self._firewall_holders and (blocked := await self.describe_blocked()):
                log.warning("%s", blocked)
                self._notify(warning(blocked))
        finally:
            self._firewall_holders = {}
            await super().down()

    async def describe_blocked(self) -> str:
        await gather_all([self._read_blocked(name, holder) for name, holder in self._firewall_holders.items()])
        return outbound.describe_blocked(self._project, dict(sorted(self._blocked_destinations.items())))

    async def _read_blocked(self, name: str, holder: ServiceContainer) -> None:
        with suppress(CannotRun):  # the holder's loss has been reported
            if destinations := await outbound.blocked_destinations(holder, self._project.host_names):
                self._blocked_destinations[name] = destinations

    async def _up(self) -> None:
        for notice in self._startup_notices():
            self._notify(notice)
        await super()._up()  # creates the network and the holders, from `_address_pools`, `_endpoint` and `_node_spec`
        await gather_all([self._block_outbound(name) for name in self._firewalled])
        await self._prepare_launcher()
        await self._create_containers()
        client = ComposeClientService(self.client.api, self._create_client) if self._project.client else None
        # `self.nodes`, the getter of `_nodes`, describes only the holders until the last line adds their servers.
        with_servers = [
            replace(
                node,
                server=self._server(node),
                client_service=client,
                environment=dict(self._project.services[node.name].environment),
                proxy=any(each.proxy for each in self._topology if each.name == node.name),
                configuration=configuration(self._project.services[node.name]),
                mounts=self._mounts(node.name),
            )
            for node in self.nodes
        ]
        try:
            async with excusing_unsupported_calls(lambda: self.nodes if self._faulty_disks else ()):
                await self._start_services({node.name: node for node in with_servers})
        except Exception:
            self._failed_logs = await self.container_logs()
            raise
        for name in self._project.supporting:
            inspected = await in_thread(wait_published, self.client, self._network_container(name))
            self._add_routes(inspected, self._aliases(name))
        self._routes.update(dict(self._host_port_routes()))
        self._nodes = tuple(await gather_all([self._with_listening_ports(node) for node in with_servers]))

    async def _block_outbound(self, name: str) -> None:
        """Blocks a service's outbound connections. A supporting service first gets a holder for the rules."""
        image = await in_thread(lambda: self.client.images.get(self._image).attrs)
        service = replace(self._project.services[name], platform=None, stop_signal=None)
        holder = ServiceContainer(self.client, self._resource_name(name), service, image)
        if name not in self._project.nodes:
            spec = ContainerSpec(
                ["sleep", "infinity"], environment={}, mounts=[], host_options={"cap_add": ["NET_ADMIN", "NET_RAW"]}
            )
            self._join_network(name, spec)
            await holder.create(spec, self._labels)
            await holder.start()
        await outbound.block(holder)
        self._firewall_holders[name] = holder

    async def _prepare_launcher(self) -> None:
        """Prepares the launcher that skews the services' clocks (server_process.py), or disables clock skew."""
        if not self._can_skew_clocks:
            return
        holder_image = await in_thread(lambda: self.client.images.get(self._image).attrs)
        service_images = {name: self._images[name] for name in self._project.nodes}
        if reason := server_process.why_unsupported(service_images, holder_image):
            self._nodes = await self._clocks.unavailable(reason).install(self.nodes)
        else:
            await gather_all(
                [run_checked(node, "prepare clock skew", server_process.COPY_PLACEHOLDER) for node in self.nodes]
            )

    @property
    def _can_skew_clocks(self) -> bool:
        return all(node.layout.clock_skew for node in self.nodes)

    async def _create_containers(self) -> None:
        """Fills the volumes, and creates the container of each service except the client program."""
        self._containers = {
            name: ServiceContainer(self.client, self._resource_name(f"{name}.service"), service, self._images[name])
            for name, service in self._project.services.items()
            if name != self._project.client
        }
        await gather_all([self._seed_volumes(name) for name in self._project.services])
        if self._faulty_disks:
            await gather_all(
                [run_checked(node, "copy volumes to the faulty disk", COPY_TO_DISK) for node in self.nodes]
            )
        await gather_all([self._create(name) for name in self._containers])

    async def _seed_volumes(self, name: str) -> None:
        """Prepopulates a service's volumes, if they need initial content, through a container that is never started."""
        if self._volumes.needs_seeding(name) or (self._faulty_disks and name in self._project.nodes):
            service, image = self._project.services[name], self._images[name]
            seed = ServiceContainer(self.client, self._resource_name(f"{name}.seed"), service, image)
            mounts = self._volumes.seed_mounts(name)
            spec = ContainerSpec(argv=["unused"], environment={}, mounts=mounts, host_options={"network_mode": "none"})
            await seed.create(spec, self._labels)
            await seed.call("copy files to", partial(self._volumes.copy_directories, self.client, name, seed.name))

    async def _create(self, name: str) -> None:
        container = self._containers[name]
        await container.create(self._service_spec(name), self._labels)
        await container.call("copy files to", partial(self._volumes.copy_files, self.client, name, container.name))
        for node in self.nodes:
            if self._faulty_disks and node.name == name:
                await sync_disk(node)
                await mark_seeded(node)

    def _service_spec(self, name: str) -> ContainerSpec:
        """Assembles the entrypoint, environment, mounts and namespaces of a service's container."""
        service = self._containers[name].service
        spec = container_spec(service, self._containers[name].image, self._volumes.mounts(name))
        if name in self._project.nodes:
            self._join_holder(name, spec)
            return spec
        if service.restart_policy.on_failure:  # not "always", which would revive a leftover whenever the engine starts
            spec.host_options["restart_policy"] = {"Name": "on-failure"}
        if service.offline:
            spec.host_options["network_mode"] = "none"
        elif service.network_of or name in self._firewalled:
            spec.host_options["network_mode"] = f"container:{self._network_container(service.network_of or name)}"
        else:
            self._join_network(name, spec)
        return spec

    def _join_holder(self, name: str, spec: ContainerSpec) -> None:
        holder = f"container:{self._resource_name(name)}"
        spec.host_options |= {"network_mode": holder, "pid_mode": holder, "init": False}
        spec.environment |= output_environment(IMAGE)
        spec.mounts.append(self._assertions_volume(name))
        if self._can_skew_clocks:
            spec.argv = list(server_process.PLACEHOLDER_COMMAND)
            spec.mounts.append(self._clock_volume(name))

    def _join_network(self, name: str, spec: ContainerSpec) -> None:
        """Adds the address, names and ports of a supporting service to `spec`."""
        service, ports = self._project.services[name], self._port_plan.published(name)
        spec.host_options |= {
            **self._network_options(name),
            "sysctls": {**spec.host_options.get("sysctls", {}), **service.network_options.get("sysctls", {})},
            "network_mode": self._network,
            "port_bindings": dict.fromkeys(ports, (self._host, None)),
        }
        endpoints = {"EndpointsConfig": {self._network: self._endpoint(name, self._aliases(name))}}
        spec.create_options |= {"hostname": service.hostname, "ports": ports, "networking_config": endpoints}

    def _network_options(self, name: str) -> Mapping[str, Any]:
        options = self._project.services[name].network_options
        # In Podman 4.3, a name server of the container's own would replace the one that knows the services.
        is_blocked = name in self._firewalled and not is_podman(self.client)
        return outbound.with_own_name_server(options) if is_blocked else options

    def _network_container(self, name: str) -> str:
        """Returns the name of the container that has a service's address and ports."""
        has_holder = name in self._project.nodes or name in self._firewalled
        return self._resource_name(name) if has_holder else self._containers[name].name

    async def _start_services(self, nodes: Mapping[str, Node]) -> None:
        """Starts the services, and meanwhile checks the topology: a wrong guess may be why a node is never ready."""
        timeout_s = max(READY_TIMEOUT_S, self._traits.startup_timeout_s)
        startup = Startup(
            self._containers,
            nodes,
            timeout_s,
            self._on_start,
            jobs=self._job_timeouts_s(timeout_s),
            doubtful=possible_jobs(self._project, self._topology) if self._probe else (),
            notify=self._notify,
            probe=self._standby_probe,
        )
        began, observer = time.monotonic(), self._observer(nodes, self._probe) if self._probe else None
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(startup.run())
                if observer is not None:
                    tasks.create_task(observer.check(startup))
        except ExceptionGroup as errors:
            error = errors.exceptions[0]
            has_waited = error.stage == "ready" if isinstance(error, StartFailed) else isinstance(error, PluginError)
            if observer is not None and has_waited and time.monotonic() - began >= observer.startup_timeout_s:
                await observer.check_after_timeout()
            raise error from None
        _LONG_RUNNING[str(self._project.path)].update(startup.still_running)

    def _job_timeouts_s(self, startup_timeout_s: float) -> dict[str, float]:
        """Returns how long to wait for each supporting service that is expected to exit."""
        project = self._project
        undecided = [name for name in project.supporting if name not in _LONG_RUNNING[str(project.path)]]
        suspected_jobs = [name for name in undecided if may_be_job(name, project.services, project.nodes)]
        certain_jobs = [name for name in project.supporting if name in find_jobs(project.services)]
        return dict.fromkeys(suspected_jobs, LONG_TIMEOUT_S) | dict.fromkeys(certain_jobs, startup_timeout_s)

    def _observer(self, nodes: Mapping[str, Node], probe: ClientProbe) -> Observer:
        # The observer reads the addresses of supporting services, and a firewalled one has that of its holder.
        holders = {name: self._firewall_holders[name] for name in self._firewalled if name not in nodes}
        containers = self._containers | holders
        candidates, timeout_s = self._port_plan.candidates, self._traits.startup_timeout_s or READY_TIMEOUT_S
        return Observer(self._project, self._topology, containers, nodes, candidates, probe, timeout_s, self._notify)

    async def _with_listening_ports(self, node: Node) -> Node:
        """Records the ports that a restart must wait for, if the node's role serves no clients."""
        if node.name not in self._topology.supporting_nodes:  # unlike supporting services, these get faults
            return node
        in_file = find_ports(self._project, node.name)
        deadline_s = time.monotonic() + (self._traits.startup_timeout_s if self._is_behind_proxy(node.name) else 0)
        while not (sockets := await read_sockets(node)).listening and time.monotonic() < deadline_s:
            if await self._containers[node.name].exit_code() is not None:
                break
            await asyncio.sleep(POLL_INTERVAL_S)
        expected = {*in_file.listed, *in_file.configured, *in_file.internal, in_file.default}
        expected.update(self._traits.protocol_ports)
        ports = sorted((sockets.listening | sockets.loopback) & expected)
        return replace(node, layout=replace(node.layout, supporting_ports=tuple(ports)))

    def _is_behind_proxy(self, name: str) -> bool:
        """Returns True for a ready-made client's only server, or one of its replicas, if clients go through a proxy."""
        project, roles = self._project, [each.role for each in self._topology if not each.proxy]
        is_replica = roles.count(project.roles[name]) > 1 and not project.is_stateless(name)
        has_proxy = any(each.proxy and each.clients for each in self._topology)
        return bool(self._traits.protocol_ports) and has_proxy and (is_replica or roles == [project.roles[name]])

    def _mounts(self, name: str) -> dict[str, bool]:
        volumes = self._project.volumes(name, self._traits.data_directory, self._image_volumes(name))
        tmpfs = ["/dev/shm", *self._project.services[name].host_options.get("tmpfs", ())]
        return {entry.split(":")[0]: False for entry in tmpfs} | {each.target: True for each in volumes}

    def _clock_volume(self, name: str) -> Mount:
        return server_process.shared_volume(self._resource_name(f"{name}-clock"), self._labels)

    def _assertions_volume(self, name: str) -> Mount:
        return Mount(IMAGE.assertions, self._resource_name(f"{name}-assertions"), labels=self._labels, no_copy=True)

    def _server(self, node: Node) -> ContainerServer:
        recreate = partial(self._recreate, node.name)
        remove_data = partial(self._remove_data, node.name)
        return ContainerServer(self._containers[node.name], self._can_skew_clocks, self._upgrade, recreate, remove_data)

    def _startup_notices(self) -> Iterator[str]:
        project = self._project
        supporting = f"; supporting services: {', '.join(project.supporting)}" if project.supporting else ""
        yield f"nodes: {', '.join(project.nodes)}{supporting}"
        yield from self._client_notices()
        for name in sorted(project.others.keys() - project.services.keys()):
            yield f"{name} is {project.others[name]}"  # such as "left out by --services"
        for override in project.unread_overrides:
            yield warning(f"{override} is not read, unlike under Compose: add it to --compose-override")
        yield from outbound.notices(project, self._firewalled)
        if self._faulty_disks and self._diskless:
            yield f"without a data directory, so that a power failure is a kill: {', '.join(self._diskless)}"
        if project.unset_variables:
            yield warning(f"{project.path} uses unset variables: {', '.join(project.unset_variables)}")
        if copied := sorted({path for name in project.services for path in self._volumes.copied_directories(name)}):
            yield f"services start with private copies of {', '.join(copied)}"

    def _client_notices(self) -> Iterator[str]:
        addresses = ", ".join(f"{name}:{self._port_plan.main[name]}" for name in self._topology.client_nodes)
        if any(node.connection_guessed for node in self._topology):
            yield f"clients connect to {addresses} (a guess, to be checked)"
        elif not all(node.clients for node in self._topology):
            yield f"clients connect to {addresses}"
        selected = {entry.port for entry in self._project.selected.values() if entry.port}
        declared = self._traits.client_ports
        if selected and declared and selected.isdisjoint(declared) and not self._traits.protocol_ports:
            yield warning(f"the port {min(selected)} in `services` overrides {declared[0]} in `client_ports`")

    def _address_pools(self) -> IPAMConfig | None:
        pools = []
        if subnet := self._project.subnet:
            subnet.check_free(self.client, self._project.path)
            pools.append(IPAMPool(subnet=str(subnet.network), gateway=subnet.gateway))
        if self._project.has_ipv6:
            pools.append(IPAMPool(subnet=str(random_ipv6_subnet())))
        return IPAMConfig(pool_configs=pools) if pools else None

    def _endpoint(self, name: str, aliases: Sequence[str]) -> dict[str, Any]:
        subnet = self._project.subnet
        static = {"IPAMConfig": {"IPv4Address": subnet.addresses[name]}} if subnet else {}
        return super()._endpoint(name, aliases) | static

    def _node_spec(self, name: str) -> NodeSpec:
        service, port = self._project.services[name], self._port_plan.main[name]
        mounts = [self._assertions_volume(name)]
        if self._clocks.method:
            mounts.append(self._clock_volume(name))
        if self._faulty_disks:
            volume = self._resource_name(f"{name}-disk")
            disk = create_shared_mount(self.client, volume, IMAGE.data, self._labels, self._image)
            mounts += [disk, *self._volumes.move_to_disk(name, disk["Source"])]
        dependencies = self._project.dependencies(name)
        layout = replace(
            IMAGE,
            client_port=port,
            peer_port=next(iter(self._ports[name].peer), port),
            data_optional=name in self._diskless or self._keeps_data_elsewhere(name),
            stands_for_pid_1=not service.host_options.get("init"),
            dependencies=tuple(dependencies if self._project.is_stateless(name) else ()),
        )
        return NodeSpec(
            hostname=service.hostname,
            aliases=self._aliases(name),
            layout=layout,
            client_ports=self._port_plan.published(name),
            mounts=mounts,
            capabilities=_HOLDER_CAPABILITIES,
            host_options=self._network_options(name),
        )

    def _keeps_data_elsewhere(self, name: str) -> bool:
        """Returns True for an application's service, whose volumes may be for rare uploads or for code."""
        project = self._project
        return bool(project.dependencies(name)) and not project.is_store(name) and not self._traits.data_directory

    async def _create_client(self, group: str) -> ServiceContainer:
        """Creates a container of the client program, for one group of clients or for all."""
        name = str(self._project.client)
        service, image = self._project.services[name], self._images[name]
        container = ServiceContainer(self.client, self._resource_name(f"{name}.client{group}"), service, image)
        spec = container_spec(service, image, self._volumes.mounts(name))
        spec.attached = True
        spec.host_options |= {**service.network_options, "network_mode": self._network}
        spec.create_options |= {"stdin_open": True, "tty": False}
        await container.create(spec, self._labels)
        self._client_containers.append(container)
        await container.call("copy files to", partial(self._volumes.copy_files, self.client, name, container.name))
        return container

    async def _recreate(self, name: str) -> None:
        """Replaces a stopped container, as `compose up` does for a new image. Only what is mounted survives."""
        container = self._containers[name]
        save = partial(self._volumes.save_files, self.client, name, container.name)
        saved = await container.call("copy files from", save)
        async with self._recreating[name]:
            await container.remove()
            await container.create(self._service_spec(name), self._labels)
        restore = partial(self._volumes.restore_files, self.client, name, container.name, saved)
        await container.call("copy files to", restore)

    async def _remove_data(self, name: str) -> None:
        """Empties a stopped node's data directory from a helper container, since its own image may have no tools."""
        run = partial(
            self.client.containers.run,
            self._image,
            entrypoint=["sh", "-c", _REMOVE_DATA, str(self._traits.data_directory)],
            mounts=self._volumes.data_mounts(name),
            labels=dict(self._labels),
            network_mode="none",
            remove=True,
        )
        await self._containers[name].call("delete the data of", run)

    def _aliases(self, name: str) -> list[str]:
        return [alias for service in self._project.network_group(name) for alias in service.aliases]

    def _host_port_routes(self) -> Iterator[tuple[Address, Address]]:
        """Returns routes from the compose file's host ports to this run's containers.

        Without them, clients that follow an advertised address could reach the user's own deployment."""
        for name, service in self._project.services.items():
            for published, target in service.published.items():
                if route := self._routes.get((name.lower(), target)):
                    yield from (((host, published), route) for host in _HOST_NAMES)


def _is_built(image: Image) -> bool:
    return any(f"{BUILD_REPOSITORY}:" in tag for tag in image.get("RepoTags") or ())
