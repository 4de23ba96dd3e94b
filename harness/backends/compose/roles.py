"""Groups the services of a compose file into roles, and finds the *outsiders*, which get no faults.

A role is a set of replicas, such as zk1, zk2 and zk3. An outsider is a job, a tool or a service that nothing refers to.

1. `group_services` forms the roles from the pairs of services that `are_alike`.
2. `find_outsiders` guesses the outsiders from those roles, and `settle_outsiders` makes the final list.
3. At start-up, `find_jobs` and `may_be_job` say which outsiders are expected to exit.

For the file of an application, application.py replaces `are_alike` and `find_outsiders`.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from itertools import chain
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

_JOB_NAME: Final = re.compile(r"\b(init(db|iali[sz]\w+|iate)?|setup|migrate|migrations?|create|configure)\b")
_SERVER: Final = re.compile(r"|(\S*entrypoint\S* |gosu \w+ )?(postgres|mysqld|mariadbd|(redis|valkey)-server)")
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
    own_names = {*program(service), *(alias.lower() for alias in service.aliases)}
    tokens = set(re.findall(r"[\w.-]+", text)) - own_names
    mentioned = {name for name, other in services.items() if not tokens.isdisjoint(other.host_names)}
    return (mentioned | set(service.depends_on)) - {service.name}


def has_job_name(name: str) -> bool:
    return bool(_JOB_NAME.search(" ".join(words(name))))


def has_same_name(one: str, other: str) -> bool:
    """Returns True if two names differ only in numbers, and in words such as "primary" and "replica"."""
    return set(words(stem(one))) - _REPLICA_WORDS == set(words(stem(other))) - _REPLICA_WORDS


def group_services(
    services: Mapping[str, Service], is_pair: Callable[[Service, Service], bool] | None = None
) -> dict[str, list[str]]:
    """Returns the services' names by role. `is_pair` says whether two are replicas; `are_alike` by default."""
    is_pair = is_pair or are_alike
    jobs = find_jobs(services)
    groups: list[list[Service]] = []
    for service in services.values():
        # Merge the service with all groups in which it has a replica. Jobs stay apart from other services.
        comparable = [group for group in groups if (group[0].name in jobs) == (service.name in jobs)]
        matches = [group for group in comparable if any(is_pair(service, member) for member in group)]
        groups = [group for group in groups if group not in matches]
        groups.append([*chain.from_iterable(matches), service])

    roles: dict[str, list[str]] = {}
    for group in groups:
        members = [name for name, service in services.items() if service in group]
        possible_names = (*_role_names(group), *members, f"{members[0]}-{len(roles)}")
        taken_names = roles.keys() | (services.keys() - members)
        role = next(name for name in possible_names if name and name not in taken_names)
        roles[role] = members
    return roles


def _role_names(group: list[Service]) -> list[str]:
    """Returns possible names for a role, best first: what its services' names share, their software, and "server"."""
    stems = {stem(service.name) for service in group}
    shared_words = [word for word in words(group[0].name) if all(word in words(each) for each in stems)]
    shared = stem(group[0].name) if len(stems) == 1 else "-".join(shared_words)
    fallbacks = [identify(group[0]).name, "server"]
    return [shared, *fallbacks] if len(shared) > 1 and shared != "node" else fallbacks


def are_alike(one: Service, other: Service) -> bool:
    """Returns True if two services of a cluster are replicas. The first rule that applies decides."""
    # Words such as "primary" only say which node leads at first, so they do not make a role.
    if set(configured_roles(one)) - _REPLICA_WORDS != set(configured_roles(other)) - _REPLICA_WORDS:
        return False
    if bool(one.network_of) != bool(other.network_of):
        return False
    software, other_software = identify(one), identify(other)
    same_stem = stem(one.name) == stem(other.name)
    if software.tier != other_software.tier:
        # The tier of db1 or db2 may be wrong if it starts through a script or image of its own.
        tiers_are_reliable = _runs_known_program(one) and _runs_known_program(other)
        return same_stem and not tiers_are_reliable
    if same_stem:
        return True
    list_each_other = _peer_settings(one, other) & _peer_settings(other, one)  # in one setting, such as --join
    if list_each_other and program(one)[1:] == program(other)[1:]:
        return True
    same_image = repository(one) == repository(other)
    if has_same_name(one.name, other.name):  # such as db-primary and db-replica
        return same_image or software.port == other_software.port
    same_program = program(one) == program(other) or (_runs_server(one) and _runs_server(other))
    return same_image and software == other_software and same_program


def _runs_server(service: Service) -> bool:
    """Returns True if a well-known image runs its server. A replica may do so from a script, after copying the data."""
    is_server = _SERVER.fullmatch(" ".join(program(service))) or _REPLICA_WORDS.intersection(words(service.name)[-1:])
    return bool(identify(service).port and is_server)


def forwards_to(entry: Service, other: Service) -> bool:
    """Returns True if two services that look alike are stages of a pipeline, given that clients reach only `entry`.

    A replica would be named as one, or would refer to the node that takes the writes."""
    is_named_as_replica = has_same_name(entry.name, other.name) or not _REPLICA_WORDS.isdisjoint(words(other.name))
    return not is_named_as_replica and entry.name not in needs(other, {entry.name: entry})


def shares_only_image(server: Service, other: Service) -> bool:
    """Returns True if `other` has another command, and no name, port or setting suggests a replica of `server`."""
    if arguments(server) == arguments(other) or identify(other).port or set(server.ports) & set(other.ports):
        return False
    return forwards_to(server, replace(other, depends_on={}))  # a worker, too, may wait for the server


def _peer_settings(source: Service, target: Service) -> set[str]:
    """Returns the names of the settings of `source` that list the addresses of `target` and of a third service."""
    lists = {key: set(re.findall(r"([\w.-]+):\d", value)) - source.host_names for key, value in settings(source)}
    return {key for key, hosts in lists.items() if key and hosts & target.host_names and hosts - target.host_names}


def _runs_known_program(service: Service) -> bool:
    return not KNOWN.keys().isdisjoint(words(" ".join(program(service))))


def awaited_jobs(services: Mapping[str, Service]) -> set[str]:
    return {name for service in services.values() for name, when in service.depends_on.items() if when == COMPLETED}


def find_jobs(services: Mapping[str, Service]) -> set[str]:
    """Returns the services whose completion another waits for, and those with no ports and a name such as "init"."""
    return awaited_jobs(services) | {name for name, each in services.items() if not each.ports and has_job_name(name)}


def _job_reasons(services: Mapping[str, Service]) -> dict[str, str]:
    return dict.fromkeys(find_jobs(services), "a job (guess)") | dict.fromkeys(awaited_jobs(services), "a job")


def may_be_job(name: str, services: Mapping[str, Service], nodes: Collection[str]) -> bool:
    """Returns False if the file shows that a supporting service keeps running."""
    service = services[name]
    if service.is_published or service.network_of or service.restart_policy.on_success:
        return False
    # A job with a node's image may have the node's `expose` too, so its ports prove nothing.
    if service.ports and not any(repository(service) == repository(services[node]) for node in nodes):
        return False
    is_needed = any(name in needs(other, services) for other in services.values())
    return not is_needed and identify(service).tier not in (Tier.TOOL, Tier.PROXY)


def find_outsiders(services: Mapping[str, Service], roles: Mapping[str, list[str]]) -> dict[str, str]:
    """Returns the services of a cluster that get no faults by default, each with the reason."""
    reasons = _job_reasons(services)
    reasons |= {name: "a tool (guess)" for name, service in services.items() if identify(service).tier == Tier.TOOL}
    needed = {name for service in services.values() for name in needs(service, services)}
    for name, service in services.items():
        is_alone_in_role = [name] in roles.values()
        if not is_alone_in_role or name in needed or service.ports or exposed_ports(service):
            continue
        software = identify(service)
        runs_store_client = program(service) and software.tier in (Tier.STORE, Tier.BACKING)
        if runs_store_client or not software.name:
            reasons.setdefault(name, UNREFERENCED)
    return reasons


def settle_outsiders(services: Mapping[str, Service], guessed: dict[str, str]) -> dict[str, str]:
    """Returns the `guessed` outsiders, and the services that cannot be nodes.

    If that would leave no node, only the jobs are kept of the guesses. If that leaves none either, no guess is."""
    certain = {name: f"shares the network of {s.network_of}" for name, s in services.items() if s.network_of}
    certain |= {name: "it has no network" for name, service in services.items() if service.offline}
    only_jobs = _job_reasons(services)
    for outsiders in (guessed | certain, only_jobs | certain):
        if any(name not in outsiders for name in services):
            return outsiders
    return certain
