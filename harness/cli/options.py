"""Options that several commands share."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import click

from raftstorm.checkers.formatting.durations import to_seconds
from raftstorm.checkers.verdict import Verdict
from raftstorm.results.storage.store import DEFAULT_ROOT

HELP_ALL: Final = "--help-all"
EXIT_CODES: Final = {Verdict.VALID: 0, Verdict.INVALID: 1, Verdict.UNKNOWN: 2}


Command = Callable[..., Any]


class Duration(click.ParamType):  # type: ignore[type-arg]  # not generic in click 8.1
    """A duration such as 10s or 2m, converted to units of `unit_s` seconds. A bare number is in those units already."""

    name = "duration"

    def __init__(self, unit_s: float = 1.0) -> None:
        self._unit_s = unit_s

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        try:
            return to_seconds(str(value), self._unit_s) / self._unit_s
        except ValueError as error:
            self.fail(f"{error}.", param, ctx)


MINUTES: Final = Duration(60)

debug_option: Final = click.option("--debug", is_flag=True, expose_value=False, help="Show tracebacks.")
"""`app.main` looks for this flag itself, so commands do not receive it."""
json_option: Final = click.option(
    "--json", "as_json", is_flag=True, help="Print one JSON value as the last line of stdout."
)
verbose_option: Final = click.option("--verbose", is_flag=True, help="Print tables of checkers, faults and latencies.")
results_option: Final = click.option(
    "--results",
    type=click.Path(path_type=Path),
    default=DEFAULT_ROOT,
    show_default=True,
    help="The directory in which runs are stored.",
)


def split_names(context: click.Context, parameter: click.Parameter, given: tuple[str, ...]) -> list[str] | None:
    """Splits comma-separated names. Returns None if the option was not given."""
    return [name.strip() for part in given for name in part.split(",") if name.strip()] or None
