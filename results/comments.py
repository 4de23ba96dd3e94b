"""What people say about a run: comments.jsonl in its folder, a line for each comment, so that it travels with the run.

Lines are only ever added, by one writer at a time. The lock is one that also holds between machines that share a
folder.
"""

from __future__ import annotations

import errno
import fcntl
import os
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

import msgspec

from raftstorm.results.errors import StoreError
from raftstorm.results.sanitize import encodable, to_json

FILE: Final = "comments.jsonl"
LONGEST: Final = 10_000
LONGEST_NAME: Final = 80
MOST_BYTES: Final = 16 * 1024 * 1024
"""Of the file: it may come from anywhere."""


class Comment(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """About the whole run, unless it is pinned to a stretch of time, an operation, or both."""

    at: str
    """When it was said: ISO 8601 in UTC."""
    by: str = ""
    text: str
    from_s: float | None = None
    """Seconds of the run, as in its report."""
    to_s: float | None = None
    operation: int | None = None
    """The index of its first event in the history."""


def read_comments(run: Path) -> list[Comment]:
    """In the order in which they were written. Lines that are none are passed over."""
    try:
        with os.fdopen(os.open(run / FILE, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as file:
            content = file.read(MOST_BYTES)
    except OSError:
        return []
    return [comment for line in content.splitlines() if (comment := _comment(line)) is not None]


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
    """Raises StoreError."""
    text, by = text.replace("\r\n", "\n").strip(), " ".join(by.split())
    if not text:
        raise StoreError("A comment needs some text.")
    if len(text) > LONGEST or len(by) > LONGEST_NAME:
        raise StoreError(f"A comment has at most {LONGEST:,} characters, and a name {LONGEST_NAME}.")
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
        os.utime(run)  # by which the index sees that something has changed
    return comment


def _append(path: Path, line: bytes) -> None:
    while True:
        with os.fdopen(os.open(path, os.O_RDWR | os.O_CREAT | os.O_APPEND | os.O_NOFOLLOW, 0o666), "r+b", 0) as file:
            fcntl.lockf(file, fcntl.LOCK_EX)
            if not _is_still(path, file.fileno()):
                continue  # whoever copies folders has put another file in its place meanwhile
            size = file.seek(0, os.SEEK_END)
            if size and os.pread(file.fileno(), 1, size - 1) != b"\n":
                line = b"\n" + line  # the last writer was cut off
            if os.write(file.fileno(), line) < len(line):
                os.ftruncate(file.fileno(), size)
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            os.fsync(file.fileno())
            return


def _is_still(path: Path, descriptor: int) -> bool:
    try:
        return os.path.samestat(os.stat(path), os.fstat(descriptor))
    except FileNotFoundError:
        return False
