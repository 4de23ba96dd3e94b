"""`raftstorm bugs`: the deliberate bugs that nodes can be started with."""

from __future__ import annotations

import shlex
import textwrap
from collections.abc import Mapping, Sequence
from typing import Final

import click
import msgspec
from tabulate import tabulate

from raftstorm.checkers.formatting.plural import plural
from raftstorm.harness import plugins
from raftstorm.harness.cli.hunt import hunt
from raftstorm.harness.cli.options import debug_option, json_option
from raftstorm.harness.plugins.system import Bug, System

WIDTHS: Final = [None, 50, 56]
"""The maximum widths of the columns in the list of bugs."""
SHOW: Final = "show"
LABEL_WIDTH: Final = 14
"""The width of the first column when one bug is shown."""


class _Bugs(click.Group):
    """The `bugs` command group, which treats an argument that is not a subcommand as the name of a bug."""

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        known = self.get_command(ctx, args[0]) is not None or args[0].startswith("-")
        return super().resolve_command(ctx, args if known else [SHOW, *args])


@click.group(cls=_Bugs, invoke_without_command=True, subcommand_metavar="[NAME | COMMAND ...]")
@click.option("--group", help="Show only the bugs in this group.")
@click.option("--system", default="raft", show_default=True, help="Show the bugs of this system.")
@click.option(
    "--node-source", help="Show the bugs of the node sources in this directory instead of the bundled node's."
)
@json_option
@debug_option
@click.pass_context
def bugs(context: click.Context, group: str | None, system: str, node_source: str | None, as_json: bool) -> None:
    """List the deliberate bugs that nodes can be started with (`raftstorm run --bug NAME`), and what they violate.

    \b
    raftstorm bugs                      all bugs
    raftstorm bugs --group reads        one group
    raftstorm bugs wall-clock-lease     one bug, and how to find it
    raftstorm bugs hunt                 which bugs are found, by which checks, and how soon
    """
    context.obj = _catalogue(system, node_source)
    context.default_map = {"hunt": {"node_source": node_source}}
    if context.invoked_subcommand is None:
        _list(_of_group(context.obj, group), as_json)


@bugs.command(SHOW)
@click.argument("name")
@json_option
@debug_option
@click.pass_obj
def show(catalogue: Mapping[str, Bug], name: str, as_json: bool) -> None:
    """Show one bug: what it does, which invariant it violates, and how to find it."""
    if name not in catalogue:
        raise plugins.unknown("bug", name, sorted(catalogue))
    bug = catalogue[name]
    if as_json:
        click.echo(msgspec.json.encode(bug))
        return
    for title, text in _describe(bug):
        click.echo(
            textwrap.fill(text, 110, initial_indent=title.ljust(LABEL_WIDTH), subsequent_indent=" " * LABEL_WIDTH)
        )


bugs.add_command(hunt)


def _catalogue(system: str, node_source: str | None) -> Mapping[str, Bug]:
    options = {"source": node_source}
    under_test: System = plugins.load("system", system)
    under_test.check(options)
    return under_test.bugs(options)


def _of_group(catalogue: Mapping[str, Bug], group: str | None) -> Sequence[Bug]:
    groups = dict.fromkeys(bug.group for bug in catalogue.values())
    if group is not None and group not in groups:
        raise plugins.unknown("group", group, list(groups))
    return [bug for bug in catalogue.values() if group in (None, bug.group)]


def _list(listed: Sequence[Bug], as_json: bool) -> None:
    if as_json:
        click.echo(msgspec.json.encode(listed))
        return
    groups = dict.fromkeys(bug.group for bug in listed)
    for group in groups:
        rows = [[bug.name, bug.description, bug.breaks] for bug in listed if bug.group == group]
        headers = [group.upper() or "BUGS", "what the node does", "what it violates"]
        click.echo(tabulate(rows, headers=headers, maxcolwidths=WIDTHS) + "\n")
    click.echo(f"{plural(len(listed), 'bug')}. `raftstorm bugs NAME` shows how to find one.")


def _describe(bug: Bug) -> list[tuple[str, str]]:
    rows = [
        ("name", bug.name),
        ("group", bug.group),
        ("what it does", bug.description),
        ("breaks", bug.breaks),
        ("reported in", bug.report or ""),
        ("checks", ", ".join(bug.checks)),
        ("found by", _command(bug)),
        ("containers", f"cannot show it: {bug.simulator_only}" if bug.simulator_only is not None else ""),
    ]
    return [(title, text) for title, text in rows if text]


def _command(bug: Bug) -> str:
    options = [part for name, value in bug.found_by.items() for part in (f"--{name}", value)]
    where = ["--cluster", "sim"] if bug.simulator_only is not None else []
    return shlex.join(["raftstorm", "run", *where, "--bug", bug.name, *options])
