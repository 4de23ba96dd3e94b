"""Parses all services of a resolved compose file. Each replica becomes a service of its own."""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from raftstorm.harness.backends.compose.application import Stack
from raftstorm.harness.backends.compose.roles import group_services
from raftstorm.harness.backends.compose.service_definition import Config, Service, outline_service, parse_service
from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins import unknown

MAX_REPLICAS: Final = 64


@dataclass(frozen=True)
class ComposeFile:
    """The containers of a compose file, before any is selected."""

    path: str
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
        groups = {**self.roles, **self.replicas, **{container: [container] for container in self.services}}
        if name not in groups:
            raise unknown("service", name, list(groups))
        return groups[name]


def parse_file(path: str, config: Config) -> ComposeFile:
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
    return ComposeFile(path, services, problems, replicas, roles, is_application)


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
    depends_on: dict[str, Config] = {}
    for name, settings in _dependencies(service).items():
        depends_on |= dict.fromkeys(replicas.get(name, [name]), settings)
    owner = _network_owner(service)
    if not owner:
        return {"depends_on": depends_on}
    owner_replica = replicas[owner][0] if replicas.get(owner) else owner
    return {"depends_on": {owner_replica: {}, **depends_on}, "network_mode": f"service:{owner_replica}"}


def _dependencies(service: Config) -> dict[str, Config]:
    """Returns `depends_on` in its long syntax, with the dependencies that `network_mode` and `links` imply."""
    linked = [link.partition(":")[0] for link in service.get("links", ())]
    declared = service.get("depends_on", {})
    dependencies: dict[str, Config] = {name: {} for name in [_network_owner(service), *linked, *declared] if name}
    if isinstance(declared, dict):  # Compose 1 may give only a list of names
        dependencies |= declared
    return dependencies


def _network_owner(service: Config) -> str | None:
    """Returns "db" for `network_mode: service:db`."""
    return service.get("network_mode", "").partition("service:")[2] or None
