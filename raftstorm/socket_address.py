"""The address of a run's control socket. It is outside the harness so that the pytest plug-in need not import that."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

SOCKET_NAME: Final = "door"
"""The socket's file name, which is part of the control protocol."""


@contextmanager
def socket_path(folder: Path) -> Iterator[str]:
    """Yields a path to the run's socket that fits the limit of about 100 bytes for Unix socket addresses."""
    path = str(folder / SOCKET_NAME)
    if len(os.fsencode(path)) < 100:
        yield path
        return
    if not Path("/proc/self/fd").is_dir():
        with TemporaryDirectory(prefix="raftstorm-link-", dir="/tmp") as short:  # $TMPDIR itself may be too long
            Path(short, "run").symlink_to(folder.resolve())
            yield f"{short}/run/{SOCKET_NAME}"
        return
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        yield f"/proc/self/fd/{descriptor}/{SOCKET_NAME}"
    finally:
        os.close(descriptor)
