"""Extracts selected files from a downloaded CI artifact: a zip file, or a tar file with any compression."""

from __future__ import annotations

import lzma
import shutil
import tarfile
import zipfile
import zlib
from collections.abc import Callable, Generator
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import IO, Final

from raftstorm.harness.errors import BadInput

SUFFIXES: Final = (".zip", ".tar", ".tgz", ".tar.gz", ".tar.xz", ".tar.bz2")
MAX_EXTRACTED_MB: Final = 2048
_ERRORS: Final = (OSError, EOFError, RuntimeError, tarfile.TarError, zipfile.BadZipFile, zlib.error, lzma.LZMAError)


def extract(archive: Path, target: Path, select: Callable[[Path], bool]) -> None:
    """Extracts the selected regular files. Skips all links, and any path that escapes `target`."""
    total_bytes = 0
    try:
        with closing(_members(archive)) as members:
            for name, size_bytes, open_member in members:
                path = Path(name.lstrip("/"))
                if ".." in path.parts or not select(path):
                    continue
                total_bytes += size_bytes
                if total_bytes > MAX_EXTRACTED_MB << 20:
                    raise BadInput(f"The run files in {archive} exceed {MAX_EXTRACTED_MB} MiB: unpack it yourself.")
                (target / path).parent.mkdir(parents=True, exist_ok=True)
                source = open_member()
                assert source is not None
                with source, (target / path).open("wb") as file:
                    shutil.copyfileobj(source, file)
    except _ERRORS as error:
        raise BadInput(f"The archive {archive} cannot be unpacked: {error}.") from error


def _members(archive: Path) -> Generator[tuple[str, int, Callable[[], IO[bytes] | None]], None, None]:
    """Yields the name and size of each regular file, and a function that opens it."""
    if tarfile.is_tarfile(archive):
        with tarfile.open(archive) as tar:
            for member in tar:
                if member.isfile():
                    yield member.name, member.size, partial(tar.extractfile, member)
    elif zipfile.is_zipfile(archive):
        with zipfile.ZipFile(archive) as zip_:
            for info in zip_.infolist():
                if not info.is_dir():
                    yield info.filename, info.file_size, partial(zip_.open, info)
    else:
        raise BadInput(f"{archive} is neither a run directory nor a complete zip or tar archive.")
