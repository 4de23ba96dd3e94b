"""The failure of a helper, or an interruption, ends a run promptly and is never blamed on the server."""

import json
import os
import signal
from contextlib import suppress
from pathlib import Path

import pytest

from tests.end_to_end.cleanup.machine import processes_of
from tests.end_to_end.processes import MAIN, finish, lines, run, start, wait
from tests.harness.nemesis.test_disks_on_nodes import needs_faulty_disks
from tests.harness.run.real.test_server_failures import ON_WRITE, SYSTEM, write_system

pytestmark = [pytest.mark.processes, needs_faulty_disks]
AGENT = "\0-S\0-I\0-c\0"
DATA = "sys.argv[2]"
PANICS_WITHOUT_DISK = f"""
def write(key, value):
    try:
        os.listdir({DATA})
    except OSError as error:
        print("panic:", error, flush=True)
        os._exit(2)
    data[key] = value + OFFSET
server.register_function(write)
"""
SET_ATTRIBUTE = f"""
def set_attribute(fatal):
    try:
        os.setxattr({DATA}, "user.a", b"1")
    except OSError as error:
        print("panic:", error if fatal else "index out of range", flush=True)
        os._exit(2)
"""


def start_run(directory, name, *options, program=MAIN):
    """The distant power failure gives the node a faulty disk."""
    (directory / "late.toml").write_text('[[fault]]\nat = 900\nfor = 1\nkind = "power"\nnodes = ["n1"]\n')
    options = options or ("--schedule=late.toml", "--time-limit=1000")
    return start(directory, "run", *SYSTEM, f"--name={name}", "--rate=50", "--json", *options, program=program)


def kill_helper(name, module, number=signal.SIGKILL):
    for pid in processes_of(name):
        with suppress(OSError):
            if module in Path(f"/proc/{pid}/cmdline").read_text():
                os.kill(pid, number)


@pytest.mark.parametrize(
    ("module", "reason", "corrupts"),
    [
        ("node_image.disk", "disk process on n1 exited", False),
        ("node_image.disk", "disk process on n1 exited", True),
        ("local.relay", "relay has exited", False),
        (AGENT, "agent on n1 exited", False),
        (AGENT, "agent on n1 exited", True),
    ],
)
def test_only_violations_before_the_death_of_a_helper_count(tmp_path, name, module, reason, corrupts):
    write_system(tmp_path, server=PANICS_WITHOUT_DISK.replace("OFFSET", "10**9" if corrupts else "0"))
    process = start_run(tmp_path, name)
    wait(lambda: lines(tmp_path / f"results/runs/{name}/history.jsonl") > (500 if corrupts else 20), "events", process)
    kill_helper(name, module)
    code, out, err = finish(process)
    assert (code, reason in json.loads(out)["checkers"][0]["reason"]) == (1 if corrupts else 2, True), err
    assert "node-failed" not in [anomaly["kind"] for anomaly in json.loads(out)["anomalies"]]
    assert processes_of(name) == {}


@pytest.mark.slow
def test_a_hung_disk_ends_the_run_as_unknown(tmp_path, name):
    write_system(tmp_path, server=PANICS_WITHOUT_DISK.replace("OFFSET", "0"))
    program = f"from raftstorm.harness.run.real import helper_failures; helper_failures.HUNG_AFTER_S = 5; {MAIN}"
    process = start_run(tmp_path, name, program=program)
    wait(lambda: lines(tmp_path / f"results/runs/{name}/history.jsonl") > 20, "events", process)
    kill_helper(name, "node_image.disk", signal.SIGSTOP)
    code, out, err = finish(process)
    assert (code, "disk process on n1 did not respond" in json.loads(out)["checkers"][0]["reason"]) == (2, True), err
    assert processes_of(name) == {}


@pytest.mark.parametrize(
    ("statement", "expected"),
    [
        ("set_attribute(fatal=True)", 3),
        (ON_WRITE.format("set_attribute(fatal=True)"), 2),
        (ON_WRITE.format("set_attribute(fatal=False)"), 1),
    ],
    ids=["at start-up", "later", "an unrelated crash"],
)
def test_a_call_that_the_disk_lacks_is_not_the_servers_bug(tmp_path, name, statement, expected):
    write_system(tmp_path, server=SET_ATTRIBUTE + statement)
    code, out, err = finish(start_run(tmp_path, name))
    assert (code, "n1 used setxattr" in out + err) == (expected, expected != 1), err


def wait_for_phase(directory, name, phase, process):
    log = directory / f"results/runs/{name}/harness.log"
    wait(lambda: log.exists() and f"phase: {phase}" in log.read_text(), phase, process)


def test_an_interrupt_cuts_healing_short_and_leaves_a_verdict(tmp_path, name):
    write_system(tmp_path)
    program = (
        "import asyncio; from raftstorm.harness.run.real import recording; from raftstorm.harness import nemesis;"
        f"recording.INTERRUPT_GRACE_S = 0; nemesis.Nemesis._verify = lambda self: asyncio.sleep(1000); {MAIN}"
    )
    process = start_run(tmp_path, name, "--nemesis=none", "--time-limit=1", program=program)
    wait_for_phase(tmp_path, name, "healing", process)
    process.terminate()
    code, out, err = finish(process)
    assert (code, "interrupted in the phase 'healing'" in out) == (2, True), err


def test_stop_cancels_the_start_up(tmp_path, name):
    write_system(tmp_path, server="import time; time.sleep(1000)")
    process = start_run(tmp_path, name, "--interactive")
    wait_for_phase(tmp_path, name, "cluster up", process)
    code, out, err = run(tmp_path, "do", f"--run={name}", "stop")
    _, _, stopped = finish(process)
    assert (code, "the run has not begun" in out) == (2, True), err
    assert "interrupted" in stopped.lower()
    assert processes_of(name) == {}
