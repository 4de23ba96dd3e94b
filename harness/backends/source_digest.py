"""Digests of the files from which a system is built, without what testing it leaves among them."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from hashlib import file_digest, sha256
from itertools import islice
from pathlib import Path
from typing import Any, Final

import msgspec

from raftstorm.harness.backends.search_cache import once_per_search
from raftstorm.results.storage.masking import known_secrets
from raftstorm.results.storage.store import BUG_REPORT, DEFAULT_ROOT

RESULTS: Final = Path(DEFAULT_ROOT).parts[0]
MAX_FILES: Final = 20_000
MAX_FILE_BYTES: Final = 1 << 29
_MARKERS: Final = frozenset({"run.json", "explore.json", "night.json", "pyvenv.cfg"})
"""A directory with one of these files holds results or a virtual environment."""
_SYSTEM_DIRECTORIES: Final = ("proc", "sys", "dev", "run")


def digest_of(value: object) -> str:
    encoded = msgspec.json.encode(value, order="sorted", enc_hook=str)
    return sha256(known_secrets().mask_variables(encoded)).hexdigest()[:12]


def digest_of_files(path: Path, *, is_build_context: bool = False) -> str:
    """Returns a digest of a file or a directory. It is the same in another checkout, and is computed once a command."""

    def compute() -> str:
        digest = sha256()
        for file in islice(_files(path, is_build_context), MAX_FILES):
            with suppress(OSError):
                if file.is_file() and file.stat().st_size < MAX_FILE_BYTES:
                    with file.open("rb") as content:
                        digest.update(os.fsencode(file.relative_to(path)) + file_digest(content, "sha256").digest())
        return digest.hexdigest()[:12]

    is_of_host = len(parts := path.absolute().parts) == 1 or parts[1] in _SYSTEM_DIRECTORIES
    return "" if is_of_host else once_per_search(("digest", path, is_build_context), compute)


class DockerIgnore:
    """The .dockerignore of a build context."""

    def __init__(self, context: Path) -> None:
        from docker.utils.build import PatternMatcher  # slow to import

        lines: list[str] = []
        with suppress(OSError):
            lines = (context / ".dockerignore").read_text(errors="replace").splitlines()
        patterns = [line for line in map(str.strip, lines) if line and not line.startswith("#")]
        self.has_exceptions = any(each.startswith("!") for each in patterns)
        self._matcher: Any = PatternMatcher(patterns)  # it needs text, although its annotation asks for a path

    def excludes(self, path: Path) -> bool:
        return "Dockerfile" not in path.name and bool(self._matcher.matches(str(path)))


def _files(root: Path, is_build_context: bool) -> Iterator[Path]:
    ignore = DockerIgnore(root) if is_build_context else None
    queue = [root]
    for path in queue:  # breadth first, so that MAX_FILES cuts off deep trees of dependencies
        is_ignored = ignore is not None and ignore.excludes(path.relative_to(root))
        is_pruned = is_ignored and ignore is not None and not ignore.has_exceptions
        with suppress(OSError):
            if not path.is_dir():
                yield from () if is_ignored or _is_copied_result(path) else (path,)
            elif path == root or (not is_pruned and _may_hold_sources(path)):
                queue += sorted(
                    each for each in path.iterdir() if not each.name.startswith(".") and each.suffix != ".log"
                )


def _is_copied_result(file: Path) -> bool:
    """Users keep reproducers in their repositories, under any name."""
    is_reproducer = file.suffix == ".toml" and file.is_file() and b"\n[reproduces]" in file.read_bytes()
    return is_reproducer or file.name == BUG_REPORT


def _may_hold_sources(directory: Path) -> bool:
    if directory.is_symlink() or directory.name == "__pycache__":
        return False
    names = set(os.listdir(directory))
    is_ours = directory.name == RESULTS and not names.isdisjoint(("runs", "explore", "nights"))
    return not is_ours and _MARKERS.isdisjoint(names)
