"""How the exits of a real server are noticed. test_failure_verdicts.py has what a run makes of them."""

from __future__ import annotations

import json
import sys
from pathlib import Path

import pytest

from tests.command import RUN_NAME
from tests.end_to_end.processes import MAIN, finish, run, run_extended, start
from tests.harness.systems.custom import dictionary
from tests.harness.systems.custom.fake_file import checker

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(sys.platform != "linux", reason="the local backend needs Linux"),
]
SYSTEM = ["--system=system.py", "--cluster=local", "--nodes=1"]
RUN = ["run", *SYSTEM, f"--name={RUN_NAME}", "--concurrency=4", "--json"]
QUIET = ["--nemesis=none", "--time-limit=1"]
ON_WRITE = """
import threading
first = threading.Lock()
def write(key, value):
    data[key] = value
    if first.acquire(blocking=False) and not os.path.exists("once"):
        open("once", "w").close()
        {}
server.register_function(write)
"""


def write_system(directory, *, server="", client=""):
    source = Path(dictionary.__file__).read_text()
    source = source.replace('print("serving"', f'import os\n{server}\nprint("serving"')
    (directory / "system.py").write_text(source.replace("SYSTEM =", f"{client}\nSYSTEM ="))


def outcome(directory, *arguments, run=run):
    code, out, err = run(directory, *arguments)
    assert code < 3, out + err
    return code, json.loads(out.splitlines()[-1]), err


@pytest.mark.parametrize(
    ("statement", "how"),
    [("os._exit(7)", "exited with code 7"), ("os.kill(os.getpid(), 9)", "was terminated by signal 9 (SIGKILL)")],
)
def test_a_crash_ends_the_run_and_is_found_again(tmp_path, statement, how):
    write_system(tmp_path, server=ON_WRITE.format(f"print('last words', flush=True); {statement}"))
    code, verdict, err = outcome(tmp_path, *RUN, "--nemesis=none", "--time-limit=1000")
    [anomaly] = checker(verdict, "server-exits")["anomalies"]
    assert code == 1
    assert anomaly["text"].endswith(f" s: n1 {how}. Its log ends with: serving / last words")
    assert f"server crashed {anomaly['text']}" in err
    assert "final reads" in [phase["name"] for phase in verdict["phases"]]
    code, again, _ = outcome(tmp_path, "check", RUN_NAME, "--json")
    assert (code, checker(again, "server-exits")["anomalies"]) == (1, [anomaly])


def kill_schedule(directory):
    (directory / "kill.toml").write_text('[[fault]]\nat = 0.3\nfor = 0.2\nkind = "kill"\nnodes = ["n1"]\n')
    return ["--schedule=kill.toml", "--time-limit=1"]


def test_kills_and_the_final_restart_are_not_crashes(tmp_path):
    write_system(tmp_path)
    _, verdict, err = outcome(tmp_path, *RUN, *kill_schedule(tmp_path), "--final-restart", run=run_extended)
    result = checker(verdict, "server-exits")
    assert (result["verdict"], result["operations"], "crashed" in err) == ("valid", 2, False)


@pytest.mark.slow
def test_a_replay_uses_several_jobs_and_stops_at_its_answer(tmp_path):
    write_system(tmp_path, server=ON_WRITE.format("os._exit(1)").replace("once", str(tmp_path / "once")))
    assert outcome(tmp_path, *RUN, *QUIET)[0] == 1
    two_jobs = "from raftstorm.harness.batch import machine_load as it\n"
    two_jobs += "it.affordable_jobs = lambda *_, **__: 2\n"
    _, out, err = finish(start(tmp_path, "replay", RUN_NAME, "--time-limit=6", "--json", program=two_jobs + MAIN))
    assert "It has occurred in 0 of 5 runs so far" in err
    runs = [json.loads((tmp_path / each["run"] / "run.json").read_text()) for each in json.loads(out)["runs"]]
    apart_s = abs(runs[2]["wall_base_ns"] - runs[1]["wall_base_ns"]) / 1e9
    assert apart_s < 6, "one run began only after the other's time limit"


def test_an_exit_without_a_record_is_noticed(tmp_path):
    lose_record = "os.kill(os.getppid(), 9); os._exit(1)"
    client = "from raftstorm.harness.run.real import exit_watcher; exit_watcher.RECORD_DELAY_NS = 0"
    write_system(tmp_path, server=ON_WRITE.format(lose_record), client=client)
    code, verdict, _ = outcome(tmp_path, *RUN, "--nemesis=none", "--time-limit=1000")
    assert code == 1
    assert "n1 exited with an unknown status" in checker(verdict, "server-exits")["anomalies"][0]["text"]


@pytest.mark.parametrize("command", [[*RUN, *QUIET], ["doctor", *SYSTEM, "--nemesis=none"]], ids=["run", "doctor"])
@pytest.mark.parametrize(
    ("patch", "message"),
    [
        ({"client": "SERVER = \"raise SystemExit('bad config')\""}, "exited immediately"),
        ({"server": "server.socket.accept(); sys.exit('bad config')"}, "n1 exited with code 1"),
    ],
    ids=["at once", "on the first connection"],
)
def test_a_failed_start_keeps_the_logs(tmp_path, command, patch, message):
    write_system(tmp_path, **patch)
    code, out, err = run(tmp_path, *command)
    assert (code, message in err) == (3, True), out + err
    directory = err.partition("The logs of n1 are in ")[2].splitlines()[0]
    assert (tmp_path / directory / "n1/node.log").read_text() == "bad config\n"
