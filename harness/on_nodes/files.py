"""Reads and changes a server's files."""

from __future__ import annotations

import errno
import os
import shutil
from collections.abc import Iterator
from pathlib import Path

from raftstorm.harness.on_nodes.server_processes import printable

CURRENT_ASSERTIONS = "current"
TAIL_BYTES = 1 << 16


def exists(path: str) -> bool:
    return os.path.exists(path)


def read_text(path: str) -> str:
    """Returns nothing for a file that does not exist."""
    try:
        return Path(path).read_text("utf-8", errors="replace")
    except FileNotFoundError:
        return ""


def write_text(path: str, text: str) -> None:
    """Replaces a file atomically."""
    Path(f"{path}.new").write_text(text, "utf-8")
    os.replace(f"{path}.new", path)


def tail(path: str, lines: int) -> str:
    with open(path, "rb") as file:
        file.seek(max(0, os.path.getsize(path) - TAIL_BYTES))
        return b"".join(file.readlines()[-lines:]).decode(errors="replace")


def _regular_files(directory: str) -> Iterator[str]:
    for folder, _, names in os.walk(directory):
        paths = (os.path.join(folder, name) for name in names)
        yield from (path for path in paths if os.path.isfile(path) and not os.path.islink(path))


def has_file(directory: str, newer_than: str | None) -> bool:
    """Returns whether there is a file below a directory, and if `newer_than` is given, one that is newer than that."""
    since_ns = -1 if newer_than is None else os.stat(newer_than).st_mtime_ns
    for path in _regular_files(directory):
        try:
            if os.stat(path).st_mtime_ns > since_ns:
                return True
        except FileNotFoundError:  # the server has just renamed or removed it
            return True
    return False


def sync_tree(directory: str) -> None:
    """Makes all content durable. A file that a running server removes meanwhile is no error."""
    folders = [folder for folder, _, _ in os.walk(directory)]
    for path in (*_regular_files(directory), *folders):
        try:
            _sync(path)
        except OSError as error:
            if error.errno not in (errno.ENOENT, errno.ESTALE):
                raise


def _sync(path: str) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def empty_directory(directory: str) -> tuple[int, list[str]]:
    """Returns the number of files that it had, and the entries that remain."""
    count = len(list(_regular_files(directory)))
    for entry in Path(directory).iterdir():
        if entry.is_dir() and not entry.is_symlink():
            shutil.rmtree(entry)
        else:
            entry.unlink()
    _sync(directory)
    return count, [printable(name) for name in os.listdir(directory)]


def rotate_assertions(directory: str) -> list[str]:
    """Keeps the last start's file of assertions, and lets a server of any user create the next one. Returns those kept.

    The server must own the file, or the C++ SDK cannot change its mode and writes nothing. A start without a file
    leaves a placeholder, so that the files count the starts."""
    folder = Path(directory)
    folder.mkdir(parents=True, exist_ok=True)
    entries = len(os.listdir(folder))
    if not (folder / "started").exists():
        folder.chmod(0o1777)
        (folder / "started").touch()
    elif (folder / CURRENT_ASSERTIONS).exists():
        (folder / CURRENT_ASSERTIONS).rename(folder / f"assertions-{entries - 1}.jsonl")
    else:
        (folder / f"none-{entries}").touch()
    return sorted(path.name for path in folder.glob("assertions-*.jsonl"))
