"""Chooses the commit with which a node is compared. The first of these that exists counts:

1. where the current branch left the branch into which it is to be merged;
2. the commit that the previous night has tested;
3. HEAD if the node has uncommitted changes, and otherwise its parent.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from raftstorm.harness.provenance.git_history import has_commit
from raftstorm.harness.provenance.run_description import ask_git
from raftstorm.results.analysis.change_coverage import Base

TARGET_VARIABLES: Final = ("GITHUB_BASE_REF", "CI_MERGE_REQUEST_TARGET_BRANCH_NAME", "CHANGE_TARGET")
"""GitHub Actions, GitLab and Jenkins name the target branch of a pull request in these."""
MAIN_BRANCHES: Final = ("origin/HEAD", "origin/main", "origin/master", "main", "master")


class MissingBase(Exception):
    """The clone lacks the commit on which the change is based."""


def find_base(source: Path, earlier: Sequence[Base] = ()) -> Base | None:
    """`earlier` has what earlier nights propose, latest first. Raises MissingBase."""
    if head := _ask(source, "rev-parse", "--verify", "HEAD"):
        return _pull_request_base(source) or _branch_base(source, head) or _latest(source, earlier) or _last(source)
    return None


def _pull_request_base(source: Path) -> Base | None:
    target = next(filter(None, map(os.environ.get, TARGET_VARIABLES)), None)
    if target is None:
        return None
    for reference in (f"refs/remotes/origin/{target}", f"refs/heads/{target}"):
        if commit := _ask(source, "merge-base", "HEAD", reference):
            return Base(commit, f"the branch left {target}")
    raise MissingBase(f"the clone lacks the history of the branch {target}, so the change is unknown: fetch it")


def _branch_base(source: Path, head: str) -> Base | None:
    """Returns None on the main branch, unless that has commits which have not been pushed."""
    current = _ask(source, "branch", "--show-current")
    for reference in MAIN_BRANCHES:
        if commit := _ask(source, "merge-base", "HEAD", reference):
            main = _ask(source, "rev-parse", "--abbrev-ref", reference)
            is_on_main = commit == head and current in ("", main.removeprefix("origin/"))
            return None if is_on_main else Base(commit, f"the branch left {main}")
    return None


def _latest(source: Path, earlier: Sequence[Base]) -> Base | None:
    """Skips the nights that tested other branches."""
    for base in earlier:
        if has_commit(source, base.commit) and _ask(source, "merge-base", "HEAD", base.commit) == base.commit:
            return base
    return None


def _last(source: Path) -> Base | None:
    if _ask(source, "status", "--porcelain", "--", ".", ":(exclude)*.pyc"):
        return Base(_ask(source, "rev-parse", "HEAD"), "the last commit")
    if parent := _ask(source, "rev-parse", "--verify", "HEAD^"):
        return Base(parent, "the commit before the last")
    if _ask(source, "rev-parse", "--is-shallow-repository") == "true":
        raise MissingBase(
            "the clone is shallow, so the change is unknown: fetch the history, as with `git fetch --unshallow`"
        )
    return None


def _ask(source: Path, *arguments: str) -> str:
    return ask_git(source, *arguments).strip()
