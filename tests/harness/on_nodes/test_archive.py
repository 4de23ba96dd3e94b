"""Programs for nodes run with only the standard library."""

from __future__ import annotations

import subprocess
import sys
from importlib.util import MAGIC_NUMBER
from pathlib import Path
from zipimport import zipimporter

import pytest

from raftstorm.harness import on_nodes
from raftstorm.harness.on_nodes.archive import archive
from raftstorm.harness.on_nodes.clock.offset_files import Control
from tests.test_sans_io import imports

HERE = Path(on_nodes.__file__).parent


@pytest.mark.processes
def test_it_runs_without_anything_installed(tmp_path: Path) -> None:
    program = tmp_path / "clock.pyz"
    program.write_bytes(archive("clock"))
    subprocess.run([sys.executable, "-S", "-E", "-I", program, "init", tmp_path, "8000"], cwd="/", check=True)
    assert Control(str(tmp_path)).client_port == 8000


@pytest.mark.parametrize(
    "path", [path for path in HERE.rglob("*.py") if path.name != "archive.py"], ids=lambda path: path.name
)
def test_it_imports_the_standard_library_and_itself(path: Path) -> None:
    modules = [module for _, module, _ in imports(path)]
    foreign = [module for module in modules if module.split(".")[0] not in sys.stdlib_module_names]
    assert [module for module in foreign if not module.startswith("raftstorm.harness.on_nodes")] == []


@pytest.mark.parametrize("version", [MAGIC_NUMBER, b"\x00\x00\r\n"], ids=["this version", "another version"])
def test_its_bytecode_is_used_only_by_the_python_version_that_compiled_it(tmp_path, monkeypatch, version):
    monkeypatch.setattr("raftstorm.harness.on_nodes.archive.MAGIC_NUMBER", version)
    (tmp_path / "clock.pyz").write_bytes(archive.__wrapped__("clock"))
    importer = zipimporter(f"{tmp_path}/clock.pyz/raftstorm/harness/on_nodes/clock")
    assert importer.get_filename("launch").endswith(".pyc" if version == MAGIC_NUMBER else ".py")
