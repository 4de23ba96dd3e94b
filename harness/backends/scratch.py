"""Temporary directories that last as long as a command. Each records its owner, so a kill leaves none for good."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory, gettempdir
from typing import Final

from raftstorm.harness.backends.owner_process import alive, owner

_PREFIX: Final = "raftstorm-scratch-"
_OWNER: Final = ".owner"


@contextmanager
def scratch_directory() -> Iterator[Path]:
    """Yields a new directory, after removing those of killed commands."""
    remove_abandoned_scratch()
    with TemporaryDirectory(prefix=_PREFIX, ignore_cleanup_errors=True) as name:
        Path(name, _OWNER).write_text(owner(), "utf-8")
        yield Path(name)


def remove_abandoned_scratch() -> None:
    """A directory without an owner is still being created, or is not ours."""
    for path in Path(gettempdir()).glob(f"{_PREFIX}*"):
        with suppress(OSError):
            is_own = path.lstat().st_uid == os.getuid()
            if is_own and not alive((path / _OWNER).read_text("utf-8", "replace")):
                shutil.rmtree(path)
