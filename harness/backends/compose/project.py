"""Reads a compose file and decides which of its services are the cluster's nodes."""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from graphlib import CycleError, TopologicalSorter
from ipaddress import IPv4Address, IPv4Network, ip_network
from pathlib import PurePosixPath
from typing import Any, Final

import docker

from raftstorm.harness.backends.compose.cli import resolve
from raftstorm.harness.backends.compose.roles import UNREFERENCED, find_outsiders, group_services, needs
from raftstorm.harness.backends.compose.service_definition import (
    Config,
    Service,
    Volume,
    outline_service,
    parse_service,
)
from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.harness.plugins import unknown
from raftstorm.harness.plugins.topology import Selector, parse_selection

MAX_REPLICAS: Final = 64


# Static addresses. A run has one network, which takes over the subnet that the compose file's addresses are in.


@dataclass(frozen=True)
class Subnet:
    network: IPv4Network
    gateway: str
    addresses: Mapping[str, str]
    """An address for every service, because the engine could give away a static one before its owner has started."""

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
        first = min(fixed.values())
        definitions = [network or {} for network in (config.get("networks") or {}).values()]
        pools = [pool for network in definitions for pool in (network.get("ipam") or {}).get("config") or ()]
        # The subnet of an external network is not in the file.
        pools = [*(pool for pool in pools if pool.get("subnet")), {"subnet": f"{first}/24"}]
        pool = next(pool for pool in pools if first in ip_network(pool["subnet"], strict=False))
        network = IPv4Network(pool["subnet"], strict=False)
        free = (network[index] for index in range(network.num_addresses - 2, 0, -1))
        free = (address for address in free if address not in fixed.values())
        gateway = IPv4Address(pool.get("gateway") or (next(free) if network[1] in fixed.values() else network[1]))
        free = (address for address in free if address != gateway)
        addresses = {name: fixed.get(name) or next(free) for name, s in services.items() if not s.network_of}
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

    @property
    def supporting(self) -> list[str]:
        return [name for name in self.services if name not in self.nodes]

    @property
    def guessed(self) -> list[str]:
        """The supporting services that may turn out to be nodes."""
        return [name for name, reason in self.others.items() if reason == UNREFERENCED]

    def network_group(self, name: str) -> list[Service]:
        """Returns a service, followed by those that share its network namespace."""
        return [self.services[name], *(other for other in self.services.values() if other.network_of == name)]

    def volumes(self, name: str, data_directory: str | None, image_volumes: Collection[str] = ()) -> list[Volume]:
        """Returns a service's volumes, and those for a node's data directory and the image's VOLUME paths."""
        volumes = list(self.services[name].volumes)
        if name in self.nodes and data_directory is not None:
            directory = PurePosixPath(data_directory)
            if not any(directory.is_relative_to(volume.target) for volume in volumes):
                volumes.append(Volume("volume", "", str(directory)))
        tmpfs = self.services[name].host_options.get("tmpfs", ())
        taken = {volume.target for volume in volumes} | {os.path.normpath(entry.split(":")[0]) for entry in tmpfs}
        targets = set(map(os.path.normpath, image_volumes))
        return volumes + [Volume("volume", "", target) for target in sorted(targets - taken)]

    def holds_node_data(self, volume: Volume) -> bool:
        """Returns True if a volume can be placed on a node's faulty disk: it is a writable directory that at most
        one node mounts."""
        if volume.read_only or (volume.kind == "bind" and os.path.isfile(volume.source)):
            return False
        users = [name for name in self.nodes if volume.source in {v.source for v in self.services[name].volumes}]
        return not volume.source or len(users) <= 1

    def unsupported_capabilities(
        self, data_directory: str | None, image_volumes: Callable[[str], Collection[str] | None] = lambda name: ()
    ) -> dict[str, str]:
        """Returns the reason for each field of `Capabilities` that this project cannot offer.

        `image_volumes` returns the VOLUME paths of a node's image, or None if the image is not available yet."""
        reasons = {
            "limits": "resource limits cannot be verified from outside the service's container",
            "replacements": "the compose file fixes each node's configuration",
        }
        for name in self.nodes:
            if any(map(self.holds_node_data, self.volumes(name, data_directory))):
                continue
            from_image = image_volumes(name)
            if not any(map(self.holds_node_data, self.volumes(name, data_directory, from_image or ()))):
                reason = f"the data directory of {name} is unknown; list it under the service's 'volumes'"
                if from_image is None:
                    reason += ", or run once without this fault, so that the image is here and its VOLUME can be read"
                return reasons | dict.fromkeys(("power", "disks", "upgrades"), reason)
        return reasons


def read_project(path: str, services: Sequence[str] = (), variables: Mapping[str, str] = {}) -> Project:
    """Reads a compose file. `services` is the value of `--services`. Raises BadInput or CannotRun.

    The file may refer to `variables`, and they are also added to the environment of every node."""
    config, unset_variables = resolve(path, variables)
    project = parse_project(path, config, services, unset_variables)
    nodes = {name: project.services[name] for name in project.nodes}
    nodes = {name: replace(node, environment={**node.environment, **variables}) for name, node in nodes.items()}
    return replace(project, services={**project.services, **nodes})


def parse_project(path: str, config: Config, nodes: Sequence[str] = (), unset_variables: Sequence[str] = ()) -> Project:
    """Parses the output of `compose config`. Raises BadInput."""
    selectors, excluded = parse_selection(nodes)
    containers, replicas = expand_replicas(path, config)
    services, problems = _parse_services({**config, "services": containers})
    roles = group_services(services)
    groups = {**roles, **replicas, **{name: [name] for name in services}}
    others = {name: "left out, 0 replicas" for name, names in replicas.items() if not names}
    others |= {name: "left out by --services" for entry in excluded for name in _members(entry, groups)}
    selected = {name: entry._replace(name=name) for entry in selectors for name in _members(entry.name, groups)}
    outsiders = find_outsiders(_without(services, others), roles)
    chosen = list(selected) or [name for name in _without(services, others) if name not in outsiders]
    if not chosen or (selectors and not selected):
        raise BadInput(f"The compose file {path} has no services{' to run' if replicas else ''}.")
    for name in chosen:
        if owner := services[name].network_of:
            raise BadInput(f"Service {name} shares the network of {owner}, so it cannot be a node of its own.")
        if services[name].offline:
            raise BadInput(f"Service {name} has no network, so it cannot be a node.")
        if name in others:
            raise BadInput(f"--services both selects {name} and leaves it out.")
    for name in _needed(chosen, _without(services, others)):
        if name in problems:
            optional = name not in selected and [name] in roles.values() and len(services) > 1
            advice = f" If the cluster works without it, add --services=-{name}." if optional else ""
            if users := [user for user in chosen if name in services[user].depends_on]:
                advice = f" It is not left out, because {users[0]} depends on it."
            raise BadInput(f"Service {name} in {path}: {problems[name]}.{advice}")
    others = {name: f"left out, because {problem}" for name, problem in problems.items()} | others
    running = _without(services, others)
    _check_order(path, running)
    for name in sorted(set(services) - set(chosen) - set(others)):
        reason = "not in --services" if selected and not services[name].network_of else outsiders.get(name)
        others[name] = reason if reason and name in running else f"left out with {services[name].network_of}"
    role_of = {name: role for role, names in roles.items() for name in names}
    role_of |= {name: entry.role for name, entry in selected.items() if entry.role}
    return Project(
        path,
        running,
        tuple(chosen),
        tuple(unset_variables),
        roles={name: role_of[name] for name in chosen},
        selected=selected,
        excluded=tuple(excluded),
        others=others,
        subnet=plan_subnet(path, config, running),
    )


def _parse_services(config: Config) -> tuple[dict[str, Service], dict[str, str]]:
    """Returns all services, and why some cannot run. Those are only outlined, to tell whether they are needed."""
    services, problems = {}, {}
    for name in config["services"]:
        try:
            services[name] = parse_service(name, config)
        except BadInput as error:
            services[name], problems[name] = outline_service(name, config), str(error)
    return services, problems


def _members(name: str, groups: Mapping[str, list[str]]) -> list[str]:
    if name not in groups:
        raise unknown("service", name, list(groups))
    return groups[name]


def _without(services: Mapping[str, Service], left_out: Collection[str]) -> dict[str, Service]:
    """Removes services, those that share their network, and all dependencies on them."""
    kept = {name: s for name, s in services.items() if name not in left_out and s.network_of not in left_out}
    return {
        name: replace(service, depends_on={other: when for other, when in service.depends_on.items() if other in kept})
        for name, service in kept.items()
    }


def _needed(nodes: Sequence[str], services: Mapping[str, Service]) -> list[str]:
    """Returns the nodes, their sidecars, and everything that these need in turn."""
    needed = [*nodes, *(name for name, service in services.items() if service.network_of in nodes)]
    for name in needed:
        needed += sorted(needs(services[name], services) - set(needed)) if name in services else ()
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
    names = {name: _replica_names(path, name, service) for name, service in enabled.items()}
    project = config.get("name") or os.path.basename(os.path.dirname(os.path.abspath(path))).lower()
    containers: dict[str, Config] = {}
    for name, service in enabled.items():
        for number, replica in enumerate(names[name], 1):
            if replica != name and replica in enabled:
                raise BadInput(f"A replica of {name} in {path} would have the name of the service {replica}.")
            aliases = [name, *(separator.join((project, name, str(number))) for separator in "-_")]
            links = [link.partition(":") for other in enabled.values() for link in other.get("links", ())]
            aliases += [alias for target, _, alias in links if target == name and alias]
            containers[replica] = {**service, **_references(service, names), "x-aliases": aliases}
    return containers, names


def _replica_names(path: str, name: str, service: Config) -> list[str]:
    count = str(service.get("scale", (service.get("deploy") or {}).get("replicas", 1)))
    if not count.isdecimal() or int(count) > MAX_REPLICAS:
        raise BadInput(f"Service {name} in {path} has {count} replicas; the range is 0 to {MAX_REPLICAS}.")
    return [name] if int(count) == 1 else [f"{name}-{number}" for number in range(1, int(count) + 1)]


def _references(service: Config, names: dict[str, list[str]]) -> dict[str, Any]:
    """Returns `depends_on`, including what other keys imply, and `network_mode`, in terms of containers."""
    owner, declared = service.get("network_mode", "").partition("service:")[2], service.get("depends_on", {})
    implied = [owner, *(link.partition(":")[0] for link in service.get("links", ()))]
    settings: dict[str, Config] = {name: {} for name in [*implied, *declared] if name}
    settings |= declared if isinstance(declared, dict) else {}
    depends_on = {replica: setting for name, setting in settings.items() for replica in names.get(name, [name])}
    if not owner:
        return {"depends_on": depends_on}
    [owner, *_] = names.get(owner) or [owner]
    return {"depends_on": {owner: {}, **depends_on}, "network_mode": f"service:{owner}"}
