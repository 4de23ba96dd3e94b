"""The two walls, and the one way in which imports go (docs/internals/architecture.md). What is checked is the source,
not what happens to be loaded: an import inside a function counts. One that only type checkers see counts where modules
must not import each other."""

from __future__ import annotations

import ast
from collections.abc import Container, Iterable
from functools import cache
from graphlib import TopologicalSorter
from pathlib import Path
from typing import NamedTuple

import pytest

ROOT = Path(__file__).resolve().parent.parent

ORDER = ("checkers", "results", "harness", "workloads")
"""Each may import itself and those before it."""
NODE = "node_image"
SIMULATION = "harness/simulation"
"""The only place outside that may import the node."""

WORLDLY = {"asyncio", "time", "random", "socket", "threading", "selectors", "sched", "concurrent", "multiprocessing"}
HARNESS_BEHIND_THE_WALL = (
    "harness/generator",
    "harness/nemesis",
    "harness/run/steering/client_stats.py",
    "harness/run/steering/controller.py",
    "harness/run/steering/event_text.py",
    "harness/run/steering/parser.py",
    "harness/run/driver/interpreter.py",
    "harness/run/driver/recorder.py",
    "harness/client.py",
    "harness/run/driver/coordinator.py",
    "harness/run/config/plan.py",
    "harness/workload.py",
    "harness/run/driver/workload_mix.py",
    "harness/script",
    "harness/system.py",
    "harness/base_system.py",
    "harness/line_session.py",
    "harness/session.py",
    "harness/systems",
    "harness/run/driver/monitor.py",
    "harness/world/__init__.py",
    "harness/world/sync.py",
    "harness/world/gather.py",
    "harness/shell",
    "harness/simulation",
    "workloads",
)
NODE_BEHIND_THE_WALL = ("node_image/raft", "node_image/replica", "node_image/storage", "node_image/driver")
MAY_NAME = {"random": {"Random"}, "asyncio": {"CancelledError"}}
"""What may be named of a forbidden module: a type for streams that are handed in, and the exception that is raised in
a coroutine that is cancelled."""


def sources(place: str) -> list[Path]:
    path = ROOT / place
    return sorted(path.rglob("*.py")) if path.is_dir() else [path] * path.exists()


class Import(NamedTuple):
    line: int
    module: str
    name: str | None
    """None for a whole module."""
    typed: bool
    """Under TYPE_CHECKING."""


def imports(path: Path, *, types: bool = False) -> list[tuple[int, str, str | None]]:
    """Those that only type checkers see come with `types`."""
    return [found[:3] for found in _imports(path) if types or not found.typed]


@cache
def _imports(path: Path) -> list[Import]:
    """A whole module of which only what MAY_NAME lists is used counts as an import of that."""
    tree = ast.parse(path.read_text("utf-8"))
    nodes = list(ast.walk(tree))
    hidden = {id(inner) for node in nodes if _type_checking(node) for inner in ast.walk(node)}
    found = []
    for node in nodes:
        typed = id(node) in hidden
        if isinstance(node, ast.Import):
            for alias in node.names:
                used = _used(nodes, alias.asname or alias.name) if alias.name in MAY_NAME else set()
                tame = used and used <= MAY_NAME[alias.name]
                found.append(Import(node.lineno, alias.name, min(used) if tame else None, typed))
        elif isinstance(node, ast.ImportFrom):
            module = _module(path, node)
            found += [Import(node.lineno, module or alias.name, alias.name, typed) for alias in node.names]
    return found


def _module(path: Path, node: ast.ImportFrom) -> str:
    """Without the name that all rooms have in common; nothing for what is imported from that."""
    if node.level:
        assert path.is_relative_to(ROOT / NODE), f"{path}:{node.lineno}: imports here are absolute"
        return NODE
    return f"{node.module}.".removeprefix("raftstorm.").removesuffix(".")


def _type_checking(node: ast.AST) -> bool:
    return isinstance(node, ast.If) and "TYPE_CHECKING" in ast.unparse(node.test)


def _used(nodes: Iterable[ast.AST], module: str) -> set[str]:
    """The attributes of a module that are used anywhere."""
    return {
        node.attr
        for node in nodes
        if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name) and node.value.id == module
    }


def worldly(path: Path, forbidden: set[str]) -> list[str]:
    return [
        f"{path.relative_to(ROOT)}:{line}: {module}" + (f".{name}" if name else "")
        for line, module, name in imports(path)
        if (top := module.split(".")[0]) in forbidden and name not in MAY_NAME.get(top, set())
    ]


@pytest.mark.parametrize("place", HARNESS_BEHIND_THE_WALL)
def test_harness_meets_time_chance_and_network_through_its_world(place: str) -> None:
    assert [line for path in sources(place) for line in worldly(path, WORLDLY)] == []


@pytest.mark.parametrize("place", NODE_BEHIND_THE_WALL)
def test_node_is_without_io(place: str) -> None:
    forbidden = WORLDLY | {"os", "io", "pathlib", "subprocess", "tempfile", "shutil", "signal"}
    assert [line for path in sources(place) for line in worldly(path, forbidden)] == []


@pytest.mark.parametrize("place", ["checkers"])
def test_checkers_touch_nothing(place: str) -> None:
    forbidden = WORLDLY | {"os", "subprocess", "tempfile", "shutil", "signal"}
    assert [line for path in sources(place) for line in worldly(path, forbidden)] == []


@pytest.mark.parametrize("package", [*ORDER, NODE])
def test_imports_go_one_way(package: str) -> None:
    allowed = {package, *(ORDER[: ORDER.index(package)] if package in ORDER else ())}
    wrong = [
        f"{path.relative_to(ROOT)}:{line}: {module}"
        for path in sources(package)
        for line, module, _ in imports(path)
        if (top := module.split(".")[0]) in {*ORDER, NODE, "tests", "benchmarks"}
        and top not in allowed
        and not (top == NODE and str(path.relative_to(ROOT)).startswith(SIMULATION))
    ]
    assert wrong == []


def test_no_modules_import_each_other() -> None:
    """Not even in a larger circle, or for their types."""
    modules = {_name(path): path for package in ORDER for path in sources(package)}
    needs = {
        name: {found for _, module, inner in imports(path, types=True) for found in _found(module, inner, modules)}
        for name, path in modules.items()
    }
    assert needs["harness.cluster.cluster"] >= {"harness.cluster", "harness.system"}, "imports are seen"
    TopologicalSorter(needs).prepare()  # raises CycleError, which names them


def _name(path: Path) -> str:
    return ".".join(path.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__")


def _found(module: str, name: str | None, modules: Container[str]) -> list[str]:
    """The module that is imported: `name`, if that is one itself."""
    return [found for found in (f"{module}.{name}", module) if found in modules][:1]


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("import time", ["time"]),
        ("def f():\n    import asyncio.events", ["asyncio.events"]),
        ("from time import monotonic", ["time.monotonic"]),
        ("from random import Random", []),
        ("from random import Random, choice", ["random.choice"]),
        ("import random", ["random"]),
        ("import random\ndef f(rng: random.Random): ...", []),
        ("import random\ndef f(rng: random.Random):\n    random.shuffle([])", ["random"]),
        ("from typing import TYPE_CHECKING\nif TYPE_CHECKING:\n    import random", []),
        ("from raftstorm.harness.world import sync", []),
    ],
)
def test_the_wall_sees(text: str, found: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(globals(), "ROOT", tmp_path)
    path = tmp_path / "module.py"
    path.write_text(text)
    assert [line.split(": ")[1] for line in worldly(path, WORLDLY)] == found
