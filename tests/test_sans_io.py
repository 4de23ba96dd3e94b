"""Code that also runs in the simulator must not import real time, randomness or I/O, even inside a function."""

from __future__ import annotations

import ast
from collections.abc import Iterable, Iterator
from pathlib import Path

import pytest

from tests.paths import ROOT

IO_MODULES = {"asyncio", "time", "random", "socket", "threading", "selectors", "sched", "concurrent", "multiprocessing"}
SANS_IO_HARNESS = (
    "harness/plugins/generator",
    "harness/nemesis",
    "harness/plugins/client.py",
    "harness/options/plan.py",
    "harness/plugins/workload.py",
    "harness/driver",
    "harness/scenarios",
    "harness/steering",
    "harness/schedules",
    "harness/plugins/system.py",
    "harness/systems/base_system.py",
    "harness/systems/line_session.py",
    "harness/plugins/session.py",
    "harness/systems",
    "harness/world/__init__.py",
    "harness/world/sync.py",
    "harness/shell",
    "harness/simulation",
    "workloads",
)
EXEMPT = (
    ROOT / "harness/simulation/external/process.py",  # uses real time only to detect a hung adapter
    ROOT / "harness/systems/custom",  # runs users' client libraries in threads, and is never simulated
    ROOT / "harness/systems/raft/node_tracer.py",  # is uploaded, and runs inside a real node
    ROOT / "harness/driver/load/turns.py",  # orders the requests of those threads
)
SANS_IO_NODE = ("node_image/raft", "node_image/replica", "node_image/storage", "node_image/driver")
ALLOWED_NAMES = {"random": {"Random"}, "asyncio": {"CancelledError"}}
"""Harmless names in forbidden modules: the type of injected RNGs, and the cancellation exception."""


def sources(location: str) -> list[Path]:
    path = ROOT / location
    files = [path] if path.is_file() else sorted(path.rglob("*.py"))
    files = [file for file in files if not any(map(file.is_relative_to, EXEMPT))]
    assert files, f"{location} has no Python source: update the list"
    return files


def imports(path: Path) -> Iterator[tuple[int, str, str | None]]:
    """Yields the line, module and imported name of each absolute import outside TYPE_CHECKING blocks."""
    nodes = list(ast.walk(ast.parse(path.read_text("utf-8"))))
    type_only = {id(inner) for node in nodes if _type_checking(node) for inner in ast.walk(node)}
    for node in nodes:
        if isinstance(node, ast.Import) and id(node) not in type_only:
            for alias in node.names:
                used = _used(nodes, alias.asname or alias.name) if alias.name in ALLOWED_NAMES else set()
                yield node.lineno, alias.name, min(used) if used and used <= ALLOWED_NAMES[alias.name] else None
        elif isinstance(node, ast.ImportFrom) and id(node) not in type_only and not node.level:
            yield from ((node.lineno, node.module or "", alias.name) for alias in node.names)


def _type_checking(node: ast.AST) -> bool:
    return isinstance(node, ast.If) and "TYPE_CHECKING" in ast.unparse(node.test)


def _used(nodes: Iterable[ast.AST], module: str) -> set[str]:
    """The attributes of a module that are used anywhere."""
    return {
        node.attr
        for node in nodes
        if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name) and node.value.id == module
    }


def forbidden_imports(path: Path, forbidden: set[str]) -> list[str]:
    return [
        f"{path.relative_to(ROOT)}:{line}: {module}" + (f".{name}" if name else "")
        for line, module, name in imports(path)
        if (top := module.split(".")[0]) in forbidden and name not in ALLOWED_NAMES.get(top, set())
    ]


@pytest.mark.heavy
@pytest.mark.parametrize("location", SANS_IO_HARNESS)
def test_harness_uses_world_for_time_randomness_and_network(location: str) -> None:
    assert [line for path in sources(location) for line in forbidden_imports(path, IO_MODULES)] == []


@pytest.mark.parametrize("location", SANS_IO_NODE)
def test_node_does_no_io(location: str) -> None:
    forbidden = IO_MODULES | {"os", "io", "pathlib", "subprocess", "tempfile", "shutil", "signal"}
    assert [line for path in sources(location) for line in forbidden_imports(path, forbidden)] == []


@pytest.mark.heavy
@pytest.mark.parametrize("location", ["checkers"])
def test_checkers_do_no_io(location: str) -> None:
    forbidden = IO_MODULES | {"os", "subprocess", "tempfile", "shutil", "signal"}
    assert [line for path in sources(location) for line in forbidden_imports(path, forbidden)] == []


def test_a_listed_path_must_exist() -> None:
    with pytest.raises(AssertionError, match="no Python source"):
        sources("harness/moved_away.py")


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
def test_forbidden_imports_are_detected(
    text: str, found: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(globals(), "ROOT", tmp_path)
    path = tmp_path / "module.py"
    path.write_text(text)
    assert [line.split(": ")[1] for line in forbidden_imports(path, IO_MODULES)] == found
