"""`raftstorm docs`: the manual, which installed packages include."""

from __future__ import annotations

import sys
from importlib.metadata import files
from pathlib import Path

import click

from raftstorm.harness import plugins
from raftstorm.harness.cli.generated_pages import with_api, with_help
from raftstorm.harness.cli.options import debug_option
from raftstorm.harness.errors import CannotRun

SHARED = "share/doc/raftstorm"
"""Where a package installs the pages, below the environment's folder (pyproject.toml)."""
RENAMED_PAGES = {"getting-started": "test-your-system", "door-protocol": "control-protocol", "places": "backends"}


@click.command()
@click.argument("page", required=False)
@debug_option
def docs(page: str | None, debug: bool) -> None:
    """Read a page of the manual; without a name, list the pages and say where the examples are."""
    pages = _pages()
    examples = pages["index"].resolve().with_name("examples")
    if page is None:
        width = max(map(len, pages))
        click.echo("".join(f"{name:{width}}  {_title(path)}\n" for name, path in pages.items()), nl=False)
        # On stderr, because scripts read the names of the pages from stdout.
        click.echo("\nStart with `raftstorm docs test-your-system`.", err=True)
        click.echo(f"The examples are in {examples}", err=True)
        return
    name = Path(page).name.removesuffix(".md")
    name = RENAMED_PAGES.get(name, name)
    if name not in pages:
        raise plugins.unknown("page", page, list(pages))
    text = pages[name].read_text("utf-8")
    if name == "api":
        text = with_api(text)
    elif name == "cli":
        text = with_help(text, click.get_current_context().find_root().command)
    _show(text.replace("](../examples/", f"]({examples}/"))


def _pages() -> dict[str, Path]:
    """Returns the file of each page, by name."""
    checkout = Path(__file__).resolve().parents[2] / "docs"
    if (checkout / "internals" / "architecture.md").is_file():
        found = list(checkout.rglob("*.md"))
    else:
        installed = (file for file in files("raftstorm") or () if SHARED in str(file) and file.suffix == ".md")
        found = [Path(str(file.locate())) for file in installed]
    if not found:
        raise CannotRun("This installation does not include the manual.")
    return {path.stem: path for path in sorted(found, key=lambda path: path.stem)}


def _title(path: Path) -> str:
    with path.open(encoding="utf-8") as file:
        return file.readline().removeprefix("# ").rstrip()


def _show(text: str) -> None:
    """Shows the page formatted and paged on a terminal, and as plain Markdown elsewhere."""
    if not sys.stdout.isatty():
        click.echo(text, nl=False)
        return
    from rich.console import Console  # takes longer to import than printing takes
    from rich.markdown import Markdown

    console = Console(width=min(Console().width, 110))
    with console.capture() as capture:
        console.print(Markdown(text, hyperlinks=False))
    click.echo_via_pager(capture.get())
