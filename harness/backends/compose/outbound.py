"""Keeps services from reaching anything outside the run, and reports what they tried to reach.

An internal Docker network would block them too, but it publishes no ports and drops packets silently. So firewall
rules reject such connections instead. They are set in each service's *holder*, the container that owns its network
namespace, and are thus in force before the service starts.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from pathlib import Path
from string import Template
from typing import Any, Final

from raftstorm.harness.backends.compose.container import ServiceContainer
from raftstorm.harness.backends.compose.project import Project
from raftstorm.harness.backends.compose.service_definition import Service
from raftstorm.harness.backends.compose.software import settings
from raftstorm.harness.errors import CannotRun, warning
from raftstorm.harness.on_nodes import failing_resolver
from raftstorm.harness.on_nodes.archive import script
from raftstorm.harness.plugins.node.layout import IMAGE
from raftstorm.results.storage.masking import mask

_TIMEOUT_S: Final = 60.0
_MAX_LISTED: Final = 10
NAME_SERVER: Final = "192.0.2.53"
"""An address that is reserved for examples (RFC 5737). The rules send its queries to failing_resolver.py."""
_LOG: Final = f"{IMAGE.logs}/outbound"
_SCRIPTS: Final = (
    # Rejects new connections to anything outside the subnet, and to the gateway, which is the engine's host.
    # Responses may pass the gateway, because published ports are reached through it.
    # Docker's resolver has a loopback address. Podman's is on the gateway, where only its port is opened.
    # Over IPv6, only the neighbours on the link are reachable, without the gateway.
    "reject.sh",
    # Sends the lookups that would leave the run to failing_resolver.py, which is the script's first argument.
    # Without NAT in the kernel, they are rejected like anything else.
    # The program comes through a pipe, because in the arguments it would match a user's `pkill -f server`.
    "fail_lookups.sh",
    # Writes each rejected destination to _LOG once, if the kernel has NFLOG. It logs DNS lookups too: the engine's
    # resolver forwards from this namespace, so an outside name never becomes an address.
    # From each line of tcpdump, awk takes the name in a DNS query, which "? " marks, or else the destination address.
    "log_rejected.sh",
)
"""The files in outbound_scripts/ that set the rules. They run in one shell, and share its variables."""
_DESTINATION: Final = re.compile(r"((?:\d+\.){3}\d+)(?:\.(\d+))?:")
_HOST: Final = r"((?:[a-z0-9_-]+\.)+[a-z]{2,}|(?:\d{1,3}\.){3}\d{1,3})"
_URL: Final = re.compile(rf"://(?:[^\s/]*@|[^\s/:]*:\S*@)?{_HOST}(?=(?::\d+)?(?:[/?#,;\s]|$))")
_ADDRESS: Final = re.compile(rf"(?:^|,)\s*{_HOST}(?::\d+)?(?=,|$)")
_ADDRESS_SETTING: Final = re.compile(r"(host(name)?|addr(ess)?|server|endpoint|broker|url|uri|domain|relay)(e?s)?$")
_LOCAL: Final = re.compile(r"127\..*|0\.0\.0\.0|.*\.(localhost|arpa|dns\.podman)")


def services_to_block(project: Project, *, block_all: bool) -> list[str]:
    """Returns the services that need rules. Those also apply to the services that share their network namespace."""
    namespace_owners = [service for service in _networked_services(project) if not service.network_of]
    return [service.name for service in namespace_owners if block_all or service.internal]


def with_own_name_server(network_options: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the options of a blocked container, so that no lookup of an outside name passes its rules.

    Docker asks the host's name servers from the host's namespace: all of them in recent versions, and those on loopback
    in any. Only those that a container names does it ask from that container's (moby's `TransformForIntNS`)."""
    return {"dns": [NAME_SERVER], **network_options}


def notices(project: Project, blocked_names: Collection[str]) -> Iterator[str]:
    """Yields messages about the outside hosts that the compose file mentions."""
    blocked = [service for name in blocked_names for service in project.network_group(name)]
    unblocked = [service for service in _networked_services(project) if service not in blocked]
    if hosts := outside_hosts(unblocked, project.host_names):
        yield warning(f"services can reach {format_hosts(hosts)}, because block-outbound is false")
    if hosts := outside_hosts(blocked, project.host_names):
        yield f"outside hosts that are blocked: {format_hosts(hosts)}"


def _networked_services(project: Project) -> list[Service]:
    return [service for name, service in project.services.items() if name != project.client and not service.offline]


def describe_blocked(project: Project, destinations: Mapping[str, list[str]]) -> str:
    """Returns sentences about the `destinations` that each service has tried, and about how to allow them."""
    attempts = [f"{name} was blocked from reaching {format_hosts(hosts)}." for name, hosts in destinations.items()]
    if not attempts:
        return ""
    if all(project.services[name].internal for name in destinations):
        advice = "To allow that, use a network that is not `internal`, and set block-outbound = false"
    else:
        advice = "To allow that, set block-outbound = false"
    return " ".join([*attempts, f"{advice} (--no-block-outbound)."])


async def block(holder: ServiceContainer) -> None:
    """Rejects the connections that leave the run's network from a holder. Raises CannotRun."""
    command = ["sh", "-c", _blocking_script(), "sh", script(failing_resolver)]
    result = await holder.execute(command, timeout_s=_TIMEOUT_S)
    if result.exit_code != 0:
        reason = " ".join(result.stderr.split()).rstrip(".")
        raise CannotRun(
            f"The outbound connections of service {holder.service.name} cannot be blocked: {reason}. "
            "To run without that, set block-outbound = false (--no-block-outbound)."
        )


def _blocking_script() -> str:
    directory = Path(__file__).with_name("outbound_scripts")
    text = "".join((directory / name).read_text("utf-8") for name in _SCRIPTS)
    # Unlike `substitute`, this leaves the shell's own variables alone.
    return Template(text).safe_substitute(RESOLVER_ADDRESS=failing_resolver.ADDRESS, LOG=_LOG, LOG_DIRECTORY=IMAGE.logs)


async def blocked_destinations(holder: ServiceContainer, inside: Collection[str]) -> list[str]:
    """Returns the outside names that a service has looked up, and the addresses it has tried. Raises CannotRun."""
    lines = (await holder.execute(["head", "-n", "1000", _LOG], timeout_s=_TIMEOUT_S)).stdout.lower().split()
    lookups = [line for line in lines if line.endswith(".")]  # "example.com.", whereas an address is "1.2.3.4.80:"
    names = []
    for lookup in lookups:
        # The resolver also tries each name with its search domains appended.
        has_search_domain = any(lookup != other and lookup.startswith(other) for other in lookups)
        name = lookup.removesuffix(".")
        if not has_search_domain and re.fullmatch(_HOST, name) and _is_outside(name, inside):
            names.append(name)
    destinations = [match.groups() for match in map(_DESTINATION.fullmatch, lines) if match]
    return names + [f"{host}:{port}" if port else host for host, port in destinations if port != "53"]


def outside_hosts(services: Iterable[Service], inside: Collection[str]) -> list[str]:
    """Returns the hosts in the services' variables and options that are not part of the stack."""
    hosts: set[str] = set()
    for service in services:
        for name, value in settings(service):
            hosts.update(_URL.findall(value))
            if _ADDRESS_SETTING.search(name):
                hosts.update(_ADDRESS.findall(value))
    return sorted(host for host in hosts if _is_outside(host, inside))


def _is_outside(host: str, inside: Collection[str]) -> bool:
    return host not in inside and not _LOCAL.fullmatch(host)


def format_hosts(hosts: list[str]) -> str:
    more = f" and {len(hosts) - _MAX_LISTED} more" if len(hosts) > _MAX_LISTED else ""
    return mask(", ".join(hosts[:_MAX_LISTED]), foreign=True) + more
