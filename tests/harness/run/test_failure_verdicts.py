"""Crashes, outages, suspicious logs and dying background tasks, in complete runs of a fake server."""

import json
from pathlib import Path

import pytest

from raftstorm.harness.backends.local.backend import LocalBackend
from raftstorm.harness.plugins.node.capabilities import Capabilities, Evidence
from raftstorm.harness.shell.process_faults import ShellProcesses
from tests import virtual_time
from tests.command import command_output
from tests.harness.systems.custom.fake_file import QUIET, RUN, SYSTEM, checker, one_kill, verdict_of, write_fake

pytestmark = pytest.mark.virtual_time


def test_a_slow_final_restart_is_not_a_crash():
    write_fake(on_boot="machine.memory = machine.disk; await asyncio.sleep(10)")
    _, verdict, err = verdict_of(*RUN, *QUIET, "--final-restart")
    assert (verdict["verdict"], checker(verdict, "server-exits")["operations"], "crashed" in err) == ("valid", 1, False)


def test_a_crash_during_a_fault_on_another_node_is_reported_once(tmp_path):
    (tmp_path / "pause.toml").write_text('[[fault]]\nat = 0.3\nfor = 20\nkind = "pause"\nnodes = ["n2"]\n')
    write_fake(on_write="if machine.starts == 1 and self.nodes['n2'].control.is_paused: machine.exit(7)")
    code, _, err = verdict_of(*RUN, "--nodes=2", "--schedule=pause.toml", "--time-limit=30")
    assert (code, err.count("server crashed at"), "keeps crashing" in err) == (1, 1, False)


def test_a_server_that_cannot_recover_from_a_kill_has_crashed(tmp_path):
    panic = ["panic: log not found", *(f"goroutine {number}" for number in range(30))]
    write_fake(on_boot=f"if machine.starts > 1: machine.exit(134, *{panic})")
    code, verdict, err = verdict_of(*RUN, *one_kill())
    assert (code, "n1 keeps crashing" in err) == (1, True)
    progress, _, summary = err.partition("INVALID")
    assert (progress.count("panic: log not found"), "goroutine" in err) == (1, False)
    assert "n1 cannot restart: panic: log not found" in summary
    assert [each["title"] for each in verdict["failures"]] == ["crash: panic: log not found"]
    assert "signal 6 (SIGABRT)" in checker(verdict, "server-exits")["anomalies"][0]["text"]
    report = next(tmp_path.rglob("report.html")).read_text()
    assert ("n1 keeps crashing" in report, "Harness error" in report) == (True, False)


def test_a_failed_restart_is_reported_before_the_attempts_run_out():
    write_fake(on_boot="if machine.starts in (2, 3): machine.exit(1, 'ERROR the lock is still held')")
    _, verdict, err = verdict_of(*RUN, *one_kill())
    assert err.count("It logged: the lock is still held (a restart failed") == 1
    assert [each["details"]["exit_code"] for each in checker(verdict, "server-exits")["anomalies"]] == [1, 1]


@pytest.mark.parametrize("occasion", ["kill", "final restart"])
@pytest.mark.parametrize(
    ("patch", "outcome"),
    [
        ("", (1, "violated")),
        ("Store.expected_exit_codes = (3,)", (0, "held")),
        ("Store.not_promised = ['no-crashes']", (0, "not promised")),
    ],
)
def test_a_failed_start_means_the_same_wherever_it_occurs(occasion, patch, outcome):
    write_fake(patch, on_boot="machine.memory = machine.disk; machine.starts == 2 and machine.exit(3, 'a stale file')")
    code, verdict, err = verdict_of(*RUN, *(one_kill() if occasion == "kill" else [*QUIET, "--final-restart"]))
    [no_crashes] = [each["outcome"] for each in verdict["promises"] if each["name"] == "no-crashes"]
    assert (code, no_crashes) == outcome, err


def test_a_server_that_fails_at_every_start_gets_the_whole_time_for_healing():
    write_fake(on_boot="if machine.starts > 1: await asyncio.sleep(3); machine.exit(1, 'bad log')")
    code, verdict, err = verdict_of(*RUN, *one_kill())
    assert (code, "n1 keeps crashing" in err) == (1, True)
    healing = next(phase for phase in verdict["phases"] if phase["name"] == "healing")
    assert 30e9 <= healing["end"] - healing["begin"] < 45e9
    assert verdict["cause"]["circumstance"] == "cannot-restart"


@pytest.mark.parametrize(("role", "time_limit_s"), [("leader", 1000), ("follower", 1000), ("follower", 28)])
def test_an_outage_ends_the_run_at_its_limit_and_records_whether_a_node_led(role, time_limit_s):
    client = f"Store.status = lambda self: '{role}' if self.machine().starts > 1 else 'leader'"
    write_fake(f"{client}; Store.startup_timeout_s = 30", on_write="if machine.starts > 1: raise OSError")
    _, verdict, _ = verdict_of(*RUN, *one_kill(), "--rate=10", f"--time-limit={time_limit_s}")
    [outage] = checker(verdict, "recovery")["anomalies"]
    assert outage["details"]["has_leader"] is (role == "leader")
    healing = next(phase for phase in verdict["phases"] if phase["name"] == "healing")
    assert healing["end"] - outage["details"]["time"] < 45e9


def test_a_panic_ends_the_run_although_the_restart_is_tried_again():
    """The first attempt to restart the server fails, and the second succeeds."""
    write_fake(on_boot="if machine.starts == 2: machine.exit(2, 'panic: out of range')")
    code, verdict, _ = verdict_of(*RUN, *one_kill(), "--time-limit=1000")
    assert (code, checker(verdict, "node-logs")["verdict"]) == (1, "invalid")


def test_a_declared_exit_after_a_logged_failure_is_no_crash():
    write_fake(
        "Store.expected_exit_codes = (7,)", on_write="if machine.starts == 1: machine.exit(7, 'panic: in a job')"
    )
    _, verdict, err = verdict_of(*RUN, *QUIET)
    assert (checker(verdict, "node-logs")["verdict"], "crashed" in err) == ("invalid", False)
    assert "final reads" in [phase["name"] for phase in verdict["phases"]]


def test_log_declarations_are_stored_with_the_run(tmp_path):
    write_fake(
        "Store.failure_log_patterns = ['^lost']; Store.ignored_log_patterns = ['noise']",
        on_boot="machine.log += ['CRITICAL handled', 'CRITICAL noise', 'lost data']",
    )
    _, verdict, _ = verdict_of(*RUN, *QUIET)
    (tmp_path / "system.py").unlink()
    for each in (verdict, verdict_of("check", "it", "--json")[1]):
        assert [anomaly["text"] for anomaly in each["anomalies"]] == ["n1, line 3 of its log: lost data"]
        assert checker(each, "node-logs")["details"]["warnings"] == [
            "n1 logged a suspicious error, at line 1 of n1's log, with CRITICAL handled."
        ]


def test_subclasses_of_int_and_str_are_accepted(tmp_path):
    client = """
from raftstorm.client import Status
class Int64(int): pass
class Text(str): pass
Store.status = lambda self: Status(role=Text("leader"), term=Int64(3), detail=Text("fine"))
Store.read = lambda self, key: None if (value := Registers.read(self, key)) is None else Int64(value)
"""
    write_fake(client)
    assert verdict_of(*RUN, *QUIET)[0] == 0
    assert '"term":3' in (tmp_path / "results/runs/it/status.jsonl").read_text()


def test_a_background_task_that_dies_makes_the_run_unknown():
    client = """
async def doomed(): oops
async def version(self, world, node, *, timeout_s): world.spawn(doomed(), name="doomed")
System.version = version
"""
    write_fake(client)
    code, verdict, _ = verdict_of(*RUN, *QUIET)
    assert (code, "name 'oops' is not defined" in checker(verdict, "run")["reason"]) == (2, True)


def test_doctor_quotes_the_last_error_of_the_server_that_fails_an_operation():
    write_fake(
        "Store.write = lambda self, key, value: None",
        on_boot="machine.log += ['ERROR index is damaged', 'ERROR peer: connection refused', 'idle']",
    )
    code, out, err = command_output("doctor", *SYSTEM, "--nemesis=none")
    assert code == 3, err
    assert 'the last error in the log of n1 is "index is damaged"' in " ".join(out.split())


def test_a_server_that_may_crash_is_started_again_each_time(tmp_path):
    crash = "if machine.starts < 3 and len(key) == 2: machine.exit(7)"
    write_fake(on_boot="machine.memory = machine.disk", on_write=crash)
    _, verdict, _ = verdict_of(*RUN, "--nemesis=none", "--time-limit=15", "--rate=20", "--not-promised=no-crashes@n1")
    run = json.loads((tmp_path / "results/runs/it/run.json").read_text())
    assert ([each["code"] for each in run["exits"]], verdict["anomalies"]) == ([7, 7], [])
    assert verdict["promises"][0]["outcome"] == "held"


def test_a_cas_that_returns_false_in_a_response_is_a_mismatch():
    cas = """
from raftstorm.client import Response
def cas(self, key, expected, new):
    if matches := self.read(key) == expected:
        self.write(key, new)
    return Response(value=matches)
Store.cas = cas
"""
    write_fake(cas)
    code, _, err = verdict_of(*RUN, *QUIET)
    history = Path("results/runs/it/history.jsonl").read_text()
    assert (code, '"mismatch"' in history) == (0, True), err


@pytest.mark.parametrize(
    ("failed_call", "expected"), [("", 1), ("machine.failed_calls_s.append(time.monotonic());", 0)]
)
def test_a_disk_fault_excuses_an_exit_only_if_it_failed_a_call(monkeypatch, failed_call, expected):
    class FullDisks:
        def __init__(self, processes, nodes):
            self.processes, self.verify_healed, self.machine = processes, processes.verify_healed, nodes[0].control

        async def fail(self, names, failure):
            self.machine.is_full = True
            return Evidence(effective=True, details={"n1": {"probe": {"write": "ENOSPC"}}})

        async def repair(self, names):
            self.machine.is_full = False
            return await self.processes.restart(names)

    def capabilities(cluster, world, system):
        processes = ShellProcesses(world, cluster.nodes, system)
        return Capabilities(processes=processes, disks=FullDisks(processes, cluster.nodes))

    monkeypatch.setattr(virtual_time._FakeCluster, "capabilities", capabilities)
    monkeypatch.setattr(LocalBackend, "capabilities", ("processes", "disks"))
    monkeypatch.setattr(LocalBackend, "uses_faulty_disks", lambda *_: True)
    write_fake(
        on_boot="machine.memory, machine.is_full = machine.disk, False",
        on_write=f"if machine.is_full: {failed_call} machine.exit(1, 'giving up')",
    )
    Path("full.toml").write_text('[[fault]]\nat = 1\nfor = 1\nkind = "disk"\nshape = "full"\nnodes = ["n1"]\n')
    code, _, err = verdict_of(*RUN, "--schedule=full.toml", "--time-limit=5")
    is_printed = "not counted as a crash, because its disk had failed one of its calls" in " ".join(err.split())
    assert (code, is_printed) == (expected, not expected), err
