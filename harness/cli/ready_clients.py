"""Recognises a protocol for which raftstorm has a client, so that `init` can write a subclass instead of a template."""

from __future__ import annotations

import re
import textwrap
from collections.abc import Callable, Iterable
from importlib.util import find_spec
from typing import Final, NamedTuple

from raftstorm.checkers.limits import Limit
from raftstorm.clients import redis_settings, sql_settings
from raftstorm.harness.backends.compose import Project
from raftstorm.harness.backends.compose.software import configuration, recognise
from raftstorm.harness.cli.init_templates import render
from raftstorm.harness.plugins.install_advice import install_command
from raftstorm.harness.plugins.topology import Topology


class ReadyClient(NamedTuple):
    module: str
    name: str
    library: str
    ports: tuple[int, ...]
    """The protocol's usual ports. compose/software.py knows which images have them."""
    body: str
    """The last lines of the subclass."""
    fails_over: str = ""
    """A regular expression that the services' settings match if a lost leader is replaced."""
    warnings: Callable[[Callable[[str], str | None], bool], Iterable[Limit]] = lambda setting, is_replicated: ()


READY_CLIENTS: Final = (
    ReadyClient(
        module="redis",
        name="Redis",
        library="redis",
        ports=redis_settings.PORTS,
        body="    # The password comes from the compose file, or from --param password=...\n"
        '    excluded_forms = []  # the forms to leave out, such as "*-script"\n',
        fails_over="sentinel|cluster",
        warnings=redis_settings.expected_losses,
    ),
    ReadyClient(
        module="postgres",
        name="Postgres",
        library="psycopg",
        ports=sql_settings.POSTGRES_PORTS,
        body=render("sql_client_body.py", release="PostgreSQL 18.6", forms='"tid-range"'),
        fails_over="patroni|spilo|stolon|repmgr|cockroach|yugabyte",
        warnings=sql_settings.postgres_limits,
    ),
    ReadyClient(
        module="mysql",
        name="MySQL",
        library="pymysql",
        ports=sql_settings.MYSQL_PORTS,
        body=render("sql_client_body.py", release="MySQL 9.6.0", forms='"unique-key"'),
        fails_over="galera|wsrep|xtradb|group.replication|tidb",
        warnings=sql_settings.mysql_limits,
    ),
)


def ready_client(project: Project, topology: Topology) -> ReadyClient | None:
    nodes = [node for node in topology if node.clients]
    ports = {port for node in nodes for port in (*node.client_ports[:1], recognise(project.services[node.name]).port)}
    return next((client for client in READY_CLIENTS if ports.intersection(client.ports)), None)


def subclass_of(client: ReadyClient, project: Project, topology: Topology, failover: str) -> tuple[str, list[str]]:
    """Returns the text of system.py, and what to tell the user about it."""
    servers = [name for name in topology.names if recognise(project.services[name]).port == client.ports[0]]
    servers = servers if any(node.proxy and node.clients for node in topology) else topology.client_nodes
    settings = _settings_text(project, servers)

    def setting(name: str) -> str | None:
        spellings = name.replace("_", "[_-]")
        values = re.findall(rf"""(?:^|[\s="']|--){spellings}[ =:]+["']?([\w-]+)""", settings)
        return values[-1] if values else None

    warnings = list(map(str, client.warnings(setting, len(servers) > 1)))
    if warnings:
        warnings.insert(0, "These limits follow from the compose file. `raftstorm doctor` asks the servers themselves.")
    comments = "".join(f"    # {line}\n" for warning in warnings for line in textwrap.wrap(warning, 110))
    failover = failover if re.search(client.fails_over, _settings_text(project, project.services)) else ""
    notes = [f"system.py uses the ready-made {client.name} client. That is a guess from the image or the port."]
    if find_spec(client.library) is None:
        notes.append(f"It needs a library: {install_command(client.library)}")
    system = render(
        "ready_client.py",
        module=client.module,
        name=client.name,
        failover=failover,
        warnings=comments,
        body=client.body,
    )
    return system, notes + warnings


def _settings_text(project: Project, names: Iterable[str]) -> str:
    services = (project.services[name] for name in names)
    return "\n".join(f"{service.image}\n{configuration(service)}" for service in services).lower()
