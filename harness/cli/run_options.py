"""Builds flags and their help from the options that `Experiment` declares."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from copy import copy
from pathlib import Path
from typing import Any, Final

import click

from raftstorm.harness.cli.options import HELP_ALL, Command, Duration, split_names
from raftstorm.harness.cli.output import echo
from raftstorm.harness.options.experiment import OPTIONS
from raftstorm.harness.options.option import DURATION, Heading, Option

SEARCH_OPTIONS: Final = {
    *("workload", "nemesis", "nemesis-interval", "schedule-shape", "swarm", "read-mode", "nodes", "concurrency"),
    *("rate", "keys", "ops-per-key", "time-limit", "call-timeout", "bug", "node-settings", "node-source"),
    "node-command",
}
"""The options that searches in the simulator accept."""
_OUTPUT_FLAGS: Final = {"--verbose", "--json", "--debug", "--help", HELP_ALL}


class RunCommand(click.Command):
    """A command with many options. --help shows the `usual` ones, and --help-all lists all under headings.

    Without usual options, --help lists all."""

    def __init__(self, *args: Any, usual: Sequence[str] = (), **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._usual = [f"--{name}" for name in usual]
        settings: dict[str, Any] = {"is_flag": True, "is_eager": True, "expose_value": False}
        if usual:
            self.params.append(
                click.Option([HELP_ALL], help="Show all options.", callback=_show_complete_help, **settings)
            )

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        options = (parameter for parameter in self.get_params(ctx) if isinstance(parameter, click.Option))
        records = {option: record for option in options if (record := option.get_help_record(ctx))}
        if self._usual and not ctx.meta.get(HELP_ALL):
            by_flag = {option.opts[0]: record for option, record in records.items()}
            with formatter.section("Options"):
                formatter.write_dl([by_flag[flag] for flag in self._usual])
            formatter.write_paragraph()
            formatter.write_text(f"`{ctx.command_path} {HELP_ALL}` lists all options.")
            return
        sections: dict[Heading, list[tuple[str, str]]] = {heading: [] for heading in Heading}
        for option, record in records.items():
            default_heading = Heading.OUTPUT if _OUTPUT_FLAGS & set(option.opts) else Heading.COMMON
            sections[getattr(option, "heading", default_heading)].append(record)
        for heading, listed in sections.items():
            if listed:
                with formatter.section(heading.value):
                    formatter.write_dl(listed)


def _show_complete_help(context: click.Context, parameter: click.Parameter, is_given: bool) -> None:
    if is_given and not context.resilient_parsing:
        context.meta[HELP_ALL] = True
        click.echo(context.get_help())
        context.exit()


class _Flag(click.Option):
    """The flag of a run option. Its first name is the documented one, and only that is shown."""

    def __init__(self, *args: Any, heading: Heading | None, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.heading = heading

    def get_help_record(self, ctx: click.Context) -> tuple[str, str] | None:
        documented = copy(self)
        documented.opts = self.opts[:1]
        return click.Option.get_help_record(documented, ctx)

    def get_error_hint(self, ctx: click.Context | None) -> str:
        return repr(self.opts[0])


def run_options(
    keys: Collection[str] = OPTIONS, defaults: Mapping[str, Any] = {}, *, hidden: bool = False
) -> Callable[[Command], Command]:
    """Adds the flags of these options. `defaults` replace the options' own defaults, in the help only.

    A flag that is not given is None, so that it does not override an experiment file."""

    def decorate(command: Command) -> Command:
        for option in reversed([option for option in OPTIONS.values() if option.name in keys]):
            default = defaults.get(option.name, option.shown_default or option.default)
            command = _flag(option, default, hidden or option.heading is None)(command)
        return command

    return decorate


def given_options(flags: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the flags that the user gave, by key."""
    return {name.replace("_", "-"): value for name, value in flags.items() if value is not None}


def _flag(option: Option, default: Any, hidden: bool) -> Callable[[Command], Command]:
    flag, shown = f"--{option.name}", _default_text(option, default)
    text = f"{option.help}  [default: {shown}]" if shown else option.help
    settings: dict[str, Any] = {"help": text, "metavar": option.metavar, "hidden": hidden, "default": None}
    if option.type is bool:
        flag += f"/--no-{option.name}" if option.default is None else ""
        settings["is_flag"] = True
    elif option.metavar == DURATION:
        settings["type"] = Duration()
    elif option.verbatim:
        settings |= {"multiple": True, "callback": lambda context, parameter, given: list(given) or None}
    elif option.repeatable:
        settings |= {"multiple": True, "callback": split_names}
    elif option.type is not tuple:
        settings["type"] = option.type
    return click.option(flag, option.attribute, cls=_Flag, heading=option.heading, **settings)


def _default_text(option: Option, default: Any) -> str:
    if default is None or isinstance(default, bool):
        return ""
    if isinstance(default, str):
        return default
    if isinstance(default, list | tuple):
        return ",".join(default)
    return f"{default:g}{'s' if option.metavar == DURATION else ''}"


def choose_node(options: Mapping[str, Any], experiment_file: str | None) -> dict[str, Any]:
    """Like `own_node`, for the checkout that has the experiment's file or else the working directory. It says so."""
    from raftstorm.harness.run.planning import own_node  # --help starts faster without it

    node = own_node(options, Path(experiment_file or "").parent)
    if node:
        echo(f"testing this checkout's own node, in {node['node-source']}", err=True)
    return node
