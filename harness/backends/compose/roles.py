"""Infers which services of a compose file are alike, and which of them are not part of the cluster."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping
from typing import Final

from raftstorm.harness.backends.compose.service_definition import COMPLETED, Service
from raftstorm.harness.backends.compose.software import (
    KNOWN,
    Tier,
    arguments,
    configured_roles,
    exposed_ports,
    identify,
    program,
    repository,
    settings,
    words,
)

JOB_NAME: Final = re.compile(r"\b(init(db|iali[sz]\w+|iate)?|setup|migrate|migrations?|create|configure)\b")
UNREFERENCED: Final = "it has no port, and no service refers to it (guess)"
_REPLICA_WORDS: Final = frozenset(
    "master primary leader main source seed slave secondary replica follower standby node bootstrap "  # noqa: SIM905
    "one two three four five first second third".split()
)


def stem(name: str) -> str:
    """Returns a name without its instance numbers: "zk" for zk1, and "shard" for shard-01-a."""
    return re.sub(r"(?:[-_.]?\d+[a-z]?|[-_.][a-z])(?=[-_.]|$)", "", name) or name


def needs(service: Service, services: Mapping[str, Service]) -> set[str]:
    """Returns the other services that a service depends on, or whose name or address is in its settings."""
    text = " ".join([*arguments(service), *service.environment.values()]).lower()
    tokens = set(re.findall(r"[\w.-]+", text)) - set(program(service)) - {alias.lower() for alias in service.aliases}
    mentioned = {name for name, other in services.items() if not tokens.isdisjoint(other.host_names)}
    return (mentioned | set(service.depends_on)) - {service.name}


def has_same_name(one: str, other: str) -> bool:
    """Returns True if two names differ only in numbers, and in words such as "primary" and "replica"."""
    return set(words(stem(one))) - _REPLICA_WORDS == set(words(stem(other))) - _REPLICA_WORDS


def group_services(
    services: Mapping[str, Service], is_pair: Callable[[Service, Service], bool] | None = None
) -> dict[str, list[str]]:
    """Returns the services by role. `is_pair` tells whether two belong together, by default as in a cluster."""
    is_pair = is_pair or are_alike
    groups: list[list[Service]] = []
    jobs = find_jobs(services)
    for service in services.values():
        alike = [
            group
            for group in groups
            if (group[0].name in jobs) == (service.name in jobs) and any(is_pair(service, other) for other in group)
        ]
        groups = [group for group in groups if group not in alike]
        groups.append([*(other for group in alike for other in group), service])
    roles: dict[str, list[str]] = {}
    for group in groups:
        names = [name for name in services if any(service.name == name for service in group)]
        candidates = (*_role_names(group), *names, f"{names[0]}-{len(roles)}")
        taken = {"", *roles, *(set(services) - set(names))}
        roles[next(role for role in candidates if role not in taken)] = names
    return roles


def _role_names(group: list[Service]) -> list[str]:
    stems = {stem(service.name) for service in group}
    shared = "-".join(word for word in words(group[0].name) if all(word in words(other) for other in stems))
    names = [*stems] if len(stems) == 1 else [shared]
    return [*(name for name in names if len(name) > 1 and name != "node"), identify(group[0]).name, "server"]


def are_alike(one: Service, other: Service) -> bool:
    """Services with one stem are alike, and so are those that run the same program."""
    # A variable that only says which node leads at first does not make a role.
    configured = set(configured_roles(one)) ^ set(configured_roles(other))
    if bool(one.network_of) != bool(other.network_of) or configured - _REPLICA_WORDS:
        return False
    software, other_software = identify(one), identify(other)
    if stem(one.name) == stem(other.name):  # one of them may start through a script or image of its own
        return software.tier == other_software.tier or not all(map(_runs_known_program, (one, other)))
    if software.tier != other_software.tier:
        return False
    if _naming(one, other) & _naming(other, one) and program(one)[1:] == program(other)[1:]:  # they are peers
        return True
    same_image = repository(one) == repository(other)
    if has_same_name(one.name, other.name):
        return same_image or software.port == other_software.port
    return same_image and software == other_software and program(one) == program(other)


def _naming(source: Service, target: Service) -> set[str]:
    """Returns the settings of `source` that list `target` and a service other than these two."""
    lists = {key: set(re.findall(r"([\w.-]+):\d", value)) - source.host_names for key, value in settings(source)}
    return {key for key, hosts in lists.items() if key and hosts & target.host_names and hosts - target.host_names}


def _runs_known_program(service: Service) -> bool:
    return not KNOWN.keys().isdisjoint(words(" ".join(program(service))))


def awaited_jobs(services: Mapping[str, Service]) -> set[str]:
    return {name for service in services.values() for name, when in service.depends_on.items() if when == COMPLETED}


def find_jobs(services: Mapping[str, Service]) -> set[str]:
    """Returns the services that another waits to complete, and those without ports whose name says that they set up."""
    named = {name for name, each in services.items() if not each.ports and JOB_NAME.search(" ".join(words(name)))}
    return awaited_jobs(services) | named


def may_be_job(name: str, services: Mapping[str, Service], nodes: Collection[str]) -> bool:
    """Returns False if the file shows that a supporting service keeps running."""
    service = services[name]
    serves = service.ports and not any(repository(service) == repository(services[node]) for node in nodes)
    stays = service.published or service.network_of or service.restart_policy.on_success
    used = any(name in needs(other, services) for other in services.values())
    return not (serves or stays or used or identify(service).tier in (Tier.TOOL, Tier.PROXY))


def find_outsiders(services: Mapping[str, Service], roles: Mapping[str, list[str]]) -> dict[str, str]:
    """Returns the services of a cluster that get no faults by default, each with the reason."""
    reasons = dict.fromkeys(find_jobs(services), "a job")
    reasons |= {name: "a tool" for name, service in services.items() if identify(service).tier == Tier.TOOL}
    needed = {name for service in services.values() for name in needs(service, services)}
    for name, *others in roles.values():
        if others or name not in services or services[name].ports or name in needed or exposed_ports(services[name]):
            continue
        software = identify(services[name])
        if not software.name or (program(services[name]) and software.tier in (Tier.STORE, Tier.BACKING)):
            reasons.setdefault(name, UNREFERENCED)
    return reasons


def settle_outsiders(services: Mapping[str, Service], reasons: dict[str, str]) -> dict[str, str]:
    """Adds the services that cannot be nodes, and drops the guesses if they would leave none."""
    certain = {name: f"shares the network of {s.network_of}" for name, s in services.items() if s.network_of}
    certain |= {name: "it has no network" for name, service in services.items() if service.offline}
    if set(services) <= {*reasons, *certain}:  # the guesses cannot all be right
        jobs = find_jobs(services)
        reasons = dict.fromkeys(jobs, "a job") if set(services) - jobs - set(certain) else {}
    return reasons | certain
