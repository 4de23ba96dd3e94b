"""Everything that a release offered to scripts, programs, plug-ins and TOML files still exists.

Each interface.json was recorded from that release's own code by describe.py.
"""

from __future__ import annotations

import inspect
import json
import subprocess
import sys
from collections.abc import Iterable, Iterator, Mapping
from importlib.metadata import entry_points
from importlib.util import find_spec
from pathlib import Path
from pkgutil import resolve_name
from typing import Any

import msgspec
import pytest

from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import History
from raftstorm.harness.run.checking import stored_run
from raftstorm.harness.run.config.experiment import Experiment
from raftstorm.harness.run.config.loading import read_plan
from raftstorm.harness.run.driver.convergence import Convergence
from raftstorm.harness.run.driver.recorder import MemoryRecorder
from raftstorm.harness.world.virtual import VirtualWorld
from tests.released import describe
from tests.released.conftest import COMPLETE_RELEASES, RELEASES

DESCRIBED = [release for release in RELEASES if (release / "interface.json").exists()]
INTERFACES = {release: json.loads((release / "interface.json").read_text()) for release in DESCRIBED}


def slow_between_ends(release: Path) -> list[pytest.MarkDecorator]:
    return [pytest.mark.slow] if release in COMPLETE_RELEASES[2:-1] else []


def recorded(section: str, *, costly: bool = False) -> pytest.MarkDecorator:
    """Runs a test for each release that recorded this section. A `costly` one is slow for the middle releases."""
    cases = [
        pytest.param(path, each[section], id=path.name, marks=slow_between_ends(path) if costly else [])
        for path, each in INTERFACES.items()
        if section in each
    ]
    assert cases, section
    return pytest.mark.parametrize(("stored", "released"), cases, indirect=["stored"])


def removed(released: Mapping[str, Iterable[str]], current: Mapping[str, Iterable[str]]) -> list[str]:
    return [
        f"{name}: {item}" for name, items in released.items() for item in items if item not in current.get(name, ())
    ]


@recorded("commands")
def test_commands_and_options(stored: Path, released: Any) -> None:
    assert removed(released, describe.command_options()) == []


CHANGED_DEFAULTS = {"block-outbound": None}
"""The defaults that a later release has changed on purpose. upgrading.md has a row for each."""


@recorded("experiment")
def test_experiment_defaults(stored: Path, released: Any) -> None:
    current = msgspec.json.decode(msgspec.json.encode(Experiment()))
    expected = {name: CHANGED_DEFAULTS.get(name, default) for name, default in released.items()}
    assert {name: current.get(name, "removed") for name in released} == expected


@recorded("entry_points")
def test_entry_points(stored: Path, released: Any) -> None:
    assert removed(released, {group: entry_points(group=group).names for group in released}) == []


COSTLY = ("run", "shrink", "pinpoint", "nightly", "doctor", "explore")
"""By default, these commands run only on the latest release's data, and must print the fields of all releases."""


def json_cases() -> Iterator[object]:
    for path, interface in INTERFACES.items():
        for command, fields in interface.get("json", {}).items():
            is_costly, is_latest = command.split()[0] in COSTLY, path == COMPLETE_RELEASES[-1]
            of_all = [field for each in INTERFACES.values() for field in each.get("json", {}).get(command, ())]
            expected = of_all if is_costly and is_latest else fields
            marks = [pytest.mark.slow] if is_costly and not is_latest else slow_between_ends(path)
            yield pytest.param(path, command, expected, id=f"{path.name}-{command[:20]}", marks=marks)


@pytest.mark.processes
@pytest.mark.parametrize(("stored", "command", "fields"), list(json_cases()), indirect=["stored"])
def test_json_fields(stored: Path, command: str, fields: list[str]) -> None:
    missing = set(fields) - describe.json_fields(command)
    if command.startswith("explore"):  # counts by fault kind, which has only the kinds that the search chose
        missing = {path for path in missing if not path.startswith("faults.")}
    assert missing == set()


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("command", "digest"),
    [
        pytest.param(command, digest, id=command.split()[4], marks=[pytest.mark.slow] * (int(command.split()[4]) > 2))
        for command, digest in dict.fromkeys(
            pair for interface in INTERFACES.values() for pair in interface.get("histories", {}).items()
        )
    ],
)
def test_a_seed_gives_the_same_history(command: str, digest: str) -> None:
    assert describe.history_digest(command) == digest


@pytest.mark.processes
@recorded("routes", costly=True)
def test_routes(stored: Path, released: Any) -> None:
    assert describe.route_types(list(released)) == released


@pytest.mark.processes
@pytest.mark.parametrize("stored", COMPLETE_RELEASES[-1:], indirect=True)
def test_control_protocol(stored: Path) -> None:
    current = describe.control_fields()
    assert [field for each in INTERFACES.values() for field in removed(each.get("control", {}), current)] == []


@pytest.mark.processes
@recorded("python")
def test_python_imports_outside_the_checkout(stored: Path, released: Any) -> None:
    program = "".join(f"from {module} import {', '.join(names)}\n" for module, names in released.items())
    process = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    assert process.returncode == 0, process.stderr


@pytest.mark.processes
def test_modules_that_the_manual_named_keep_their_functions_and_classes(tmp_path: Path) -> None:
    """Runs outside the checkout, where the first release's top-level names resolve as they do for a user."""
    program = """if True:
        import importlib, json, sys
        for name, members in (item for file in sys.argv[1:] for item in json.load(open(file)).items()):
            module = importlib.import_module(name)
            print(*(f"{name}:{member}" for member in members.split() if not hasattr(module, member)))"""
    manuals = [release / "manual.json" for release in DESCRIBED]
    process = subprocess.run(
        [sys.executable, "-c", program, *manuals], cwd=tmp_path, capture_output=True, text=True, check=False
    )
    assert (process.stdout.split(), process.stderr) == ([], "")


def module_exists(name: str) -> bool:
    try:
        return find_spec(name) is not None
    except ModuleNotFoundError:
        return False


@recorded("modules")
def test_python_modules(stored: Path, released: Any) -> None:
    undocumented = {"raftstorm.harness.run.scheduling_delay"}
    assert [name for name in released if not (module_exists(name) or name in undocumented)] == []


def keyword_aliases(value: Any) -> Mapping[str, str]:
    """Returns the earlier keywords that the compatibility layer's wrapper translates."""
    constructor = "__new__" if hasattr(value, "_fields") else "__init__"
    function = getattr(value, constructor) if inspect.isclass(value) else value
    while inspect.isroutine(function) and hasattr(function, "__code__"):
        closure = inspect.getclosurevars(function).nonlocals
        if "renamed" in closure:
            return closure["renamed"]
        function = closure.get("call")
    return {}


def incompatibility(name: str, signature: str) -> str | None:
    """Explains why a use of `name` that worked with the released signature would fail now."""
    module, _, path = name.partition(":")
    owner, _, member = path.partition(".")
    try:
        value = resolve_name(f"{module}:{owner}")
    except (ImportError, AttributeError):
        return "removed"
    if member:
        if not hasattr(value, member):
            return None if member in describe.members(value) else "removed"
        value = getattr(value, member)
    aliases = keyword_aliases(value)
    old = {aliases.get(each.strip("*="), each.strip("*=")): each for each in signature.split()}
    new = {each.strip("*="): each for each in describe.parameters(value)}
    old_order, new_order = ([key for key, each in both.items() if each[0] != "*"] for both in (old, new))
    old_required, new_required = ({key for key, each in both.items() if each[-1] != "="} for both in (old, new))
    if old.keys() <= new.keys() and new_order[: len(old_order)] == old_order and new_required <= old_required:
        return None
    return f"({signature}) became ({' '.join(new.values())})"


@pytest.mark.heavy
@recorded("api")
def test_python_classes_members_and_keywords(stored: Path, released: Any) -> None:
    problems = [f"{name}: {why}" for name, signature in released.items() if (why := incompatibility(name, signature))]
    assert not problems, "\n".join(problems)


@pytest.mark.parametrize(
    ("name", "signature"),
    [
        ("raftstorm:absent", ""),
        ("raftstorm.testing:Cluster.absent", ""),
        ("raftstorm:read_run", "name= results= *absent="),
        ("raftstorm:read_run", "results= name="),
        ("raftstorm.testing:Cluster.sleep", "seconds="),
    ],
)
def test_an_incompatible_change_is_detected(name: str, signature: str) -> None:
    assert incompatibility(name, signature)


def test_filter_history_takes_its_keyword_of_0_7_0() -> None:
    invoke = Event(index=0, time=0, process=0, type=EventType.INVOKE, f="read", value=None)
    assert not stored_run.filter_history(History([invoke]), kind=lambda operation: operation.f == "write").events


def test_convergence_has_its_interface_of_0_7_0() -> None:
    plan, world = read_plan({"cluster": "sim"}), VirtualWorld()
    recorder = MemoryRecorder(world.now)
    convergence = Convergence(plan, "eventual", world, recorder, interpreter=None, mix=None)
    for node, value in (("n1", 1), ("n2", 2)):
        assert not convergence.diverged
        recorder.record(process=0, type=EventType.OK, f="read", key="r0", value=value, node=node, final=True)
    assert convergence.diverged
