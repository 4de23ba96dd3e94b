"""An append-only JSON Lines file from which a batch resumes after any interruption, including `kill -9`.

An entry counts once its newline is written. Readers ignore an incomplete last line, and the next writer removes it.
"""

from __future__ import annotations

import errno
import fcntl
import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, Generic, Self, TypeVar

import msgspec

from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.format_versions import unsupported_format
from raftstorm.results.storage.journal_lines import LineFormat
from raftstorm.results.storage.masking import mask

E = TypeVar("E")


class Journal(Generic[E]):
    """An append-only file of entries of one msgspec type or tagged union.

    Entering the context locks and repairs the file."""

    def __init__(self, path: Path, line_format: LineFormat[E], *, sync: bool = True) -> None:
        self.path = path
        self.line_format = line_format
        self._sync = sync
        self._lock = ExitStack()

    def __enter__(self) -> Self:
        with self._writing(), ExitStack() as stack:
            file = stack.enter_context(self.path.open("ab"))
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError as error:
                raise CannotRun(f"{self.path} is in use by another raftstorm process.") from error
            file.truncate(len(self._complete_lines()))
            self._lock = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._lock.close()

    def read(self) -> Iterator[E]:
        """Yields all complete entries; a missing file has none. Raises BadInput."""
        for number, line in enumerate(self._complete_lines().splitlines(), start=1):
            try:
                if line.strip():
                    yield self.line_format.decode(line, self.path)
            except StoreError as error:
                raise BadInput(str(error)) from error
            except msgspec.MsgspecError as error:
                raise BadInput(f"{self.path}, line {number} is corrupt: {error}.") from error

    def append(self, entry: E) -> None:
        """Writes one entry completely or not at all. Raises CannotRun."""
        line = mask(self.line_format.encode(entry))
        with self._writing(), self.path.open("ab", buffering=0) as file:
            size = file.tell()
            if os.write(file.fileno(), line) < len(line):
                file.truncate(size)
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            if self._sync:
                os.fsync(file.fileno())

    def _complete_lines(self) -> bytes:
        try:
            data = self.path.read_bytes() if self.path.exists() else b""
        except OSError as error:
            raise BadInput(f"{self.path} cannot be read: {error.strerror}.") from error
        return data[: data.rfind(b"\n") + 1]

    @contextmanager
    def _writing(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise CannotRun(f"{self.path} cannot be written: {error.strerror}.") from error


def read_settings(
    path: Path, settings_type: type[E], newest_format: int, migrate: Callable[[dict[str, Any]], dict[str, Any]] = dict
) -> E:
    """Reads the JSON file that records how a batch was started. Raises BadInput."""
    try:
        content = msgspec.json.decode(path.read_bytes(), type=dict[str, Any])
        if reason := unsupported_format(str(path), content.get("format"), newest_format, content.get("version")):
            raise BadInput(reason)
        return msgspec.convert(migrate(content), settings_type)
    except OSError as error:
        raise BadInput(f"{path} cannot be read: {error.strerror}.") from error
    except msgspec.MsgspecError as error:
        raise BadInput(f"{path} is corrupt: {error}.") from error
