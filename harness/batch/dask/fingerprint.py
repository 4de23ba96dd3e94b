"""Which raftstorm this is: a summary of its Python files, which are all that decides what becomes of a run."""

from __future__ import annotations

from functools import cache
from hashlib import sha256
from pathlib import Path
from typing import Final

import raftstorm

ROOMS: Final = ("checkers", "results", "harness", "workloads", "node_image")


@cache
def source_fingerprint() -> str:
    """Those that this process has imported, as far as they have not changed since."""
    summary = sha256()
    root = Path(raftstorm.__path__[0])
    for room in ROOMS:
        folder = (root / room).resolve()  # in a checkout, rooms are links
        for path in sorted(folder.rglob("*.py")):
            content = path.read_bytes()
            summary.update(f"{room}/{path.relative_to(folder).as_posix()}\0{len(content)}\0".encode() + content)
    return summary.hexdigest()
