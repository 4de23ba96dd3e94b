"""The control socket's path and request encoding. Avoids asyncio so that `raftstorm do` starts quickly."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import msgspec

from raftstorm.harness.errors import BadInput

SOCKET_NAME: Final = "door"
"""The socket's file name, which is part of the control protocol."""
MAX_REQUEST_BYTES: Final = 64 * 1024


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


def encode_request(number: int, words: Sequence[str]) -> bytes:
    """Encodes a command as one line. Raises BadInput if the server would refuse it."""
    try:
        line = msgspec.json.encode({"id": number, "do": list(words)}) + b"\n"
    except UnicodeEncodeError as error:
        raise BadInput("The command is not valid UTF-8.") from error
    if len(line) > MAX_REQUEST_BYTES:
        raise BadInput(f"The command exceeds {MAX_REQUEST_BYTES // 1024} KiB.")
    return line
