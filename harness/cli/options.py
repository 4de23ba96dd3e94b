"""Options that several commands share."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import click

from raftstorm.checkers.verdict import Verdict
from raftstorm.results.store import DEFAULT_ROOT

EXIT_CODES: Final = {Verdict.VALID: 0, Verdict.INVALID: 1, Verdict.UNKNOWN: 2}


Command = Callable[..., Any]


def debug_option(command: Command) -> Command:
    return click.option("--debug", is_flag=True, help="Show tracebacks.")(command)


def json_option(command: Command) -> Command:
    return click.option("--json", "as_json", is_flag=True, help="Print one JSON object as the last line of stdout.")(
        command
    )


def verbose_option(command: Command) -> Command:
    return click.option("--verbose", is_flag=True, help="Print tables of checkers, faults and latencies.")(command)


def results_option(command: Command) -> Command:
    return click.option(
        "--results",
        type=click.Path(path_type=Path),
        default=DEFAULT_ROOT,
        show_default=True,
        help="The directory in which runs are stored.",
    )(command)


def checker_option(command: Command) -> Command:
    return click.option(
        "--checker",
        multiple=True,
        callback=_names,
        help="An additional checker to run. Can be repeated or comma-separated.",
    )(command)


def _names(context: click.Context, parameter: click.Parameter, given: tuple[str, ...]) -> list[str] | None:
    """Splits comma-separated names. Returns None if the option was not given."""
    return [name.strip() for part in given for name in part.split(",") if name.strip()] or None


SEARCH: Final = (
    (
        "workload",
        str,
        "Comma-separated workloads to run, or 'all'.  [default: all; with --swarm, each run uses up to three]",
    ),
    (
        "nemesis",
        str,
        "Comma-separated kinds of fault to inject, 'all' or 'none'.  [default: all; on Docker, partition, kill, "
        "pause and clock]",
    ),
    (
        "nemesis-interval",
        float,
        "Mean seconds between two faults of one kind.  [default: 5; longer with more than four kinds]",
    ),
    (
        "schedule-shape",
        str,
        "Fault schedule: 'random', or 'swizzled' to hit nodes one after another and heal them in a different "
        "order.  [default: random]",
    ),
    ("read-mode", str, "Read mode: linearizable, lease, sequential or stale.  [default: depends on the workload]"),
    ("nodes", int, "Number of nodes.  [default: 5]"),
    ("concurrency", str, "Client processes for each workload; 3n means three per node.  [default: 2n, or random]"),
    ("rate", float, "Operations per second, in total.  [default: 60]"),
    ("keys", int, "Number of keys that each workload uses at a time.  [default: 5]"),
    ("ops-per-key", int, "Number of operations on a key before the workload moves to a new key.  [default: 300]"),
    ("time-limit", float, "Length of each run's main phase in virtual seconds.  [default: 20]"),
    ("call-timeout", float, "How long a client waits for a response, in virtual seconds.  [default: 3]"),
    ("bug", str, "Start the nodes with a deliberate bug."),
    ("node-settings", str, "Fixed node settings: NAME=VALUE, comma-separated.  [default: random]"),
    ("node-source", str, "Run the Raft node from this source directory instead of the bundled one."),
    ("node-command", str, "Simulate another Raft library through this adapter command (raftstorm docs node-protocol)."),
)
"""Options of `raftstorm run` that searches in the simulator share."""


def search_options(command: Command) -> Command:
    for name, kind, text in reversed(SEARCH):
        command = click.option(f"--{name}", type=kind, help=text)(command)
    return click.option(
        "--swarm/--no-swarm",
        default=None,
        help="Give each run a random subset of the faults.  [default: on if all kinds of fault are selected]",
    )(command)
