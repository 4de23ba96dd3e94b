"""Infers the parts of an application from the structure of its compose file.

In a cluster's file, the replicated servers are under test, and everything else is a helper. In an application's file
it is the other way round: clients call the user's own services, and the stores and workers behind them fail. Those
services have arbitrary names, so what counts here is who needs whom, and who publishes a port.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from typing import Final, NamedTuple

from raftstorm.harness.backends.compose.roles import (
    JOB_NAME,
    UNREFERENCED,
    are_alike,
    awaited_jobs,
    find_jobs,
    group_services,
    has_same_name,
    needs,
)
from raftstorm.harness.backends.compose.service_definition import Service
from raftstorm.harness.backends.compose.software import (
    Tier,
    arguments,
    exposed_ports,
    is_tool_image,
    program,
    recognise,
    repository,
    settings,
    vendor,
    words,
)

_JOB_PROGRAM: Final = re.compile(r"\b(migrat\w+|seed\w*|alembic|flyway|liquibase|mc|tests?|pytest)\b")
_PAGE_NAME: Final = re.compile(r"\b(front\w*|\w*ui|client)\b")


class Rank(NamedTuple):
    """How likely it is that clients call a service. Earlier fields count most."""

    is_not_only_called: bool
    """False for a stub or mail server, which others call, and which calls nothing."""
    publishes_api: bool
    has_port: bool
    may_listen: bool
    """Without a port in the file, an image's default command is more likely to serve than another one."""
    is_gateway: bool
    """A gateway often finds the services behind it through a registry, and not through the file."""
    is_outermost: bool
    services_behind: int


class Stack:
    """The services of a compose file, and what each of them needs."""

    def __init__(self, services: Mapping[str, Service]) -> None:
        self._services = services
        self._needs = {name: needs(service, services) & services.keys() for name, service in services.items()}
        self.stores = {name for name in services if self._is_store(name)}
        self._jobs = self._find_jobs()
        self._tools = self._find_tools()
        self._programs = [name for name in services if name not in (*self.stores, *self._jobs, *self._tools)]
        """The application's own services, and its web servers."""

    def _is_store(self, name: str) -> bool:
        """Returns True for a database, a broker or a proxy for one, but not for a "kafka-consumer" that needs Kafka."""
        service, software = self._services[name], recognise(self._services[name])
        needed = [self._services[other] for other in self._needs[name]]
        if not software.name or is_tool_image(service):
            return False
        if software.tier == Tier.PROXY:
            return bool(software.port) and any(recognise(other).tier == Tier.STORE for other in needed)
        servers = [repository(other) for other in needed if recognise(other) == software]
        return software.port in service.ports or not servers or repository(service) in servers

    def _find_jobs(self) -> dict[str, str]:
        jobs = dict.fromkeys(awaited_jobs(self._services), "a job")
        for name, service in self._services.items():
            if name in jobs or service.ports or service.restart_policy.on_success:
                continue
            image = repository(service).rpartition("/")[2] if service.image else ""
            text = " ".join(words(" ".join([name, image, *program(service)])))
            runs_store_client = name in self.stores and program(service) and self._shares_image(name, self._needs[name])
            is_called = any(name in needed for needed in self._needs.values())
            sounds_like_job = JOB_NAME.search(" ".join(words(name))) or _JOB_PROGRAM.search(text)
            if sounds_like_job or (runs_store_client and not is_called):
                jobs[name] = "a job (guess)"
        return jobs

    def _find_tools(self) -> dict[str, str]:
        """Returns the tools, each with its description.

        One from the application's own vendor, such as an "admin-ui", belongs to the application if it uses a store."""
        tools = {name for name, service in self._services.items() if is_tool_image(service)}
        vendors = {vendor(each) for name, each in self._services.items() if name not in tools | self.stores} - {""}
        descriptions = {}
        for name in tools:
            service = self._services[name]
            if vendor(service) not in vendors or "flower" in arguments(service):
                descriptions[name] = "a tool"
            elif not self._needs[name] & self.stores:
                descriptions[name] = "a tool (guess)"
        return descriptions

    def _shares_image(self, name: str, others: Collection[str]) -> bool:
        return any(
            repository(self._services[other]) == repository(self._services[name]) for other in others if other != name
        )

    def _is_own_code(self, name: str) -> bool:
        service = self._services[name]
        vendors = {vendor(self._services[other]) for other in self._programs if other != name} - {""}
        return bool(service.build) or vendor(service) in vendors or self._shares_image(name, self._programs)

    def _has_port(self, name: str) -> bool:
        return bool(self._services[name].ports or exposed_ports(self._services[name]))

    def _is_proxy(self, name: str) -> bool:
        return recognise(self._services[name]).tier == Tier.PROXY

    def is_application(self) -> bool:
        """Returns False for a cluster, even if it has a viewer or a sample client."""
        users = [name for name in self._programs if not self._is_proxy(name) and not self._services[name].network_of]
        kinds = {recognise(self._services[name]) for name in self.stores - self._jobs.keys()}
        databases = {kind.name for kind in kinds if kind.tier == Tier.STORE}
        if not self._belong_to_stack(users):
            return False
        roles = self.roles().values()
        has_tiers = any(kind.tier in (Tier.INTERNAL, Tier.FRONT) for kind in kinds)
        if has_tiers or any(map(self._is_replicated_store, roles)):
            callers = [role for role in roles if role[0] in users and self._needs[role[0]] & self.stores]
            return len(callers) > 1 and len(databases) > 1
        return self._are_clients(users, has_store=bool(kinds), has_database=bool(databases))

    def _belong_to_stack(self, users: Sequence[str]) -> bool:
        """Returns False if the programs only stand beside stores that are published for use from outside."""
        published = {name for name, service in self._services.items() if service.published}
        is_linked = any(self._needs[name] or self._callers(name) or self._services[name].build for name in users)
        return is_linked or (published.isdisjoint(self.stores) and not published.isdisjoint(users))

    def _are_clients(self, users: Sequence[str], *, has_store: bool, has_database: bool) -> bool:
        """Returns False if the programs are a cluster of unknown software, as replicas without a database are."""
        groups = [names for names in group_services(self._services).values() if len(names) > 1 and names[0] in users]
        if groups:
            return has_database and not any(map(self._list_each_other, groups))
        is_built = any(self._services[name].build for name in users)
        return has_store or (is_built and not any(self._shares_image(name, users) for name in users))

    def _is_replicated_store(self, names: Sequence[str]) -> bool:
        return len(names) > 1 and names[0] in self.stores and names[0] not in find_jobs(self._services)

    def _list_each_other(self, names: Sequence[str]) -> bool:
        """Returns True if one of several numbered services needs another, as a cluster's members do."""
        pairs = [(name, other) for name in names for other in self._needs[name] if other in names]
        return any(has_same_name(name, other) or name in self._needs[other] for name, other in pairs)

    def roles(self) -> dict[str, list[str]]:
        return group_services(self._services, self._are_alike)

    def _are_alike(self, one: Service, other: Service) -> bool:
        """Returns True for replicas of one role. An equal image is not enough: one often runs several services."""
        if one.name not in self.stores or other.name not in self.stores:
            is_same_program = repository(one) == repository(other) and program(one) == program(other)
            return is_same_program and has_same_name(one.name, other.name)
        are_linked = one.name in self._needs[other.name] or other.name in self._needs[one.name]
        is_related = has_same_name(one.name, other.name) or are_linked
        return are_alike(one, other) and (is_related or self._are_listed(one, other))

    def _are_listed(self, one: Service, other: Service) -> bool:
        """Returns True if one setting, such as a connection string, names both."""
        lists = [set(re.findall(r"[\w.-]+", value)) for each in self._services.values() for _, value in settings(each)]
        return any(hosts & one.host_names and hosts & other.host_names for hosts in lists)

    def outsiders(self, unsupported: Collection[str]) -> dict[str, str]:
        """Returns the services that get no faults, each with the reason. The `unsupported` ones cannot run."""
        reasons = self._jobs | self._tools
        for name in self._programs:
            is_unrelated = not (self._needs[name] or self._callers(name) or self._is_own_code(name))
            keeps_running = self._has_port(name) or self._services[name].restart_policy.on_success
            is_dispensable = is_unrelated or self._is_proxy(name) or not (self._has_port(name) or self._callers(name))
            if (is_unrelated and not keeps_running) or (name in unsupported and is_dispensable):
                reasons[name] = UNREFERENCED
        return reasons

    def _callers(self, name: str) -> list[str]:
        return [other for other in self._programs if name in self._needs[other]]

    def may_be_outsider(self, name: str) -> bool:
        """Returns True if a service could as well be a job or an unknown tool."""
        if name in self.stores:  # a store's image may also run a command, or only hold a volume
            return bool(program(self._services[name])) and not (self._has_port(name) or self._callers(name))
        if any(map(self._is_own_code, self._callers(name))):
            return not (self._is_own_code(name) or self._needs[name])
        keeps_running = self._has_port(name) or self._services[name].restart_policy.on_success
        return not (keeps_running and self._is_own_code(name) and self._needs[name] & self.stores)

    def client_service(self, among: Collection[str]) -> tuple[str, bool] | None:
        """Returns the service that clients call, and whether it is the only plausible one."""
        ranks = {name: self._rank(name) for name in self._programs if name in among}
        if not ranks:
            return None
        best = max(ranks, key=ranks.__getitem__)
        rivals = [name for name, rank in ranks.items() if rank.is_not_only_called and self._services[name].published]
        return best, rivals == [best] and (self._is_own_code(best) or self._is_proxy(best))

    def _rank(self, name: str) -> Rank:
        behind = [name]  # it grows during the loop, to all that the service needs directly or indirectly
        for each in behind:
            behind += sorted(self._needs[each].difference(behind, self._tools))
        # A worker often waits for the web service, which migrates the database.
        fronts = [other for other in self._callers(name) if self._has_port(other) and not self._is_page(other)]
        return Rank(
            is_not_only_called=len(behind) > 1 or not fronts,
            publishes_api=bool(self._services[name].published) and not self._is_page(name),
            has_port=self._has_port(name),
            may_listen=self._has_port(name) or not arguments(self._services[name]),
            is_gateway="gateway" in words(name) and len(behind) > 1 and not fronts,
            is_outermost=not fronts,
            services_behind=len(behind),
        )

    def _is_page(self, name: str) -> bool:
        """Returns True for a service without a store, whose pages make the browser call another one's host port."""
        if self._needs[name] & self.stores or self._is_proxy(name):
            return False
        text = " ".join(value for _, value in settings(self._services[name]))
        called = set(map(int, re.findall(r"(?:localhost|127\.0\.0\.1):(\d+)", text)))
        apis = [self._services[other] for other in self._programs if other != name and self._needs[other]]
        is_named = bool(_PAGE_NAME.search(" ".join(words(name))))
        return any(api.published and (is_named or called & api.published.keys()) for api in apis)
