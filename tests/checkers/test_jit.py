"""Compiled functions work even if their cache is unusable."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from raftstorm.checkers.jit import compiled
from tests.paths import ROOT

SCRIPT = """
import resource, sys
from pathlib import Path
from raftstorm.checkers.jit import compiled

def double(number):
    return 2 * number

def kept():
    return [*Path(sys.argv[1]).rglob("*.nbi")]

usual = resource.getrlimit(resource.RLIMIT_FSIZE)
resource.setrlimit(resource.RLIMIT_FSIZE, (0, usual[1]))
print(compiled(double)(21), len(kept()))
resource.setrlimit(resource.RLIMIT_FSIZE, usual)
print(compiled(double)(21), len(kept()))
index, = kept()
index.write_bytes(index.read_bytes()[:20])
print(compiled(double)(21), len(kept()))
"""
"""Compiles with a full disk, a healthy one and a truncated cache entry. Each decoration rereads the cache."""


@pytest.mark.heavy
def test_without_a_cache_directory() -> None:
    """A function without a source file has no cache directory."""
    names: dict[str, Any] = {}
    exec("def double(number): return 2 * number", names)
    assert compiled(names["double"])(21) == 42


@pytest.mark.processes
def test_full_and_corrupt_caches(tmp_path: Path) -> None:
    """Runs in a subprocess, so that the file size limit affects nothing else."""
    script, kept = tmp_path / "script.py", tmp_path / "kept"
    script.write_text(SCRIPT)
    environment = {"PYTHONPATH": str(ROOT), "NUMBA_CACHE_DIR": str(kept)}
    command = [sys.executable, str(script), str(kept)]
    reported = subprocess.run(command, env=environment, check=True, capture_output=True, text=True).stdout
    assert reported.splitlines() == ["42 0", "42 1", "42 1"]
