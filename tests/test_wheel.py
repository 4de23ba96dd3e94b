"""Tests the installed package, including programs and plug-ins that use the first release's top-level names."""

from __future__ import annotations

import hashlib
import os
import shutil
import subprocess
import sys
import sysconfig
import tomllib
import zipfile
from pathlib import Path

import pytest

from raftstorm.harness.cli.hunt import STORES
from raftstorm.harness.exploring import search_store
from raftstorm.harness.nightly import store as nightly_store
from raftstorm.results.storage.store import DEFAULT_ROOT
from tests.paths import ROOT

pytestmark = pytest.mark.processes

FAULT = ROOT / "tests" / "released" / "version_0_1_0" / "fault_plug_in.py"
PACKAGES = ("checkers", "harness", "node_image", "results", "workloads")

SMALL = ("--nodes", "3", "--rate", "60", "--seed", "1")

PROGRAM = """
from checkers.checker import Recording
from checkers.events import Event, EventType
from checkers.history import decode
from checkers.library import MODELS, check, check_bytes
from checkers.verdict import Verdict
from harness import generator as gen
from harness.capabilities import Counters, KeyValue
from harness.client import Completion, Invocation
from harness.experiment import OPTION_NAMES, build
from harness.systems.server import server_pid, start_server
import harness.nemesis.fault
import node_image.raft
import workloads.objects

import raftstorm.checkers.library
import raftstorm.harness.plugins.fault

assert check is raftstorm.checkers.library.check
assert harness.nemesis.fault is raftstorm.harness.plugins.fault
print(check_bytes(b'[{:process 0, :type :invoke, :f :read}{:process 0, :type :ok, :f :read, :value 3}]', "register"))
"""

PLUG_IN = '''
from harness import generator as gen
from harness.capabilities import Counters
from harness.client import Invocation
from checkers.invariants import CounterBounds
from workloads.objects import Objects, read_by_all
from workloads.promises import StrongReads


def adds(number, context):
    """What a process does next: a pure function of how many such operations there were, and of the context."""
    return Invocation(f="add", value=1 + context.dice.below(5))


def operations(options, processes):
    """What happens on one counter: one process in three adds, the others read."""
    reads = gen.repeat(Invocation(f="read", read=options.read_mode or "linearizable"))
    return gen.reserve((processes // 3, gen.numbered(adds)), reads)


async def call(session, invocation, min_index):
    """An operation as a call of a session with one node. Definite, Indefinite and Refused pass through."""
    if invocation.f == "add":
        return await session.counter_add(invocation.key, invocation.value)
    return await session.counter_read(invocation.key, mode=invocation.read, min_index=min_index)


def promises(options):
    """The checkers. They are shown this workload's operations alone."""
    return [StrongReads(CounterBounds())]


WORKLOAD = Objects(
    name="my-counters",
    prefix="mine",  # keys are mine0, mine1, ...: no other workload may use it
    needs=[Counters],  # what a session must offer beside reads and writes of keys
    call=call,
    operations=operations,
    promises=promises,
    minimum={"add": 10, "read": 10},  # fewer of them that succeed: the run is unknown
    last=read_by_all,  # reads at the end, when all faults are lifted
)
'''
"""The example workload from the first release's manual."""

TESTS = """
import sys
import pytest
import harness, results

@pytest.mark.raftstorm(cluster="local", nodes=3)
def test_failover(raftstorm_cluster):
    assert len(raftstorm_cluster.addresses) == 3
    raftstorm_cluster.kill("leader", seconds=0.5)
    assert (harness.OWNER, results.OWNER) == ("user of harness", "user of results")
    ours = {name for name in sys.modules if name.startswith("raftstorm")}
    light = ("pytest_plugin", "python_child", "socket_address", "testing")
    assert ours == {"raftstorm", *(f"raftstorm.{name}" for name in light)}
"""


def build_wheel(source: Path, folder: Path) -> Path:
    command = [sys.executable, "-m", "pip", "wheel", "-q", "--no-deps", "--no-build-isolation", "-w", folder, source]
    subprocess.run(command, check=True, env={**os.environ, "PIP_DISABLE_PIP_VERSION_CHECK": "1"})
    (built,) = folder.glob("*.whl")
    return built


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build_wheel(ROOT, tmp_path_factory.mktemp("wheel"))


@pytest.fixture
def unzipped(tmp_path: Path) -> Path:
    """The source as pip unpacks it from a zip archive, with text files for links, and the output of a run."""
    source = tmp_path / "source"
    for name in ("raftstorm", "docs", *PACKAGES):
        outputs = ("runs", "explore", "hunts", "nights") if name == "results" else ()
        shutil.copytree(ROOT / name, source / name, symlinks=True, ignore=shutil.ignore_patterns("*.pyc", *outputs))
    for name in ("pyproject.toml", "hatch_build.py", "README.md", ".gitignore"):
        shutil.copy(ROOT / name, source)
    for name in PACKAGES:
        (source / "raftstorm" / name).unlink()
        (source / "raftstorm" / name).write_text(f"../{name}")
    (source / "results/runs").mkdir()
    (source / "results/runs/run.json").touch()
    return source


@pytest.fixture(scope="module")
def python(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A virtual environment with the wheel installed. Dependencies come from the current environment."""
    folder = tmp_path_factory.mktemp("environment")
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", folder], check=True)
    python = folder / "bin" / "python"
    install = ["install", "-q", "--no-deps", "--no-compile", wheel]  # most modules are never imported there
    subprocess.run([sys.executable, "-m", "pip", "--python", python, *install], check=True)
    (packages,) = folder.glob("lib/python*/site-packages")
    # The .pth files in a directory added this way are not processed, so the checkout stays invisible.
    (packages / "dependencies.pth").write_text(sysconfig.get_path("purelib"))
    return python


def output_of(command: list[str | Path], folder: Path) -> str:
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTHON")}
    process = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    assert process.returncode == 0, process.stderr
    return process.stdout


def test_only_our_own_name_is_taken(wheel: Path) -> None:
    names = zipfile.ZipFile(wheel).namelist()
    tops = {name.split("/")[0] for name in names}
    assert {top for top in tops if not top.startswith("raftstorm-")} == {"raftstorm", "raftstorm_old_names.pth"}
    assert {f"raftstorm/{package}/__init__.py" for package in PACKAGES} <= set(names)
    assert "raftstorm/node_image/Dockerfile" in names


def test_a_build_does_not_depend_on_links(wheel: Path, unzipped: Path, tmp_path: Path) -> None:
    with zipfile.ZipFile(wheel) as ours, zipfile.ZipFile(build_wheel(unzipped, tmp_path)) as other:
        assert sorted(other.namelist()) == sorted(ours.namelist())
    output_of([sys.executable, "-m", "hatchling", "build", "-t", "wheel:editable"], unzipped)
    assert all((unzipped / "raftstorm" / name / "__init__.py").is_file() for name in PACKAGES)


def test_a_source_distribution_has_everything(wheel: Path, tmp_path: Path) -> None:
    subprocess.run([sys.executable, "-m", "hatchling", "build", "-t", "sdist", "-d", tmp_path], cwd=ROOT, check=True)
    (packed,) = tmp_path.glob("*.tar.gz")
    with zipfile.ZipFile(wheel) as ours, zipfile.ZipFile(build_wheel(packed, tmp_path)) as other:
        assert sorted(other.namelist()) == sorted(ours.namelist())


def test_output_directories_are_ignored_and_not_packaged() -> None:
    """In a checkout, output directories share results/ with source code."""
    roots = {str(root) for root in (DEFAULT_ROOT, search_store.ROOT, STORES, nightly_store.ROOT)}
    build = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["hatch"]["build"]
    assert {path.removeprefix("/") for path in build["exclude"] if path.startswith("/results/")} == roots
    assert {line.rstrip("/") for line in (ROOT / ".gitignore").read_text().split() if "results" in line} == roots


@pytest.fixture
def project(tmp_path: Path) -> Path:
    """A project whose own packages have the first release's top-level names."""
    for package in PACKAGES:
        (tmp_path / package).mkdir()
        (tmp_path / package / "__init__.py").write_text(f"OWNER = 'user of {package}'")
    return tmp_path


def test_a_project_with_packages_of_these_names(python: Path, project: Path) -> None:
    print_owners = (
        f"import {', '.join(PACKAGES)}; print({', '.join(f'{package}.OWNER' for package in PACKAGES)}, sep=',')"
    )
    assert output_of([python, "-c", print_owners], project).strip() == ",".join(
        f"user of {package}" for package in PACKAGES
    )
    command = [python.parent / "raftstorm", "run", "--cluster", "sim", "--time-limit", "2", "--nemesis", "none"]
    output_of([*command, *SMALL, "--name", "here"], project)
    assert (project / "results" / "runs" / "here" / "verdict.json").exists()
    assert "faults" in output_of([python.parent / "raftstorm", "docs"], project)
    example = python.parent.parent / "share/doc/raftstorm/examples/zookeeper/system.py"
    assert f"]({example})" in output_of([python.parent / "raftstorm", "docs", "test-your-system"], project)
    assert example.is_file()


def test_other_programs_load_nothing_of_ours(python: Path, tmp_path: Path) -> None:
    """old_names.pth runs in every process of the environment, and is asked about every module that is not found."""
    program = (
        "import contextlib, sys\nwith contextlib.suppress(ImportError): import missing_module\nprint(*sys.modules)"
    )
    assert "raftstorm" not in output_of([python, "-c", program], tmp_path)


def test_the_start_up_hook_is_frozen() -> None:
    """It exists for the first release's five top-level names. Any other renaming belongs in aliases.txt."""
    assert hashlib.sha256((ROOT / "raftstorm/old_names.pth").read_bytes()).hexdigest().startswith("7d444aa4b649")


def test_the_pytest_plugin_in_such_a_project(python: Path, project: Path) -> None:
    """pytest discovers the plug-in, which imports nothing else into the test process."""
    (project / "test_failover.py").write_text(TESTS)
    assert "1 passed" in output_of([python, "-m", "pytest", "-p", "no:cacheprovider"], project)


def test_programs_for_the_old_names(python: Path, tmp_path: Path) -> None:
    assert "Verdict.INVALID" in output_of([python, "-c", PROGRAM], tmp_path)


def test_plug_ins_for_the_old_names(python: Path, tmp_path: Path) -> None:
    """A workload and a fault, found by their entry points in the old groups."""
    (packages,) = python.parent.parent.glob("lib/python*/site-packages")
    (packages / "old_plug_in.py").write_text(PLUG_IN)
    (packages / "old_fault.py").write_bytes(FAULT.read_bytes())
    about = packages / "old_plug_in-1.0.dist-info"
    about.mkdir()
    (about / "METADATA").write_text("Metadata-Version: 2.1\nName: old-plug-in\nVersion: 1.0\n")
    points = "[raftstorm.workloads]\nmine = old_plug_in:WORKLOAD\n[raftstorm.faults]\nhalt = old_fault:FAULT\n"
    (about / "entry_points.txt").write_text(points)
    command = [python.parent / "raftstorm", "run", "--cluster", "sim", "--workload", "mine", "--time-limit", "5"]
    output = output_of(
        [*command, "--nemesis", "halt", "--nemesis-interval", "1", *SMALL, "--name", "old", "--verbose"], tmp_path
    )
    assert "my-counters: " in output
    history = (tmp_path / "results" / "runs" / "old" / "history.jsonl").read_text()
    assert '"action":"end","kind":"halt"' in history


FALLBACKS = {
    "probe": "assert importlib.util.find_spec('results') is None",
    "import": "with contextlib.suppress(ImportError): import results",
    "import_module": "with contextlib.suppress(ImportError): importlib.import_module('results')",
    "name": "with contextlib.suppress(ImportError): from results import OWNER",
    "module": "with contextlib.suppress(ImportError): import results.mine",
}


@pytest.mark.parametrize("first", ["pass", "import raftstorm.results.storage.store"])
@pytest.mark.parametrize("attempt", FALLBACKS.values(), ids=FALLBACKS)
def test_a_package_that_is_put_on_the_path_later(python: Path, project: Path, first: str, attempt: str) -> None:
    (project / "results" / "store.py").write_text("OWNER = 'user'")
    (project / "elsewhere").mkdir()
    program = f"import contextlib, importlib.util, sys\n{first}\n{attempt}\nsys.path.append('..')\n"
    program += "import results.store; print(results.OWNER, results.store.OWNER)"
    assert output_of([python, "-c", program], project / "elsewhere") == "user of results user\n"


def test_a_package_of_a_finder_that_is_installed_later(python: Path, project: Path) -> None:
    (project / "results" / "store.py").write_text("OWNER = 'user'")
    (project / "elsewhere").mkdir()
    program = """if True:
        import sys, types, importlib.machinery as m
        find = lambda name, path, target=None: m.PathFinder.find_spec(name, [".."])
        sys.meta_path.append(types.SimpleNamespace(find_spec=find))
        from results.store import OWNER
        print(OWNER)"""
    assert output_of([python, "-c", program], project / "elsewhere") == "user\n"


@pytest.mark.parametrize(
    "program",
    [
        "from harness import generator",
        "import results.store",
        "import importlib; importlib.import_module('workloads.promises')",
        "import importlib.util; assert importlib.util.find_spec('checkers.library')",
        "import pickle; pickle.loads(b'ccheckers.verdict\\nVerdict\\n.')",
        "import runpy, sys; sys.argv[1:] = ['--help']; runpy.run_module('node_image.raftctl', run_name='__main__')",
    ],
)
def test_each_way_to_import_an_old_name(python: Path, tmp_path: Path, program: str) -> None:
    output_of([python, "-c", program], tmp_path)
