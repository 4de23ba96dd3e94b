"""Builds the `raftstorm replay` command that reports, summaries and test failures print.

The command spells out the options that name code, commands or hosts. It then works on another machine, which does not
trust what the run directory names (harness/provenance/stored_code.py), and the user sees them before running it.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.store import RunFolder

NOT_REPLAYED: Final = frozenset({"name", "results", "runs", "keep", "schedule", "opens", "idle-timeout"})
"""Options that a replay does not inherit."""
_DATA_OPTIONS: Final = frozenset(
    {"cluster", "concurrency", "fork", "read-mode", "check-reads-as", "schedule-shape", "services", "node-settings"}
    | {"param", "guarantee", "expected", "focus", "load-shape", "not-promised", "forms", "scenario"}
)
_NAME_OPTIONS: Final = frozenset({"system", "workload", "nemesis", "checker", "bug"})
"""Options that are safe when they select something installed by its plain name, rather than a file or a module."""


def replay_command(directory: Path, *, command: str = "replay", file: str = "") -> str:
    """Returns the command that replays or shrinks a run, or a reproducer `file` in it.

    Paths are relative to the working directory if possible, so that they also fit another checkout.
    """
    explicit = {}
    with suppress(StoreError):
        explicit = explicit_options(RunFolder(directory).info().options)
    for name in explicit.keys() & {"node-source", "compose", "server", "system"}:
        if Path(explicit[name]).is_absolute():
            explicit[name] = _portable(Path(explicit[name]))
    flags = [word for name, value in explicit.items() for word in (f"--{name}", value)]
    return shlex.join(["raftstorm", command, _portable(directory / file), *flags])


def command_for(verb: str, directory: Path) -> str:
    """Returns a command such as `raftstorm check DIRECTORY`. A run's name alone is found only in results/runs."""
    return shlex.join(["raftstorm", verb, _portable(directory)])


def check_elsewhere(directory: Path) -> str:
    return f"The history is kept: copy the run to a larger machine, and use `{command_for('check', directory)}` there."


def _portable(path: Path) -> str:
    with suppress(ValueError, OSError):
        path = path.relative_to(Path.cwd())
    return f"./{path}" if str(path).startswith("-") else str(path)


def explicit_options(options: Mapping[str, Any]) -> dict[str, str]:
    """Returns the recorded options that can name code, commands or hosts, with their values.

    For safety, this includes every string option that is not known to be plain data.
    """
    explicit = {}
    for name, value in options.items():
        if not value or isinstance(value, int | float) or name in NOT_REPLAYED | _DATA_OPTIONS:
            continue
        text = ",".join(map(str, value)) if isinstance(value, list | tuple) else str(value)
        selected = re.sub(r"@[\w.-]+", "", text) if name == "nemesis" else text  # a role, as in kill@etcd, is data
        if name not in _NAME_OPTIONS or not re.fullmatch(r"[\w,-]+", selected):
            explicit[name] = text
    return explicit
