"""Complete runs of a system defined in one file, including the errors that its author may make."""

from __future__ import annotations

import json
import signal
import sys
from pathlib import Path

import pytest

import raftstorm
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.execution import startup
from tests.command import RUN_NAME
from tests.end_to_end.processes import finish, lines, run, run_extended, start, wait
from tests.harness.systems.custom import dictionary
from tests.main_phase import extend_main_phase

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(sys.platform != "linux", reason="the local backend needs Linux"),
]
FLAGS = [f"--{name.replace('_', '-')}={value}" for name, value in dictionary.OPTIONS.items()]
RUN = ["run", "--system", "system.py", "--name", RUN_NAME, *FLAGS]


def write_system(directory: Path, patch: str = "") -> int:
    """Write the dictionary system with one more line, and return that line's number."""
    source = Path(dictionary.__file__).read_text().replace("SYSTEM =", f"import logging, time; {patch}\nSYSTEM =")
    (directory / "system.py").write_text(source)
    return source.count("\n") - 1


def test_without_status_faults_choose_a_node_and_the_stored_run_needs_no_import(tmp_path: Path) -> None:
    write_system(tmp_path, "DictionaryClient.close = lambda self: logging.getLogger('library').error('noise')")
    (tmp_path / "faults.toml").write_text('[[fault]]\nat = 1\nfor = 0.3\nkind = "pause"\nnodes = ["leader"]\n')
    arguments = [word for word in RUN if "nemesis" not in word]
    code, out, err = run_extended(tmp_path, *arguments, "--schedule=faults.toml", "--time-limit=2", "--json")
    assert code == 0, out + err
    assert json.loads(out.splitlines()[-1])["faults"][0]["effective"] == 1
    assert "noise" not in out + err
    assert "noise" in (tmp_path / f"results/runs/{RUN_NAME}/client.log").read_text()
    (tmp_path / "system.py").write_text("raise SystemExit('imported')")
    assert run(tmp_path, "check", RUN_NAME)[0] == 0
    assert "system.py" in run(tmp_path, "schedule", RUN_NAME)[1]


def test_a_system_can_be_passed_as_an_object(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    extend_main_phase(monkeypatch.setattr)
    system = dictionary.Dictionary(dictionary.DictionaryClient)
    folder = raftstorm.run(system=system, results=str(tmp_path), **dictionary.OPTIONS)
    assert folder.verdict()["verdict"] == "valid"


def test_a_cluster_without_a_leader_is_recorded_as_not_ready(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A nightly run blames the tested commit for that."""
    monkeypatch.setattr(startup, "LEADER_DEADLINE_S", 1.0)
    members = {"startup_timeout_s": 1.0, "status": lambda self: "follower"}
    system = dictionary.Dictionary(type("NoLeader", (dictionary.DictionaryClient,), members))
    with pytest.raises(CannotRun, match="within 1 s"):
        raftstorm.run(system=system, results=str(tmp_path), **dictionary.OPTIONS)
    [metadata] = {file.resolve() for file in tmp_path.glob("**/run.json")}
    assert json.loads(metadata.read_text())["start_failure"] == "ready"


@pytest.mark.parametrize(
    ("method", "exit_code"),
    [
        *[(f"Dictionary.{name}", 3) for name in ("check", "checkers", "install", "start", "pid", "status", "version")],
        ("Dictionary.state", 2),
        *[(f"DictionaryClient.{name}", code) for name, code in {"connect": 3, "write": 2, "close": 2}.items()],
    ],
)
def test_an_exception_is_reported_with_file_and_line(tmp_path: Path, method: str, exit_code: int) -> None:
    line = write_system(tmp_path, f"{method} = lambda *a, **k: oops")
    code, out, err = run(tmp_path, *RUN, "--json")
    assert code == exit_code, out + err
    assert f"name 'oops' is not defined (at {tmp_path}/system.py:{line}," in out + err
    assert "in raftstorm" not in out + err


def test_ctrl_c_ends_a_run_whose_client_is_stuck(tmp_path: Path) -> None:
    write_system(tmp_path, "DictionaryClient.write = lambda *a: time.sleep(1e6)")
    process = start(tmp_path, *RUN, "--time-limit=1000", "--call-timeout=1")
    wait(lambda: lines(tmp_path / f"results/runs/{RUN_NAME}/history.jsonl") > 50, "the first operations", process)
    process.send_signal(signal.SIGINT)
    code, out, _ = finish(process)
    assert (code, "interrupted" in out) == (2, True)


@pytest.mark.parametrize(
    ("patch", "failures"),
    [("", []), ("DictionaryClient.write = lambda *a: None", [("read('r0')", "returned None", "expected 2")])],
)
def test_doctor_tries_operations_and_faults(tmp_path: Path, patch: str, failures: list[object]) -> None:
    write_system(tmp_path, patch)
    options = ["--system=system.py", "--cluster=local", "--nodes=1", "--nemesis=kill", "--json"]
    code, out, err = run(tmp_path, "doctor", *options)
    assert code == (3 if failures else 0), err
    checks = json.loads(out)["checks"]
    assert [(row["item"], row["found"], row["hint"]) for row in checks if row["ok"] is False] == failures
    assert {"node n1", "kill fault"} <= {row["item"] for row in checks if row["ok"]}


@pytest.mark.slow
def test_nightly_finds_the_system_next_to_its_configuration(tmp_path: Path) -> None:
    (tmp_path / "ci").mkdir()
    write_system(tmp_path / "ci")
    options = {**dictionary.OPTIONS, "name": "mine", "system": "system.py:SYSTEM", "runs": 1, "time_limit": 2}
    cell = "".join(f"{name.replace('_', '-')} = {json.dumps(value)}\n" for name, value in options.items())
    (tmp_path / "ci/night.toml").write_text(f"[[cell]]\n{cell}")
    code, out, err = run(tmp_path, "nightly", "ci/night.toml")
    assert code == 0, out + err


@pytest.mark.slow
def test_the_pytest_fixture_runs_a_system_file(tmp_path: Path) -> None:
    write_system(tmp_path)
    (tmp_path / "test_mine.py").write_text(
        "import pytest\n@pytest.mark.raftstorm(system='system.py', cluster='local', nodes=1)\n"
        "def test_pause(raftstorm_cluster): raftstorm_cluster.pause('n1', seconds=0.3)"
    )
    code, out, err = finish(start(tmp_path, program="import pytest; raise SystemExit(pytest.main())"))
    assert (code, "1 passed" in out) == (0, True), out + err


def test_a_recurring_programming_error_ends_the_run(tmp_path: Path) -> None:
    line = write_system(tmp_path, "DictionaryClient.write = lambda self, key, value: key + 1")
    code, out, err = run(tmp_path, *RUN, "--time-limit=1h")
    assert code == 2, out + err
    assert "the client kept raising TypeError" in err
    assert f"system.py:{line}" in "".join(out.split())  # the path may be wrapped
