"""The sources of a node as they were at an earlier commit."""

from __future__ import annotations

import io
import subprocess
import tarfile
from pathlib import Path
from typing import Final

GIT_S: Final = 30.0


def export_commit(folder: Path, commit: str, into: Path) -> Path | None:
    """Copies what git has of `folder` at that commit; None where it has nothing. `into` is made anew, or is there from
    an earlier session."""
    if into.is_dir():
        return into
    folder = folder.resolve()
    try:
        top = Path(_git(folder, "rev-parse", "--show-toplevel").decode().strip())
        packed = _git(top, "archive", "--format=tar", f"{commit}:{folder.relative_to(top).as_posix()}")
        unpacked = into.with_suffix(".part")
        with tarfile.open(fileobj=io.BytesIO(packed)) as archive:
            # Debian 12's Python has no filters. The archive is git's own, of sources that are about to be run.
            archive.extraction_filter = getattr(tarfile, "data_filter", None)
            archive.extractall(unpacked)
        unpacked.rename(into)
    except (OSError, ValueError, tarfile.TarError, subprocess.SubprocessError):
        return None
    return into


def _git(folder: Path, *arguments: str) -> bytes:
    command = ["git", "-C", str(folder), *arguments]
    return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, timeout=GIT_S, check=True).stdout
