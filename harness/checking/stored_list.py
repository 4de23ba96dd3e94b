"""Gives a list of scenarios its one result, from the runs of the clusters that have played it."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from typing import Any

from raftstorm.results.analysis.list_verdict import list_verdict, read_part
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.replay_command import replay_command
from raftstorm.results.storage.store import PARTS, RunFolder
from raftstorm.results.views.junit import write_junit
from raftstorm.results.views.report import render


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
    """Only a cluster that has started knows what was tested. The list keeps its own name and scenarios."""
    run, own = first.run(), folder.run()
    options = run["options"] | {name: own["options"][name] for name in ("scenario", "name", "results")}
    return run | own | {"options": options, "command": replay_command(folder.path)}


def unwrap_only_part(folder: RunFolder) -> dict[str, Any]:
    """Turns a list that one cluster has played into an ordinary run, and returns its verdict. Raises StoreError."""
    [part] = folder.parts()
    run, verdict = _description(folder, part), dict(read_part(part).verdict)
    scenarios = list_verdict(folder)["scenarios"]  # with those that it did not get to
    try:
        for path in part.path.iterdir():
            path.replace(folder.path / path.name)
        shutil.rmtree(folder.path / PARTS)
    except OSError as error:
        raise StoreError(f"{part.path} cannot be moved: {error.strerror}.") from error
    folder.save_run(run)
    return _save(folder, verdict | {"run": str(folder.path), "scenarios": scenarios})


def _save(folder: RunFolder, verdict: dict[str, Any]) -> dict[str, Any]:
    folder.save_verdict(verdict)
    write_junit(folder.path)
    render(folder.path)
    return verdict
