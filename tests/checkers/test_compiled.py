"""Compiled functions work even if their cache is unusable."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from typing import Any

from raftstorm.checkers.compiled import compiled
from tests.paths import ROOT

SCRIPT = """
import resource, sys
from pathlib import Path
from raftstorm.checkers.compiled import compiled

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
"""A disk that is full, one that is not, and a stored result of which a part is missing. Each time it is decorated anew,
numba looks on the disk again."""


def test_without_a_cache_directory() -> None:
    """A function of no file has none."""
    names: dict[str, Any] = {}
    exec("def double(number): return 2 * number", names)
    assert compiled(names["double"])(21) == 42


def test_full_and_corrupt_caches(tmp_path: Path) -> None:
    """In a process of its own, for which alone the disk is full."""
    script, kept = tmp_path / "script.py", tmp_path / "kept"
    script.write_text(SCRIPT)
    environment = {"PYTHONPATH": str(ROOT), "NUMBA_CACHE_DIR": str(kept)}
    command = [sys.executable, str(script), str(kept)]
    told = subprocess.run(command, env=environment, check=True, capture_output=True, text=True).stdout
    assert told.splitlines() == ["42 0", "42 1", "42 1"]
