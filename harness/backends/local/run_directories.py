"""Creates, finds and removes the temporary directories of local runs. Each records the process that owns it."""

from __future__ import annotations

import os
import re
import shutil
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

import psutil

from raftstorm.harness.backends.local.run_processes import kill_all
from raftstorm.harness.backends.owner_process import alive, owner
from raftstorm.harness.backends.private_temp_directory import (
    check_private,
    ensure_private_directory,
    private_directory_path,
)
from raftstorm.harness.errors import CannotRun, NameTaken

_OWNER: Final = "owner"
_KEPT: Final = "kept"
_NEW: Final = ".new-"
_ON_DISK: Final = Path("/var/tmp")
"""A temporary directory that is normally not a tmpfs."""


def base() -> Path:
    """Returns the parent of this user's run directories. A tmpfs is avoided, because instant syncs hide bugs."""
    default = private_directory_path()
    if "TMPDIR" in os.environ or not on_tmpfs(default.parent):
        return default
    return _ON_DISK / default.name


def on_tmpfs(folder: Path) -> bool:
    """Returns True if the directory is on a tmpfs."""
    mounts = [mount for mount in psutil.disk_partitions(all=True) if folder.resolve().is_relative_to(mount.mountpoint)]
    # The innermost mount counts, and of several in one place the last.
    mounts.sort(key=lambda mount: len(mount.mountpoint))
    return bool(mounts) and mounts[-1].fstype == "tmpfs"


def claim(name: str, *, keep: bool) -> Path:
    """Creates the run's directory atomically. Raises CannotRun if the name is taken."""
    folder = ensure_private_directory(base()) / re.sub(r"[^a-zA-Z0-9_.-]", "-", name)
    try:
        new = Path(tempfile.mkdtemp(prefix=_NEW, dir=base()))
        (new / _OWNER).write_text(owner(), "utf-8")
        if keep:
            (new / _KEPT).touch()
    except OSError as error:
        raise CannotRun(f"Cannot create a directory in {base()}: {error.strerror}.") from error
    try:
        new.rename(folder)  # fails if the target directory is not empty
    except OSError as error:
        shutil.rmtree(new, ignore_errors=True)
        raise NameTaken(name) from error
    return folder


def remove(folder: Path) -> list[int]:
    """Kills a run's processes, deletes its directory, and returns the pids. Raises CannotRun."""
    try:
        killed = kill_all(str(folder))
        while folder.exists():
            with suppress(FileNotFoundError):  # another command may be removing the same crashed run
                shutil.rmtree(folder)
    except (OSError, TimeoutError) as error:
        raise CannotRun(f"The local cluster in {folder} could not be removed: {error}.") from error
    return killed


def remove_all(chosen: Iterable[Path]) -> list[str]:
    """Removes several runs and returns their names. Raises CannotRun."""
    names = []
    for folder in chosen:
        remove(folder)
        names.append(folder.name)
    return names


def crashed() -> list[Path]:
    """Returns the run directories whose harness has died, except those left by --keep."""
    return [folder for folder in abandoned() if not (folder / _KEPT).exists()]


def abandoned() -> list[Path]:
    """Returns the run directories whose harness has exited, including those left by --keep."""
    return [folder for folder in _folders() if not _in_use(folder)]


def in_use() -> list[Path]:
    return [folder for folder in _folders() if _in_use(folder)]


def _in_use(folder: Path) -> bool:
    with suppress(OSError):
        return alive((folder / _OWNER).read_text("utf-8"))
    # A directory without an owner is still being created, or is not ours.
    return True


def _folders() -> Iterator[Path]:
    with suppress(OSError, CannotRun):
        check_private(base())
        yield from sorted(path for path in base().iterdir() if path.is_dir() and not path.is_symlink())
