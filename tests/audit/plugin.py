"""Audits every real run that a test leaves in its temporary directories."""

import json
import time
from unittest.mock import DEFAULT, patch

import pytest

from raftstorm.harness import plugins
from raftstorm.harness.checking import stored_run
from raftstorm.harness.errors import BadInput
from raftstorm.results.storage.store import RunFolder
from tests.audit.auditor import audit
from tests.audit.contradictions import check_parts, contradictions

SESSION_BEGAN = time.time()
_scanned = set()


def is_fresh_real_run(directory):
    """A test may copy a release's run, make up one of its own, or damage a run after it was checked."""
    try:
        run = json.loads((directory / "run.json").read_text())
        checked = (directory / "verdict.json").stat().st_mtime
        sizes = {name: (directory / name).stat().st_size for name in run["evidence"]}
        records = [directory / "run.json", directory / "history.jsonl", directory / "status.jsonl"]
        is_current = checked >= max(SESSION_BEGAN, *(path.stat().st_mtime for path in records))
        return is_current and sizes == run["evidence"] and not run["backend"]["simulated"]
    except (OSError, ValueError, LookupError, TypeError):
        return False


def problems_of_list(directory):
    """Checks a list that a command of this session has played."""
    folder = RunFolder(directory)
    if not folder.is_list or (directory / "verdict.json").stat().st_mtime < SESSION_BEGAN:
        return []
    if "list_seconds" not in folder.run():
        return []
    verdict, parts = folder.verdict(), [part.verdict() or {} for part in folder.parts()]
    return [f"{directory}: {problem}" for problem in (*contradictions(verdict), *check_parts(verdict, parts))]


def differences(directory):
    """Checks a run again as `check` does without --system. Causes and reports are left out, since they cost most."""
    with (
        patch.multiple(stored_run, _save=DEFAULT, _explain=lambda stored, results, verdict: verdict),
        patch.object(plugins, "is_available", lambda name: not plugins.system_loader.is_location(name)),
    ):
        try:
            again = stored_run.check_run(RunFolder(directory), jobs=1)
        except BadInput as error:
            if str(error).startswith("There is no "):  # the test installed a plug-in only for its own commands
                return
            raise
    if "not_kept" in again:  # the run has checks of its own, which say that they were left out
        return
    old, new = (
        {"verdict": each["verdict"]} | {row["name"]: (row["outcome"], row["limit_s"]) for row in each["promises"]}
        for each in (json.loads((directory / "verdict.json").read_text()), again)
    )
    for name in old | new:
        if old.get(name) != new.get(name):
            yield f"without --system, {name} is {new.get(name)} instead of {old.get(name)}"


@pytest.fixture(autouse=True)
def _audit_real_runs(request, tmp_path_factory):
    yield
    if any(map(request.node.get_closest_marker, ("docker", "processes", "virtual_time"))):
        directories = {path for path in tmp_path_factory.getbasetemp().iterdir() if not path.is_symlink()} - _scanned
        _scanned.update(directories)
        runs = [path.parent for each in directories for path in each.rglob("verdict.json")]
        problems = [
            f"{run}: {problem}"
            for run in runs
            if is_fresh_real_run(run)
            for problem in (*audit(run), *differences(run))
        ]
        problems += [problem for run in runs for problem in problems_of_list(run)]
        assert not problems, "\n".join(problems)
