"""Identifies what a run tests, and how: the git commit of the system's sources, the backend and the options."""

from __future__ import annotations

import platform
import shlex
import subprocess
import sys
from datetime import UTC, datetime
from importlib.metadata import version
from pathlib import Path
from typing import Any, Final

import msgspec

from raftstorm.harness import plugins
from raftstorm.harness.plugins.system import System, traits
from raftstorm.harness.run.config.experiment import Experiment
from raftstorm.harness.run.config.plan import Plan
from raftstorm.results.nightly.journal_entry import Revision
from raftstorm.results.storage.recorded_cluster import RecordedBackend

GIT_TIMEOUT_S: Final = 5.0
"""A slower repository, such as one on a network drive, is treated as absent."""
_DETACHED: Final = "(detached)"


def describe_run(plan: Plan, name: str) -> dict[str, Any]:
    """Returns the members of run.json that real and simulated runs share."""
    backend = plan.backend
    return {
        "created": f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}",
        "name": name,
        "version": version("raftstorm"),
        "tested": msgspec.to_builtins(identify_system(plan.experiment, plan.system)),
        "seed": plan.experiment.seed,
        "command": shlex.join(["raftstorm", *sys.argv[1:]]),
        "options": plan.experiment.stored_options(),
        "backend": msgspec.to_builtins(RecordedBackend(backend.name, backend.simulated, backend.shares_clock)),
        "topology": msgspec.to_builtins(list(plan.topology)),
        "python": platform.python_version(),
    }


def identify_system(experiment: Experiment, system: System | None = None) -> Revision:
    """Describes the system under test. Systems without local sources report their version during the run."""
    tested = Revision(system=experiment.system, raftstorm=version("raftstorm"))
    if experiment.node_command is not None:
        return tested
    source = experiment.node_source or traits(system or plugins.load("system", experiment.system)).source_directory
    return tested if source is None else with_git_state(tested, Path(source))


def with_git_state(tested: Revision, folder: Path) -> Revision:
    """Adds the directory's git commit and branch to the description.

    The `clean` flag ignores changes elsewhere in the repository."""
    if not _git(folder, "ls-files", "--", "."):  # an installed package may lie within a repository that ignores it
        return tested
    status = _git(folder, "status", "--porcelain=v2", "--branch", "--", ".").splitlines()
    heads = dict(line.removeprefix("# branch.").split(" ", 1) for line in status if line.startswith("# branch."))
    branch = heads.get("head")
    return msgspec.structs.replace(
        tested,
        commit=heads.get("oid"),
        sources=_git(folder, "rev-parse", "--verify", "HEAD:./").strip() or None,
        branch=None if branch == _DETACHED else branch,
        clean=all(line.startswith("#") for line in status) if status else None,
    )


def _git(folder: Path, *arguments: str) -> str:
    """Returns git's output, or an empty string if there is no git or no repository."""
    command = ["git", "--no-optional-locks", "-C", str(folder), *arguments]
    try:
        result = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, timeout=GIT_TIMEOUT_S, check=True
        )
    except (OSError, subprocess.SubprocessError):
        return ""
    return result.stdout.decode("utf-8", "replace")
