"""`raftstorm image build`, `raftstorm clean`, `raftstorm doctor`: set up, clean up and check a machine."""

from __future__ import annotations

import shlex
from typing import Any

import click
import msgspec
from tabulate import tabulate

from raftstorm.harness import plugins
from raftstorm.harness.backends.docker.image import build
from raftstorm.harness.backends.scratch import remove_abandoned_scratch
from raftstorm.harness.backends.selection import installed_backends
from raftstorm.harness.cli.doctor import can_run, examine
from raftstorm.harness.cli.options import debug_option, json_option
from raftstorm.harness.cli.output import echo, echo_json
from raftstorm.harness.cli.run_options import given_options, run_options
from raftstorm.harness.errors import BadInput, CannotRun

EXIT_UNAVAILABLE = 3


@click.group()
def image() -> None:
    """The node's container image."""


@image.command("build")
@click.option("--base", help="The Debian image to build on.  [default: debian:bookworm-slim, or a bootstrapped one]")
@click.option("--system", default="raft", show_default=True, help="Include the packages that this system needs.")
@debug_option
def build_image(base: str | None, system: str) -> None:
    """Build the node image. Without a registry, it is built on a Debian bootstrapped from packages."""
    packages = plugins.load("system", system).packages
    click.echo(build(lambda line: click.echo(line, err=True), base=base, packages=packages))


@click.command()
@click.option("--force", is_flag=True, help="Also remove clusters that are in use, or that other users have kept.")
@click.option("--images", is_flag=True, help="Also remove the node images that this installation does not use.")
@click.option("--inventory", help="Clean the hosts of this inventory instead of this machine.")
@debug_option
def clean(force: bool, images: bool, inventory: str | None) -> None:
    """Remove the containers, networks, volumes and local processes that killed runs and your --keep left behind.

    With --inventory, remove what they left on those hosts, and nothing on this machine.
    """
    # With --inventory, only the backends that take an inventory are cleaned, and without it, only the others.
    has_inventory = inventory is not None
    backends = [backend for backend in installed_backends() if ("inventory" in backend.accepts) == has_inventory]
    if not has_inventory:
        remove_abandoned_scratch()
    lines, errors = [], []
    for backend in backends:
        cleaned = backend.clean(force=force, images=images, inventory=inventory)
        for warning in cleaned.warnings:
            click.echo(warning, err=True)
        lines += [f"removed {what}" for what in sorted(cleaned.removed)]
        lines += [f"in use, left alone (--force removes it too): {what}" for what in sorted(cleaned.in_use)]
        lines += [f"kept, left alone (--force removes it too): {what}" for what in sorted(cleaned.kept_by_others)]
        errors += sorted(cleaned.errors)
    if lines or not errors:
        click.echo("\n".join(lines) or "nothing was left behind")
    if errors:
        raise CannotRun(" ".join(errors))


@click.command()
@click.argument("experiment", metavar="[EXPERIMENT.toml]", required=False)
@click.option("--system", help="Check this system instead of the machine: a name, FILE.py or module:NAME.")
@click.option(
    "--node-command",
    help="Check that the Raft library adapter started by this command follows the node protocol and is deterministic.",
)
@click.option("--cluster", help="The backend: docker, local or ssh.  [default: auto]")
@run_options(
    ("compose", "compose-override", "block-outbound", "services", "inventory", "nodes", "nemesis", "param"),
    {"nemesis": "all"},
)
@json_option
@debug_option
def doctor(experiment: str | None, as_json: bool, **flags: Any) -> None:
    """Check that this machine can run tests, or that a system under test works.

    With --system or an experiment file, start the cluster, try each operation and each fault once, and report what
    works and what to fix.
    """
    options = given_options(flags)
    if (node_command := options.pop("node-command", None)) is not None:
        if experiment or options:
            raise BadInput(
                "doctor --node-command cannot be combined with an experiment file or with options for real clusters."
            )
        raise click.exceptions.Exit(0 if _check_adapter(node_command, as_json=as_json) else EXIT_UNAVAILABLE)
    if experiment or options:
        from raftstorm.harness.cli.system_doctor import check_system
        from raftstorm.harness.options.loading import load_file, override

        passed = check_system(override(load_file(experiment) if experiment else {}, options), as_json=as_json)
        raise click.exceptions.Exit(0 if passed else EXIT_UNAVAILABLE)
    rows = examine()
    if as_json:
        click.echo(msgspec.json.encode(rows))
    else:
        table = [["ok" if row.ok else "MISSING", row.item, row.found, "" if row.ok else row.hint] for row in rows]
        click.echo(tabulate(table, headers=["", "what", "found", "what to do"], maxcolwidths=[None, None, 50, 60]))
    raise click.exceptions.Exit(0 if can_run(rows) else EXIT_UNAVAILABLE)


def _check_adapter(command: str, *, as_json: bool) -> bool:
    """Prints the conformance checks of a Raft library's adapter, and returns True if all of them pass."""
    from raftstorm.harness.simulation.external.conformance import check_adapter  # slow to import

    checks = []
    for check in check_adapter(command):
        checks.append(check)
        echo(f"{'ok' if check.ok else 'FAILED':7} {check.name:21} {check.detail}", err=as_json)
    passed = all(check.ok for check in checks)
    if as_json:
        echo_json({"ok": passed, "checks": [check._asdict() for check in checks]})
    elif passed:
        echo(f"\nNext: raftstorm explore --node-command {shlex.quote(command)}")
    return passed
