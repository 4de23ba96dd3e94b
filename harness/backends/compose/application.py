"""Infers the parts of an application from the structure of its compose file.

Names are arbitrary, so what counts is who publishes a port, and who *needs* whom: depends on it or names it in a
setting. Take a file in which `api` publishes a port, and `api`, `worker`, `migrate` and `adminer` all need `postgres`.

1. Sort the services into kinds.
       store    a well-known database or broker, or a proxy for one        postgres
       job      it runs once and exits, and may have a store's image       migrate
       tool     a well-known dashboard or monitor                          adminer
       program  anything else: the user's own services, and web servers    api, worker
2. Group replicas into roles. Here, each service is alone in its role.
3. Decide whether this is an application, in which clients call a program. Otherwise it is a cluster, in which they
   call replicated servers, and the remaining steps do not apply.
4. Find the *outsiders*, which get no faults: `migrate` and `adminer`.
5. Find the program that clients call: `api`.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from typing import Final

from raftstorm.harness.backends.compose.roles import (
    UNREFERENCED,
    are_alike,
    awaited_jobs,
    find_jobs,
    group_services,
    has_job_name,
    has_same_name,
    needs,
)
from raftstorm.harness.backends.compose.service_definition import Service
from raftstorm.harness.backends.compose.software import (
    Software,
    Tier,
    arguments,
    exposed_ports,
    image_words,
    is_tool_image,
    recognise,
    repository,
    settings,
    vendor,
    words,
)
from raftstorm.harness.backends.compose.software import program as command

_JOB_PROGRAM: Final = re.compile(r"\b(migrat\w+|seed\w*|alembic|flyway|liquibase|mc|tests?|pytest)\b")
_FRONTEND_NAME: Final = re.compile(r"\b(front\w*|\w*ui|client)\b")


class Stack:
    """The services of a compose file, sorted into kinds."""

    def __init__(self, services: Mapping[str, Service]) -> None:
        self._services = services
        self._needs = {name: needs(service, services) & services.keys() for name, service in services.items()}
        self.stores = {name for name in services if self._is_store(name)}
        self._jobs = {name: "a job (guess)" for name in services if self._looks_like_job(name)}
        self._jobs |= dict.fromkeys(awaited_jobs(services), "a job")  # another service waits for their completion
        self._tools = self._find_tools()
        self._programs = [name for name in services if name not in (*self.stores, *self._jobs, *self._tools)]

    # Facts about one service, which all steps use.

    def _has_port(self, name: str) -> bool:
        return bool(self._services[name].ports or exposed_ports(self._services[name]))

    def _keeps_running(self, name: str) -> bool:
        return self._has_port(name) or self._services[name].restart_policy.on_success

    def _is_proxy(self, name: str) -> bool:
        return recognise(self._services[name]).tier == Tier.PROXY

    def _shares_image(self, name: str, others: Collection[str]) -> bool:
        images = {repository(self._services[other]) for other in others if other != name}
        return repository(self._services[name]) in images

    def _uses_store(self, name: str) -> bool:
        return bool(self._needs[name] & self.stores)

    def _programs_needing(self, name: str) -> list[str]:
        return [other for other in self._programs if name in self._needs[other]]

    def _is_connected(self, name: str) -> bool:
        return bool(self._needs[name] or self._programs_needing(name))

    def _may_be_called(self, name: str) -> bool:
        return self._has_port(name) or bool(self._programs_needing(name))

    def _is_own_code(self, name: str) -> bool:
        """Returns True if the file builds a service, or another program has its vendor or its image."""
        service = self._services[name]
        vendors = {vendor(self._services[other]) for other in self._programs if other != name} - {""}
        return bool(service.build) or vendor(service) in vendors or self._shares_image(name, self._programs)

    # Step 1: kinds.

    def _is_store(self, name: str) -> bool:
        service, software = self._services[name], recognise(self._services[name])
        needed = [self._services[other] for other in self._needs[name]]
        if not software.name or is_tool_image(service):
            return False
        if software.tier == Tier.PROXY:  # only a database proxy, such as pgbouncer, has a known port; nginx has none
            return bool(software.port) and any(recognise(other).tier == Tier.STORE for other in needed)
        # A service such as "kafka-consumer" is only named after a server that it needs. It is no store, because it has
        # neither that server's port nor that server's image.
        server_images = [repository(other) for other in needed if recognise(other) == software]
        if not server_images:
            return True
        return software.port in service.ports or repository(service) in server_images

    def _looks_like_job(self, name: str) -> bool:
        service = self._services[name]
        if service.ports or service.restart_policy.on_success:
            return False
        name_and_command = " ".join([name, *image_words(service), *command(service)])
        if has_job_name(name) or _JOB_PROGRAM.search(" ".join(words(name_and_command))):
            return True
        # A store's image may also run its command-line client against that store.
        runs_store_client = name in self.stores and command(service) and self._shares_image(name, self._needs[name])
        is_needed = any(name in needed for needed in self._needs.values())
        return bool(runs_store_client) and not is_needed

    def _find_tools(self) -> dict[str, str]:
        """Returns the tools, each with its description. The vendor of the image acme/api is "acme"."""
        with_tool_image = {name for name, service in self._services.items() if is_tool_image(service)}
        others = self._services.keys() - with_tool_image - self.stores
        application_vendors = {vendor(self._services[name]) for name in others} - {""}  # official images have none
        descriptions = {}
        for name in with_tool_image:
            service = self._services[name]
            is_celery_dashboard = "flower" in arguments(service)  # it runs from the application's own image
            # With a store, acme/admin-ui beside acme/api is part of the application.
            if vendor(service) not in application_vendors or is_celery_dashboard or not self._uses_store(name):
                descriptions[name] = "a tool (guess)"
        return descriptions

    # Step 2: roles.

    def roles(self) -> dict[str, list[str]]:
        return group_services(self._services, self._are_alike)

    def _are_alike(self, one: Service, other: Service) -> bool:
        """Returns True for replicas of one role. The same image is not enough, since it may run several services."""
        has_replica_name = has_same_name(one.name, other.name)  # as db-1 and db-2 have, or db-primary and db-replica
        if one.name not in self.stores or other.name not in self.stores:
            return has_replica_name and repository(one) == repository(other) and command(one) == command(other)
        if not are_alike(one, other):  # two stores must pass the test for a cluster's replicas, and also be related
            return False
        are_linked = one.name in self._needs[other.name] or other.name in self._needs[one.name]
        return has_replica_name or are_linked or self._are_listed_together(one, other)

    def _are_listed_together(self, one: Service, other: Service) -> bool:
        """Returns True if one setting, such as a connection string, names both."""
        values = [value for service in self._services.values() for _, value in settings(service)]
        words_by_value = [set(re.findall(r"[\w.-]+", value)) for value in values]
        return any(tokens & one.host_names and tokens & other.host_names for tokens in words_by_value)

    # Step 3: application or cluster.

    def is_application(self) -> bool:
        """Returns True for an application's file, and False for a cluster's, even one with a viewer or a client."""
        # Proxies, and services that share another's network, occur in both kinds of file.
        programs = [name for name in self._programs if not self._is_proxy(name) and not self._services[name].network_of]
        store_software = {recognise(self._services[name]) for name in self.stores if name not in self._jobs}
        databases = {software.name for software in store_software if software.tier == Tier.STORE}  # not etcd or a proxy
        if not self._are_central(programs):
            return False

        # Beside a cluster of stores, an application needs several databases, and several roles that use stores.
        if self._has_store_cluster(store_software):
            one_per_role = [members[0] for members in self.roles().values()]
            store_users = [name for name in one_per_role if name in programs and self._uses_store(name)]
            return len(store_users) > 1 and len(databases) > 1

        # Replicated programs are a cluster of unknown software if they have no database, or refer to each other.
        roles_if_cluster = group_services(self._services).values()
        if replicated := [members for members in roles_if_cluster if len(members) > 1 and members[0] in programs]:
            return bool(databases) and not any(map(self._list_each_other, replicated))

        # Nothing is replicated. An application has a store, or else builds a program and runs no image twice.
        if store_software:
            return True
        is_built = any(self._services[name].build for name in programs)
        return is_built and not any(self._shares_image(name, programs) for name in programs)

    def _are_central(self, programs: Sequence[str]) -> bool:
        """Returns True if the programs seem to be the point of the file, and not an extra beside its stores."""
        if any(self._is_connected(name) or self._services[name].build for name in programs):
            return True
        publishes_program = any(self._services[name].is_published for name in programs)
        publishes_store = any(self._services[name].is_published for name in self.stores)
        return publishes_program and not publishes_store

    def _has_store_cluster(self, store_software: Collection[Software]) -> bool:
        """Returns True if a store is replicated, or is one that exists only in a cluster, like TiKV or mongos."""
        if any(software.tier in (Tier.INTERNAL, Tier.FRONT) for software in store_software):
            return True
        servers = self.stores - find_jobs(self._services)
        return any(len(members) > 1 and members[0] in servers for members in self.roles().values())

    def _list_each_other(self, names: Sequence[str]) -> bool:
        """Returns True if replicas refer to each other, as the members of a cluster do."""
        pairs = [(name, other) for name in names for other in self._needs[name] if other in names]
        return any(has_same_name(name, other) or name in self._needs[other] for name, other in pairs)

    # Step 4: the services that get no faults.

    def outsiders(self, unsupported: Collection[str]) -> dict[str, str]:
        """Returns the services that get no faults, each with the reason. The `unsupported` ones cannot run."""
        unneeded = [name for name in self._programs if self._is_unneeded(name, can_run=name not in unsupported)]
        return self._jobs | self._tools | dict.fromkeys(unneeded, UNREFERENCED)

    def _is_unneeded(self, name: str, *, can_run: bool) -> bool:
        is_unrelated = not self._is_connected(name) and not self._is_own_code(name)
        if can_run:
            return is_unrelated and not self._keeps_running(name)
        # Less evidence is enough here, because the whole file is refused if a needed program cannot run.
        return is_unrelated or self._is_proxy(name) or not self._may_be_called(name)

    def surely_belongs(self, name: str) -> bool:
        """Returns False if a service that was not taken for an outsider could still be a job or an unknown tool."""
        if name in self.stores:  # with another command, a store's image may run a client, or only hold a volume
            runs_default_command = not command(self._services[name])
            return runs_default_command or self._may_be_called(name)
        is_called_by_own_code = any(map(self._is_own_code, self._programs_needing(name)))
        if is_called_by_own_code:
            return self._is_own_code(name) or bool(self._needs[name])
        return self._is_own_code(name) and self._keeps_running(name) and self._uses_store(name)

    # Step 5: the service that clients call.

    def client_service(self, among: Collection[str]) -> tuple[str, bool] | None:
        """Returns the program that clients call, and whether that is certain, or None if `among` has no program."""
        programs = [name for name in self._programs if name in among]
        if not programs:
            return None
        best = max(programs, key=self._rank)
        plausible = [name for name in programs if self._may_be_entry_point(name) and self._services[name].is_published]
        is_certain = plausible == [best] and (self._is_own_code(best) or self._is_proxy(best))
        return best, is_certain

    def _rank(self, name: str) -> tuple[int, ...]:
        """Returns the reasons to think that clients call a program, strongest first, as a sort key."""
        service = self._services[name]
        services_behind = len(self._services_behind(name))
        publishes_api = service.is_published and not self._is_web_frontend(name)
        may_listen = self._has_port(name) or not arguments(service)  # an image's default command tends to serve
        # A gateway often finds its services in a registry, so that `services_behind` is too low.
        is_gateway = "gateway" in words(name) and self._is_outermost(name) and services_behind > 0
        return (
            self._may_be_entry_point(name),
            publishes_api,
            self._has_port(name),
            may_listen,
            is_gateway,
            self._is_outermost(name),
            services_behind,
        )

    def _may_be_entry_point(self, name: str) -> bool:
        """Returns False for a service that others call but that calls nothing, such as a stub or a mail server."""
        return self._is_outermost(name) or bool(self._services_behind(name))

    def _is_outermost(self, name: str) -> bool:
        """Returns True if no program calls this one, except for web frontends."""
        # A worker has no port. It often waits for the web service only because that service migrates the database.
        callers = [caller for caller in self._programs_needing(name) if self._has_port(caller)]
        return all(map(self._is_web_frontend, callers))

    def _is_web_frontend(self, name: str) -> bool:
        """Returns True for a service that only serves web pages, which make the browser call another service's API."""
        if self._uses_store(name) or self._is_proxy(name):
            return False
        apis = [self._services[other] for other in self._programs if other != name and self._needs[other]]
        api_ports = {port for api in apis for port in api.published}
        if _FRONTEND_NAME.search(" ".join(words(name))):  # a name such as "frontend" is enough if there is an API
            return bool(api_ports)
        # Otherwise its settings must name an API's published port on localhost, which is how a browser reaches it.
        text = " ".join(value for _, value in settings(self._services[name]))
        return any(int(port) in api_ports for port in re.findall(r"(?:localhost|127\.0\.0\.1):(\d+)", text))

    def _services_behind(self, name: str) -> list[str]:
        """Returns all that a service needs directly or indirectly, except for tools."""
        reached = [name]
        for each in reached:  # the list grows during the loop
            reached += self._needs[each].difference(reached, self._tools)
        return reached[1:]
