"""Tests the wheel: how it is built, what it contains, and that it works beside a user's own packages."""

from __future__ import annotations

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
from raftstorm.harness.nightly import store as nightly_store
from raftstorm.harness.search import search_store
from raftstorm.results.storage.store import DEFAULT_ROOT
from tests.paths import ROOT

pytestmark = pytest.mark.processes

PACKAGES = ("checkers", "harness", "node_image", "results", "workloads")

SMALL = ("--nodes", "3", "--rate", "60", "--seed", "1")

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


def build_wheel(source: Path | str, folder: Path) -> Path:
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
    return install(wheel, tmp_path_factory.mktemp("environment"))


def install(wheel: Path, folder: Path) -> Path:
    """Returns the Python of a new virtual environment with the wheel. Dependencies come from the current one."""
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", folder], check=True)
    python = folder / "bin" / "python"
    arguments = ["install", "-q", "--no-deps", "--no-compile", wheel]  # most modules are never imported there
    subprocess.run([sys.executable, "-m", "pip", "--python", python, *arguments], check=True)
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
    assert {top for top in tops if not top.startswith("raftstorm-")} == {"raftstorm"}
    assert [name for name in names if name.endswith(".pth")] == []
    assert {f"raftstorm/{package}/__init__.py" for package in PACKAGES} <= set(names)
    assert "raftstorm/node_image/Dockerfile" in names


def test_templates_and_scripts_are_included(wheel: Path) -> None:
    packages = [ROOT / "harness", ROOT / "raftstorm/clients"]
    files = [
        path for package in packages for path in package.rglob("*") if path.suffix in (".template", ".sh", ".tcss")
    ]
    expected = {"raftstorm/" + str(path.relative_to(ROOT)).removeprefix("raftstorm/") for path in files}
    assert len(expected) > 15
    assert expected <= set(zipfile.ZipFile(wheel).namelist())


def test_a_build_from_a_zip_does_not_depend_on_links(wheel: Path, unzipped: Path, tmp_path: Path) -> None:
    archive = shutil.make_archive(str(tmp_path / "repository"), "zip", tmp_path, unzipped.name)
    with zipfile.ZipFile(wheel) as ours, zipfile.ZipFile(build_wheel(archive, tmp_path)) as other:
        assert sorted(other.namelist()) == sorted(ours.namelist())


def test_an_editable_install_restores_the_links_and_gives_pytest_no_warning(unzipped: Path, tmp_path: Path) -> None:
    output_of([sys.executable, "-m", "hatchling", "build", "-t", "wheel:editable"], unzipped)
    assert all((unzipped / "raftstorm" / name / "__init__.py").is_file() for name in PACKAGES)
    (editable,) = unzipped.glob("dist/*.whl")
    python = install(editable, tmp_path / "environment")
    (tmp_path / "test_mine.py").write_text("def test_mine(request): assert request.config.getini('raftstorm') == []")
    assert "1 passed" in output_of([python, "-m", "pytest", "-W", "error", "test_mine.py"], tmp_path)


@pytest.mark.skipif(shutil.which("git") is None, reason="needs Git")
def test_a_build_from_a_git_url(wheel: Path, unzipped: Path, tmp_path: Path) -> None:
    for name in PACKAGES:
        (unzipped / "raftstorm" / name).unlink()
        (unzipped / "raftstorm" / name).symlink_to(f"../{name}")
    git = ["git", "-c", "user.name=test", "-c", "user.email=test@example.invalid", "-c", "commit.gpgsign=false"]
    for arguments in (["init"], ["add", "."], ["commit", "-m", "All files"]):
        output_of([*git, *arguments], unzipped)
    built = build_wheel(f"git+{unzipped.as_uri()}", tmp_path)
    with zipfile.ZipFile(wheel) as ours, zipfile.ZipFile(built) as other:
        assert sorted(other.namelist()) == sorted(ours.namelist())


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
    ignored = (ROOT / ".gitignore").read_text().split()
    assert {line.rstrip("/") for line in ignored if line.startswith("results")} == roots


@pytest.fixture
def project(tmp_path: Path) -> Path:
    """A project whose own packages have the names of our top-level directories."""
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


def test_there_is_no_import_hook(python: Path, tmp_path: Path) -> None:
    program = f"""if True:
        import importlib.util, sys
        print([name for name in sys.modules if "raftstorm" in name])
        finders = list(sys.meta_path)
        import raftstorm.results.storage.store
        print(sys.meta_path == finders, [name for name in {PACKAGES} if importlib.util.find_spec(name)])"""
    assert output_of([python, "-c", program], tmp_path) == "[]\nTrue []\n"


def test_the_nodes_client_runs_outside_a_checkout(python: Path, tmp_path: Path) -> None:
    assert "--connect" in output_of([python, "-m", "raftstorm.node_image.raftctl", "--help"], tmp_path)


def test_the_pytest_plugin_in_such_a_project(python: Path, project: Path) -> None:
    """pytest discovers the plug-in, which imports nothing else into the test process."""
    (project / "test_failover.py").write_text(TESTS)
    assert "1 passed" in output_of([python, "-m", "pytest", "-p", "no:cacheprovider"], project)
