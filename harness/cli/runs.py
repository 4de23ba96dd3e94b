"""`raftstorm runs`: the list of stored runs."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, Final

import click
import msgspec
from tabulate import tabulate

from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.raft.catalog import invariant_id
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.cli.options import debug_option, json_option, results_option
from raftstorm.harness.cli.output import echo, echo_json
from raftstorm.results.index import Entry, Filters, Index
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.untrusted_values import plain
from raftstorm.results.views.formatting import interrupted_text

_DATE: Final = re.compile(r"\d{4}(-\d\d(-\d\d(T\d\d(:\d\d(:\d\dZ?)?)?)?)?)?")
MAX_SEARCHES: Final = 5
COLUMNS: Final = ("run", "created", "verdict", "workload", "bug", "seed", "operations")


def _date(context: click.Context, parameter: click.Parameter, given: str | None) -> str | None:
    if given is None or _DATE.fullmatch(given):
        return given
    raise click.BadParameter(f"{given!r} is not a date like 2026-12, 2026-12-24 or 2026-12-24T18.")


@click.command()
@click.argument("text", nargs=-1)
@click.option("--system", help="Only runs of this system.")
@click.option("--workload", help="Only runs with this workload.")
@click.option("--cluster", "backend", help="Only runs on this backend: docker, local, ssh or sim.")
@click.option(
    "--verdict", type=click.Choice([verdict.value for verdict in Verdict]), help="Only runs with this verdict."
)
@click.option(
    "--rule",
    callback=lambda context, parameter, name: name and invariant_id(name),
    help="Only runs that violated this invariant, given by title or id, or have this anomaly, such as stale-read.",
)
@click.option("--commit", help="Only runs of this commit; a prefix is enough.")
@click.option("--seed", type=int, help="Only runs with this seed.")
@click.option(
    "--since",
    metavar="DATE",
    callback=_date,
    help="Only runs since this date: 2026-12, 2026-12-24 or 2026-12-24T18, in UTC.",
)
@click.option("--until", metavar="DATE", callback=_date, help="Only runs up to and including this month, day or hour.")
@results_option
@json_option
@debug_option
def runs(text: tuple[str, ...], results: Path, as_json: bool, **filters: Any) -> None:
    """List stored runs, newest last.

    With TEXT, list only runs that contain all of its words in their summary, an anomaly, a note or a comment.
    """
    terms = [f'"{term}"' if " " in term else term for term in text]  # an argument of several words is a phrase
    wanted = Filters(text=" ".join(terms), **filters)
    is_filtered = wanted != Filters()
    rows = [describe(_with_progress(entry, results)) for entry in _find_runs(results, wanted)]
    if as_json:
        echo_json(rows)
        return
    search_folders = sorted({path.parent.parent for path in results.parent.glob("explore/*/runs/*/verdict.json")})
    nights = results.parent / "nights"
    of_nights = [each for each in _find_runs(results, wanted, nights) if "/" in each.name] if nights.is_dir() else []
    if rows:
        echo(_table(rows))
    elif is_filtered:
        echo(f"No run in {results} matches the filters.")
    elif not (search_folders or of_nights):
        echo(f"There are no runs in {results} yet. `raftstorm run` starts one.")
    if of_nights:
        echo(f"\nNights have kept these runs in {nights}:")
        echo(_table(map(describe, of_nights)))
    for folder in search_folders[-MAX_SEARCHES:]:
        found = [_with_progress(entry, folder) for entry in _find_runs(folder, wanted)]
        if found:
            echo(f"\nThe search {folder.parent.name} has kept these runs in {folder}:")
            echo(_table(map(describe, found)))


def _table(rows: Iterable[Mapping[str, Any]]) -> str:
    return tabulate([[_cell(row, name) for name in COLUMNS] for row in rows], headers=COLUMNS)


def _find_runs(results: Path, filters: Filters, nights: Path | None = None) -> list[Entry]:
    try:
        return _query(Index(results, nightly=nights), filters)
    except StoreError:  # the stored index is unusable, so build one in memory
        return _query(Index(results, kept=False, nightly=nights), filters)


def _query(index: Index, filters: Filters) -> list[Entry]:
    with index:
        index.update()
        return index.runs(filters)


def _with_progress(entry: Entry, results: Path) -> Entry:
    """Marks a run that is in progress. The index cannot know, because a killed run changes no file."""
    is_running = entry.verdict is None and RunFolder(results / entry.name).is_in_progress()
    return msgspec.structs.replace(entry, why_none="running") if is_running else entry


def _cell(row: Mapping[str, Any], name: str) -> Any:
    value = row[name]
    if name == "verdict" and (early := interrupted_text(row.get("interrupted"))):
        return f"{value}, {early}"
    if name == "workload" and row["scenarios"]:
        return plural(row["scenarios"], "scenario")
    return plain(value, 160) if isinstance(value, str) else value


def describe(entry: Entry) -> dict[str, Any]:
    """Returns a run's row in the list. An unreadable run shows the reason in place of its verdict."""
    return {
        "run": entry.name,
        "created": entry.created,
        "verdict": entry.verdict or entry.why_none,
        "workload": ",".join(entry.workloads),
        "scenarios": entry.scenarios,
        "bug": entry.bug,
        "seed": entry.seed,
        "operations": entry.operations,
        "interrupted": entry.interrupted,
    }
