"""Crashes, suspicious logs and dying background tasks, in complete runs of a small server."""

from __future__ import annotations

import json
import sys
import time
from pathlib import Path

import pytest

from tests.command import RUN_NAME
from tests.end_to_end.processes import MAIN, finish, run, run_extended, start
from tests.harness.systems.custom import dictionary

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


def checker(verdict, name):
    return next(result for result in verdict["checkers"] if result["checker"] == name)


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
    _, verdict, err = outcome(tmp_path, *RUN, *kill_schedule(tmp_path), "--final-restart")
    result = checker(verdict, "server-exits")
    assert (result["verdict"], result["operations"], "crashed" in err) == ("valid", 2, False)


def test_a_server_that_cannot_recover_from_a_kill_has_crashed(tmp_path):
    panic = "print('panic: log not found', *map('goroutine {}'.format, range(30)), sep=chr(10), flush=True); os.abort()"
    write_system(tmp_path, server=f"if os.path.exists('once'): {panic}\nopen('once', 'w').close()")
    code, verdict, err = outcome(tmp_path, *RUN, *kill_schedule(tmp_path))
    assert (code, "n1 keeps crashing" in err) == (1, True)
    progress, _, summary = err.partition("INVALID")
    assert (progress.count("panic: log not found"), "goroutine" in err) == (1, False)
    assert "n1 cannot restart: panic: log not found" in summary
    assert [each["title"] for each in verdict["failures"]] == ["cannot restart: panic: log not found"]
    assert "signal 6 (SIGABRT)" in checker(verdict, "server-exits")["anomalies"][0]["text"]
    report = next(tmp_path.rglob("report.html")).read_text()
    assert ("n1 keeps crashing" in report, "Harness error" in report) == (True, False)


def test_a_failed_restart_is_reported_before_the_attempts_run_out(tmp_path):
    server = """
starts = os.path.getsize("starts") if os.path.exists("starts") else 0
open("starts", "a").write("x")
if starts in (1, 2):
    print("ERROR the lock is still held", flush=True)
    os._exit(1)
"""
    write_system(tmp_path, server=server)
    _, verdict, err = outcome(tmp_path, *RUN, *kill_schedule(tmp_path))
    assert err.count("It logged: the lock is still held (a restart failed") == 1
    assert not checker(verdict, "server-exits")["anomalies"]


@pytest.mark.slow
def test_a_server_that_fails_at_every_start_gets_the_whole_time_for_healing(tmp_path):
    panic = "if os.path.exists('once'): time.sleep(3); raise OSError('bad log')\nopen('once', 'w').close()"
    before_listening = f"import os, time\n{panic}"
    write_system(
        tmp_path, client=f"DictionaryClient.ignored_log_patterns = ['.']; SERVER = {before_listening!r} + SERVER"
    )
    code, verdict, err = outcome(tmp_path, *RUN, *kill_schedule(tmp_path))
    assert (code, "n1 keeps crashing" in err) == (1, True)
    healing = next(phase for phase in verdict["phases"] if phase["name"] == "healing")
    assert 30e9 <= healing["end"] - healing["begin"] < 45e9
    assert verdict["failures"][0]["title"].startswith("cannot restart")


@pytest.mark.slow
@pytest.mark.parametrize(("role", "time_limit_s"), [("leader", 1000), ("follower", 1000), ("follower", 28)])
def test_an_outage_ends_the_run_at_its_limit_and_records_whether_a_node_led(tmp_path, role, time_limit_s):
    server = f"""
is_restarted = os.path.exists("once")
open("once", "w").close()
server.register_function(lambda: "{role}" if is_restarted else "leader", "status")
if is_restarted:
    del server.funcs["write"]
"""
    client = "DictionaryClient.status = lambda self: self.server.status(); DictionaryClient.startup_timeout_s = 30"
    write_system(tmp_path, server=server, client=client)
    _, verdict, _ = outcome(tmp_path, *RUN, *kill_schedule(tmp_path), f"--time-limit={time_limit_s}")
    [outage] = checker(verdict, "recovery")["anomalies"]
    assert outage["details"]["has_leader"] is (role == "leader")
    healing = next(phase for phase in verdict["phases"] if phase["name"] == "healing")
    assert healing["end"] - outage["details"]["time"] < 45e9


@pytest.mark.slow
def test_a_replay_uses_several_jobs_and_stops_at_its_answer(tmp_path):
    write_system(tmp_path, server=ON_WRITE.format("os._exit(1)").replace("once", str(tmp_path / "once")))
    assert outcome(tmp_path, *RUN, *QUIET)[0] == 1
    two_jobs = "from raftstorm.harness.execution.batch import sequential_runs as it\n"
    two_jobs += "it.MIN_PARALLEL_S, it.affordable_jobs = 0, lambda *_: 2\n"
    _, out, err = finish(start(tmp_path, "replay", RUN_NAME, "--time-limit=6", "--json", program=two_jobs + MAIN))
    assert "It has occurred in 0 of 5 runs so far" in err
    runs = [json.loads((tmp_path / each["run"] / "run.json").read_text()) for each in json.loads(out)["runs"]]
    second_began = time.strftime("%Y%m%dT%H%M%S", time.gmtime(runs[1]["wall_base_ns"] / 1e9))
    assert runs[2]["name"].partition("-")[0] <= second_began


def test_a_panic_ends_the_run_although_a_fault_excuses_the_exit(tmp_path):
    """The first attempt to restart the server fails, which is no crash in itself. The second succeeds."""
    panic = "print('panic: out of range', flush=True); os.remove('once'); os._exit(2)"
    write_system(tmp_path, server=f"if os.path.exists('once'): {panic}\nopen('once', 'w').close()")
    code, verdict, _ = outcome(tmp_path, *RUN, *kill_schedule(tmp_path), "--time-limit=1000")
    assert (code, checker(verdict, "node-logs")["verdict"]) == (1, "invalid")


def test_an_exit_without_a_record_is_noticed(tmp_path):
    lose_record = "os.kill(os.getppid(), 9); os._exit(1)"
    client = "from raftstorm.harness.execution import exit_watcher; exit_watcher.RECORD_DELAY_NS = 0"
    write_system(tmp_path, server=ON_WRITE.format(lose_record), client=client)
    code, verdict, _ = outcome(tmp_path, *RUN, "--nemesis=none", "--time-limit=1000")
    assert code == 1
    assert "n1 exited with an unknown status" in checker(verdict, "server-exits")["anomalies"][0]["text"]


def test_log_declarations_are_stored_with_the_run(tmp_path):
    write_system(
        tmp_path,
        server="print('CRITICAL handled', 'CRITICAL noise', 'lost data', sep=chr(10))",
        client="DictionaryClient.failure_log_patterns = ['^lost']; DictionaryClient.ignored_log_patterns = ['noise']",
    )
    _, verdict, _ = outcome(tmp_path, *RUN, *QUIET)
    (tmp_path / "system.py").unlink()
    for each in (verdict, outcome(tmp_path, "check", RUN_NAME, "--json")[1]):
        assert [anomaly["text"] for anomaly in each["anomalies"]] == ["n1, line 3 of its log: lost data"]
        assert checker(each, "node-logs")["details"]["warnings"] == [
            "n1 logged a suspicious error, at line 1 of n1's log, with CRITICAL handled."
        ]


def test_subclasses_of_int_and_str_are_accepted(tmp_path):
    client = """
from raftstorm.client import Status
class Int64(int): pass
class Text(str): pass
DictionaryClient.status = lambda self: Status(role=Text("leader"), term=Int64(3), detail=Text("fine"))
DictionaryClient.read = lambda self, key: None if (value := self.server.read(key)) is None else Int64(value)
"""
    write_system(tmp_path, client=client)
    assert outcome(tmp_path, *RUN, *QUIET, run=run_extended)[0] == 0
    assert '"term":3' in (tmp_path / f"results/runs/{RUN_NAME}/status.jsonl").read_text()


def test_a_background_task_that_dies_makes_the_run_unknown(tmp_path):
    client = """
async def doomed(): oops
async def version(self, world, node, *, timeout_s): world.spawn(doomed(), name="doomed")
Dictionary.version = version
"""
    write_system(tmp_path, client=client)
    code, verdict, _ = outcome(tmp_path, *RUN, *QUIET)
    assert (code, "name 'oops' is not defined" in checker(verdict, "run")["reason"]) == (2, True)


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


def test_doctor_quotes_the_last_error_of_the_server_that_fails_an_operation(tmp_path):
    write_system(
        tmp_path,
        server="print('ERROR index is damaged', 'ERROR peer: connection refused', 'idle', sep=chr(10), flush=True)",
        client="DictionaryClient.write = lambda self, key, value: None",
    )
    code, out, err = run(tmp_path, "doctor", *SYSTEM, "--nemesis=none")
    assert code == 3, err
    assert 'the last error in the log of n1 is "index is damaged"' in " ".join(out.split())
