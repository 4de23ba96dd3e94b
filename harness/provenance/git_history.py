"""Asks git which commits lie between two versions, and what they changed."""

from __future__ import annotations

import os
import shlex
import subprocess
from contextlib import suppress
from pathlib import Path
from typing import Final

from raftstorm.harness.errors import BadInput
from raftstorm.results.nightly.versions import SHORT, is_commit_id
from raftstorm.results.storage.masking import mask

GIT_TIMEOUT_S: Final = 300.0


def git(folder: Path, *arguments: str) -> str:
    """Returns git's output. Raises BadInput with its error."""
    command = ["git", "-C", str(folder), *arguments]
    environment = {**os.environ, "LC_ALL": "C", "GIT_TERMINAL_PROMPT": "0"}
    try:
        process = subprocess.run(
            command, env=environment, stdin=subprocess.DEVNULL, capture_output=True, timeout=GIT_TIMEOUT_S
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise BadInput(f"`git {arguments[0]}` failed: {error}") from error
    if process.returncode:
        reason = process.stderr.decode("utf-8", "replace").strip().partition("\n")[0]
        raise BadInput(f"`git {arguments[0]}` failed: {mask(reason, foreign=True).removeprefix('fatal: ')}")
    return os.fsdecode(process.stdout)


def has_commit(source: Path, commit: str) -> bool:
    with suppress(BadInput):
        return is_commit_id(commit) and git(source, "cat-file", "-t", commit) == "commit\n"
    return False


def changing_commits(source: Path, good: str, bad: str) -> dict[str, str]:
    """Maps the first-parent commits in good..bad to their subjects, oldest first, if git has both.

    No commit is left out for the files that it changes, because any file may be part of the system."""
    if not (has_commit(source, good) and has_commit(source, bad)):
        return {}
    lines = git(source, "rev-list", "--first-parent", "--reverse", "--pretty=oneline", f"{good}..{bad}", "--")
    return dict(_printable(line).partition(" ")[::2] for line in lines.split("\n") if line)


def commits_to_test(source: Path, good: str, bad: str) -> list[str]:
    """Returns a line of commits that ends with `bad`, each the first parent of the next. Raises BadInput.

    It begins with `good`, or with an ancestor of it if `good` is on another branch."""
    commits = [*changing_commits(source, good, bad)]
    if commits and (older := parents(source, commits[0])):
        return [older[0], *commits]
    missing = next((commit[:SHORT] for commit in (good, bad) if not has_commit(source, commit)), None)
    if git(source, "rev-parse", "--is-shallow-repository") == "true\n":
        raise BadInput("the clone is shallow: fetch the whole history, as with `git fetch --unshallow`")
    if missing:
        raise BadInput(f"the repository does not have the commit {missing}; was its history rewritten?")
    raise BadInput(f"{bad[:SHORT]} does not descend from {good[:SHORT]}")


def parents(source: Path, commit: str) -> list[str]:
    return git(source, "rev-list", "--parents", "--max-count=1", commit, "--").split()[1:]


def subject_of(source: Path, commit: str) -> str:
    return _printable(git(source, "log", "--no-show-signature", "--max-count=1", "--format=%s", commit, "--")).strip()


def changed_files(source: Path, old: str, new: str) -> list[str]:
    names = git(source, "diff-tree", "-r", "-z", "--name-only", old, new, "--")
    return [_printable(name) for name in names.split("\0") if name]


def ownership_problem(folder: Path) -> str | None:
    """Returns why git refuses the repository that holds a folder, if that belongs to another user."""
    try:
        git(folder, "rev-parse", "--git-dir")
    except BadInput as error:
        if root := str(error).partition("dubious ownership in repository at ")[2].strip("'"):
            remedy = f"git config --global --add safe.directory {shlex.quote(root)}"
            return f"the repository belongs to another user. If you trust it, run `{remedy}`"
    return None


def _printable(text: str) -> str:
    return os.fsencode(text).decode("utf-8", "replace")
