"""Reads a compose file into a `Project`, and decides which of its services are the cluster's nodes.

`read_project` is the entry point. It lets Compose resolve the file, makes one service of each replica, and parses those
(service_definition.py). The nodes are what `--services` selects, or else all services but the *outsiders*, such as jobs
and tools (roles.py, application.py). A service that uses an unsupported key is left out. If a node needs that service,
the file is rejected instead.

A service that is *left out* does not run at all. One that runs but is not a node is a *supporting* service.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from graphlib import CycleError, TopologicalSorter
from ipaddress import IPv4Address, IPv4Network, ip_network
from pathlib import PurePosixPath
from typing import Any, Final

import docker

from raftstorm.harness.backends.compose.application import Stack
from raftstorm.harness.backends.compose.cli import ALL_PROFILES, default_override, resolve
from raftstorm.harness.backends.compose.roles import (
    UNREFERENCED,
    find_outsiders,
    group_services,
    needs,
    settle_outsiders,
)
from raftstorm.harness.backends.compose.service_definition import (
    Config,
    Service,
    Volume,
    outline_service,
    parse_service,
)
from raftstorm.harness.backends.compose.software import KNOWN, Tier, identify
from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.harness.plugins import unknown
from raftstorm.harness.plugins.topology import Selector, parse_selection

MAX_REPLICAS: Final = 64

ImageVolumes = Callable[[str], Collection[str] | None]
"""Returns the VOLUME paths of a node's image, or None if the image is not available yet."""


@dataclass(frozen=True)
class Subnet:
    """The subnet of a compose file's static addresses, which the run's one network takes over."""

    network: IPv4Network
    gateway: str
    addresses: Mapping[str, str]
    """An address for every service. If the engine chose some, it could take another service's static address."""

    def check_free(self, client: docker.DockerClient, path: str) -> None:
        """Raises CannotRun if one of the engine's networks overlaps this one."""
        for network in client.api.networks():
            for pool in (network.get("IPAM") or {}).get("Config") or ():
                if pool.get("Subnet") and ip_network(pool["Subnet"], strict=False).overlaps(self.network):
                    raise CannotRun(
                        f"The static addresses in {path} need the subnet {self.network}, but the Docker network "
                        f"{network['Name']} uses {pool['Subnet']}: stop the stack or run that owns it, or change "
                        "the subnet."
                    )


def plan_subnet(path: str, config: Config, services: Mapping[str, Service]) -> Subnet | None:
    """Returns the run's subnet, or None if no service has a static address. Raises BadInput."""
    try:
        fixed = {name: IPv4Address(service.address) for name, service in services.items() if service.address}
        if not fixed:
            return None
        pool = _find_pool(config, min(fixed.values()))
        network = IPv4Network(pool["subnet"], strict=False)
        gateway = _choose_gateway(pool, network, fixed.values())
        free = _free_addresses(network, {gateway, *fixed.values()})  # `next` raises StopIteration once it is empty
        with_own_network = [name for name, service in services.items() if not service.network_of]
        addresses = {name: fixed.get(name) or next(free) for name in with_own_network}
    except (ValueError, IndexError) as error:
        raise BadInput(f"A static address or subnet in {path} is invalid: {error}.") from error
    except StopIteration:
        raise BadInput(f"The subnet {network} in {path} is too small for all services.") from None
    for name, address in fixed.items():
        if address not in network:
            raise BadInput(f"Service {name} in {path} has the address {address}, but a run has one subnet, {network}.")
        if [gateway, *fixed.values()].count(address) > 1:
            raise BadInput(f"The address {address} of service {name} in {path} is used twice.")
    return Subnet(network, str(gateway), {name: str(address) for name, address in addresses.items()})


def _find_pool(config: Config, address: IPv4Address) -> Config:
    """Returns the entry of a network's `ipam` section whose subnet contains an address."""
    for network in (config.get("networks") or {}).values():
        ipam = (network or {}).get("ipam") or {}
        for pool in ipam.get("config") or ():
            if pool.get("subnet") and address in ip_network(pool["subnet"], strict=False):
                return dict(pool)
    return {"subnet": f"{address}/24"}  # the subnet of an external network is not in the file


def _choose_gateway(pool: Config, network: IPv4Network, taken: Collection[IPv4Address]) -> IPv4Address:
    """Returns the gateway in the file, or else a free address. Raises StopIteration if the subnet is full."""
    if pool.get("gateway"):
        return IPv4Address(pool["gateway"])
    usual = network[1]
    return next(_free_addresses(network, taken)) if usual in taken else usual


def _free_addresses(network: IPv4Network, taken: Collection[IPv4Address]) -> Iterator[IPv4Address]:
    """Yields the host addresses that are not taken, highest first."""
    for index in range(network.num_addresses - 2, 0, -1):
        if network[index] not in taken:
            yield network[index]


@dataclass(frozen=True)
class Project:
    """A resolved compose file. Services that are not `nodes` are supporting services, which faults never target."""

    path: str
    services: Mapping[str, Service]
    """The containers to run, one for each replica."""
    nodes: tuple[str, ...]
    unset_variables: tuple[str, ...] = ()
    roles: Mapping[str, str] = field(default_factory=dict)
    """The role of each node."""
    selected: Mapping[str, Selector] = field(default_factory=dict)
    """What `--services` says about each node. It is empty if the nodes were inferred."""
    excluded: tuple[str, ...] = ()
    """The names that `--services` leaves out."""
    others: Mapping[str, str] = field(default_factory=dict)
    """Why each remaining service of the file is not a node. Those that are not in `services` do not run."""
    subnet: Subnet | None = None
    client: str | None = None
    """The service that is the client program. It is in `services`, but starts only when a run asks for it."""
    application: Stack | None = field(default=None, compare=False)
    """The structure of an application's file. It is None for a cluster's."""
    unread_override: str | None = None
    """The name of a file that `docker compose up` would merge, but that the user has not named."""

    @property
    def supporting(self) -> list[str]:
        return [name for name in self.services if name not in (*self.nodes, self.client)]

    @property
    def guessed(self) -> list[str]:
        """The supporting services that may turn out to be nodes."""
        return [name for name, reason in self.others.items() if reason == UNREFERENCED]

    @property
    def host_names(self) -> set[str]:
        return {host for service in self.services.values() for host in service.host_names}

    def network_group(self, name: str) -> list[Service]:
        """Returns a service, followed by those that share its network namespace."""
        return [self.services[name], *(other for other in self.services.values() if other.network_of == name)]

    def volumes(self, name: str, data_directory: str | None, image_volumes: Collection[str] = ()) -> list[Volume]:
        """Returns a service's volumes, with anonymous ones added for a node's data directory and the image's VOLUME
        paths, unless something is mounted there already."""
        volumes = list(self.services[name].volumes)
        if name in self.nodes and data_directory is not None:
            directory = PurePosixPath(data_directory)
            if not any(directory.is_relative_to(volume.target) for volume in volumes):
                volumes.append(Volume("volume", source="", target=str(directory)))
        tmpfs = self.services[name].host_options.get("tmpfs", ())
        taken = {volume.target for volume in volumes} | {os.path.normpath(entry.split(":")[0]) for entry in tmpfs}
        from_image = set(map(os.path.normpath, image_volumes))
        return volumes + [Volume("volume", source="", target=target) for target in sorted(from_image - taken)]

    def holds_node_data(self, volume: Volume) -> bool:
        """Returns True for a writable directory that at most one node uses, and that can thus be on a faulty disk."""
        if volume.read_only or (volume.kind == "bind" and os.path.isfile(volume.source)):
            return False
        users = [name for name in self.nodes if self._mounts(name, volume.source)]
        if volume.source and len(users) > 1:  # an anonymous volume has no source, and is never shared
            return False
        if volume.kind != "bind" or not users:
            return True
        # A bind mount that overlaps one of another role is shared with that role, unless it belongs to a store.
        return self.is_store(users[0]) or not self._is_overlapped(users[0], volume)

    def _mounts(self, name: str, source: str) -> bool:
        return any(volume.source == source for volume in self.services[name].volumes)

    def _is_overlapped(self, name: str, volume: Volume) -> bool:
        """Returns True if a node of another role writes to a directory above or below a node's bind mount."""
        others = [self.services[other] for other in self.nodes if self.roles[other] != self.roles[name]]
        volumes = [each for other in others for each in other.volumes]
        paths = [each.source for each in volumes if each.kind == "bind" and not each.read_only]
        return any(os.path.commonpath([path, volume.source]) in (path, volume.source) for path in paths)

    def is_stateless(self, name: str) -> bool:
        """Returns True if a node keeps no data of its own. A store does, even if the file gives it no volume."""
        return not self.is_store(name) and not any(map(self.holds_node_data, self.services[name].data_volumes))

    def is_store(self, name: str) -> bool:
        """Returns True for a well-known server that keeps data, and for a node that lists others of its role."""
        if self.application is not None:
            return name in self.application.stores
        software = identify(self.services[name])
        needed = needs(self.services[name], self.services)
        has_peers = any(self.roles.get(other) == self.roles[name] for other in needed)
        return has_peers or (software.name in KNOWN and software.tier != Tier.PROXY)

    def dependencies(self, name: str) -> list[str]:
        """Returns the other nodes that a node needs, directly or through another service."""
        _, *needed = _needed([name], self.services)  # the first is the node itself
        return [other for other in needed if other in self.nodes]

    def diskless_nodes(self, data_directory: str | None, image_volumes: ImageVolumes) -> list[str]:
        """Returns the nodes without a known data directory."""

        def has_disk(name: str, from_image: Collection[str]) -> bool:
            return any(map(self.holds_node_data, self.volumes(name, data_directory, from_image)))

        # `image_volumes` asks the Docker engine, so call it only for the nodes that the file leaves open.
        without_disk_in_file = [name for name in self.nodes if not has_disk(name, ())]
        return [name for name in without_disk_in_file if not has_disk(name, image_volumes(name) or ())]

    def unsupported_capabilities(
        self, data_directory: str | None, image_volumes: ImageVolumes = lambda name: ()
    ) -> dict[str, str]:
        """Returns the reason for each field of `Capabilities` that this project cannot offer."""
        reasons = {
            "limits": "resource limits cannot be verified from outside the service's container",
            "replacements": "the compose file fixes each node's configuration",
        }
        diskless = self.diskless_nodes(data_directory, image_volumes)
        for name in diskless:
            reason = f"the data directory of {name} is unknown; list it under the service's 'volumes'"
            if image_volumes(name) is None:
                reason += ", or run once without this fault, so that the image is here and its VOLUME can be read"
            # Disk faults can skip a node without a disk, unless it holds a replica of the data, or no node has a disk.
            keeps_data = not self.is_stateless(name)
            has_replicas = [*self.roles.values()].count(self.roles[name]) > 1
            if (keeps_data and has_replicas) or len(diskless) == len(self.nodes):
                return reasons | dict.fromkeys(("power", "disks", "upgrades"), reason)
            if keeps_data:  # an upgrade creates a new container, which would lose the data
                reasons.setdefault("upgrades", reason)
        return reasons


def read_project(
    path: str,
    services: Sequence[str] = (),
    variables: Mapping[str, str] = {},
    client: str | None = None,
    overrides: Sequence[str] = (),
) -> Project:
    """Reads a compose file. `services` is the value of `--services`. Raises BadInput or CannotRun.

    The file may refer to `variables`, and they are also added to the environment of every node."""
    config, unset_variables = resolve(path, variables, overrides)
    without_client = {name: service for name, service in config["services"].items() if name != client}
    project = parse_project(path, {**config, "services": without_client}, services, unset_variables)
    if client is not None:
        if client not in config["services"]:  # as with `compose run`, naming a service overrides its profiles
            config, _ = resolve(path, {**variables, **ALL_PROFILES}, overrides)
        project = _with_client(project, config, client)
    with_variables = {
        name: replace(service, environment={**service.environment, **variables})
        for name, service in project.services.items()
        if name not in project.supporting
    }
    conventional_override = default_override(path)
    is_named = conventional_override in [os.path.basename(name) for name in overrides]
    unread = None if is_named else conventional_override
    return replace(project, services={**project.services, **with_variables}, unread_override=unread)


def _with_client(project: Project, config: Config, name: str) -> Project:
    if name not in config["services"]:
        raise unknown("service", name, list(config["services"]))
    try:
        service = parse_service(name, config)
    except BadInput as error:
        raise BadInput(f"Service {name} in {project.path}: {error}.") from error
    if service.network_of or service.offline:
        raise BadInput(f"Service {name} is the client program, so it needs a network of its own: remove network_mode.")
    services, others = {**project.services, name: service}, {**project.others, name: "the client program"}
    return replace(project, services=services, others=others, client=name)


def parse_project(path: str, config: Config, nodes: Sequence[str] = (), unset_variables: Sequence[str] = ()) -> Project:
    """Parses the output of `compose config`. `nodes` is the value of `--services`. Raises BadInput."""
    selectors, excluded = parse_selection(nodes)
    file = _parse_file(path, config)

    # Choose the nodes: those that --services selects, or else all services but the outsiders and the disabled ones.
    disabled = _disabled(file, excluded)
    selected = {name: entry._replace(name=name) for entry in selectors for name in file.members(entry.name)}
    candidates = _without(file.services, disabled)
    outsiders = _outsiders(file, candidates)
    node_names = list(selected) if selectors else [name for name in candidates if name not in outsiders]
    if not node_names:
        raise BadInput(f"The compose file {path} has no services{' to run' if file.replicas else ''}.")
    for name in node_names:
        _check_can_be_node(name, file.services[name], disabled)
    for name in _needed(node_names, candidates):
        if name in file.problems:
            raise BadInput(
                f"Service {name} in {path}: {file.problems[name]}.{_advice(file, name, node_names, selected)}"
            )

    # Decide which of the other services run, and note why each is not a node.
    left_out = {name: f"left out, because {problem}" for name, problem in file.problems.items()} | disabled
    running = _without(file.services, left_out)
    _check_order(path, running)
    others = dict(left_out)
    for name in sorted(set(file.services) - set(node_names) - set(left_out)):
        others[name] = _why_not_a_node(
            file.services[name], outsiders, is_running=name in running, has_selection=bool(selected)
        )
    return Project(
        path,
        running,
        tuple(node_names),
        tuple(unset_variables),
        roles=_node_roles(file, node_names, selected),
        selected=selected,
        excluded=tuple(excluded),
        others=others,
        subnet=plan_subnet(path, config, running),
        application=Stack(running) if file.is_application else None,
    )


@dataclass(frozen=True)
class _ComposeFile:
    """The containers of a compose file, before any is selected."""

    services: Mapping[str, Service]
    """One entry per container, so that each replica is a service of its own."""
    problems: Mapping[str, str]
    """Why some containers cannot run. For those, `services` has only enough to tell whether a node needs them."""
    replicas: Mapping[str, list[str]]
    """For each service as the file names it, the names of its containers."""
    roles: Mapping[str, list[str]]
    """The containers of each inferred role."""
    is_application: bool

    def members(self, name: str) -> list[str]:
        """Returns the containers that a name in `--services` stands for. Raises BadInput."""
        groups = {**self.roles, **self.replicas, **{each: [each] for each in self.services}}
        if name not in groups:
            raise unknown("service", name, list(groups))
        return groups[name]


def _parse_file(path: str, config: Config) -> _ComposeFile:
    containers, replicas = expand_replicas(path, config)
    config = {**config, "services": containers}
    services, problems = {}, {}
    for name in containers:
        try:
            services[name] = parse_service(name, config)
        except BadInput as error:
            services[name], problems[name] = outline_service(name, config), str(error)
    stack = Stack(services)
    is_application = stack.is_application()
    roles = stack.roles() if is_application else group_services(services)
    return _ComposeFile(services, problems, replicas, roles, is_application)


def _outsiders(file: _ComposeFile, candidates: Mapping[str, Service]) -> dict[str, str]:
    """Returns the services that are not nodes by default, each with the reason."""
    if file.is_application:
        return settle_outsiders(candidates, Stack(candidates).outsiders(file.problems))
    return settle_outsiders(candidates, find_outsiders(candidates, file.roles))


def _disabled(file: _ComposeFile, excluded: Sequence[str]) -> dict[str, str]:
    """Returns the services that have no replicas or that `--services` leaves out, each with the reason."""
    reasons = {name: "left out, 0 replicas" for name, names in file.replicas.items() if not names}
    return reasons | {name: "left out by --services" for entry in excluded for name in file.members(entry)}


def _check_can_be_node(name: str, service: Service, disabled: Collection[str]) -> None:
    if service.network_of:
        raise BadInput(f"Service {name} shares the network of {service.network_of}, so it cannot be a node of its own.")
    if service.offline:
        raise BadInput(f"Service {name} has no network, so it cannot be a node.")
    if name in disabled:
        raise BadInput(f"--services both selects {name} and leaves it out.")


def _advice(file: _ComposeFile, name: str, nodes: Sequence[str], selected: Collection[str]) -> str:
    """Returns a sentence on leaving out a service that cannot run, with a leading space, or an empty string."""
    for node in nodes:
        if name in file.services[node].depends_on:
            return f" It is not left out, because {node} depends on it."
    is_alone_in_role = [name] in file.roles.values()
    if name not in selected and is_alone_in_role and len(file.services) > 1:
        return f" If the cluster works without it, add --services=-{name}."
    return ""


def _why_not_a_node(service: Service, outsiders: Mapping[str, str], *, is_running: bool, has_selection: bool) -> str:
    if not is_running:  # it shares the network of a service that is left out
        return f"left out with {service.network_of}"
    if has_selection and not service.network_of:  # one that shares a network could not have been selected
        return "not in --services"
    return outsiders[service.name]


def _node_roles(file: _ComposeFile, nodes: Sequence[str], selected: Mapping[str, Selector]) -> dict[str, str]:
    """Returns the role of each node. A role in `--services` overrides the inferred one."""
    role_of = {name: role for role, names in file.roles.items() for name in names}
    role_of |= {name: entry.role for name, entry in selected.items() if entry.role}
    return {name: role_of[name] for name in nodes}


def _without(services: Mapping[str, Service], left_out: Collection[str]) -> dict[str, Service]:
    """Removes services, those that share their network, and all dependencies on them."""
    kept = {name: each for name, each in services.items() if name not in left_out and each.network_of not in left_out}
    return {
        name: replace(service, depends_on={other: when for other, when in service.depends_on.items() if other in kept})
        for name, service in kept.items()
    }


def _needed(nodes: Sequence[str], services: Mapping[str, Service]) -> list[str]:
    """Returns the nodes, the services that share their networks, and everything that these need in turn."""
    needed = [*nodes, *(name for name, service in services.items() if service.network_of in nodes)]
    for name in needed:  # the list grows during the loop
        if name in services:
            needed += sorted(needs(services[name], services) - set(needed))
    return needed


def _check_order(path: str, services: Mapping[str, Service]) -> None:
    try:
        TopologicalSorter({name: service.depends_on for name, service in services.items()}).prepare()
    except CycleError as error:
        raise BadInput(f"The services in {path} depend on each other: {' -> '.join(error.args[1])}.") from error


def expand_replicas(path: str, config: Config) -> tuple[dict[str, Config], dict[str, list[str]]]:
    """Returns the containers of the enabled services, and their names by service. Raises BadInput.

    The replicas of `db` are db-1, db-2 and so on. They also have the DNS names that Compose would give them."""
    enabled = dict(sorted((config.get("services") or {}).items()))
    replicas = {name: _replica_names(path, name, service) for name, service in enabled.items()}
    # By default, Compose names a project after the file's directory.
    project = config.get("name") or os.path.basename(os.path.dirname(os.path.abspath(path))).lower()
    links = [link.partition(":") for service in enabled.values() for link in service.get("links", ())]
    containers: dict[str, Config] = {}
    for name, service in enabled.items():
        for number, replica in enumerate(replicas[name], 1):
            if replica != name and replica in enabled:
                raise BadInput(f"A replica of {name} in {path} would have the name of the service {replica}.")
            aliases = [name, f"{project}-{name}-{number}", f"{project}_{name}_{number}"]
            aliases += [alias for target, _, alias in links if target == name and alias]
            containers[replica] = {**service, **_references(service, replicas), "x-aliases": aliases}
    return containers, replicas


def _replica_names(path: str, name: str, service: Config) -> list[str]:
    count = str(service.get("scale", (service.get("deploy") or {}).get("replicas", 1)))
    if not count.isdecimal() or int(count) > MAX_REPLICAS:
        raise BadInput(f"Service {name} in {path} has {count} replicas; the range is 0 to {MAX_REPLICAS}.")
    return [name] if int(count) == 1 else [f"{name}-{number}" for number in range(1, int(count) + 1)]


def _references(service: Config, replicas: dict[str, list[str]]) -> dict[str, Any]:
    """Returns a service's `depends_on` and `network_mode`, with replicas in place of the services that they name."""
    owner = service.get("network_mode", "").partition("service:")[2]  # the service whose network this one shares
    declared = service.get("depends_on", {})
    # Sharing a network and `links` imply dependencies. Compose 1 may give `depends_on` as a list of names.
    implied = [owner, *(link.partition(":")[0] for link in service.get("links", ()))]
    settings: dict[str, Config] = {name: {} for name in [*implied, *declared] if name}
    if isinstance(declared, dict):
        settings |= declared
    depends_on = {replica: setting for name, setting in settings.items() for replica in replicas.get(name, [name])}
    if not owner:
        return {"depends_on": depends_on}
    owner_replica = replicas[owner][0] if replicas.get(owner) else owner
    return {"depends_on": {owner_replica: {}, **depends_on}, "network_mode": f"service:{owner_replica}"}
