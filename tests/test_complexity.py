"""No function makes more decisions than a reader can follow. ruff's rule does not see those inside expressions."""

import ast

import pytest

from tests.paths import ROOT

pytestmark = pytest.mark.heavy

MAX_DECISION_POINTS = 25
PACKAGES = ("checkers", "harness", "node_image", "results", "workloads")
BRANCHES = (ast.If, ast.IfExp, ast.For, ast.AsyncFor, ast.While, ast.ExceptHandler, ast.match_case)


def decision_points(function):
    points = 1
    for node in ast.walk(function):
        if isinstance(node, BRANCHES):
            points += 1
        elif isinstance(node, ast.BoolOp):
            points += len(node.values) - 1
        elif isinstance(node, ast.comprehension):
            points += 1 + len(node.ifs)
    return points


def test_conditions_and_comprehensions_count():
    assert decision_points(ast.parse("def f(a): return [b for b in a if b and a] if a else []")) == 5


def test_no_function_has_too_many_decision_points():
    paths = [path for package in PACKAGES for path in (ROOT / package).rglob("*.py")]
    points = {
        f"{path.relative_to(ROOT)}: {node.name}": decision_points(node)
        for path in paths
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
    }
    assert len(paths) > 100
    assert {name: count for name, count in points.items() if count > MAX_DECISION_POINTS} == {}
