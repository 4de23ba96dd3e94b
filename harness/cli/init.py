"""`raftstorm init`: write a client template, an experiment file and a nightly configuration for a compose file.

Without a compose file, it sets up a copy of the bundled node (init_node.py)."""

from __future__ import annotations

import json
import os
import shlex
import shutil
from collections import Counter
from pathlib import Path
from typing import Final

import click
import msgspec

from raftstorm.checkers.promises import withdrawal_line
from raftstorm.harness.backends.compose import Project, read_project
from raftstorm.harness.backends.compose.cli import ALL_PROFILES, discover_overrides, resolve
from raftstorm.harness.backends.compose.images import dockerignore_advice
from raftstorm.harness.backends.compose.ports import find_ports
from raftstorm.harness.backends.compose.topology import infer_topology
from raftstorm.harness.cli import init_node
from raftstorm.harness.cli.five_nodes import with_five_nodes
from raftstorm.harness.cli.init_templates import render
from raftstorm.harness.cli.manual import examples_directory
from raftstorm.harness.cli.options import debug_option
from raftstorm.harness.cli.output import echo
from raftstorm.harness.cli.ready_clients import ready_client, subclass_of
from raftstorm.harness.cli.topology_table import format_topology
from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins import unknown
from raftstorm.harness.plugins.node.layout import DeclaredPorts
from raftstorm.harness.plugins.topology import Selector, Topology, TopologyNode
from raftstorm.harness.provenance.run_description import repository_root
from raftstorm.results.storage.untrusted_values import plain

NEXT_STEPS: Final = """
{verb} system.py, then run:
  raftstorm doctor raftstorm.toml
  raftstorm run raftstorm.toml"""
CI_STEPS: Final = """
To test every night on GitHub, copy the recipe. `raftstorm docs nightly` has its settings, and other CI systems:
  mkdir -p .github/workflows && cp {recipe} .github/workflows/nightly.yml"""
FAILOVER: Final = """
    # Writes must resume within this time while any one node of a replicated role is away. `doctor` suggests a value.
    failover_timeout_s = 60  # remove this line if the system does not fail over"""
FIVE_NODES: Final = """\
Wrote {path}, with five nodes. If your system is Raft, some scenarios need that many:
  raftstorm run raftstorm.toml --compose {quoted} --scenario all"""
FIVE_NODES_COMMENT: Final = """\
# {original} with two more nodes, written by `raftstorm init`.
# Check any setting that counts the nodes.
"""
COMPOSE_FILES: Final = ("compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml")
ADVICE: Final = "Correct any wrong guess in the `services` line of raftstorm.toml."
SERVICES_COMMENT: Final = '# These services or roles get faults. To choose where clients connect, write "NAME:PORT".'
CLUSTER_OPERATIONS: Final = (
    'operations = ("read", "write")  # also "cas", "status", "set_add" with "set_read", and others'
)
APPLICATION_OPERATIONS: Final = 'operations = ("set_add", "set_read")\n    read_modes = ("eventual",)'


@click.command()
@click.option(
    "--compose",
    multiple=True,
    help="The compose file that starts your system. Repeat it to merge others.",
)
@click.option(
    "--services",
    default="",
    help="The nodes, as [ROLE=]NAME[+NAME][:PORT] or -NAME, comma-separated.  [default: inferred]",
)
@click.option("--client", help="A service or a command that is the client, in any language.  [default: a Python class]")
@debug_option
def init(compose: tuple[str, ...], services: str, client: str | None) -> None:
    """Set up the tests of your own system, or of your own copy of the bundled Raft node.

    With --compose, this writes system.py, raftstorm.toml and night.toml. Without it, this copies the bundled node to
    node_image/, and writes a night.toml that tests the copy. Existing files are never overwritten.
    """
    if compose:
        _init_compose(compose, services, client)
    elif services or client:
        raise BadInput("--services and --client describe a compose file: name it with --compose.")
    else:
        _init_node()
    echo(CI_STEPS.format(recipe=shlex.quote(str(examples_directory() / "ci" / "github-actions.yml"))))


def _init_node() -> None:
    # Whoever has a compose file has probably forgotten the option, and would be left with the wrong night.toml.
    if compose_file := next(filter(os.path.exists, COMPOSE_FILES), None):
        raise BadInput(
            f"This directory has {compose_file}: add `--compose {compose_file}` to test it, or run init in another "
            "directory for a copy of the bundled node."
        )
    node = init_node.NODE_DIRECTORY
    root = repository_root(Path.cwd())
    if root is not None and not root.samefile("."):  # a night would test the installed node instead, and pass
        raise BadInput(
            f"Runs look for {node}/ at the top of a git repository: run init in {root}, or run `git init` here first."
        )
    if os.path.lexists(node) and os.path.lexists("night.toml"):
        raise BadInput(f"{node}/ and night.toml already exist: remove them to start again.")
    if os.path.lexists(node):
        echo(f"Kept the existing {node}/.")
    else:
        init_node.copy_node()
        echo(f"Wrote {node}/, a copy of the bundled Raft node. Its core is {node}/raft/raft.py.")
    _write_missing(init_node.project_files(), [])
    echo(init_node.NEXT_STEPS.format(gate_recipe=shlex.quote(str(examples_directory() / "ci" / "github-gate.yml"))))


def _init_compose(compose: tuple[str, ...], services: str, client: str | None) -> None:
    path = compose[0]
    overrides = _overrides(path, compose[1:])
    service_entries = services.replace(",", " ").split()
    client_service = client if client and _is_service(client, path, overrides) else None
    project = read_project(path, service_entries, client=client_service, overrides=overrides)
    topology = infer_topology(project, DeclaredPorts())

    # An application whose clients call a data store directly gets the template of a database instead.
    is_application = project.application is not None and not any(map(project.is_store, topology.client_nodes))
    if ready := None if client or is_application else ready_client(project, topology):
        topology = infer_topology(project, DeclaredPorts(ready.ports[:1], protocol=ready.ports))
    if not project.selected:  # the nodes were inferred, so write them down for the user to correct
        service_entries = [*_inferred_entries(project, topology, with_ports=is_application), *service_entries]
    ports = "()  # `services` in raftstorm.toml has the port" if is_application else _ports_line(project, topology)
    if ready:
        system, notes = subclass_of(ready, project, topology, _failover_lines(topology))
    else:
        is_service = client_service is not None
        system, notes = _system_file(topology, client, ports, is_service=is_service, is_application=is_application), []
    files = {"system.py": system, **_option_files(project, overrides, service_entries)}
    if all(Path(name).exists() for name in files):
        raise BadInput("system.py, raftstorm.toml and night.toml already exist: remove them to start again.")

    marked = Topology(_with_inferences_as_guesses(node, project) for node in topology)
    echo(format_topology(marked, project.others, ADVICE) + "\n")
    if overrides:
        echo(f"Merged {', '.join(overrides)} into {path}.")
    if client:
        echo(f"The client is the {'service' if client_service else 'local command'} {client!r}.")
    _write_missing(files, notes)
    for advice in dockerignore_advice(project):
        echo(advice)
    if not (ready or is_application or overrides):  # the system may be Raft
        _write_five_nodes(Path(path), project.nodes)
    echo(NEXT_STEPS.format(verb="Check" if notes else "Fill in"))


def _write_five_nodes(compose: Path, nodes: tuple[str, ...]) -> None:
    target = compose.with_name(f"{compose.stem}-five{compose.suffix}")
    text = with_five_nodes(compose.read_text(encoding="utf-8", errors="replace"), nodes)
    if text is None or os.path.lexists(target):
        return
    _create(str(target), FIVE_NODES_COMMENT.format(original=plain(compose.name, 200)) + text)
    echo(FIVE_NODES.format(path=target, quoted=shlex.quote(str(target))))


def _write_missing(files: dict[str, str], notes_on_system: list[str]) -> None:
    notes = [] if Path("system.py").exists() else notes_on_system
    for name, text in files.items():
        if Path(name).exists():
            echo(f"Kept the existing {name}.")
        else:
            _create(name, text)
            echo(f"Wrote {name}.")
    for note in notes:
        echo(note)


def _failover_lines(topology: Topology) -> str:
    sizes = Counter(node.role for node in topology)
    pairs = [role for role, size in sizes.items() if size == 2]
    exception = f"\n    {withdrawal_line('failover', pairs)}  # one of two nodes may need the other" if pairs else ""
    return FAILOVER + exception if max(sizes.values()) >= 3 else ""


def _system_file(topology: Topology, client: str | None, ports: str, *, is_service: bool, is_application: bool) -> str:
    """Returns the text of system.py: a program's settings, or a template."""
    failover = _failover_lines(topology)
    if not client:
        template = "application_client.py" if is_application else "client.py"
        return render(template, ports=ports, failover=failover)
    program = f"{'service' if is_service else 'command'} = {json.dumps(client, ensure_ascii=False)}"
    operations = APPLICATION_OPERATIONS if is_application else CLUSTER_OPERATIONS
    return render("program_client.py", program=program, ports=ports, operations=operations, failover=failover)


def _overrides(path: str, named: tuple[str, ...]) -> list[str]:
    """Returns the compose files to merge into the first, relative to it.

    Like Compose itself, this looks for files only if no other is named."""
    if not named:
        return discover_overrides(path)
    return [os.path.relpath(file, os.path.dirname(path) or ".") for file in named]


def _option_files(project: Project, overrides: list[str], service_entries: list[str]) -> dict[str, str]:
    """Returns the texts of raftstorm.toml and night.toml, by file name."""
    options = {"compose": project.path, "compose-override": overrides, "system": "system.py"}
    lines = [f"{key} = {json.dumps(value, ensure_ascii=False)}" for key, value in options.items() if value]
    services = f"services = {json.dumps(service_entries)}"
    lines += ["", SERVICES_COMMENT, services if project.selected else f"{services}  # a guess"]
    if project.others:
        lines.append("# Not listed, and so without faults:")
        lines += [f'#   "{name}": {plain(reason, 200)}' for name, reason in project.others.items()]
    return {
        "raftstorm.toml": render("raftstorm.toml", system="\n".join(lines)),
        "night.toml": render("night.toml", partition='"partition", ' if len(project.nodes) > 1 else ""),
    }


def _inferred_entries(project: Project, topology: Topology, *, with_ports: bool) -> list[str]:
    """Returns the `services` entries for a topology, beginning with those that clients call.

    A cluster's entries do not say where clients connect while that is in doubt, so that runs still try other ports."""
    has_tiers = topology.client_nodes != topology.names
    marks_clients = with_ports or (has_tiers and not _is_port_in_doubt(project, topology))
    by_role: dict[str, list[Selector]] = {}
    for node in sorted(topology, key=lambda node: not node.clients):
        port = next(iter(node.client_ports), None) if with_ports else None
        by_role.setdefault(node.role, []).append(Selector(node.name, clients=node.clients and marks_clients, port=port))
    entries: list[Selector] = []
    for role, members in by_role.items():
        # A role's name also covers replicas that are added later. It needs one port, and must select no other service.
        as_role = {member._replace(name=role) for member in members}
        is_whole_role = project.inferred_roles.get(role) == [member.name for member in members]
        entries += as_role if len(members) > 1 and len(as_role) == 1 and is_whole_role else members
    return [str(entry) for entry in entries]


def _with_inferences_as_guesses(node: TopologyNode, project: Project) -> TopologyNode:
    """Marks whatever the user has not stated, however strong the evidence in the file is."""
    stated = project.selected.get(node.name, Selector(node.name))
    has_replicas = list(project.roles.values()).count(node.role) > 1
    is_inferred = {
        "role": has_replicas and not stated.role,
        "port": node.clients and not stated.port,
        "faults": not project.selected,
    }
    return msgspec.structs.replace(node, guessed=[aspect for aspect in is_inferred if is_inferred[aspect]])


def _is_service(client: str, compose: str, overrides: list[str]) -> bool:
    """Returns True if `client` names a service, and False if it is a command. Raises BadInput if it is neither.

    A program that is given as a path need not exist, because the user may not have built it yet."""
    services = list(resolve(compose, ALL_PROFILES, overrides)[0]["services"])
    if client in services:
        return True
    try:
        program = shlex.split(client)[0]
    except (ValueError, IndexError) as error:
        raise BadInput(f"--client {client!r} is neither a service nor a valid command.") from error
    if "/" not in program and shutil.which(program) is None:
        raise unknown("command or service", program, services)
    return False


def _ports_line(project: Project, topology: Topology) -> str:
    """Returns the Python source that follows `client_ports = ` in system.py."""
    ports = tuple(dict.fromkeys(port for node in topology for port in node.client_ports))
    if not ports:
        return "()  # fill in, for example (8500,)"
    # A port that is only a guess is left out, because once it is written down, no other port is tried.
    if _is_port_in_doubt(project, topology):
        return f"()  # {ports} is tried first, and then the services' other ports"
    return str(ports)


def _is_port_in_doubt(project: Project, topology: Topology) -> bool:
    has_other_ports = any(len(find_ports(project, name).candidates) > 1 for name in topology.client_nodes)
    return (has_other_ports and not project.selected) or any(node.connection_guessed for node in topology)


def _create(name: str, text: str) -> None:
    try:
        with open(name, "x", encoding="utf-8", errors="replace") as file:
            file.write(text)
    except OSError as error:
        raise BadInput(f"{name} cannot be written: {error.strerror}.") from error
