"""Commands that are piped to `raftstorm live` on real nodes."""

from __future__ import annotations

import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.command import command
from tests.end_to_end.processes import DEADLINE_S
from tests.harness.shrink.real import forgetful
from tests.sampling import sizes

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("in_tmp_path")]
SYSTEM = ["--system=system.py", "--cluster=local", "--nodes=1", "--concurrency=2", "--nemesis=none"]


def live(name: str, script: str, *flags: str) -> subprocess.CompletedProcess[str]:
    shutil.copy(forgetful.__file__, "system.py")
    words = [sys.executable, "-m", "raftstorm", "live", *SYSTEM, f"--name={name}", *flags]
    return subprocess.run(words, input=script, capture_output=True, text=True, timeout=DEADLINE_S)


def test_a_script_is_executed_and_a_failed_command_is_not_a_pass(name: str) -> None:
    done = live(name, "wait until serving\nverdict\nlogs n1\npause n1 --for 500ms\n")
    expected = ["the cluster serves", "`help` lists the commands", "n1: ", "n1 paused", "n1 resumed", "stopping"]
    positions = [done.stdout.index(text) for text in expected]
    assert positions == sorted(positions)
    assert done.returncode == 3
    assert "1 command failed. `verdict`: Unknown command" in done.stderr


@sizes("duration", "200ms", slow="1s")
def test_the_export_of_a_script_finds_its_failure_again(duration: str, name: str) -> None:
    script = f"wait until serving\npause n1 --for {duration}\nwait until healed\n"
    script += f"wait until serving\ncompact leader level=1 --for {duration}\n"
    assert live(name, script, "--param=bug=true").returncode == 1
    assert command("schedule", name, "--out=story.toml") == 0
    replay = shlex.split(Path("story.toml").read_text().splitlines()[1].removeprefix("# raftstorm"))
    assert command(*replay, f"--name={name}-again") == 1
