"""Faults that are methods of a client: their declaration, their outcomes, and runs against a small server."""

from __future__ import annotations

import asyncio
import json
import re
import shutil
import sys
import time
from random import Random

import pytest

from raftstorm.client import Client, Definite, Indefinite, Node, fault
from raftstorm.harness.errors import BadInput, ControlError
from raftstorm.harness.nemesis.method_fault import RESERVED_NAMES
from raftstorm.harness.plugins.fault import ClusterView
from raftstorm.harness.plugins.node.capabilities import Capabilities
from raftstorm.harness.run.planning import read_plan
from raftstorm.harness.shell.user_defined_faults import ShellCommands
from raftstorm.harness.steering import controller, parser
from raftstorm.harness.world.real import RealWorld
from tests.command import RUN_NAME
from tests.end_to_end.processes import run
from tests.harness.systems.custom import snapshots

linux = pytest.mark.skipif(sys.platform != "linux", reason="the local backend needs Linux")
VIEW = ClusterView(("n1", "n2"), leader="n2")
OPTIONS = {"system": snapshots.__file__, "cluster": "local", "nodes": 1}
FLAGS = ["--system=system.py", "--cluster=local", "--nodes=1"]
RUN = ["run", *FLAGS, "--concurrency=4", "--time-limit=3", "--nemesis-interval=0.5", "--seed=1", "--json"]


class Base(Client):
    def read(self, key): ...
    def write(self, key, value): ...


def inject(function, undo=None, *, connect=Client.connect, **options):
    """Returns the evidence or error of injecting a fault on two nodes, and the evidence of healing it."""
    kind = fault(effects=[], target="all", **options)(function)
    members = {function.__name__: kind, "connect": connect} | ({undo.__name__: kind.undo(undo)} if undo else {})
    system = type("Mine", (Base,), members).as_system()
    nodes = [Node(name=name, host="127.0.0.1", port=1, peer_address="", control=None) for name in VIEW.nodes]

    async def main():
        capabilities = Capabilities(shell=ShellCommands(RealWorld(0), nodes, system))
        injection = kind.plan("all", VIEW, Random(0))
        try:
            begun = await injection.begin("f1", capabilities)
        except ControlError as error:
            begun = error
        kind.timeout = 30  # a test's short timeout is only for the injection
        return begun, await injection.end("f1", capabilities)

    return asyncio.run(main())


def throw(error):
    raise error


def restore(self):
    return "restored"


def test_results_are_evidence_and_arguments_reach_both_methods():
    async def move(self, shard, speed=3):
        return {"shard": shard, "from": self.node.name, "id": range(2)}

    def move_back(self, shard, speed):
        return [shard, speed]

    begun, ended = inject(move, move_back, arguments=lambda rng: {"shard": 7})
    assert begun.effective
    assert begun.details["n2"] == {"returned": {"shard": 7, "from": "n2", "id": "range(0, 2)"}}
    assert ended.details["n1"] == {"returned": [7, 3]}


@pytest.mark.parametrize(
    ("outcome", "reason"),
    [(lambda: False, "n1: drain() returned False"), (lambda: throw(Definite("busy")), "n1: drain(): busy")],
)
def test_only_the_nodes_that_were_affected_are_undone(outcome, reason):
    def drain(self):
        return outcome() if self.node.name == "n1" else None

    begun, ended = inject(drain, restore)
    assert (begun.effective, begun.reason) == (False, reason)
    assert list(ended.details) == ["n2"]


@pytest.mark.parametrize(
    ("outcome", "timeout", "message"),
    [
        (lambda: throw(Indefinite("lost")), 30, r"drain\(\): lost"),
        (lambda: throw(OSError("reset")), 30, r"drain\(\): OSError: reset"),
        (lambda: oops, 30, r"drain\(\): NameError: name 'oops'"),  # noqa: F821
        (lambda: time.sleep(60), 0.1, r"drain\(\): timeout"),
    ],
)
def test_an_unknown_outcome_is_undone_everywhere(outcome, timeout, message):
    def drain(self):
        outcome()

    begun, ended = inject(drain, restore, timeout=timeout)
    assert isinstance(begun, ControlError)
    assert re.search(message, str(begun))
    assert list(ended.details) == ["n1", "n2"]


def test_the_undo_runs_although_the_fault_keeps_clients_from_connecting():
    closed = set()

    def close_port(self):
        closed.add(self.node.name)

    def open_port(self):
        closed.remove(self.node.name)

    _, ended = inject(close_port, open_port, connect=lambda self: self.node.name in closed and throw(OSError()))
    assert (ended.effective, closed) == (True, set())


def test_an_undo_can_report_that_the_fault_persists():
    def never(self):
        return False

    assert not inject(restore, never)[1].effective


def move(self, shard): ...
def heal(self): ...
def delay_until(self, until=1): ...


@pytest.mark.parametrize(
    ("declare", "message"),
    [
        (lambda: fault("leader"), "only keyword arguments"),
        (lambda: fault(target="primary")(restore), "has the target 'primary': use any of one, minority"),
        (lambda: fault(effects=["slow"])(restore), "declares the effects"),
        (lambda: fault(effects=["pauses-process"])(restore), "needs a method that undoes it"),
        (lambda: fault(timeout=0)(restore), "positive number of seconds"),
        (lambda: fault(heal), "name of a built-in command"),
        (lambda: fault(delay_until), "'until', which is a key of schedules"),
        (lambda: fault(move), "needs the argument 'shard'"),
        (lambda: fault(arguments=lambda rng: {"shard": None})(move), "must be a number"),
        (lambda: fault(arguments=lambda rng: {"size": 1})(restore), "has no parameter 'size'"),
        (lambda: fault(restore).undo(restore), "same name"),
        (lambda: fault(restore).undo(move), "has no parameter 'shard', which move"),
    ],
)
def test_an_invalid_declaration_is_rejected(declare, message):
    with pytest.raises(BadInput, match=message):
        type("Mine", (Base,), {"member": declare()}).as_system()


def test_no_fault_can_hide_behind_a_live_command():
    yielding = {
        "wait",
        "logs",
        "scenario",
        "ask",
        "look",
    }  # released clients may have faults of these names, which then take precedence
    assert {*controller._VERBS, *parser.SHORTCUTS} - {"?", *yielding} <= RESERVED_NAMES


@linux
@pytest.mark.parametrize("nemesis", ["usual", "all"])
def test_keywords_select_the_clients_faults_unless_they_are_opt_in(nemesis):
    kinds = read_plan({**OPTIONS, "nemesis": nemesis}).kinds
    assert {"force-snapshot", "kill"} <= set(kinds)
    assert "shrink-cache" not in kinds


@pytest.fixture
def project(tmp_path):
    shutil.copy(snapshots.__file__, tmp_path / "system.py")
    return tmp_path


@linux
@pytest.mark.slow
@pytest.mark.processes
def test_a_bug_is_found_only_through_the_custom_fault_and_replays(project):
    code, out, err = run(project, *RUN, "--nemesis=force-snapshot", f"--name={RUN_NAME}")
    assert code == 1, out + err
    code, out, err = run(project, "replay", RUN_NAME, "--system=system.py", "--json")
    assert code == 1, out + err
    assert json.loads(out.splitlines()[-1])["faults"][0]["kind"] == "force-snapshot"
    (project / "system.py").write_text("raise SystemExit('imported')")
    assert run(project, "check", RUN_NAME)[0] == 1
    assert 'kind = "force-snapshot"' in run(project, "schedule", RUN_NAME)[1]


@linux
@pytest.mark.slow
@pytest.mark.processes
def test_the_built_in_faults_do_not_find_that_bug(project):
    code, out, err = run(project, *RUN, "--nemesis=kill,pause", "--time-limit=15", "--nemesis-interval=2")
    assert code == 0, out + err


@pytest.mark.processes
@linux
@pytest.mark.raftstorm(**OPTIONS, concurrency=4)
def test_pytest_and_live_commands_inject_them(raftstorm_cluster):
    with pytest.raises(ValueError, match="needs the argument 'size'"):
        raftstorm_cluster.fault("shrink-cache", "n1")
    raftstorm_cluster.fault("shrink-cache", "n1", size=4, hold=True)
    raftstorm_cluster.do("heal")
    raftstorm_cluster.fault("shut-down", "n1", hold=True)
    raftstorm_cluster.do("heal")
    raftstorm_cluster.sleep(1)
    assert raftstorm_cluster.stop()["verdict"] == "valid"
    events = map(json.loads, (raftstorm_cluster.folder / "history.jsonl").read_text().splitlines())
    done = [event["evidence"]["n1"] for event in events if event.get("fault") and event["type"] == "ok"]
    assert done[0] == {"returned": "4\n"}
    assert done[1]["returned"].startswith("removed")
    assert done[2] == {"exited": True}


@linux
@pytest.mark.slow
@pytest.mark.processes
def test_doctor_tries_them(project):
    code, out, err = run(project, "doctor", *FLAGS, "--nemesis=shrink-cache,shut-down", "--json")
    assert code == 0, err
    assert {"shrink-cache fault", "shut-down fault"} <= {row["item"] for row in json.loads(out)["checks"] if row["ok"]}
