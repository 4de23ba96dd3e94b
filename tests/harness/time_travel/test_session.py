"""Scripted live runs in the simulator are checked, stored, exported and reopened."""

from __future__ import annotations

import _thread
import json
import os
import re
import signal
import socket
import subprocess
import sys
import threading
from pathlib import Path
from unittest.mock import Mock

import pytest

from raftstorm.checkers.history import decode
from raftstorm.harness.cli.live import live as live_command
from raftstorm.harness.cli.live_script import SimulatorScript
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.live.background_run import BackgroundRun
from raftstorm.harness.run.naming import with_seed_and_name
from raftstorm.harness.run.planning import build_experiment
from raftstorm.results.storage.store import RunFolder
from raftstorm.testing import Cluster
from tests.command import command
from tests.harness.time_travel.test_rewind import descendants, wait_gone

SMALL = ("--cluster", "sim", "--nodes", "3")
SCRIPT = """
run 1s
kill leader --for 2s     # the first leader
run until leader changes
clock n2 -30s --for 1s
note "a second one", see issue #5
run 4s
"""


def live(tmp_path: Path, script: str, *options: str) -> subprocess.CompletedProcess[str]:
    """A session, with these lines as its input."""
    started = [sys.executable, "-m", "raftstorm", "live", *options, "--results", str(tmp_path)]
    return subprocess.run(started, input=script, capture_output=True, text=True, timeout=300, cwd=tmp_path)


@pytest.fixture(scope="module")
def stored(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, str]:
    """The results of a session named `first`, and what it printed."""
    results = tmp_path_factory.mktemp("results")
    done = live(results, SCRIPT, *SMALL, "--seed", "3", "--name", "first", "--rate", "20")
    assert done.returncode == 0, done.stderr
    return results, done.stdout


@pytest.mark.processes
def test_a_script_is_executed_and_checked(stored: tuple[Path, str]) -> None:
    results, printed = stored
    responses = re.findall(r"^> (.*)\n((?:(?!>).*\n)*)", printed, re.MULTILINE)
    assert [words for words, _ in responses] == [*SCRIPT.strip().splitlines(), "stop"]
    assert "killed, pid 1 (h1, for 2 s)" in responses[1][1]
    assert "leads term 2" in responses[2][1]
    assert "restarted" in responses[5][1]
    run = RunFolder(results / "first")
    assert run.verdict() is not None
    assert [phase["name"] for phase in run.run()["phases"]][:2] == ["waiting for a leader", "main"]


def faults(folder: Path) -> list[tuple[int, str, object]]:
    """Returns the time, kind and targets of each fault."""
    events = [json.loads(line) for line in (folder / "history.jsonl").read_text().splitlines()]
    return sorted(
        (event["time"], event["f"], event["value"].get("targets"))
        for event in events
        if event["process"] == "nemesis"
        and event["type"] == "ok"
        and event["f"] not in ("heal", "final-restart", "note")
    )


@pytest.mark.processes
def test_the_exported_schedule_repeats_the_faults(stored: tuple[Path, str], monkeypatch: pytest.MonkeyPatch) -> None:
    results, _ = stored
    schedule = results / "story.toml"
    assert command("schedule", "first", "--out", str(schedule), "--results", str(results)) == 0
    recorded = re.search(r"^# raftstorm (run .*)$", schedule.read_text(), re.MULTILINE)
    assert recorded is not None
    monkeypatch.chdir(results)
    assert command(*recorded[1].split(), "--name", "again", "--results", str(results)) == 0
    assert faults(results / "again") == faults(results / "first")


@pytest.mark.processes
def test_a_stopped_run_reopens_identically(stored: tuple[Path, str]) -> None:
    results, _ = stored
    opened = live(results, "stop", "first", "--name", "opened")
    assert "paused; this run has no anomalies" in opened.stdout, opened.stderr
    first, again = (RunFolder(results / name).run()["simulation"] for name in ("first", "opened"))
    assert again["digest"] == first["digest"]
    assert again["by_hand"] == first["by_hand"]


@pytest.mark.processes
def test_a_failed_run_reopens_just_before_its_anomaly(tmp_path: Path) -> None:
    simulated = ["--cluster", "sim", "--seed", "2", "--rate", "30", "--name", "failed"]
    assert command("run", *simulated, "--bug", "forget-vote", "--results", str(tmp_path)) == 1
    script = "look\nrun until violation\nback 200ms\nrun 1s\n"
    opened = live(tmp_path, script, "failed", "--name", "opened")
    assert opened.returncode == 1, opened.stderr
    why = RunFolder(tmp_path / "failed").run()["simulation"]["findings"][0]["text"]
    assert "a node keeps its vote across restarts" in why
    first, *responses = re.split(r"^> .*\n", opened.stdout, flags=re.MULTILINE)
    assert first.endswith(f"paused just before: {why}\n")
    assert all(why in response for response in (responses[1], responses[3]))
    recorded, again = (RunFolder(tmp_path / name).run()["simulation"] for name in ("failed", "opened"))
    assert again["findings"] == recorded["findings"]
    assert again["digest"] == recorded["digest"]


@pytest.mark.parametrize(
    ("run", "sentence"),
    [("real", "real was not simulated: only runs with --cluster sim can be reopened."), ("none", "No run")],
)
def test_what_cannot_be_opened_is_refused(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], run: str, sentence: str
) -> None:
    (tmp_path / "real").mkdir()
    (tmp_path / "real" / "run.json").write_text('{"format": 1, "options": {}, "seed": 1}')
    assert command("live", run, "--results", str(tmp_path)) == 3
    assert sentence in capsys.readouterr().err
    assert [path.name for path in tmp_path.iterdir()] == ["real"]


@pytest.mark.processes
def test_an_election_is_reported_once(tmp_path: Path) -> None:
    script = "run 1s\nkill leader --hold\nrun until leader changes\nundo\nrun 1s\n"
    output = live(tmp_path, script, *SMALL, "--seed", "1").stdout
    (report,) = re.findall(r"leads term 2(?!;)(.*)", output)
    assert re.fullmatch(r", \d{3} ms after the kill", report)


@pytest.mark.processes
def test_a_script_with_a_refused_command_is_no_pass(tmp_path: Path) -> None:
    done = live(tmp_path, "run 1s\nkill n9\nrun 2s\n", *SMALL, "--seed", "1", "--rate", "100")
    assert (done.returncode, "1 command failed. `kill n9`" in done.stderr) == (3, True), done


@pytest.mark.processes
def test_an_empty_input_stops_the_run(tmp_path: Path) -> None:
    done = live(tmp_path, "", *SMALL, "--seed", "1")
    assert (done.returncode, "> stop" in done.stdout) == (2, True), done


@pytest.mark.processes
def test_ctrl_c_stops_gracefully(tmp_path: Path) -> None:
    started = [sys.executable, "-m", "raftstorm", "live", *SMALL, "--results", str(tmp_path)]
    with subprocess.Popen(started, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        assert "paused at" in process.stdout.readline()
        process.send_signal(signal.SIGINT)
        assert "> stop\n" in process.stdout
        assert "Report: " in process.stdout.read()
    assert process.returncode == 2  # too few operations for a verdict


def test_ctrl_c_is_handled_although_it_does_not_interrupt_the_wait_for_input() -> None:
    """`interrupt_main` leaves a signal pending, like one that arrives just before the wait begins."""
    ours, theirs = socket.socketpair()
    client = Mock(has_buffered_input=False, fileno=ours.fileno, take_events=list, events=list)
    client.request.return_value = {"past": [{"event": "still", "at_s": 0.5, "text": "paused"}], "text": "stopping"}
    ctrl_c = threading.Timer(0.05, _thread.interrupt_main)
    give_up = threading.Timer(30, theirs.close)

    def start_timers_at_the_first_wait() -> int:
        if ctrl_c.ident is None:
            ctrl_c.start()
            give_up.start()
        return ours.fileno()

    with ours, theirs:
        SimulatorScript(client, []).execute(Mock(fileno=start_timers_at_the_first_wait))
        give_up.cancel()
        assert theirs.fileno() != -1, "only the end of the input ended the wait"
    client.request.assert_called_with(["stop"], None)


@pytest.mark.processes
def test_ctrl_c_interrupts_a_long_advance(tmp_path: Path) -> None:
    started = [sys.executable, "-m", "raftstorm", "live", *SMALL, "--name", "it", "--results", str(tmp_path)]
    with subprocess.Popen(started, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdin is not None
        assert process.stdout is not None
        process.stdin.write("run 600s\n")
        process.stdin.flush()
        assert "> run 600s\n" in process.stdout
        process.send_signal(signal.SIGINT)
        assert "Report: " in process.stdout.read()
    assert decode((tmp_path / "it" / "history.jsonl").read_bytes()).events[-1].time < 60e9


@pytest.mark.processes
def test_disabled_random_faults_are_not_recorded(tmp_path: Path) -> None:
    options = [*SMALL, "--seed", "1", "--rate", "20", "--nemesis", "partition", "--name", "calm"]
    live(tmp_path, "heal\nrun 10s\n", *options)
    assert '"fault":' not in (tmp_path / "calm" / "history.jsonl").read_text()
    assert '"command"' not in (tmp_path / "calm" / "history.jsonl").read_text()


@pytest.mark.processes
def test_another_client_can_stop_the_run(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    started = [sys.executable, "-m", "raftstorm", "live", *SMALL, "--results", str(tmp_path)]
    with subprocess.Popen(started, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        assert "paused at" in process.stdout.readline()
        command("do", "run", "until", "commit", "--results", str(tmp_path))
        assert "has committed entry 2" in capsys.readouterr().out
        assert command("do", "stop", "--results", str(tmp_path)) == 2
        assert "Report: " in process.stdout.read()


@pytest.mark.processes
def test_a_killed_run_leaves_no_process_and_reopens(tmp_path: Path) -> None:
    options = {"cluster": "sim", "interactive": True, "results": str(tmp_path), "rate": 60}
    session = BackgroundRun(with_seed_and_name(build_experiment(options)))
    with session.connect() as connect:
        connect.request(["watch"])
        next(event for event in connect.events() if event["event"] == "still")
        connect.request(["kill", "leader", "--hold"])
        connect.request(["run", "8s"])
        seen = connect.request(["look"])
        pid = session._process.pid
        below = descendants(pid)
        assert len(below) > 2
        os.kill(pid, signal.SIGKILL)
        session.wait()
        wait_gone(below)
    session._output.close()
    opened = live(tmp_path, "look\n", session.folder.name, "--name", "opened")
    assert "paused where the run was killed" in opened.stdout, opened.stderr
    assert seen["text"] in opened.stdout


@pytest.mark.parametrize("error", [KeyboardInterrupt, CannotRun])
def test_a_run_is_stopped_if_connecting_fails(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, error: type[BaseException]
) -> None:
    interrupted: list[BackgroundRun] = []

    def connect(session: BackgroundRun) -> None:
        raise error

    def interrupt(session: BackgroundRun) -> None:
        session._process.kill()
        session.wait()
        session._output.close()
        interrupted.append(session)

    monkeypatch.setattr(BackgroundRun, "connect", connect)
    monkeypatch.setattr(BackgroundRun, "interrupt", interrupt)
    with pytest.raises(error):
        live_command.callback(experiment=None, join=None, cluster="sim", results=str(tmp_path))
    assert len(interrupted) == 1


def test_a_test_sleeps_as_long_as_it_wants_on_a_busy_machine() -> None:
    cluster = object.__new__(Cluster)
    cluster.is_virtual = True
    now_s, durations = 3.5, []

    def do(*words: str) -> dict[str, float]:
        nonlocal now_s
        if words[0] == "run":
            durations.append(words[1])
            now_s += min(400.0, float(words[1].removesuffix("s")))
        return {"at_s": now_s}

    cluster.do = do  # type: ignore[method-assign]
    cluster.sleep(700.1)
    assert (round(now_s, 6), durations) == (703.6, ["600.000000s", "300.100000s"])
