"""Audits every real run that a test leaves in its temporary directories."""

import json
import time

import pytest

from tests.audit.auditor import audit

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


@pytest.fixture(autouse=True)
def _audit_real_runs(request, tmp_path_factory):
    yield
    if any(map(request.node.get_closest_marker, ("docker", "processes", "virtual_time"))):
        directories = {path for path in tmp_path_factory.getbasetemp().iterdir() if not path.is_symlink()} - _scanned
        _scanned.update(directories)
        runs = [path.parent for each in directories for path in each.rglob("verdict.json")]
        problems = [f"{run}: {problem}" for run in runs if is_fresh_real_run(run) for problem in audit(run)]
        assert not problems, "\n".join(problems)
