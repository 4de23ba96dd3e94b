"""Rewrites a resolved compose file so that each service is one container."""

from __future__ import annotations

import os
from typing import Any, Final

from raftstorm.harness.backends.compose.service_definition import Config
from raftstorm.harness.errors import BadInput

MAX_REPLICAS: Final = 64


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
