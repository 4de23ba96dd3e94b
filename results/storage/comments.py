"""Review comments on a run, stored in its directory as comments.jsonl so that they are copied along with it.

The file is append-only. Writers take a POSIX record lock, which also works on a network file system.
"""

from __future__ import annotations

import errno
import fcntl
import os
import shutil
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

import msgspec

from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.sanitize import encodable, to_json

FILE: Final = "comments.jsonl"
MAX_TEXT: Final = 10_000
MAX_NAME: Final = 80
MAX_BYTES: Final = 16 * 1024 * 1024
"""The limit on the file's size, since a run directory is untrusted."""


class Comment(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A comment on the whole run, or pinned to a time range, an operation, or both."""

    at: str
    """The time of writing, as ISO 8601 in UTC."""
    by: str = ""
    text: str
    from_s: float | None = None
    """The start of the pinned range, in seconds since the run began."""
    to_s: float | None = None
    operation: int | None = None
    """The event index of the pinned operation's invocation."""


def read_comments(run: Path) -> list[Comment]:
    """Returns the comments in the order in which they were written, skipping malformed lines."""
    try:
        with os.fdopen(os.open(run / FILE, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as file:
            content = file.read(MAX_BYTES)
    except OSError:
        return []
    return [comment for line in content.splitlines() if (comment := _comment(line)) is not None]


def remove_unless_commented(directory: Path) -> None:
    """Deletes a run, or a directory of runs. A run that has comments stays, since nothing can recreate those.

    A list of scenarios stays whole if one of its parts has comments."""
    if directory.is_symlink() or not any(directory.rglob(FILE)):
        shutil.rmtree(directory, ignore_errors=True)
    elif not (directory / FILE).exists() and not (directory / "run.json").exists():
        for child in directory.iterdir():
            remove_unless_commented(child)


def _comment(line: bytes) -> Comment | None:
    try:
        return msgspec.json.decode(line, type=Comment)
    except msgspec.MsgspecError:
        return None


def add_comment(
    run: Path,
    text: str,
    *,
    by: str = "",
    from_s: float | None = None,
    to_s: float | None = None,
    operation: int | None = None,
) -> Comment:
    """Appends a comment and returns it. Raises StoreError."""
    text, by = text.replace("\r\n", "\n").strip(), " ".join(by.split())
    if not text:
        raise StoreError("The comment is empty.")
    if len(text) > MAX_TEXT or len(by) > MAX_NAME:
        raise StoreError(f"A comment is limited to {MAX_TEXT:,} characters, and a name to {MAX_NAME}.")
    comment = Comment(
        at=f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}",
        by=encodable(by),
        text=encodable(text),
        from_s=from_s,
        to_s=to_s,
        operation=operation,
    )
    try:
        _append(run / FILE, to_json(comment) + b"\n")
    except OSError as error:
        raise StoreError(f"{run / FILE} cannot be written: {error.strerror}.") from error
    with suppress(OSError):
        os.utime(run)  # the run index detects changes by the directory's mtime
    return comment


def _append(path: Path, line: bytes) -> None:
    while True:
        with os.fdopen(os.open(path, os.O_RDWR | os.O_CREAT | os.O_APPEND | os.O_NOFOLLOW, 0o666), "r+b", 0) as file:
            fcntl.lockf(file, fcntl.LOCK_EX)
            if not _is_same_file(path, file.fileno()):
                continue  # the file was replaced while we waited for the lock
            size = file.seek(0, os.SEEK_END)
            if size and os.pread(file.fileno(), 1, size - 1) != b"\n":
                line = b"\n" + line  # the previous writer was interrupted
            if os.write(file.fileno(), line) < len(line):
                os.ftruncate(file.fileno(), size)
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            os.fsync(file.fileno())
            return


def _is_same_file(path: Path, descriptor: int) -> bool:
    try:
        return os.path.samestat(os.stat(path), os.fstat(descriptor))
    except FileNotFoundError:
        return False
