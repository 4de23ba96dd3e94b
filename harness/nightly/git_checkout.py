"""Builds the system under test, at the current commit or at an earlier one in a temporary checkout.

A checkout resembles the working tree: it has its permissions, submodules and untracked files. The user's own files
are never changed, except by the cell's build command.
"""

from __future__ import annotations

import fcntl
import os
import shlex
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from itertools import chain
from pathlib import Path
from tempfile import TemporaryFile, mkdtemp
from typing import Any, Final

import msgspec

from raftstorm.harness.batch.progress import BatchProgress
from raftstorm.harness.errors import BadInput, CannotRun, RaftstormError
from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.provenance.git_history import git, has_commit
from raftstorm.harness.provenance.run_description import executable_of, is_tracked, repository_root, runs_from_source
from raftstorm.results.nightly.versions import SHORT
from raftstorm.results.storage.store import RunFolder, make_folder, write_atomically

POLL_INTERVAL_S: Final = 0.05
CHECKOUTS: Final = ".checkouts"
MAX_UNTRACKED_BYTES: Final = 50_000_000
"""A larger untracked file or directory is assumed to be build output, and is not copied."""
NOT_COPIED: Final = ("pyvenv.cfg", "CACHEDIR.TAG", ".git")
"""These files mark a virtual environment, a cache and another repository."""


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
    """Checks out the repository of a run's source at `commit`. Raises BadInput if the run cannot test it."""
    if not run.tested.build and (executable := _untracked_executable(run.experiment)):
        raise BadInput(f"git does not track {executable}, so the cell needs a 'build' command")
    # A Docker engine in another container may share the results directory, but not TMPDIR.
    results = run.result_folder.parent.resolve()
    with _locked_directory(results / CHECKOUTS) as folder:
        checkout = export_commit(run.source or Path(), commit, folder / "tree", left_out=results)
        if checkout is None:
            raise BadInput(f"the repository does not have the commit {commit[:SHORT]}")
        relocated = relocate(run, checkout).experiment
        if run.tested.build and (build_output := _untracked_executable(relocated)):
            build_output.unlink()  # it was copied from the working tree, and the build might consider it up to date
        try:
            yield checkout
        finally:
            if run.experiment.compose:
                _remove_images(relocated)


def _untracked_executable(experiment: Experiment) -> Path | None:
    executable = executable_of(experiment)
    return None if executable is None or is_tracked(executable) else executable


@contextmanager
def _locked_directory(parent: Path) -> Iterator[Path]:
    make_folder(parent)
    folder = Path(mkdtemp(dir=parent))
    lock = os.open(folder, os.O_RDONLY)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)
        os.close(lock)


def remove_abandoned_checkouts(results: Path) -> None:
    """Removes the checkouts of killed sessions, which may hold copies of secrets."""
    for folder in (results / CHECKOUTS).glob("*"):
        with suppress(OSError), ExitStack() as stack:
            lock = os.open(folder, os.O_RDONLY)
            stack.callback(os.close, lock)
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)  # raises if a session is still using the checkout
            shutil.rmtree(folder, ignore_errors=True)


def _remove_images(experiment: Experiment) -> None:
    from raftstorm.harness.backends.compose import read_project
    from raftstorm.harness.backends.compose.images import remove_built_images  # slow to import

    with suppress(RaftstormError):
        project = read_project(str(experiment.compose), experiment.services, overrides=experiment.compose_override)
        remove_built_images(project)


def relocate(run: PlannedRun, checkout: Path) -> PlannedRun:
    """Makes a run use the servers of a checkout. It keeps today's client, so that every commit gets the same test."""
    experiment, source = run.experiment, run.source or Path()
    root = repository_root(source) or source

    def in_checkout(path: str | Path) -> str:
        real = Path(path).resolve()
        return str(checkout / real.relative_to(root) if real.is_relative_to(root) else path)

    if runs_from_source(experiment):
        options: dict[str, Any] = {"node_source": in_checkout(experiment.node_source or source)}
    elif experiment.compose:
        options = _relocate_compose(Path(experiment.compose), experiment.compose_override, root, checkout)
    elif experiment.server:
        options = {"server": in_checkout(experiment.server)}
    elif experiment.node_command:
        words = shlex.split(experiment.node_command)
        options = {"node_command": shlex.join(in_checkout(word) if os.path.isfile(word) else word for word in words)}
    else:
        options = {"system": in_checkout(experiment.system)} if ".py" in experiment.system else {}
    experiment = msgspec.structs.replace(experiment, **options)
    return replace(run, experiment=experiment, source=Path(in_checkout(source)), source_error=None)


def _relocate_compose(file: Path, overrides: Sequence[str], root: Path, checkout: Path) -> dict[str, Any]:
    """Selects the checkout's compose file, or a copy that builds from the checkout if it is in another repository."""
    from raftstorm.harness.backends.compose.cli import resolve

    if not file.resolve().is_relative_to(root):
        resolved = resolve(str(file), overrides=overrides)[0]
        text = msgspec.json.encode(resolved).decode().replace("$", "$$")  # Compose must not expand variables again
        copy = checkout / ".git" / "compose.json"
        copy.write_text(text.replace(f'"{root}"', f'"{checkout}"').replace(f"{root}/", f"{checkout}/"), "utf-8")
        return {"compose": str(copy), "compose_override": ()}
    return {"compose": str(checkout / file.resolve().relative_to(root))}


def export_commit(source: Path, commit: str, target: Path, left_out: Path | None = None) -> Path | None:
    """Clones the repository that holds `source`, since builds often ask git for the version.

    Untracked files are copied too, except the directory `left_out`. Returns `target`, or None if the repository lacks
    the commit. Raises BadInput."""
    root = repository_root(source)
    if root is None or not has_commit(root, commit):
        return None
    if "promisor=true" in git(root, "config", "--list"):
        # Only a partial clone itself can fetch its missing files. A diff against the empty tree makes it do so.
        empty_tree = git(root, "hash-object", "-t", "tree", os.devnull).strip()
        git(root, "diff", "--shortstat", empty_tree, commit, "--")
    git(root, "clone", "--quiet", "--shared", "--no-checkout", ".", str(target.absolute()))
    git(target, "checkout", "--quiet", "--detach", commit)
    shutil.copymode(root, target)
    _copy_untracked(root, target, left_out)
    for path, pinned in _submodules(target):
        if (root / path / ".git").exists():  # otherwise it is empty in the working tree too
            if not has_commit(root / path, pinned):
                git(root / path, "fetch", "--quiet", "origin", pinned)
            export_commit(root / path, pinned, target / path, left_out)
    return target


def _submodules(checkout: Path) -> Iterator[tuple[str, str]]:
    """Yields the path and the commit of each submodule."""
    for line in git(checkout, "ls-files", "--stage", "-z").split("\0"):
        if line.startswith("160000 "):  # the mode of a submodule, followed by its commit
            yield line.partition("\t")[2], line.split()[1]


def untracked_paths(root: Path) -> list[str]:
    """Lists the files and directories that git does not hold, whether or not it ignores them."""
    return [name for name in git(root, "ls-files", "--others", "--directory", "-z").split("\0") if name]


def _copy_untracked(root: Path, target: Path, left_out: Path | None) -> None:
    """Copies files such as .env, secrets and certificates."""
    for name in untracked_paths(root):
        if left_out is not None and left_out.is_relative_to(root / name):
            continue
        with suppress(OSError):  # if the system needs the file, that shows when the checkout is tested
            for path in _paths_worth_copying(root / name):
                _copy(path, target / path.relative_to(root))


def _paths_worth_copying(top: Path) -> list[Path]:
    """Lists a path and everything below it, parents first, or nothing if it is not worth copying."""
    has_marker = top.is_dir() and any((top / marker).exists() for marker in NOT_COPIED)
    if has_marker or top.name == "__pycache__":
        return []
    below = top.rglob("*") if top.is_dir() and not top.is_symlink() else ()
    paths, size_bytes = [], 0
    for path in chain([top], below):
        size_bytes += path.lstat().st_size
        if size_bytes > MAX_UNTRACKED_BYTES:
            return []
        paths.append(path)
    return paths


def _copy(source: Path, target: Path) -> None:
    """Copies a file, link or empty directory with its mode and owner, unless the commit has its own."""
    if os.path.lexists(target):
        return
    target.parent.mkdir(parents=True, exist_ok=True)
    if source.is_symlink() or source.is_file():
        shutil.copy2(source, target, follow_symlinks=False)  # keeps the old time, so that `make` rebuilds the file
    elif source.is_dir():
        target.mkdir()
        shutil.copymode(source, target)
    with suppress(OSError):  # only root may change the owner
        os.lchown(target, source.lstat().st_uid, source.lstat().st_gid)
