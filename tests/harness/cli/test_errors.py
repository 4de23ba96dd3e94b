"""Bad command-line input gets one clear sentence and exit code 3, and leaves nothing behind."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

import pytest

from raftstorm.harness.options.plan import Plan
from raftstorm.harness.run.record import RunRecord
from tests.command import command
from tests.paths import ROOT

INVOKE = '{"index":0,"time":5,"process":0,"type":"invoke","f":"write","key":"r0","value":1}\n'
OK = '{"index":1,"time":9,"process":0,"type":"ok","f":"write","key":"r0","value":1,"node":"n1","log_index":3}\n'


pytestmark = pytest.mark.usefixtures("in_tmp_path")


@pytest.mark.parametrize(
    ("arguments", "sentence"),
    [
        (["run", "--workload", "registr"], r"no workload named 'registr': did you mean 'register'\?"),
        (["run", "--nemesis", "klock"], r"no fault named 'klock': did you mean 'clock'\?"),
        (["run", "--bug", "ack-before-snyc"], r"no bug named 'ack-before-snyc': did you mean 'ack-before-sync'\?"),
        (["run", "--nodes", "0"], r"--nodes takes 1 to"),
        (["run", "--nodes", "many"], r"'many' is not a valid integer"),
        (["run", "--wrkload", "register"], r"No such option.*--workload"),
        (["run", "--expect", "x"], r"renamed to '--guarantee'\. Or did you mean '--expected'\?$"),
        (["run", "--least-served", "1"], r"renamed to '--min-availability'\.$"),
        (["runs", "--steered"], r"No such option(?!.*renamed)"),
        (["shrink", "--time-limit", "3"], r"No such option(?!.*judge)"),
        (["run", "nowhere.toml"], r"nowhere.toml cannot be read"),
        (["run", "--cluster", "local", "--name", "a/b"], r"is not a valid run name"),
        (["run", "--node-source", "."], r"does not hold a node's sources"),
        (["check", "nothing"], r"No run named 'nothing' in results/runs, and no such file or directory: "),
        (["report", "nothing"], r"No run named 'nothing'"),
        (["schedule", "nothing"], r"No run named 'nothing'"),
        (["run", "--schedule", "nowhere.toml"], r"The schedule nowhere.toml cannot be read: No such file"),
        (["frobnicate"], r"No such command"),
    ],
)
def test_bad_input(arguments: list[str], sentence: str, capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    assert command(*arguments) == 3
    message = capsys.readouterr().err.strip()
    assert re.search(sentence, message)
    assert "Traceback" not in message
    assert len(message.splitlines()) == 1
    assert not list(tmp_path.glob("results/runs/*/history.jsonl"))


def test_bad_toml_names_the_line(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    (tmp_path / "bad.toml").write_text("nodes = 5\nseed = = 1\n")
    assert command("run", "bad.toml") == 3
    assert "line 2" in capsys.readouterr().err


def test_an_unusable_results_directory(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    assert command("run", "--results", "file/runs") == 3
    assert "file/runs cannot be written" in capsys.readouterr().err


@pytest.mark.processes
def test_no_engine(tmp_path: Path) -> None:
    """Runs in a subprocess, because docker-py leaks a socket when no engine responds."""
    program = [sys.executable, "-c", "from raftstorm.harness.cli import main; main()", "run", "--cluster", "docker"]
    environment = {**os.environ, "DOCKER_HOST": "unix:///nowhere/docker.sock", "PYTHONPATH": str(ROOT)}
    process = subprocess.run(program, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert process.returncode == 3
    assert "raftstorm: No Docker engine answers at unix:///nowhere/docker.sock" in process.stderr
    assert "Traceback" not in process.stderr
    assert not list(tmp_path.glob("results/runs/*"))


@pytest.mark.processes
@pytest.mark.skipif(not Path("/proc/self/task").exists(), reason="threads are counted in /proc")
def test_numpy_starts_no_blas_threads(tmp_path: Path) -> None:
    """Idle BLAS threads spin and take CPU time from the nodes."""
    program = "import os\nfrom raftstorm.harness.cli import main\ntry: main()\nfinally:\n    import numpy\n"
    program += "    print(len(os.listdir('/proc/self/task')))"
    environment = {name: value for name, value in os.environ.items() if name != "OPENBLAS_NUM_THREADS"}
    process = subprocess.run(
        [sys.executable, "-c", program, "--version"], cwd=tmp_path, env=environment, capture_output=True, text=True
    )
    assert process.stdout.splitlines()[-1] == "1", process.stderr


INTERRUPTED: Final = "interrupted"


@pytest.mark.parametrize(
    ("outcomes", "code", "finished"),
    [
        (["valid", "valid", "valid"], 0, 3),
        (["valid", INTERRUPTED], 2, 2),
        (["invalid", INTERRUPTED], 1, 2),
        (["valid", KeyboardInterrupt], 130, 1),
        (["invalid", KeyboardInterrupt], 1, 1),
    ],
)
def test_an_interrupted_series(
    outcomes: Sequence[Any],
    code: int,
    finished: int,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    """The output reports how many runs finished, and an incomplete series is never valid."""
    seeds: list[int | None] = []

    def fake_execute(plan: Plan, *_: object, keep_data: bool) -> RunRecord:
        outcome = outcomes[len(seeds)]
        seeds.append(plan.experiment.seed)
        if outcome is KeyboardInterrupt:
            raise KeyboardInterrupt
        verdict = "valid" if outcome == INTERRUPTED else outcome
        interruption = {"seconds": 1, "of": 30} if outcome == INTERRUPTED else None
        summary = {
            "verdict": verdict,
            "run": "r",
            "seed": plan.experiment.seed,
            "seconds": 1,
            "operations": {"total": 1},
        }
        return RunRecord(summary | {"interrupted": interruption}, interruption is not None)

    monkeypatch.setattr("raftstorm.harness.run.execute.execute_run", fake_execute)
    assert command("run", "--runs", "3", "--seed", "7", "--name", "some", "--json") == code
    out, err = capsys.readouterr()
    output = json.loads(out.strip().splitlines()[-1])
    assert seeds == [7, 8, 9][: len(outcomes)]
    assert (len(output["runs"]), output["runs_asked"]) == (finished, 3)
    assert output["verdict"] == {0: "valid", 1: "invalid"}.get(code, "unknown")
    assert (f"stopped early: {finished} of 3 runs finished" in err) == (finished < 3)
    assert err.count("valid, interrupted after 1 s of 30 s ") == (outcomes[-1] == INTERRUPTED)
    assert [run["interrupted"] is None for run in output["runs"]] == [
        outcome != INTERRUPTED for outcome in outcomes[:finished]
    ]


@pytest.mark.heavy
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_an_interrupted_simulation_reports_its_progress(
    number: int, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    from raftstorm.harness.simulation import simulate

    original = simulate.Monitor

    class Interrupting(original):  # type: ignore[misc, valid-type]
        """Sends the signal after five simulated seconds."""

        async def _poll(self, node: Any) -> None:
            if self._world.now() > 5_000_000_000 and not sent:
                sent.append(os.kill(os.getpid(), number))
            await super()._poll(node)

    sent: list[None] = []
    monkeypatch.setattr(simulate, "Monitor", Interrupting)
    options = ("--cluster", "sim", "--seed", "1", "--time-limit", "20", "--rate", "50")
    assert command("run", *options, "--name", "cut", "--json") == 2
    summary = json.loads(capsys.readouterr().out.splitlines()[-1])
    assert 3 < summary["interrupted"]["seconds"] < 6  # counted from the first election
    assert summary["interrupted"]["of"] == 20
    assert [result["reason"] for result in summary["checkers"] if result["checker"] == "run"]
    assert command("check", "cut") == 2
    assert "UNKNOWN, interrupted after" in capsys.readouterr().out
    assert command("runs") == 0
    assert "unknown, interrupted after" in capsys.readouterr().out
    assert 'name="interrupted"' in Path("results/runs/cut/junit.xml").read_text()


def test_a_history_file_is_checked(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    (tmp_path / "history.jsonl").write_text(INVOKE + OK)
    assert command("check", "history.jsonl", "--json") == 2
    output = json.loads(capsys.readouterr().out.strip().splitlines()[-1])
    assert output["verdict"] == "unknown"
    assert output["operations"]["total"] == 1
    assert {"anomalies", "checkers", "faults", "seconds", "source", "seed"} <= set(output)


@pytest.mark.parametrize(("mode", "code", "checker"), [("stale", 2, "no-invented-values"), (None, 1, "linearizable")])
def test_a_history_file_is_checked_by_its_read_modes(
    mode: str | None, code: int, checker: str, capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    (tmp_path / "history.jsonl").write_text(INVOKE + OK + empty_read(2, mode))
    assert command("check", "history.jsonl", "--json") == code
    output = json.loads(capsys.readouterr().out.strip().splitlines()[-1])
    assert f"register: {checker}" in [result["checker"] for result in output["checkers"]]


def test_final_reads_of_a_history_file_are_checked_after_healing(
    capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    common = {"time": 15, "process": "nemesis", "f": "heal", "value": {"action": "heal"}}
    heal = "".join(json.dumps({"index": i, "type": t, **common}) + "\n" for i, t in ((2, "invoke"), (3, "ok")))
    (tmp_path / "history.jsonl").write_text(INVOKE + OK + heal + empty_read(4, "stale"))
    assert command("check", "history.jsonl", "--json") == 1
    output = json.loads(capsys.readouterr().out.strip().splitlines()[-1])
    assert [anomaly["kind"] for anomaly in output["anomalies"]] == ["not-converged"]


def test_mixed_read_modes(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    reads = empty_read(2, "stale") + empty_read(4, "lease")
    (tmp_path / "history.jsonl").write_text(INVOKE + OK + reads)
    assert command("check", "history.jsonl", "--json") == 1  # an empty lease read after a write
    output = json.loads(capsys.readouterr().out.splitlines()[-1])
    assert {anomaly["checker"].rpartition("(")[2] for anomaly in output["anomalies"]} == {"lease reads)"}


def empty_read(index: int, mode: str | None) -> str:
    common = {"time": 20, "process": 0, "f": "read", "key": "r0", "value": None} | ({"read": mode} if mode else {})
    events = ({"index": index, "type": "invoke", **common}, {"index": index + 1, "type": "ok", **common})
    return "".join(json.dumps(event) + "\n" for event in events)


@pytest.mark.processes
def test_a_broken_pipe_does_not_exit_as_valid(tmp_path: Path) -> None:
    (tmp_path / "history.jsonl").write_text(INVOKE + OK)
    program = [sys.executable, "-c", "from raftstorm.harness.cli import main; main()", "check", "history.jsonl"]
    read_end, write_end = os.pipe()
    os.close(read_end)
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    process = subprocess.run(
        program, cwd=tmp_path, env=environment, stdout=write_end, stderr=subprocess.PIPE, text=True, check=False
    )
    os.close(write_end)
    assert (process.returncode, process.stderr) == (141, "")


def test_no_command_prints_help(capsys: pytest.CaptureFixture[str]) -> None:
    assert command() == 0
    assert "Usage: raftstorm" in capsys.readouterr().out


def test_a_truncated_last_line_is_ignored(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    (tmp_path / "history.jsonl").write_text(INVOKE + OK[:30])
    assert command("check", "history.jsonl", "--json") == 2
    assert json.loads(capsys.readouterr().out.strip().splitlines()[-1])["history_cut"] is True


@pytest.mark.parametrize(
    ("text", "sentence"),
    [
        (INVOKE + "not json\n" + OK, "line 2: not JSON"),
        (INVOKE + INVOKE, "line 2: process 0 invokes a new operation before its previous one completed"),
        (OK.replace('"index":1', '"index":0'), "line 1: process 0 completes a"),
        (INVOKE.replace("invoke", "begun"), "line 1: 'type' has the unrecognized value 'begun'"),
    ],
)
def test_a_bad_line_is_named(text: str, sentence: str, capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    (tmp_path / "history.jsonl").write_text(text)
    assert command("check", "history.jsonl") == 3
    assert sentence in capsys.readouterr().err


def test_runs_lists_nothing_at_first(capsys: pytest.CaptureFixture[str]) -> None:
    assert command("runs") == 0
    assert "There are no runs" in capsys.readouterr().out
    assert command("runs", "--json") == 0
    assert json.loads(capsys.readouterr().out) == []


@pytest.mark.parametrize(
    ("table", "start"),
    [
        ('[[operation]]\nat = 1\nprocess = 0\nf = "write"\nkey = "r0"\nvalue_json = "HUGE"', "'value_json' takes JSON"),
        ('[[fault]]\nat = 1\nfor = 1\nkind = "HUGE"', "there is no fault named"),
    ],
    ids=["value", "name"],
)
def test_a_huge_value_is_not_echoed_whole(table: str, start: str, capsys: pytest.CaptureFixture[str]) -> None:
    Path("s.toml").write_text(table.replace("HUGE", "[" * 200_000 + "]" * 200_000))
    assert command("run", "--cluster", "sim", "--schedule", "s.toml") == 3
    error = capsys.readouterr().err
    assert f"(line 1): {start}" in error
    assert "more characters]" in error
    assert len(error) < 1000
