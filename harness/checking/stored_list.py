"""Gives a list of scenarios its one result, from the runs of the clusters that have played it."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

from raftstorm.harness.options.experiment import Experiment
from raftstorm.results.analysis.list_verdict import DURATION, FAMILIES, list_verdict, read_part
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.store import PARTS, RunFolder, make_folder
from raftstorm.results.views.junit import write_junit
from raftstorm.results.views.report import render

LOST_PARTS: Final = "lost"
_OWN_OPTIONS: Final = ("scenario", "seed")


def begin_list(folder: RunFolder, experiment: Experiment, families: Mapping[str, str]) -> None:
    """Makes a new run directory that of a list. Raises StoreError."""
    make_folder(folder.path / PARTS)
    created = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}"
    options = experiment.stored_options()
    own = {name: options[name] for name in (*_OWN_OPTIONS, "system", "cluster", "workload")}
    run = {"name": folder.name, "created": created, "seed": experiment.seed, "options": own, FAMILIES: dict(families)}
    folder.save_run(run)


def end_list(folder: RunFolder, seconds: float) -> None:
    """Records how long the command has played the list. Raises StoreError."""
    folder.save_run(folder.run() | {DURATION: round(seconds, 3)})


def has_played(folder: RunFolder) -> bool:
    return any(play.end for part in folder.parts() for play in read_part(part).plays)


def set_aside(part: RunFolder) -> Path:
    """Takes a cluster's run out of its list, and returns its new directory. Raises StoreError."""
    target = part.path.parent.with_name(LOST_PARTS) / part.name
    make_folder(target.parent)
    try:
        return part.path.rename(target)
    except OSError as error:
        raise StoreError(f"{part.path} cannot be moved: {error.strerror}.") from error


def check_list(folder: RunFolder, check: Callable[[RunFolder], dict[str, Any]]) -> dict[str, Any]:
    """Checks each part again, and returns the verdict of the whole. Raises StoreError and BadInput."""
    verdicts = {}
    for part in folder.parts():
        if part.history_path.exists():  # a cluster that was killed while it started has nothing to check
            verdicts[part] = check(part)
    if reason := next(filter(None, (each.get("not_kept") for each in verdicts.values())), None):
        return list_verdict(folder, verdicts) | {"not_kept": reason}
    return save_list(folder)


def save_list(folder: RunFolder) -> dict[str, Any]:
    """Writes the verdict, the report and the JUnit file of the whole, and returns that verdict. Raises StoreError."""
    if parts := folder.parts():
        folder.save_run(_description(folder, parts[0]))
    return _save(folder, list_verdict(folder))


def _description(folder: RunFolder, first: RunFolder) -> dict[str, Any]:
    """Only a cluster that has started knows what was tested. The list keeps its name, times and scenarios."""
    run, own = first.run(), folder.run()
    if "options" not in run:  # it was killed before it had described itself
        return own
    options = run["options"] | {name: own["options"][name] for name in _OWN_OPTIONS}
    kept = {name: own[name] for name in ("seed", "created", DURATION, FAMILIES) if name in own}
    return run | kept | {"name": folder.name, "options": options}


def is_one_run(folder: RunFolder) -> bool:
    """Returns True if a list has one part, whose verdict holds for all of it. Raises StoreError.

    That part may have left scenarios to a cluster that never started."""
    parts = folder.parts()
    return len(parts) == 1 and read_part(parts[0]).verdict.get("verdict") == list_verdict(folder)["verdict"]


def unwrap_only_part(folder: RunFolder) -> dict[str, Any]:
    """Turns a list that one cluster has played into an ordinary run, and returns its verdict. Raises StoreError."""
    [part] = folder.parts()
    # A part leaves out the scenarios that it has not played.
    whole = list_verdict(folder)
    verdict = {**read_part(part).verdict, **{name: whole[name] for name in ("run", "scenarios", "seconds")}}
    if whole["interrupted"]:
        verdict["interrupted"] = whole["interrupted"]
    run = part.run() | {"name": folder.name}
    try:
        for path in part.path.iterdir():
            path.replace(folder.path / path.name)
        shutil.rmtree(folder.path / PARTS)
    except OSError as error:
        raise StoreError(f"{part.path} cannot be moved: {error.strerror}.") from error
    folder.save_run(run)
    return _save(folder, verdict)


def _save(folder: RunFolder, verdict: dict[str, Any]) -> dict[str, Any]:
    folder.save_verdict(verdict)
    write_junit(folder.path)
    render(folder.path)
    return verdict
