"""Controlling a run on real nodes with `raftstorm do`, and exporting it as a schedule."""

from __future__ import annotations

import json
import os
import re
import signal
import tomllib
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from subprocess import Popen
from typing import Any

import pytest

from raftstorm.checkers.history import decode
from raftstorm.harness.nemesis.commands import Load, Note
from raftstorm.harness.schedules import script_from_history
from raftstorm.harness.schedules.observed_conditions import TIMEOUT_S
from tests.command import command
from tests.end_to_end.cleanup.machine import processes_of
from tests.end_to_end.processes import finish, lines, run, start, wait

pytestmark = pytest.mark.processes

CLUSTER = ["--nodes", "3", "--rate", "100"]
ENOUGH = 300
"""Enough operations to include the compare-and-sets that a verdict needs."""


@pytest.fixture(autouse=True)
def temporary(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Uses a private TMPDIR, so that `clean` cannot affect concurrent tests."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "tmp").mkdir()
    monkeypatch.setenv("TMPDIR", str(tmp_path / "tmp"))


@dataclass
class Session:
    folder: Path
    process: Popen[str]
    capsys: pytest.CaptureFixture[str]

    def do(self, *words: str) -> tuple[int, str]:
        """Runs `raftstorm do` in this process and returns its exit code and output."""
        self.capsys.readouterr()
        code = command("do", *words)
        return code, "".join(self.capsys.readouterr()).strip()

    def done(self, *words: str) -> str:
        """Runs a command that must succeed and returns its output."""
        code, output = self.do(*words)
        assert code == 0, output
        return output

    def status(self) -> Any:
        code, output = self.do("status", "--json")
        return json.loads(output)["status"] if code == 0 else None


@pytest.fixture
def session(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> Iterator[Session]:
    """A run in its main phase."""
    process = start(tmp_path, "run", "--cluster", "local", *CLUSTER, "--interactive", "--name", "session")
    session = Session(tmp_path, process, capsys)
    wait(lambda: bool(session.status()), "the main phase", session.process)
    yield session
    session.process.terminate()
    finish(session.process)


def timeline(folder: Path, name: str) -> tuple[list[Any], list[Any]]:
    """Returns a run's effective faults, and its notes and load changes."""
    history = decode((folder / "results" / "runs" / name / "history.jsonl").read_bytes())
    healing = [event.time for event in history.nemesis if event.f == "heal"][-1]  # the final checks add their own notes
    script = script_from_history(history, begins_ns=0, ends_ns=healing)
    return [(fault.kind, fault.exact) for fault in script.faults], [change for _, change in script.timetable.changes]


@pytest.mark.smoke
def test_a_manual_run_is_checked_and_exported(session: Session) -> None:
    assert re.match(r"n\d killed, pid \d+ \(h1, for 1 s\)", session.done("kill", "leader", "--for", "1s"))
    assert "n1" in session.done("cut", "n1", "n2", "--hold")
    session.done("note", "a <b>second</b> election")
    assert [fault["fault"] for fault in session.status()["faults"]][-1] == "h2"
    assert "h2" in session.done("undo")
    session.done("load", "80")
    wait(lambda: session.status()["faults"] == [], "the end of the first fault: it may have hit n3")
    session.done("clock", "n3", "-30s", "--for", "1s")
    session.done("heal")
    code, output = session.do("kil", "leader")
    assert (code, "`help` lists" in output) == (3, True), output
    code, output = session.do("kill", "n9")
    assert (code, "n9" in output) == (3, True), output

    wait(lambda: session.status()["ok"] > ENOUGH, "a history that proves something")
    assert session.do("stop")[0] == 0
    code, out, err = finish(session.process)
    assert code == 0, out + err
    assert "VALID" in out
    report = (session.folder / "results" / "runs" / "session" / "report.html").read_text()
    assert "a &lt;b&gt;second&lt;/b&gt; election" in report

    faults, commands = timeline(session.folder, "session")
    assert [kind for kind, _ in faults] == ["kill", "partition", "clock"]
    assert commands == [Note("a <b>second</b> election"), Load(80.0)]
    assert command("schedule", "session", "--out", "story.toml") == 0
    ends_s = max(fault["until"] for fault in tomllib.loads(Path("story.toml").read_text())["fault"])
    # Each beginning and end may wait for writes, in vain if the simulated leader is n3 and no quorum is left.
    limit_s = ends_s + 2 * len(faults) * TIMEOUT_S
    simulated = ["--cluster", "sim", "--nodes", "3", "--rate", "20", "--time-limit", f"{limit_s}", "--name", "again"]
    assert command("run", *simulated, "--schedule", "story.toml") in (0, 2)
    assert tomllib.loads(Path("story.toml").read_text())["fault"][0]["nodes"] == ["leader"]
    replayed, replayed_commands = timeline(session.folder, "again")
    assert replayed[0][0] == "kill"  # the simulated leader may be another node
    assert (replayed[1:], replayed_commands) == (faults[1:], commands)


@pytest.fixture
def screen(tmp_path: Path, name: str) -> Popen[str]:
    """`raftstorm live` without a terminal, and clients that begin to work."""
    screen = start(tmp_path, "live", "--cluster", "local", *CLUSTER, "--idle-timeout", "1", "--name", name)
    wait_for_lines(tmp_path, name, 20, screen)
    return screen


def wait_for_lines(folder: Path, name: str, enough: int, screen: Popen[str]) -> None:
    wait(lambda: lines(folder / "results" / "runs" / name / "history.jsonl") > enough, "operations", screen)


def test_a_run_outlives_its_screen_and_then_stops_gracefully(tmp_path: Path, name: str, screen: Popen[str]) -> None:
    wait_for_lines(tmp_path, name, 2 * ENOUGH, screen)
    screen.kill()
    screen.communicate()
    wait(lambda: processes_of(name) == {}, "the end")
    verdict = json.loads((tmp_path / "results" / "runs" / name / "verdict.json").read_text())
    assert verdict["verdict"] == "valid", verdict


def test_clean_removes_a_killed_live_run(
    tmp_path: Path, name: str, screen: Popen[str], capsys: pytest.CaptureFixture[str]
) -> None:
    [session] = [pid for pid, command in processes_of(name).items() if " run " in command]
    for pid in (session, screen.pid):
        os.kill(pid, signal.SIGKILL)
    screen.communicate()

    def is_gone() -> bool:
        assert command("do", "status") == 3
        return "No run in" in capsys.readouterr().err

    wait(is_gone, "a starting child process to release the inherited socket")
    wait(lambda: "online_checker" not in str(processes_of(name)), "the online checker to exit by itself")
    assert command("check", name) in (0, 2)
    code, out, err = run(tmp_path, "clean", environment={"DOCKER_HOST": "unix:///nowhere/docker.sock"})
    assert (code, name in out) == (0, True), out + err
    assert processes_of(name) == {}
