"""Enumerates single-site mutants of the node: negated conditions, off-by-one errors and deleted statements.

mutmut and Cosmic Ray run a test command for each mutant and cannot delete a statement, so this uses `ast` directly.
"""

from __future__ import annotations

import ast
from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import Final

import msgspec

PACKAGES: Final = ("raft", "replica", "storage", "driver")
_BOUNDARIES: Final = {ast.Lt: ast.LtE, ast.LtE: ast.Lt, ast.Gt: ast.GtE, ast.GtE: ast.Gt}


class Mutant(msgspec.Struct, frozen=True):
    """Replaces the source text `original`, which starts at `line` and the byte `column`."""

    file: str
    function: str
    line: int
    column: int
    operator: str
    original: str
    replacement: str

    @property
    def name(self) -> str:
        return f"{self.file}:{self.line}:{self.column}:{self.operator}"

    def apply(self, source: str) -> str:
        lines = source.encode().splitlines(keepends=True)
        before = b"".join(lines[: self.line - 1]) + lines[self.line - 1][: self.column]
        after = source.encode()[len(before) :].decode()
        assert after.startswith(self.original), f"{self.name} does not match the source"
        return before.decode() + self.replacement + after.removeprefix(self.original)


def find_mutants(root: Path) -> list[Mutant]:
    """Returns all mutants in a fixed order. The deliberate bugs are left out, since a correct node never runs them."""
    files = sorted(path for package in PACKAGES for path in (root / package).glob("*.py"))
    return [mutant for path in files for mutant in mutate(path.read_text(), path.relative_to(root).as_posix())]


def draw_sample(root: Path, seed: int, size: int) -> list[Mutant]:
    """Draws uniformly without replacement. A larger sample with the same seed extends a smaller one."""
    mutants = find_mutants(root)
    Random(seed).shuffle(mutants)
    return mutants[:size]


def mutate(source: str, file: str) -> Iterator[Mutant]:
    lines = source.encode().splitlines(keepends=True)
    for function in _outermost_functions(ast.parse(source)):
        for node in _walk(function):
            for operator, target, replacement in _mutations(node, function.name):
                text = b"".join(lines[target.lineno - 1 : target.end_lineno])
                excess = len(lines[(target.end_lineno or 0) - 1]) - (target.end_col_offset or 0)
                original = text[target.col_offset : len(text) - excess].decode()
                yield Mutant(file, function.name, target.lineno, target.col_offset, operator, original, replacement)


def _outermost_functions(scope: ast.Module | ast.ClassDef) -> Iterator[ast.FunctionDef]:
    for node in scope.body:
        if isinstance(node, ast.FunctionDef):
            yield node
        elif isinstance(node, ast.ClassDef):
            yield from _outermost_functions(node)


def _walk(node: ast.AST) -> Iterator[ast.AST]:
    """Skips assertions, which have no effect on a correct node, and f-strings, which only format messages."""
    if not isinstance(node, ast.Assert | ast.JoinedStr):
        yield node
        for child in ast.iter_child_nodes(node):
            yield from _walk(child)


def _mutations(node: ast.AST, function: str) -> Iterator[tuple[str, ast.expr | ast.stmt, str]]:
    conditions = [node.test] if isinstance(node, ast.If | ast.While | ast.IfExp) else getattr(node, "ifs", [])
    for condition in conditions:
        yield "negate", condition, f"(not ({ast.unparse(condition)}))"
    if isinstance(node, ast.Compare):
        for position, operator in enumerate(node.ops):
            if type(operator) in _BOUNDARIES:
                operators = [*node.ops[:position], _BOUNDARIES[type(operator)](), *node.ops[position + 1 :]]
                replacement = ast.unparse(ast.Compare(node.left, operators, node.comparators))
                yield f"boundary{position or ''}", node, f"({replacement})"
    elif isinstance(node, ast.BinOp) and isinstance(node.op, ast.Add | ast.Sub) and ast.unparse(node.right) == "1":
        yield "off-by-one", node.right, "0"
    elif isinstance(node, ast.stmt) and _is_deletable(node, function):
        yield "delete", node, "pass"


def _is_deletable(statement: ast.stmt, function: str) -> bool:
    """Excludes statements that define a name or return a value, whose deletion raises an error at the first use."""
    if isinstance(statement, ast.Assign):
        changes_state = any(isinstance(node, ast.Attribute | ast.Subscript) for node in ast.walk(statement.targets[0]))
        return changes_state and function != "__init__"
    if isinstance(statement, ast.Expr):
        return isinstance(statement.value, ast.Call)
    if isinstance(statement, ast.Return):
        return statement.value is None
    return isinstance(statement, ast.AugAssign | ast.Delete | ast.Raise | ast.Break | ast.Continue)
