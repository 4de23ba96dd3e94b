"""Finds the run that the user means: by name, by directory, or inside a downloaded artifact.

CI systems add and strip leading directories, so a printed path rarely exists where its artifact is unpacked. Such a
path is matched by its trailing components against the runs below the working directory and in its archives.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import takewhile
from pathlib import Path
from tempfile import mkdtemp
from typing import Final, NamedTuple

from raftstorm.harness.errors import BadInput
from raftstorm.harness.shrink.replay import archive
from raftstorm.results.analysis.same_failure import failure_groups
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.store import LATEST, RunFolder, find, is_run

MAX_DIRECTORIES: Final = 20_000
"""Bounds the search, which may start in a home directory."""
MAX_LISTED: Final = 10
_METADATA_FILES: Final = ("run.json", "verdict.json")
_TIMELINE_FILES: Final = ("history.jsonl", "status.jsonl", "schedule.toml")


class LocatedRun(NamedTuple):
    folder: RunFolder
    path: Path
    """How the user can refer to the run. For a run in an archive, this is ARCHIVE/DIRECTORY."""
    archive: Path | None = None


def locate_run(reference: str, results: Path, scratch: Path) -> LocatedRun:
    """Resolves the RUN argument, unpacking archives into `scratch`. Raises BadInput or StoreError."""
    path = Path(reference)
    if path.name in (*_METADATA_FILES, *_TIMELINE_FILES, "report.html") and is_run(path.parent):
        path = path.parent
    if is_run(path):
        return LocatedRun(find(results, str(path)), path)
    if reference != LATEST or path.exists():
        candidates = [] if is_run(results / path) else _search(path, scratch)
        if len(candidates) > 1:
            listed = "".join(f"\n  {run.path}  {', '.join(_failure_titles(run))}" for run in candidates[:MAX_LISTED])
            raise BadInput(f"{reference} matches {len(candidates)} runs. Specify one of them:{listed}")
        if candidates:
            return _unpack(candidates[0])
    folder = find(results, reference)
    return LocatedRun(folder, results / folder.name)


def _search(path: Path, scratch: Path) -> list[LocatedRun]:
    if path.exists():
        runs = list(_runs_below(path)) if path.is_dir() else _runs_in_archive(path, scratch)
        if not runs:
            raise BadInput(f"{path} contains no run: it has no run.json.")
        return _one_per_failure(runs) or runs
    if container := next((parent for parent in path.parents if parent.is_file()), None):
        return _best_matches(_runs_in_archive(container, scratch), path)
    if matches := _best_matches(list(_runs_below(Path())), path):
        return matches
    runs = []
    for file in sorted(Path().iterdir()):
        if file.name.endswith(archive.SUFFIXES):
            with suppress(BadInput):  # the user did not name this archive
                runs += _runs_in_archive(file, scratch)
    return _best_matches(runs, path)


def _runs_below(root: Path) -> Iterator[LocatedRun]:
    """Searches breadth first, skipping links and hidden directories."""
    queue = [root]
    for directory in queue:
        with suppress(OSError):
            if (directory / "run.json").is_file():
                yield LocatedRun(RunFolder(directory.resolve()), directory)
            elif len(queue) < MAX_DIRECTORIES:
                with os.scandir(directory) as entries:
                    names = sorted(entry.name for entry in entries if entry.is_dir(follow_symlinks=False))
                queue += [directory / name for name in names if not name.startswith(".")]


def _runs_in_archive(file: Path, scratch: Path) -> list[LocatedRun]:
    if not file.is_file():
        raise BadInput(f"{file} is not a regular file.")
    target = Path(mkdtemp(dir=scratch)) / file.name
    archive.extract(file, target, lambda member: member.name in _METADATA_FILES)
    return [LocatedRun(run.folder, file / run.path.relative_to(target), file) for run in _runs_below(target)]


def _unpack(run: LocatedRun) -> LocatedRun:
    """Extracts the chosen run's large files, which were skipped while searching the archive."""
    if run.archive is not None:
        inner = run.path.relative_to(run.archive)
        target = (run.folder.path / "run.json").parents[len(inner.parts)]
        archive.extract(run.archive, target, lambda member: member.parent == inner and member.name in _TIMELINE_FILES)
    return run


def _best_matches(runs: Sequence[LocatedRun], path: Path) -> list[LocatedRun]:
    """Returns the runs whose paths share the longest suffix with the requested one, or else the runs recorded under
    that name."""

    def shared_parts(run: LocatedRun) -> int:
        pairs = zip(reversed(run.path.parts), reversed(path.parts), strict=False)
        return sum(1 for _ in takewhile(lambda pair: pair[0] == pair[1], pairs))

    if longest := max(map(shared_parts, runs), default=0):
        return [run for run in runs if shared_parts(run) == longest]
    return [run for run in runs if _info(run).name == path.name]


def _one_per_failure(runs: Sequence[LocatedRun]) -> list[LocatedRun]:
    """Returns the shortest run for each distinct set of failures."""

    def duration_s(run: LocatedRun) -> float:
        seconds = _info(run).run_seconds
        return float("inf") if seconds is None else seconds

    shortest: dict[tuple[str, ...], LocatedRun] = {}
    for run in sorted(runs, key=duration_s):
        if titles := _failure_titles(run):
            shortest.setdefault(titles, run)
    return list(shortest.values())


def _failure_titles(run: LocatedRun) -> tuple[str, ...]:
    try:
        return tuple(sorted(group.title for group in failure_groups(run.folder.info(), run.folder.stored_verdict())))
    except StoreError:
        return ()


def _info(run: LocatedRun) -> RunInfo:
    """Reads run.json, tolerating a corrupt file so that other runs can still be found."""
    try:
        return run.folder.info()
    except StoreError:
        return RunInfo()
