"""Copies of the nodes that stored simulations have run (`--node-source`), by the digest of their files.

Confirming a fix needs the node that failed, and its author has usually edited that in place by then. The copies are in
the user's home directory, and not among the results: those are shared, so they must neither reveal nor supply code.
"""

from __future__ import annotations

import io
import os
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from typing import Final
from zipfile import ZIP_DEFLATED, BadZipFile, ZipFile

from raftstorm.harness.plugins.node.bundle import python_files
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.store import write_atomically

MAX_COPIES: Final = 100


def digest_of_node(source: Path) -> str:
    return sha256(repr(python_files(source)).encode()).hexdigest()[:16]


def keep_copy(source: Path) -> str:
    """Returns the node's digest. A run does not depend on its copy, so it is no error if there is no place for one."""
    digest = digest_of_node(source)
    with suppress(OSError, RuntimeError, StoreError):
        path = _directory() / f"{digest}.zip"
        path.parent.mkdir(parents=True, exist_ok=True)
        if not path.exists():
            write_atomically(path, _zipped(source))
        path.touch()
        newest_first = sorted(path.parent.glob("*.zip"), key=os.path.getmtime, reverse=True)
        for old in newest_first[MAX_COPIES:]:
            old.unlink()
    return digest


def restore_copy(digest: str, target: Path) -> bool:
    """Unpacks a node into a new directory. Returns False if there is no copy of it."""
    if not digest.isalnum():  # it comes from a run, which anybody may have written
        return False
    try:
        with ZipFile(_directory() / f"{digest}.zip") as archive:
            archive.extractall(target)
    except (OSError, RuntimeError, BadZipFile):
        return False
    return True


def _directory() -> Path:
    return Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "raftstorm", "nodes")


def _zipped(source: Path) -> bytes:
    buffer = io.BytesIO()
    with ZipFile(buffer, "w", ZIP_DEFLATED) as archive:
        for name, content in python_files(source).items():
            archive.writestr(name, content)
    return buffer.getvalue()
