"""Reads a compose file into a `Project`, with `read_project`. Each service of the file becomes one of:

- a node, which runs and gets faults;
- a supporting service, which runs but gets no faults, such as a job or a dashboard;
- the client program, if the system under test names one;
- left out, so that it does not run at all.

A project also knows where its nodes keep data, and so which faults are possible. A *diskless* node has no volume of its
own. That is harmless if it is *stateless*, like a web server, but not if it is a *store*, like a database.
"""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from graphlib import CycleError, TopologicalSorter
from itertools import permutations
from pathlib import PurePosixPath

from raftstorm.harness.backends.compose.application import Stack
from raftstorm.harness.backends.compose.cli import ALL_PROFILES, discover_overrides, resolve
from raftstorm.harness.backends.compose.compose_file import ComposeFile, parse_file
from raftstorm.harness.backends.compose.roles import (
    UNREFERENCED,
    find_outsiders,
    forwards_to,
    needs,
    settle_outsiders,
    shares_only_image,
    stem,
)
from raftstorm.harness.backends.compose.service_definition import Config, Service, Volume, parse_service
from raftstorm.harness.backends.compose.software import KNOWN, Tier, identify
from raftstorm.harness.backends.compose.subnet import Subnet, plan_subnet
from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins import unknown
from raftstorm.harness.plugins.topology import Selector, parse_selection

ImageVolumes = Callable[[str], Collection[str] | None]
"""Returns the VOLUME paths of a node's image, or None if the image is not available yet."""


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
    unread_overrides: tuple[str, ...] = ()
    """The files that `docker compose up` would merge, but that the user has not named."""
    inferred_roles: Mapping[str, list[str]] = field(default_factory=dict)
    """The services that each role's name selects in `--services`."""
    has_ipv6: bool = False
    """True if one of the file's networks has `enable_ipv6`."""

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
        is_file = volume.kind == "bind" and os.path.isfile(volume.source)
        if volume.read_only or is_file:
            return False
        users = [name for name in self.nodes if self._mounts(name, volume.source)]
        if volume.source and len(users) > 1:  # an anonymous volume has no source, and is never shared
            return False
        if volume.kind == "bind" and users and self._overlaps_other_role(users[0], volume):
            return self.is_store(users[0])  # a store's directory still counts as its own
        return True

    def _mounts(self, name: str, source: str) -> bool:
        return any(volume.source == source for volume in self.services[name].volumes)

    def _overlaps_other_role(self, name: str, bind: Volume) -> bool:
        """Returns True if a node of another role writes to a directory above or below a node's bind mount."""
        other_nodes = [node for node in self.nodes if self.roles[node] != self.roles[name]]
        volumes = [volume for node in other_nodes for volume in self.services[node].volumes]
        paths = [volume.source for volume in volumes if volume.kind == "bind" and not volume.read_only]
        return any(os.path.commonpath([path, bind.source]) in (path, bind.source) for path in paths)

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
        return [other for other in _with_dependencies([name], self.services) if other in self.nodes and other != name]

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

        def because_of(node: str, *capabilities: str) -> dict[str, str]:
            reason = f"the data directory of {node} is unknown; list it under the service's 'volumes'"
            if image_volumes(node) is None:
                reason += ", or run once without this fault, so that the image is here and its VOLUME can be read"
            return dict.fromkeys(capabilities, reason)

        always = {
            "limits": "resource limits cannot be verified from outside the service's container",
            "replacements": "the compose file fixes each node's configuration",
        }
        diskless = self.diskless_nodes(data_directory, image_volumes)
        if len(diskless) == len(self.nodes):
            return always | because_of(diskless[0], "power", "disks", "upgrades")
        diskless_stores = [name for name in diskless if not self.is_stateless(name)]
        role_sizes = Counter(self.roles.values())
        for name in diskless_stores:
            if role_sizes[self.roles[name]] > 1:  # disk faults can skip a node, but not a replica of the data
                return always | because_of(name, "power", "disks", "upgrades")
        if diskless_stores:  # an upgrade's new container would lack the data
            return always | because_of(diskless_stores[0], "upgrades")
        return always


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
    unread = _unread_overrides(path, overrides)
    return replace(project, services={**project.services, **with_variables}, unread_overrides=unread)


def _unread_overrides(path: str, overrides: Sequence[str]) -> tuple[str, ...]:
    try:
        discovered = discover_overrides(path)
    except BadInput:  # then Compose, too, works only with named files
        return ()
    named = [os.path.basename(name) for name in overrides]
    return tuple(name for name in discovered if os.path.basename(name) not in named)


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
    file = parse_file(path, config)
    choice = _NodeChoice(file, selectors, excluded)
    return Project(
        path,
        choice.running,
        tuple(choice.nodes),
        tuple(unset_variables),
        roles=choice.roles(),
        selected=choice.selectors,
        excluded=tuple(excluded),
        others=choice.why_not_nodes(),
        subnet=plan_subnet(path, config, choice.running),
        application=Stack(choice.running) if file.is_application else None,
        inferred_roles={role: file.members(role) for role in file.roles},
        has_ipv6=any((network or {}).get("enable_ipv6") for network in (config.get("networks") or {}).values()),
    )


def _without(services: Mapping[str, Service], left_out: Collection[str]) -> dict[str, Service]:
    """Removes services, those that share their network, and all dependencies on them."""
    names = [name for name in services if name not in left_out and services[name].network_of not in left_out]
    remaining = {}
    for name in names:
        depends_on = {other: condition for other, condition in services[name].depends_on.items() if other in names}
        remaining[name] = replace(services[name], depends_on=depends_on)
    return remaining


def _with_dependencies(nodes: Sequence[str], services: Mapping[str, Service]) -> list[str]:
    """Returns the nodes, the services that share their networks, and everything that these need in turn."""
    needed = [*nodes, *(name for name, service in services.items() if service.network_of in nodes)]
    for name in needed:  # the list grows during the loop
        if name in services:
            needed += sorted(needs(services[name], services) - set(needed))
    return needed


class _NodeChoice:
    """Narrows the services of a file down to those that run, and to the nodes among them. Raises BadInput."""

    def __init__(self, file: ComposeFile, selectors: Sequence[Selector], excluded: Sequence[str]) -> None:
        self._file = file

        # 1. Leave out what the user has disabled.
        disabled = {name: "left out, 0 replicas" for name, replicas in file.replicas.items() if not replicas}
        for name in excluded:
            disabled |= dict.fromkeys(file.members(name), "left out by --services")
        enabled = _without(file.services, disabled)

        # 2. The nodes are what --services selects, or else all but the *outsiders*, such as jobs and tools.
        self.selectors = {name: entry._replace(name=name) for entry in selectors for name in file.members(entry.name)}
        self._why_outsider = self._find_outsiders(enabled)
        self.nodes = list(self.selectors) if selectors else [name for name in enabled if name not in self._why_outsider]
        self._check_nodes(disabled)

        # 3. A service with a *problem*, such as an unsupported key, is an error if a node needs it, or else left out.
        for name in _with_dependencies(self.nodes, enabled):
            if name in file.problems:
                raise BadInput(self._describe_problem(name))
        unsupported = {name: f"left out, because {problem}" for name, problem in file.problems.items()}
        self._why_left_out = unsupported | disabled
        self.running = _without(file.services, self._why_left_out)
        _check_order(file.path, self.running)

    def _find_outsiders(self, enabled: Mapping[str, Service]) -> dict[str, str]:
        if self._file.is_application:
            guesses = Stack(enabled).outsiders(self._file.problems)
        else:
            guesses = find_outsiders(enabled, self._file.roles)
        return settle_outsiders(enabled, guesses)

    def _check_nodes(self, disabled: Collection[str]) -> None:
        file = self._file
        if not file.replicas:
            raise BadInput(f"The compose file {file.path} has no services.")
        if not self.nodes:
            raise BadInput(f"The compose file {file.path} has no services to run.")
        for name in self.nodes:
            if owner := file.services[name].network_of:
                raise BadInput(f"Service {name} shares the network of {owner}, so it cannot be a node of its own.")
            if file.services[name].offline:
                raise BadInput(f"Service {name} has no network, so it cannot be a node.")
            if name in disabled:
                raise BadInput(f"--services both selects {name} and leaves it out.")

    def _describe_problem(self, name: str) -> str:
        file = self._file
        problem = f"Service {name} in {file.path}: {file.problems[name]}."
        for node in self.nodes:
            if name in file.services[node].depends_on:
                return f"{problem} It is not left out, because {node} depends on it."
        is_alone_in_role = [name] in file.roles.values()
        if name not in self.selectors and is_alone_in_role and len(file.services) > 1:
            return f"{problem} If the cluster works without it, add --services=-{name}."
        return problem

    def why_not_nodes(self) -> dict[str, str]:
        """Returns every service that is not a node, with the reason."""
        reasons = dict(self._why_left_out)
        for name in sorted(set(self._file.services).difference(self.nodes, self._why_left_out)):
            network_owner = self._file.services[name].network_of
            if network_owner in self._why_left_out:
                reasons[name] = f"left out with {network_owner}"
            elif self.selectors and not network_owner:  # a service that shares a network could not have been selected
                reasons[name] = "not in --services"
            else:
                reasons[name] = self._why_outsider[name]
        return reasons

    def roles(self) -> dict[str, str]:
        """Returns the role of each node. A role in `--services` overrides the inferred one."""
        role_of = {name: role for role, names in self._file.roles.items() for name in names}
        for names in self._file.roles.values():
            if len(names) == 2 and any(self._is_pipeline(*pair) for pair in permutations(names)):
                role_of |= {name: name for name in names}
            else:
                role_of |= {name: stem(name) for name in names if self._runs_other_program(name, names)}
        role_of |= {name: entry.role for name, entry in self.selectors.items() if entry.role}
        return {name: role_of[name] for name in self.nodes}

    def _runs_other_program(self, name: str, alike: Sequence[str]) -> bool:
        """Returns True if a service only shares an image with those of the `alike` to which the user sends clients.

        As their replica, it would have to listen on their port."""
        services = self._file.services
        serving = [other for other in alike if other in self.selectors and self.selectors[other].clients]
        return bool(serving) and all(shares_only_image(services[other], services[name]) for other in serving)

    def _is_pipeline(self, entry: str, other: str) -> bool:
        """Returns True for two servers, such as brokers, of which the first only passes its clients' data on."""
        services = self._file.services
        if with_clients := [name for name, selector in self.selectors.items() if selector.clients]:
            is_only_entry = entry in with_clients and other not in with_clients
        else:
            is_only_published = services[entry].is_published and not services[other].is_published
            is_only_entry = is_only_published and other in needs(services[entry], services)
        return is_only_entry and forwards_to(services[entry], services[other])


def _check_order(path: str, services: Mapping[str, Service]) -> None:
    try:
        TopologicalSorter({name: service.depends_on for name, service in services.items()}).prepare()
    except CycleError as error:
        raise BadInput(f"The services in {path} depend on each other: {' -> '.join(error.args[1])}.") from error
