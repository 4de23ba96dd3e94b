"""Builds the system under test, at the current commit or at an earlier one in a temporary checkout.

The user's working tree is never changed, except by the cell's own build command.
"""

from __future__ import annotations

import os
import shlex
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory, TemporaryFile
from typing import Final

import msgspec

from raftstorm.harness.errors import BadInput, CannotRun, RaftstormError
from raftstorm.harness.execution.batch.progress import BatchProgress
from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.harness.run.config.experiment import Experiment
from raftstorm.harness.run.provenance import executable_of, is_tracked, repository_root, runs_from_source
from raftstorm.results.nightly.versions import SHORT, is_commit_id
from raftstorm.results.storage.store import RunFolder, make_folder, write_atomically

GIT_TIMEOUT_S: Final = 300.0
POLL_INTERVAL_S: Final = 0.05


def build(run: PlannedRun, progress: BatchProgress) -> PlannedRun:
    """Runs the cell's build command, if any. Returns the run, with the output as its `source_error` if that fails.

    Raises CannotRun if the session ends first."""
    if run.tested.build is None:
        return run
    with TemporaryFile() as output:
        process = subprocess.Popen(
            run.tested.build,
            shell=True,
            cwd=run.source,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
        try:
            while process.poll() is None:
                if progress.should_stop():
                    raise CannotRun(f"`{run.tested.build}` did not finish in time.")
                progress.refresh()
                time.sleep(POLL_INTERVAL_S)
        finally:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()
        output.seek(0)
        log = f"{output.read().decode('utf-8', 'replace')}\nexit code {process.returncode}".lstrip()
    return replace(run, source_error=log if process.returncode else None)


def store_build_log(run: PlannedRun) -> None:
    """Stores the output of a failed build like a run that never started. Raises StoreError."""
    folder = RunFolder(run.folder)
    make_folder(folder.node_folder("build"))
    write_atomically(folder.node_folder("build") / "build.log", str(run.source_error).encode())
    described = {"options": run.experiment.stored_options(), "tested": msgspec.to_builtins(run.tested)}
    folder.save_run(described | {"start_failure": "build", "trouble": f"`{run.tested.build}` failed."})


@contextmanager
def temporary_checkout(run: PlannedRun, commit: str) -> Iterator[Path]:
    """Clones the repository of a run's source at `commit`. Raises BadInput if the run cannot test it."""
    executable = executable_of(run.experiment)
    if executable and not run.tested.build and not is_tracked(executable):
        raise BadInput(f"git does not track {executable}, so the cell needs a 'build' command")
    with TemporaryDirectory(prefix="raftstorm-checkout-", ignore_cleanup_errors=True) as folder:
        checkout = export_commit(run.source or Path(), commit, Path(folder))
        if checkout is None:
            raise BadInput(f"git cannot check out {commit[:SHORT]}")
        try:
            yield checkout
        finally:
            if run.experiment.compose:
                _remove_images(relocate(run, checkout).experiment)


def _remove_images(experiment: Experiment) -> None:
    from raftstorm.harness.backends.compose import read_project
    from raftstorm.harness.backends.compose.images import remove_built_images  # slow to import

    with suppress(RaftstormError):
        remove_built_images(read_project(str(experiment.compose), experiment.services))


def relocate(run: PlannedRun, checkout: Path) -> PlannedRun:
    """Makes a run use the servers of a checkout. It keeps today's client, so that every commit gets the same test."""
    experiment, source = run.experiment, run.source or Path()
    root = repository_root(source) or source

    def move(path: str | Path) -> str:
        real = Path(path).resolve()
        return str(checkout / real.relative_to(root) if real.is_relative_to(root) else path)

    if runs_from_source(experiment):
        options = {"node_source": move(experiment.node_source or source)}
    elif experiment.compose:
        options = {"compose": _relocate_compose(Path(experiment.compose), root, checkout)}
    elif experiment.server:
        options = {"server": move(experiment.server)}
    elif experiment.node_command:
        words = shlex.split(experiment.node_command)
        options = {"node_command": shlex.join(move(word) if os.path.isfile(word) else word for word in words)}
    else:
        options = {"system": move(experiment.system)} if ".py" in experiment.system else {}
    experiment = msgspec.structs.replace(experiment, **options)
    return replace(run, experiment=experiment, source=Path(move(source)), source_error=None)


def _relocate_compose(file: Path, root: Path, checkout: Path) -> str:
    """Returns the checkout's compose file, or a copy that builds from the checkout if it is in another repository."""
    from raftstorm.harness.backends.compose.cli import resolve

    if not file.resolve().is_relative_to(root):
        text = msgspec.json.encode(resolve(str(file))[0]).decode().replace("$", "$$")
        copy = checkout / ".git" / "compose.json"
        copy.write_text(text.replace(f'"{root}"', f'"{checkout}"').replace(f"{root}/", f"{checkout}/"), "utf-8")
        return str(copy)
    copy = checkout / file.resolve().relative_to(root)
    for variables in (*file.parent.glob("*.env"), *file.parent.glob(".env.*")):  # git usually ignores them
        if variables.is_file() and copy.exists() and not (copy.parent / variables.name).exists():
            shutil.copy(variables, copy.parent)
    return str(copy)


def export_commit(source: Path, commit: str, target: Path) -> Path | None:
    """Clones the repository that holds `source`, since builds often ask git for the version. Returns None on error."""
    if not is_commit_id(commit) or (root := repository_root(source)) is None:
        return None
    try:
        _git(root, "clone", "--quiet", "--shared", "--no-checkout", ".", str(target))
        _git(target, "checkout", "--quiet", "--detach", commit)
    except (OSError, subprocess.SubprocessError):
        return None
    return target


def changing_commits(source: Path, good: str, bad: str) -> dict[str, str]:
    """Maps the first-parent commits in good..bad that change `source` to their subjects, oldest first.

    The result is empty if git lacks either commit, or if `good` is not an ancestor of `bad`.
    """
    if not (is_commit_id(good) and is_commit_id(bad)):
        return {}
    try:
        _git(source, "merge-base", "--is-ancestor", good, bad)
        output = _git(
            source, "rev-list", "--first-parent", "--reverse", "--pretty=oneline", f"{good}..{bad}", "--", "."
        )
    except (OSError, subprocess.SubprocessError):
        return {}
    return dict(line.decode("utf-8", "replace").partition(" ")[::2] for line in output.split(b"\n") if line)


def _git(folder: Path, *arguments: str) -> bytes:
    command = ["git", "-C", str(folder), *arguments]
    return subprocess.run(
        command, stdin=subprocess.DEVNULL, capture_output=True, timeout=GIT_TIMEOUT_S, check=True
    ).stdout
