"""Lists the statements of a node that differ from those in a commit.

Syntax trees are compared instead of text, so comments, docstrings and formatting are no change. A statement that has
moved into another block is one. A deleted statement cannot run, so its neighbour in the same function stands for it.
"""

from __future__ import annotations

import ast
import os
from collections.abc import Container, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from difflib import SequenceMatcher
from pathlib import Path, PurePosixPath
from typing import Final, NamedTuple

from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins.node.bundle import ENTRY, TOOLS, python_files
from raftstorm.harness.provenance.git_history import git

DOCKERFILE: Final = "Dockerfile"
CLIENT: Final = "raftctl.py"
_TESTS: Final = ("test_*.py", "*_test.py", "conftest.py")
_BLOCKS: Final = ("body", "handlers", "orelse", "finalbody", "cases")
_WHOLE_FILE: Final = range(1, 1 << 31)


class Scope(NamedTuple):
    """A function, or with an empty name, the code that runs when its file is imported."""

    name: str
    lines: range


@dataclass(frozen=True)
class Statement:
    """Two statements are equal if they say the same in the same block. The text of `if` or `for` is only its header."""

    block: tuple[str, ...]
    """The definitions and the compound statements around it."""
    text: str
    scope: Scope = field(compare=False)
    lines: range = field(compare=False)


class Change(NamedTuple):
    statements: dict[str, list[Statement]]
    """By file, relative to the node's directory."""
    has_dockerfile: bool = False
    unused: frozenset[str] = frozenset()
    """The changed files that no other imports. No run loads them, so only their functions are among `statements`."""


def read_change(source: Path, commit: str) -> Change:
    """Includes what is not committed. A commit without the node gives no change. Raises BadInput."""
    if _content_in(source, commit, ENTRY) is None:
        return Change({})
    differing = git(source, "diff", "--name-only", "--no-renames", "--relative", "-z", commit, "--", ".")
    untracked = git(source, "ls-files", "--others", "--exclude-standard", "-z")
    names = {*differing.split("\0"), *untracked.split("\0")}
    files = {name: content for name, content in python_files(source).items() if is_server_code(name)}
    changed = [name for name in files if name in names]
    imported = _imported_names(files.values()) if changed else set()
    unused = frozenset(name for name in changed if not _is_used(name, imported))
    statements = {}
    for name in changed:
        found = changed_statements(_content_in(source, commit, name) or b"", files[name])
        statements[name] = [each for each in found if each.scope.name or name not in unused]
    return Change(statements, DOCKERFILE in names and (source / DOCKERFILE).is_file(), unused)


def _imported_names(contents: Iterable[bytes]) -> set[str]:
    names = set()
    for content in contents:
        with suppress(SyntaxError, ValueError):
            for node in ast.walk(ast.parse(content)):
                if isinstance(node, ast.alias):
                    names.update(node.name.split("."))
                elif isinstance(node, ast.ImportFrom) and node.module:
                    names.update(node.module.split("."))
    return names


def _is_used(name: str, imported: Container[str]) -> bool:
    path = PurePosixPath(name)
    return path.stem in imported or path.stem in ("__init__", "__main__")


def is_server_code(name: str) -> bool:
    """A copy may also hold its unit tests, a command-line client, and the deliberate bugs and the faulty disk."""
    path = PurePosixPath(name)
    return path.parts[0] not in (*TOOLS, CLIENT) and "tests" not in path.parts and not any(map(path.match, _TESTS))


def _content_in(source: Path, commit: str, name: str) -> bytes | None:
    with suppress(BadInput):
        return os.fsencode(git(source, "cat-file", "blob", f"{commit}:./{name}"))
    return None


def changed_statements(old_content: bytes, new_content: bytes) -> list[Statement]:
    """Returns statements of the new content, in order."""
    old, new = _statements(old_content), _statements(new_content)
    positions = set[int]()
    for tag, old_start, old_end, start, end in SequenceMatcher(a=old, b=new, autojunk=False).get_opcodes():
        if tag == "equal":
            continue
        positions.update(range(start, end))
        rewritten = {statement.scope.name for statement in new[start:end]}
        for deleted in old[old_start:old_end]:
            if deleted.scope.name not in rewritten:
                positions.update(_neighbour(deleted, new, before=start - 1, after=end))
    return [new[position] for position in sorted(positions)]


def _neighbour(deleted: Statement, new: Sequence[Statement], *, before: int, after: int) -> list[int]:
    """Returns the position that stands for a deleted statement, unless its function has gone too."""
    around = [position for position in (after, before) if 0 <= position < len(new)]
    in_same_scope = [position for position in around if new[position].scope.name == deleted.scope.name]
    in_same_block = [position for position in in_same_scope if new[position].block == deleted.block]
    return (in_same_block or in_same_scope)[:1]


def _statements(content: bytes) -> list[Statement]:
    top_level = Scope("", _WHOLE_FILE)
    try:
        module = ast.parse(content)
    except (SyntaxError, ValueError):  # a node that imports the file will say what is wrong
        return [Statement((), repr(content), top_level, _WHOLE_FILE)]
    return [*_flatten(module.body, (), top_level, prefix="")]


def _flatten(nodes: Sequence[ast.AST], block: tuple[str, ...], scope: Scope, prefix: str) -> Iterator[Statement]:
    """`prefix` qualifies the names that the nodes define."""
    for node in filter(_is_code, nodes):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            yield from _function(node, block, prefix + node.name)
            continue
        yield Statement(block, _header(node), scope, _header_lines(node))
        if isinstance(node, ast.ClassDef):
            yield from _flatten(node.body, (*block, node.name), scope, f"{prefix}{node.name}.")
            continue
        for name in _BLOCKS:
            yield from _flatten(getattr(node, name, ()), (*block, f"{type(node).__name__}.{name}"), scope, prefix)


def _function(node: ast.FunctionDef | ast.AsyncFunctionDef, block: tuple[str, ...], name: str) -> list[Statement]:
    """Only a call tests a signature, so that has the lines of the first statement."""
    scope = Scope(name, range(node.body[0].lineno, _last_line(node) + 1))
    body = [*_flatten(node.body, (*block, node.name), scope, f"{name}.")]
    first = next((statement for statement in body if statement.scope == scope), None)
    return [Statement(block, _header(node), scope, first.lines), *body] if first else body


def _is_code(node: ast.AST) -> bool:
    is_docstring = isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)
    return not is_docstring


def _header(node: ast.AST) -> str:
    fields = {name: value for name, value in ast.iter_fields(node) if name not in _BLOCKS}
    return ast.dump(type(node)(**fields))


def _header_lines(node: ast.AST) -> range:
    first = _first_line(node)
    inner = getattr(node, "body", None) or getattr(node, "cases", None)
    last = max(first, _first_line(inner[0]) - 1) if inner else _last_line(node)
    return range(first, last + 1)


def _first_line(node: ast.AST) -> int:
    if isinstance(node, ast.match_case):
        return node.pattern.lineno
    assert isinstance(node, ast.stmt | ast.excepthandler)
    return node.lineno


def _last_line(node: ast.AST) -> int:
    assert isinstance(node, ast.stmt)
    return node.end_lineno or node.lineno
