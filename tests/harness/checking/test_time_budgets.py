"""The checker process pool returns results in order and exits with its parent."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from raftstorm.harness.checking import time_budgets as module
from raftstorm.harness.checking.time_budgets import SAMPLE_SIZE, SAMPLE_THRESHOLD, budgets
from tests.paths import ROOT

pytestmark = pytest.mark.processes

BUSY = """
import time
from raftstorm.harness.checking.time_budgets import budgets

if __name__ == "__main__":
    with budgets(60, 1, jobs=2) as budget:
        answers = budget().map(time.sleep, [0, 0, {seconds}, {seconds}])
        next(answers), next(answers)
        print("at work", flush=True)
        list(answers)
"""


def test_parallel_results_keep_their_order() -> None:
    with budgets(60, 1, jobs=2) as budget:
        assert list(budget().map(abs, [-3, 1, -2])) == [3, 1, 2]


@pytest.mark.parametrize(("worth_s", "here"), [(0.0, SAMPLE_SIZE), (3600.0, SAMPLE_THRESHOLD)])
def test_the_pool_is_used_only_for_slow_keys(worth_s: float, here: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "MIN_PARALLEL_KEY_S", worth_s)
    with budgets(60, 1, jobs=2) as budget:
        processes = list(budget().map(process_of, range(SAMPLE_THRESHOLD)))
    assert processes.count(os.getpid()) == here


def process_of(item: int) -> int:
    return os.getpid()


@pytest.mark.parametrize("killed_by", [signal.SIGTERM, signal.SIGKILL])
@pytest.mark.parametrize("seconds", [0, 600], ids=["idle", "at-work"])
def test_workers_exit_when_the_check_is_killed(killed_by: signal.Signals, seconds: int, tmp_path: Path) -> None:
    """The workers inherit stdout, so end of file means that all have exited."""
    script = tmp_path / "busy.py"
    script.write_text(BUSY.format(seconds=seconds) + ("" if seconds else "        time.sleep(600)\n"))
    environment = {"PYTHONPATH": str(ROOT)}
    pipe = subprocess.PIPE
    with subprocess.Popen([sys.executable, script], stdout=pipe, stderr=pipe, env=environment, text=True) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == "at work\n"
        process.send_signal(killed_by)
        assert process.communicate(timeout=30) == ("", "")
