"""Versions of what was under test, and how many commits lie between two."""

from __future__ import annotations

import subprocess
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from raftstorm.results.nightly.journal_entry import JournalEntry, Revision

SHORT: Final = 7
GIT_S: Final = 5.0

Version = tuple[str, ...]
"""Equal where nothing has changed."""


def version_key(tested: Revision) -> Version | None:
    """None where nobody knows."""
    if tested.commit is None:
        return None if tested.version is None else (tested.version,)
    return (tested.sources or tested.commit, "" if tested.clean in (True, None) else "changed", tested.version or "")


def version_label(tested: Revision) -> str | None:
    """For people: a1b2c3d, or the version of a system that tells no commit."""
    return tested.version if tested.commit is None else tested.commit[:SHORT]


def version_keys(runs: Iterable[JournalEntry]) -> set[Version | None]:
    return {version_key(run.tested) for run in runs}


def commits_between(old: str | None, new: str | None, repositories: Iterable[Path]) -> int | None:
    """How many came after `old`, up to `new`; None where no repository knows both."""
    if not _is_commit(old) or not _is_commit(new):
        return None
    for repository in repositories:
        command = ["git", "-C", str(repository), "rev-list", "--count", f"{old}..{new}", "--"]
        try:
            said = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, timeout=GIT_S, check=True)
            return int(said.stdout)
        except (OSError, ValueError, subprocess.SubprocessError):
            continue
    return None


def _is_commit(text: str | None) -> bool:
    """It comes from a file, and goes into a command."""
    return text is not None and len(text) >= SHORT and all(character in "0123456789abcdef" for character in text)
