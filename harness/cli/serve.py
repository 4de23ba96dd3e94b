"""`raftstorm serve`: the web interface for stored results."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import click

from raftstorm.harness.cli.options import debug_option, results_option
from raftstorm.harness.cli.output import echo
from raftstorm.harness.errors import CannotRun

PROGRESS_THRESHOLD: Final = 200
"""Indexing prints its progress if it has more runs than this to read."""


@click.command()
@click.option(
    "--host", default="127.0.0.1", show_default=True, help="The address to listen on; 0.0.0.0 for all interfaces."
)
@click.option(
    "--port",
    type=click.IntRange(0, 65535),
    default=8787,
    show_default=True,
    help="The port to listen on; 0 picks a free port.",
)
@click.option(
    "--name",
    "names",
    multiple=True,
    help="An additional HOST[:PORT] under which browsers may reach the server, such as that of a proxy.",
)
@click.option(
    "--token",
    envvar="RAFTSTORM_TOKEN",
    help="The access token that clients must present.  [default: random; none on loopback]",
)
@results_option
@click.option(
    "--nights", type=click.Path(path_type=Path), help="The nightly results directory.  [default: next to the runs]"
)
@debug_option
def serve(host: str, port: int, names: tuple[str, ...], token: str | None, results: Path, nights: Path | None) -> None:
    """Browse, search, compare and comment on runs and nightly results."""
    from raftstorm.harness.serve.run_store import RunStore
    from raftstorm.harness.serve.server import listen
    from raftstorm.harness.serve.server import serve as serve_pages
    from raftstorm.results.index import Index

    nights = nights or results.parent / "nights"
    store = RunStore(results, nights)
    if not any(folder.is_dir() for folder in (results, nights, store.searches)):
        raise CannotRun(f"{results} does not exist: start a run first, or pass another directory with --results.")
    with listen(host, port) as listening:
        with Index(results, nightly=nights) as index:  # the first indexing is slow
            index.update(_report_indexing)
        serve_pages(listening, store, host=host, names=names, token=token, echo=echo)


def _report_indexing(done: int, total: int) -> None:
    if total > PROGRESS_THRESHOLD:
        echo(f"reading run {done:,} of {total:,}", err=True)
