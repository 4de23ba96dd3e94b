"""Real runs of a client that states `implements_raft`."""

import asyncio
import json
import sys

import pytest

from raftstorm.client import Node, ProgramClient
from raftstorm.harness.world.real import RealWorld
from tests.audit.auditor import audit
from tests.end_to_end.processes import run
from tests.paths import ROOT

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(sys.platform != "linux", reason="the local backend needs Linux"),
]
OPTIONS = [f"--system={ROOT}/benchmarks/raft_invariants/system.py", "--cluster=local", "--nodes=3", "--rate=30"]
SCHEDULE = """
[[fault]]
at = 0.5
for = 0.2
kind = "kill"
nodes = ["n1", "n2", "n3"]
begin_when = {all_nodes = true, writes = 5, timeout = 30}
"""
WITHOUT_ELECTION = """
[[fault]]
at = 0.5
for = 60
kind = "partition"
groups = [["n1"], ["n2"], ["n3"]]
begin_when = {all_nodes = true, writes = 5, timeout = 30}
[[fault]]
at = 0.6
for = 0.2
kind = "kill"
nodes = ["n1", "n2", "n3"]
begin_when = {timeout = 30}
"""
"""A lost vote shows only in a poll before the next term, which would otherwise begin within a second."""


def run_with_restart(folder, *options, schedule=SCHEDULE):
    (folder / "restart.toml").write_text(schedule)
    code, output, errors = run(folder, "run", *OPTIONS, "--schedule=restart.toml", "--name=it", "--json", *options)
    return code, json.loads(output), errors


def test_a_violation_ends_the_run_and_is_its_cause(tmp_path):
    code, verdict, _ = run_with_restart(tmp_path, "--bug=forget-vote", "--time-limit=300", schedule=WITHOUT_ELECTION)
    assert code == 1
    assert [failure["id"] for failure in verdict["failures"]] == [verdict["cause"]["rule"]] == ["votes-are-kept"]
    assert [event["fact"] for event in verdict["cause"]["account"][:3]] == ["polled", "polled", "fault"]
    assert "final reads" not in [phase["name"] for phase in verdict["phases"]]
    report = (tmp_path / "results/runs/it/report.html").read_text()
    assert report.count('<th scope="col" class="marked">') == 2
    assert "Harness error" not in report
    assert audit(tmp_path / "results/runs/it") == []


def test_a_withdrawn_invariant_leaves_the_others_checked(tmp_path):
    withdrawn = ["votes-are-kept", "one-vote-a-term", "leader-only-appends"]
    options = ["--bug=forget-vote", "--time-limit=4", "--no-final-restart", f"--not-promised={','.join(withdrawn)}"]
    _, verdict, _ = run_with_restart(tmp_path, *options)
    (promise,) = [each for each in verdict["promises"] if each["name"] == "raft-invariants"]
    assert (promise["outcome"], [*promise["withdrawn"]]) == ("held", withdrawn)
    assert "election safety" in promise["witness"]["text"]
    assert "vote" not in promise["witness"]["text"]


def test_an_invariant_cannot_be_withdrawn_unless_it_is_promised(tmp_path):
    code, _, errors = run(tmp_path, "run", *OPTIONS, "--param=implements_raft=false", "--not-promised=logs-match")
    assert code == 3
    assert "logs-match" in errors


@pytest.mark.parametrize(
    ("stated", "line"), [("true", "13 of 13 invariants can be checked"), ("false", "set implements_raft = True")]
)
def test_doctor_says_what_can_be_checked(tmp_path, stated, line):
    _, output, _ = run(tmp_path, "doctor", *OPTIONS[:3], f"--param=implements_raft={stated}", "--nemesis=pause")
    assert line in " ".join(output.split())


PROGRAM = """
import json, sys
for request in map(json.loads, sys.stdin):
    status = {"role": "leader", "term": 2, "vote": "n1", "last_index": 4, "last_term": 2, "hash": "ab"}
    status |= {"commit": None, "applied": 0}
    entries = [[request.get("first"), request.get("last"), request.get("group")]]
    print(json.dumps({"id": request["id"], "value": status if request["op"] == "status" else entries}), flush=True)
"""


def test_a_client_program_reports_the_same():
    class Program(ProgramClient):
        command, implements_raft = (sys.executable, "-E", "-c", PROGRAM), True
        operations = ("read", "write", "status", "log_entries")

    async def main():
        system, world, node = Program.as_system(), RealWorld(0), Node("n1", "127.0.0.1", 1, "127.0.0.1:2", None)
        try:
            await system.start_program(node)
            status = await system.status(world, node, timeout_s=30)
            return status, await system.log_entries(world, node, 3, 5, group="a", timeout_s=30)
        finally:
            await system.stop_program()

    status, entries = asyncio.run(main())
    assert (status.vote, status.last_index, status.last_term, status.hash) == ("n1", 4, 2, "ab")
    assert status.omitted == ["commit"]
    assert entries == [[3, 5, "a"]]
