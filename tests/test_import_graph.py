"""Complements the package layers in .importlinter with checks on individual modules."""

from __future__ import annotations

from graphlib import TopologicalSorter

import grimp
import pytest

from tests.paths import ROOT

pytestmark = pytest.mark.heavy

PACKAGES = ("checkers", "results", "harness", "workloads")


@pytest.fixture(scope="module")
def graph() -> grimp.ImportGraph:
    return grimp.build_graph("raftstorm", cache_dir=None)


def test_every_module_is_visible_to_import_linter(graph: grimp.ImportGraph) -> None:
    """A directory without __init__.py would silently escape all contracts."""
    paths = [path.relative_to(ROOT).with_suffix("") for package in PACKAGES for path in (ROOT / package).rglob("*.py")]
    modules = {".".join(("raftstorm", *path.parts)).removesuffix(".__init__") for path in paths}
    assert len(modules) > 100
    assert modules - graph.modules == set()


def test_modules_have_no_import_cycles(graph: grimp.ImportGraph) -> None:
    modules = [module for module in graph.modules if module.removeprefix("raftstorm.").startswith(PACKAGES)]
    imports = {module: graph.find_modules_directly_imported_by(module) for module in modules}
    assert "raftstorm.harness.errors" in imports["raftstorm.harness.plugins"]
    TopologicalSorter(imports).prepare()  # a CycleError names the modules
