"""`raftstorm serve`: runs and nights in a browser."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import click

from raftstorm.harness.cli.options import debug_option, results_option
from raftstorm.harness.cli.output import echo
from raftstorm.harness.errors import CannotRun

MANY: Final = 200


@click.command()
@click.option("--host", default="127.0.0.1", show_default=True, help="Where to listen. 0.0.0.0: on all networks.")
@click.option("--port", type=click.IntRange(0, 65535), default=8787, show_default=True, help="0: any that is free.")
@click.option("--name", "names", multiple=True, help="A further name by which browsers reach it, as behind a proxy.")
@click.option(
    "--token",
    envvar="RAFTSTORM_TOKEN",
    help="What whoever asks has to know.  [default: made up, unless only this machine can ask]",
)
@results_option
@click.option(
    "--nights", type=click.Path(path_type=Path), help="The folder that holds the nights.  [default: beside the runs]"
)
@debug_option
def serve(
    host: str, port: int, names: tuple[str, ...], token: str | None, results: Path, nights: Path | None, debug: bool
) -> None:
    """Show runs and nights in a browser: search, compare, comment."""
    from raftstorm.harness.serve.shelf import Shelf
    from raftstorm.harness.serve.start import listen
    from raftstorm.harness.serve.start import serve as serve_pages
    from raftstorm.results.index import Index

    if not results.is_dir():
        raise CannotRun(f"There is no folder {results}: `raftstorm run` makes it, or --results names another one.")
    with listen(host, port) as listening:
        with Index(results) as index:  # the first time this takes a while
            index.update(lambda done, of: echo(f"reading run {done:,} of {of:,}", err=True) if of > MANY else None)
        shelf = Shelf(results, nights or results.parent / "nights")
        serve_pages(listening, shelf, host=host, names=names, token=token, say=echo)
