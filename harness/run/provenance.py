"""What a run has under test: the commit of its sources, as far as somebody keeps them with git, and versions."""

from __future__ import annotations

import subprocess
from importlib.metadata import version
from pathlib import Path
from typing import Final

import msgspec

from raftstorm.harness import plugins
from raftstorm.harness.run.config.experiment import Experiment
from raftstorm.harness.system import traits
from raftstorm.results.nightly.journal_entry import Revision

GIT_TIMEOUT_S: Final = 5.0
"""A repository that takes longer (on a slow network drive, say) tells nothing."""
_DETACHED: Final = "(detached)"


def identify_system(experiment: Experiment) -> Revision:
    """Of systems that are not ours there are no sources here: who tells a version tells it while it runs."""
    told = Revision(system=experiment.system, raftstorm=version("raftstorm"))
    source = experiment.node_source or traits(plugins.load("system", experiment.system)).source_directory
    return told if source is None else with_git_state(told, Path(source))


def with_git_state(told: Revision, folder: Path) -> Revision:
    """With what git knows of them. `clean` is said of this folder, whatever else changed in the repository."""
    if not _git(folder, "ls-files", "--", "."):  # an installed package may lie within a repository that ignores it
        return told
    status = _git(folder, "status", "--porcelain=v2", "--branch", "--", ".").splitlines()
    heads = dict(line.removeprefix("# branch.").split(" ", 1) for line in status if line.startswith("# branch."))
    branch = heads.get("head")
    return msgspec.structs.replace(
        told,
        commit=heads.get("oid"),
        sources=_git(folder, "rev-parse", "--verify", "HEAD:./").strip() or None,
        branch=None if branch == _DETACHED else branch,
        clean=all(line.startswith("#") for line in status) if status else None,
    )


def _git(folder: Path, *arguments: str) -> str:
    """What it says; nothing where there is no git, or no repository."""
    command = ["git", "--no-optional-locks", "-C", str(folder), *arguments]
    try:
        said = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, timeout=GIT_TIMEOUT_S, check=True)
    except (OSError, subprocess.SubprocessError):
        return ""
    return said.stdout.decode("utf-8", "replace")
