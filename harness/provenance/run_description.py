"""Identifies what a run tests, and how: the system's commit, images or executable, the backend and the options."""

from __future__ import annotations

import os
import platform
import shlex
import subprocess
import sys
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from hashlib import file_digest, sha256
from importlib.metadata import version
from pathlib import Path
from typing import Any, Final

import msgspec

from raftstorm.harness import plugins
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.plugins import system_loader
from raftstorm.harness.plugins.system import System, traits
from raftstorm.harness.provenance.fingerprint import FINGERPRINT, digests_of
from raftstorm.harness.provenance.stored_code import IMAGES_SIGNATURE, SIGNATURES, sign, sign_images
from raftstorm.results.nightly.journal_entry import Revision
from raftstorm.results.nightly.versions import is_commit_id, web_address
from raftstorm.results.storage.recorded_cluster import RecordedBackend

GIT_TIMEOUT_S: Final = 5.0
"""A slower repository, such as one on a network drive, is treated as absent."""
_DETACHED: Final = "(detached)"


def describe_run(plan: Plan, name: str) -> dict[str, Any]:
    """Returns the members of run.json that real and simulated runs share."""
    backend = plan.backend
    digests = {} if backend.simulated else digests_of(plan)
    tested = identify_system(plan.experiment, plan.system, backend.inputs())
    tested = msgspec.structs.replace(tested, mounted=digests.pop("mounted", None))
    return {
        "created": f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}",
        "name": name,
        "version": version("raftstorm"),
        "tested": msgspec.to_builtins(tested),
        "seed": plan.experiment.seed,
        "command": plan.request.command or shlex.join(["raftstorm", *sys.argv[1:]]),
        "options": plan.experiment.stored_options(),
        SIGNATURES: sign(plan.experiment.stored_options()),
        "backend": msgspec.to_builtins(RecordedBackend(backend.name, backend.simulated, backend.shares_clock)),
        "topology": msgspec.to_builtins(list(plan.topology)),
        "python": platform.python_version(),
        **({} if backend.simulated else {FINGERPRINT: digests}),
    }


def identify_system(experiment: Experiment, system: System | None = None, inputs: Sequence[Path] = ()) -> Revision:
    """Describes the system under test. `inputs` are those of the backend.

    A run adds its images, and the version that the server reports."""
    system = system or plugins.load("system", experiment.system)
    declared, executable = traits(system), executable_of(experiment)
    tested = Revision(
        system=experiment.system,
        version=None if declared.system_version is None else str(declared.system_version),
        digest=_file_digest(executable) if executable else None,
        raftstorm=version("raftstorm"),
        name=system.name if system_loader.is_location(experiment.system) else None,
        adapter=experiment.node_command and (executable.name if executable else experiment.node_command),
        installed=runs_from_source(experiment, system) and not experiment.node_source,
    )
    if (source := source_directory(experiment, system, inputs)) is None:
        return tested
    tested = with_git_state(tested, source, untracked=runs_from_source(experiment, system))
    # The commits say nothing about an executable that was downloaded, or built at some other time.
    return msgspec.structs.replace(tested, sources=None) if executable and not is_tracked(executable) else tested


def with_images(tested: Mapping[str, Any], plan: Plan, images: Mapping[str, Mapping[str, Any]]) -> dict[str, Any]:
    """Adds the user's images to the `tested` of run.json. raftstorm's own node image is not part of the system."""
    if not plan.backend.provides_servers and plan.experiment.image is None:
        return dict(tested)

    def combine(digests: Iterable[str | None]) -> str | None:
        distinct = sorted(set(filter(None, digests)))
        return (
            f"sha256:{sha256(' '.join(distinct).encode()).hexdigest()}" if distinct[1:] else "".join(distinct) or None
        )

    return {
        **tested,
        "digest": combine([tested.get("digest"), *(each["id"] for each in images.values() if not each.get("built"))]),
        "built": combine(each["id"] for each in images.values() if each.get("built")),
        IMAGES_SIGNATURE: sign_images({name: each["id"] for name, each in images.items()}),
    }


def runs_from_source(experiment: Experiment, system: System | None = None) -> bool:
    """Returns True if the nodes run Python sources, which `--node-source` can replace."""
    declared = traits(system or plugins.load("system", experiment.system))
    return experiment.node_command is None and bool(experiment.node_source or declared.source_directory)


def executable_of(experiment: Experiment) -> Path | None:
    """Returns the user's server, or the last file that the command of a simulator adapter names."""
    words = [experiment.server] if experiment.server else shlex.split(experiment.node_command or "")
    return next((Path(word) for word in reversed(words) if os.path.isfile(word)), None)


def source_directory(experiment: Experiment, system: System | None = None, inputs: Sequence[Path] = ()) -> Path | None:
    """Returns the directory whose commits may change the system under test, if there is one.

    Only the directory of Python sources is complete. Any other system may use any file of its repository."""
    if runs_from_source(experiment, system):
        declared = traits(system or plugins.load("system", experiment.system))
        return Path(experiment.node_source or declared.source_directory or "")
    if executable := executable_of(experiment):
        return repository_root(executable)
    file = system_loader.split(experiment.system)[0]
    if not inputs and file.endswith(".py"):  # it starts the servers itself
        inputs = [Path(file).parent]
    return repository_root(inputs[0]) if inputs else None


def repository_root(path: Path) -> Path | None:
    """Returns the top of the git repository that holds a path, which need not exist yet."""
    folder = next(each for each in (path.resolve(), *path.resolve().parents) if each.is_dir())
    root = ask_git(folder, "rev-parse", "--show-toplevel").rstrip("\n")
    return Path(root) if root else None


def is_tracked(file: Path) -> bool:
    return bool(ask_git(file.parent, "--literal-pathspecs", "ls-files", "--", file.name))


def with_git_state(tested: Revision, folder: Path, *, untracked: bool = True) -> Revision:
    """Adds the directory's git commit and branch to the description.

    The `clean` flag ignores changes elsewhere in the repository. Without `untracked`, it also ignores new files, such
    as results and build outputs."""
    if not ask_git(folder, "ls-files", "--", "."):  # an installed package may lie within a repository that ignores it
        return tested
    mode = f"--untracked-files={'normal' if untracked else 'no'}"
    status = ask_git(folder, "status", "--porcelain=v2", "--branch", mode, "--", ".").splitlines()
    heads = dict(line.removeprefix("# branch.").split(" ", 1) for line in status if line.startswith("# branch."))
    branch, commit = heads.get("head"), heads.get("oid")
    return msgspec.structs.replace(
        tested,
        commit=commit if is_commit_id(commit) else None,
        subject=ask_git(folder, "log", "-1", "--no-show-signature", "--format=%s").strip() or None,
        sources=ask_git(folder, "rev-parse", "--verify", "HEAD:./").strip() or None,
        repository=web_address(ask_git(folder, "config", "--get", "remote.origin.url").strip()),
        branch=None if branch == _DETACHED else branch,
        clean=all(line.startswith("#") for line in status) if status else None,
    )


def _file_digest(path: Path) -> str | None:
    with suppress(OSError), path.open("rb") as file:
        return f"sha256:{file_digest(file, 'sha256').hexdigest()}"
    return None


def ask_git(folder: Path, *arguments: str) -> str:
    """Returns git's output, or an empty string if there is no git or no repository."""
    command = ["git", "--no-optional-locks", "-C", str(folder), *arguments]
    try:
        result = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, timeout=GIT_TIMEOUT_S, check=True
        )
    except (OSError, subprocess.SubprocessError):
        return ""
    return result.stdout.decode("utf-8", "replace")
