"""Lists the statements of a node that differ from those in a commit.

Syntax trees are compared instead of text, so comments, docstrings and formatting are no change. A statement that has
moved into another block is one. A deleted statement cannot run, so its neighbour in the same function stands for it.
If it has none, a statement outside any function does, so that at least its file must be loaded.
"""

from __future__ import annotations

import ast
import os
from collections.abc import Collection, Container, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from difflib import SequenceMatcher
from pathlib import Path, PurePosixPath
from typing import Final, NamedTuple

from raftstorm.harness.backends.docker.image.context import copy_context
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
    """Defining a function of one line also runs that line. It has the negative number that stands for its call."""

    @property
    def is_one_line(self) -> bool:
        return self.lines.start < 0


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
    """True if the Dockerfile has changed, or a file that it may copy."""
    unused: frozenset[str] = frozenset()
    """The changed files that no other imports. No run loads them, so only their functions are among `statements`."""


def read_change(source: Path, commit: str) -> Change | None:
    """Includes what is not committed. Returns None if the commit lacks the node. Raises BadInput."""
    old_paths = _differing_files(source, commit)
    is_new = ENTRY in old_paths and old_paths[ENTRY] is None
    if is_new or not git(source, "ls-files", ENTRY):
        return None
    files = {name: content for name, content in python_files(source).items() if is_server_code(name)}
    imported = _imported_names(files.values()) if old_paths else set()
    unused = frozenset(name for name in old_paths if not _is_used(name, imported))
    statements = {}
    for name, old_path in old_paths.items():
        if name in files:
            old_content = os.fsencode(git(source, "cat-file", "blob", f"{commit}:{old_path}")) if old_path else b""
            found = changed_statements(old_content, files[name])
            statements[name] = [each for each in found if each.scope.name or name not in unused]
    is_import_broken = any(name.endswith(".py") and not (source / name).exists() for name in old_paths.keys() - unused)
    if is_import_broken and not statements.get(ENTRY):  # only starting the server shows whether that matters
        statements[ENTRY] = _statements(files[ENTRY])[:1]
    return Change(statements, _changes_image(source, old_paths), unused)


def _differing_files(source: Path, commit: str) -> dict[str, str | None]:
    """Maps each file that differs to its path in the commit, from the top of the repository. A new one has none."""
    directory = git(source, "rev-parse", "--show-prefix").rstrip("\n")
    untracked = git(source, "ls-files", "--others", "--exclude-standard", "--full-name", "-z").split("\0")[:-1]
    old_paths: dict[str, str | None] = dict.fromkeys(path for path in untracked if "__pycache__/" not in path)
    fields = iter(
        git(source, "diff", "--name-status", "--find-renames", "--no-relative", "-z", commit).split("\0")[:-1]
    )
    for status in fields:
        path = next(fields)
        new_path = next(fields) if status.startswith("R") else path
        old_paths[new_path] = None if status == "A" else path
    return {path.removeprefix(directory): old for path, old in old_paths.items() if path.startswith(directory)}


def _changes_image(source: Path, names: Collection[str]) -> bool:
    """A team's Dockerfile may copy any file. The Python files are uploaded for each run anyway."""
    if DOCKERFILE in names:
        return (source / DOCKERFILE).is_file()
    context = copy_context(source)
    return context is not None and any(name in context.files and not name.endswith((".py", ".md")) for name in names)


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
    """Returns the position that stands for a deleted statement, if the file has any left."""
    around = [position for position in (after, before) if 0 <= position < len(new)]
    in_same_scope = [position for position in around if new[position].scope.name == deleted.scope.name]
    in_same_block = [position for position in in_same_scope if new[position].block == deleted.block]
    outside = [position for position in range(len(new)) if not new[position].scope.name]
    nearest = sorted(outside, key=lambda position: (position > before, abs(position - before)))
    return (in_same_block or in_same_scope or nearest)[:1]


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
    if node.body[0].lineno == node.lineno:
        entry = -min(each.lineno for each in (node, *node.decorator_list))
        scope = Scope(name, range(entry, entry + 1))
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
