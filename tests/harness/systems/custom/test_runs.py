"""Complete runs of a system defined in one file, on a real server."""

from __future__ import annotations

import json
import signal
import sys
from pathlib import Path

import pytest

from tests.command import RUN_NAME
from tests.end_to_end.processes import finish, run, run_extended, start, wait
from tests.harness.systems.custom import dictionary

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


def test_ctrl_c_ends_a_run_whose_client_is_stuck(tmp_path: Path) -> None:
    write_system(tmp_path, "DictionaryClient.write = lambda *a: (open('stuck', 'w'), time.sleep(1e6))")
    process = start(tmp_path, *RUN, "--time-limit=1000", "--call-timeout=1")
    wait((tmp_path / "stuck").exists, "the first write", process)
    process.send_signal(signal.SIGINT)
    code, out, _ = finish(process)
    assert (code, "interrupted" in out) == (2, True)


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
