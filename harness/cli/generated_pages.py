"""The parts of the manual that are generated from the code: every command's help, and the Python API."""

from __future__ import annotations

import ast
import inspect
import re
import textwrap
from collections.abc import Iterator
from pkgutil import resolve_name
from typing import Any, Final

import click

API_DIRECTIVE: Final = re.compile(r"^::: (\S+)(?:\n    .*)*", re.MULTILINE)
"""The site's build replaces these with the documentation of the named object, using mkdocstrings."""


def with_help(page: str, cli: click.Command) -> str:
    """Appends a section with the help of each command."""
    root = click.Context(cli, info_name="raftstorm", terminal_width=90, **cli.context_settings)
    return "\n".join([page, *_help_sections(root)])


def _help_sections(context: click.Context) -> Iterator[str]:
    yield f"## {context.command_path}\n\n```text\n{context.get_help()}\n```\n"
    if isinstance(group := context.command, click.Group):
        for name in group.list_commands(context):
            command = group.get_command(context, name)
            assert command is not None
            yield from _help_sections(click.Context(command, info_name=name, parent=context))


def with_api(page: str) -> str:
    """Replaces each directive with the signatures and docstrings of what it names."""
    return API_DIRECTIVE.sub(
        lambda match: f"### {match[1]}\n\n```python\n{_interface(resolve_name(match[1]))}\n```", page
    )


def _interface(target: Any) -> str:
    """Returns the source of a module, class or function, without imports, private names and function bodies.

    Unlike pydoc, this keeps the docstrings of attributes."""
    source = textwrap.dedent(inspect.getsource(target))
    own = "\n".join(_public_lines(ast.parse(source).body, source.splitlines())).strip()
    exported = [getattr(target, name) for name in getattr(target, "__all__", ())]
    definitions = [each for each in exported if inspect.isclass(each) or inspect.isfunction(each)]
    return "\n\n".join([own, *(_interface(each) for each in definitions if each.__module__ != target.__name__)])


def _public_lines(body: list[ast.stmt], lines: list[str]) -> Iterator[str]:
    shown = True  # whether the previous statement was: a string documents it
    for node in body:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            if shown := not node.name.startswith("_") or node.name in ("__init__", "__call__"):
                yield ""
                yield from _definition_lines(node, lines)
            continue
        if isinstance(node, ast.Assign | ast.AnnAssign):
            shown = not lines[node.lineno - 1].lstrip().startswith("_")
        elif not (isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)):
            shown = False
        if shown:
            yield from lines[node.lineno - 1 : node.end_lineno]


def _definition_lines(node: ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef, lines: list[str]) -> list[str]:
    first = node.body[0]
    if not lines[first.lineno - 1][: first.col_offset].isspace():  # as in `def close(self) -> None: ...`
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
