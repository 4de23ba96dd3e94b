"""`raftstorm docs`: the manual, which installed packages include."""

from __future__ import annotations

import ast
import inspect
import re
import sys
import textwrap
from collections.abc import Iterator, Mapping, Sequence
from importlib.metadata import files
from itertools import pairwise
from pathlib import Path
from pkgutil import resolve_name
from typing import Any, Final

import click

from raftstorm.harness import plugins
from raftstorm.harness.cli.options import HELP_ALL, debug_option
from raftstorm.harness.errors import CannotRun

SHARED = "share/doc/raftstorm"
"""Where a package installs the pages, below the environment's folder (pyproject.toml)."""

API_DIRECTIVE: Final = re.compile(r"^::: (\S+)(?:\n    .*)*", re.MULTILINE)
"""The site's build replaces these with the documentation of the named object, using mkdocstrings."""
TABLE_DIRECTIVE: Final = re.compile(r"^<!-- table: (\S+) -->$", re.MULTILINE)
EXAMPLE_LINK: Final = re.compile(r"\]\((?:\.\./)+examples/")


@click.command()
@click.argument("page", required=False)
@debug_option
def docs(page: str | None) -> None:
    """Read a page of the manual; without a name, list the pages and say where the examples are."""
    pages = _pages()
    examples = examples_directory()
    if page is None:
        width = max(map(len, pages))
        click.echo("".join(f"{name:{width}}  {_title(path)}\n" for name, path in pages.items()), nl=False)
        # On stderr, because scripts read the names of the pages from stdout.
        click.echo("\nStart with `raftstorm docs test-your-system`.", err=True)
        click.echo(f"The examples are in {examples}", err=True)
        return
    name = _page_name(Path(page))
    if name not in pages:
        raise plugins.unknown("page", page, list(pages))
    text = with_tables(pages[name].read_text("utf-8"))
    if name == "api":
        text = with_api(text)
    elif name == "cli":
        text = with_help(text, click.get_current_context().find_root().command)
    _show(EXAMPLE_LINK.sub(lambda _: f"]({examples}/", text))


def examples_directory() -> Path:
    return _pages()["index"].resolve().with_name("examples")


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
    return {_page_name(path): path for path in sorted(found, key=_page_name)}


def _page_name(path: Path) -> str:
    """A README.md is the page of its directory, and has that name."""
    if path.name == "README.md":
        return path.parent.name
    return path.name.removesuffix(".md")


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


# The parts of the manual that are generated from the code: every command's help, tables, and the Python API.


def with_help(page: str, cli: click.Command) -> str:
    """Appends a section with the help of each command."""
    root = click.Context(cli, info_name="raftstorm", terminal_width=90, **cli.context_settings)
    root.meta[HELP_ALL] = True
    return "\n".join([page, *_help_sections(root)])


def _help_sections(context: click.Context) -> Iterator[str]:
    yield f"## {context.command_path}\n\n```text\n{context.get_help()}\n```\n"
    if isinstance(group := context.command, click.Group):
        for name in group.list_commands(context):
            command = group.get_command(context, name)
            assert command is not None
            yield from _help_sections(click.Context(command, info_name=name, parent=context))


def with_tables(page: str) -> str:
    """Replaces each directive with the table of a record's fields, or of a catalogue of invariants."""

    def table(match: re.Match[str]) -> str:
        header, *rows = _rows(resolve_name(match[1]))
        return "\n".join(f"| {' | '.join(row)} |" for row in (header, ["---"] * len(header), *rows))

    return TABLE_DIRECTIVE.sub(table, page)


def _rows(target: Any) -> Iterator[Sequence[str]]:
    if isinstance(target, Mapping):
        yield "Title", "Statement", "Requires", "Id"
        for rule, each in target.items():
            yield each.title, each.text, ", ".join(sorted(each.requires)), f"`{rule}`"
        return
    yield f"Field of `{target.__name__}`", "Type", "Remark"
    names = dict(zip(target.__struct_fields__, target.__struct_encode_fields__, strict=True))
    [record] = ast.parse(inspect.getsource(target)).body
    for node, following in pairwise([*ast.iter_child_nodes(record), None]):
        if isinstance(node, ast.AnnAssign):
            remark = ast.literal_eval(following.value) if isinstance(following, ast.Expr) else ""
            kind = ast.unparse(node.annotation).replace("|", "or")
            yield f"`{names[ast.unparse(node.target)]}`", f"`{kind}`", " ".join(remark.split())


def with_api(page: str) -> str:
    """Replaces each directive with the signatures and docstrings of what it names."""
    return API_DIRECTIVE.sub(
        lambda match: f"### {match[1]}\n\n```python\n{_interface(resolve_name(match[1]))}\n```", page
    )


def _interface(target: Any) -> str:
    """Returns the source of a module, class or function, without imports, private names and function bodies.

    Unlike pydoc, this keeps the docstrings of attributes."""
    source = textwrap.dedent(inspect.getsource(target))
    defined_here = "\n".join(_public_lines(ast.parse(source).body, source.splitlines())).strip()
    exported = [getattr(target, name) for name in getattr(target, "__all__", ())]
    definitions = [each for each in exported if inspect.isclass(each) or inspect.isfunction(each)]
    reexported = [each for each in definitions if each.__module__ != target.__name__]
    return "\n\n".join([defined_here, *map(_interface, reexported)])


def _public_lines(body: list[ast.stmt], lines: list[str]) -> Iterator[str]:
    """Yields the lines of the public definitions and assignments. A docstring is shown if what it documents is."""
    shown = True
    for node in body:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            shown = not node.name.startswith("_") or node.name in ("__init__", "__call__")
            if shown:
                yield ""
                yield from _definition_lines(node, lines)
            continue
        is_docstring = isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)
        if isinstance(node, ast.Assign | ast.AnnAssign):
            shown = not lines[node.lineno - 1].lstrip().startswith("_")
        elif not is_docstring:
            shown = False
        if shown:
            yield from lines[node.lineno - 1 : node.end_lineno]


def _definition_lines(node: ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef, lines: list[str]) -> list[str]:
    """Returns the header of a definition, followed by a class's public members or a function's docstring."""
    first = node.body[0]
    body_has_own_line = lines[first.lineno - 1][: first.col_offset].isspace()
    if not body_has_own_line:  # as in `def close(self) -> None: ...`
        return lines[_first_line(node) : node.end_lineno]
    header = lines[_first_line(node) : _first_line(first)]
    if isinstance(node, ast.ClassDef):
        return [*header, *_public_lines(node.body, lines)]
    if ast.get_docstring(node):
        return [*header, *lines[first.lineno - 1 : first.end_lineno]]
    return [*header, " " * first.col_offset + "..."]


def _first_line(node: ast.stmt) -> int:
    """Returns the index of the statement's first line, counting decorators."""
    return min(each.lineno for each in (node, *getattr(node, "decorator_list", ()))) - 1
