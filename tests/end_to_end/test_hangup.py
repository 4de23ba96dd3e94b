"""Closing the terminal ends a run as SIGTERM does."""

import json
import os
import signal
import subprocess
import sys

import pytest

from tests.end_to_end.processes import DEADLINE_S, MAIN, lines, wait
from tests.end_to_end.server_processes import system
from tests.end_to_end.server_processes.test_contract import processes_with

pytestmark = pytest.mark.processes


def test_a_run_is_checked_and_removed_after_its_terminal_has_closed(tmp_path, name):
    options = ["--system", system.__file__, f"--param=marker=server-of-{name}", "--nodes=1", "--cluster=local"]
    command = [sys.executable, "-c", MAIN, "run", *options, "--nemesis=none", "--time-limit=1000", "--name", name]
    (terminal, device), folder = os.openpty(), tmp_path / "results/runs" / name
    in_terminal = ["env", "--default-signal=HUP", "TERM=dumb", "setsid", "--ctty", *command]
    with subprocess.Popen(in_terminal, cwd=tmp_path, stdin=device, stdout=device, stderr=device) as process:
        os.close(device)
        wait(lambda: lines(folder / "history.jsonl") > 50, "50 events", process)
        os.close(terminal)
        process.send_signal(signal.SIGHUP)  # a shell sends one too
        assert process.wait(DEADLINE_S) in (0, 2)
    assert json.loads((folder / "verdict.json").read_text())["interrupted"]
    assert list(processes_with(f"server-of-{name}")) == []


@pytest.mark.parametrize(("through", "code"), [("nohup", 0), ("env --default-signal=HUP", -signal.SIGTERM)])
def test_only_nohup_ignores_a_hangup(through, code):
    program = "from raftstorm.harness.run.interrupts import *; treat_hangup_as_sigterm(); signal.raise_signal(1)"
    assert subprocess.run([*through.split(), sys.executable, "-c", program], capture_output=True).returncode == code
