"""Identifies and labels versions of the system under test."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from raftstorm.results.nightly.journal_entry import CellRun, Revision

SHORT: Final = 7
UNAMBIGUOUS: Final = 12
"""The length of a commit id in a command, which must also work in a large repository."""
GIT_TIMEOUT_S: Final = 5.0
_REMOTE: Final = re.compile(
    r"(?:(?P<scheme>https?|ssh|git)://(?:[^/]*@)?(?P<host>[\w.-]+)(?P<port>:\d+)?/|[\w.-]+@(?P<ssh_host>[\w.-]+):/?)"
    r"(?P<path>[\w.~/-]+?)(?:\.git)?/?",
    re.ASCII,
)

BUILD_OPTIONS: Final = ("server", "image", "node-source", "bug")
"""These options of a cell choose the build. All others are part of the test."""
SCHEDULE_CONTENT: Final = "schedule content"
"""Among a cell's options, a digest of its scripted faults and operations."""

Version = tuple[str, ...]


def version_key(tested: Revision) -> Version | None:
    """Returns a value that is equal for the same build under the same options, or None if the build is unknown."""
    build = build_key(tested)
    return build and (*build, *map("=".join, tested.other_options))


def build_key(tested: Revision) -> Version | None:
    """Returns a value that is equal for identical builds, or None if the build is unknown.

    What was built from a clean checkout is identified by its sources, so that building it again changes nothing."""
    digests = [tested.digest, tested.built, tested.mounted]
    if tested.commit and tested.clean is not False:
        digests = [] if tested.build else [tested.digest]
    source = tested.sources or (None if tested.digest else tested.commit)
    changes = "changed" if source and tested.clean is False else None
    key = tuple(filter(None, (source, changes, tested.version, *digests)))
    return (*key, dict(tested.other_options).get("bug", "tonight's")) if key else None


def options_of_test(tested: Revision) -> tuple[tuple[str, str], ...]:
    """Returns how a run's test differs from the one that its cell has tonight."""
    return tuple((name, value) for name, value in tested.other_options if name not in BUILD_OPTIONS)


def changed_options(old: Revision, new: Revision) -> list[str]:
    return sorted({name for name, _ in {*old.other_options} ^ {*new.other_options}})


def version_label(tested: Revision) -> str | None:
    """Returns the abbreviated commit id, or else the version, or else the abbreviated digest."""
    return next(filter(None, _labels(tested)), None)


def version_range(old: Revision, new: Revision) -> str | None:
    """Returns "OLD..NEW" in terms of what differs, such as the image ids if the commit is the same."""
    if changed_options(old, new) and _labels(old) == _labels(new):
        return None
    pairs = [pair for pair in zip(_labels(old), _labels(new), strict=True) if all(pair)]
    return next((f"{first}..{last}" for first, last in sorted(pairs, key=lambda pair: pair[0] == pair[1])), None)


def _labels(tested: Revision) -> list[str | None]:
    digests = (each and each.removeprefix("sha256:")[:UNAMBIGUOUS] for each in (tested.digest, tested.built))
    return [tested.commit and tested.commit[:SHORT], tested.version, *digests]


def version_keys(runs: Iterable[CellRun]) -> set[Version | None]:
    return {version_key(run.tested) for run in runs}


def commits_between(old: str | None, new: str | None, repositories: Iterable[Path]) -> int | None:
    """Counts the commits in old..new. Returns None if no repository has both."""
    if not is_commit_id(old) or not is_commit_id(new):
        return None
    for repository in repositories:
        command = ["git", "-C", str(repository), "rev-list", "--count", f"{old}..{new}", "--"]
        try:
            process = subprocess.run(
                command, stdin=subprocess.DEVNULL, capture_output=True, timeout=GIT_TIMEOUT_S, check=True
            )
            return int(process.stdout)
        except (OSError, ValueError, subprocess.SubprocessError):
            continue
    return None


def web_address(remote: str) -> str | None:
    """Returns the page of a repository on its forge, without the user name or token in its remote."""
    match = _REMOTE.fullmatch(remote)
    if match is None:
        return None
    if match["scheme"] in ("http", "https"):
        return f"{match['scheme']}://{match['host']}{match['port'] or ''}/{match['path']}"
    return f"https://{match['host'] or match['ssh_host']}/{match['path']}"


def commit_link(repository: str | None, commit: str | None) -> str | None:
    """Returns the page of a commit. Both values may come from a stored file, so they are validated again."""
    address = web_address(repository or "")
    if address is None or not is_commit_id(commit):
        return None
    host = address.split("/")[2]
    page = "-/commit" if "gitlab" in host else "commits" if host == "bitbucket.org" else "commit"
    return f"{address}/{page}/{commit}"


def checkout_command(commit: str) -> str:
    return f"git checkout {commit[:UNAMBIGUOUS]}"


def is_commit_id(text: str | None) -> bool:
    """Validates a commit id from a stored file before it is passed to git."""
    return text is not None and len(text) >= SHORT and all(character in "0123456789abcdef" for character in text)
