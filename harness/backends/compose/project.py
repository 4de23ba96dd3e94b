"""Reads a compose file and decides which of its services are the cluster's nodes."""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from graphlib import CycleError, TopologicalSorter
from pathlib import PurePosixPath

from raftstorm.harness.backends.compose.addresses import Subnet, plan_subnet
from raftstorm.harness.backends.compose.cli import resolve
from raftstorm.harness.backends.compose.replicas import expand_replicas
from raftstorm.harness.backends.compose.roles import UNREFERENCED, find_outsiders, group_services, needs
from raftstorm.harness.backends.compose.service_definition import (
    Config,
    Service,
    Volume,
    outline_service,
    parse_service,
)
from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins import unknown
from raftstorm.harness.plugins.node_selection import Selector, parse_selection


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
