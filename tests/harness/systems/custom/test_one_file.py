"""Operations, checks and parameters in the client file, and plug-ins by location."""

from __future__ import annotations

import json
import shlex
import shutil
import sys
from pathlib import Path

import pytest

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.coverage.unread_writes import unread_writes
from raftstorm.checkers.history import History, decode
from raftstorm.client import Client, operation, parameter
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nightly.config import read_config
from raftstorm.harness.options.experiment import to_flags
from raftstorm.harness.plugins.workload import WorkloadOptions
from raftstorm.harness.run.planning import read_plan
from raftstorm.results.storage.replay_command import replay_command
from raftstorm.testing import _flags
from tests.command import RUN_NAME, command_output
from tests.harness.systems.custom import seats
from tests.main_phase import extend_main_phase

pytestmark = [
    pytest.mark.skipif(sys.platform != "linux", reason="the local backend needs Linux"),
    pytest.mark.usefixtures("in_tmp_path"),
]
CLUSTER = ["--system=seats.py", "--cluster=local", "--nodes=1", "--nemesis=none"]
RUN = ["run", *CLUSTER, "--time-limit=1", "--concurrency=5", "--ops-per-key=15", "--seed=1", f"--name={RUN_NAME}"]
LOCAL = {"system": "seats.py", "cluster": "local", "nemesis": "none"}
LATEST = Path("results/runs/latest")


@pytest.fixture(autouse=True)
def _client_file(in_tmp_path):
    shutil.copy(seats.__file__, "seats.py")


def verdict_of(*arguments):
    code, out, err = command_output(*arguments, "--json")
    assert code < 3, err
    return json.loads(out.splitlines()[-1])


def verdicts(verdict):
    return {result["checker"]: result["verdict"] for result in verdict["checkers"]}


@pytest.mark.processes
def test_a_correct_server_is_valid_and_every_key_is_read_back(monkeypatch):
    extend_main_phase(monkeypatch.setattr)
    verdict = verdict_of(*RUN)
    assert verdict["verdict"] == verdicts(verdict)["custom: linearizable"] == "valid"
    assert "Every written key was read at the end." in json.dumps(verdict)
    history = decode((LATEST / "history.jsonl").read_bytes())
    assert any(op.f == "lookup" and op.completion.value is None for op in history.operations), "null stays null"
    booked = [op for op in history.operations if op.f == "book"]
    assert len({(op.key, op.invoke.value["passenger"]) for op in booked}) == len(booked)
    readers = {op.process for op in history.operations if op.f == "lookup" and not op.invoke.probe}
    writers = {op.process for op in booked if not op.invoke.probe}
    assert readers.isdisjoint(writers), "a blocked read must not hold up all updates"
    only_lookups = History([event for event in history.events if event.f != "manifest" or event.key != "custom0"])
    assert unread_writes(only_lookups) == {"custom0": sum(op.key == "custom0" for op in booked)}


@pytest.mark.processes
def test_a_planted_bug_is_found_and_replays_and_is_checked_again_only_with_the_file(monkeypatch):
    extend_main_phase(monkeypatch.setattr)
    crowded = ["--keys=1", "--ops-per-key=1000", "--concurrency=10"]  # five writers for three seats: two must meet
    found = verdicts(verdict_of(*RUN, *crowded, "--param=bug=race", "--param=note=a,b=c"))
    assert found["custom: linearizable"] == found["double-booking"] == "invalid"
    assert "was sold twice" in (LATEST / "junit.xml").read_text()

    replayed = verdict_of(*shlex.split(replay_command(LATEST))[1:], "--param=note=again", f"--name={RUN_NAME}-2")
    assert verdicts(replayed)["double-booking"] == "invalid"
    assert json.loads((LATEST / "run.json").read_text())["options"]["param"] == ["bug=race", "note=again"]

    Path("moved.py").write_text(Path("seats.py").read_text().replace("def double_booking", "def renamed"))
    Path("seats.py").write_text("open('imported', 'w')")
    without = verdict_of("check", "latest")
    assert verdicts(without)["custom: checks"] == verdicts(without)["double-booking"] == "unknown"
    assert all(
        "add --system seats.py" in each["reason"] for each in without["checkers"] if each["verdict"] == "unknown"
    )
    assert json.loads((LATEST / "verdict.json").read_text())["verdict"] == "invalid"
    again = verdicts(verdict_of("check", "latest", "--system=moved.py"))
    assert again["custom: linearizable"] == again["renamed"] == "invalid"
    assert not Path("imported").exists()


@pytest.mark.processes
def test_doctor_tries_the_operations_and_finds_a_wrong_model():
    Path("seats.py").write_text(Path("seats.py").read_text().replace("op.output == free", "op.output != free"))
    code, out, _ = command_output("doctor", *CLUSTER, "--json")
    checks = {check["item"].partition("(")[0]: check["ok"] for check in json.loads(out.splitlines()[-1])["checks"]}
    expected = {"book": True, "lookup": True, "manifest": True, "linearizable": False, "double-booking": True}
    assert (code, {item: checks[item] for item in expected}) == (3, expected)


OWN = """
import dataclasses
from raftstorm.workloads.counter import WORKLOAD
open("imported", "w").close()
COUNTER = dataclasses.replace(WORKLOAD, name="my-counter")
def no_adds(operations):
    assert not any(op.f == "add" for op in operations), "something was added"
"""


@pytest.mark.heavy
def test_plugins_by_location_are_imported_only_when_named(monkeypatch):
    Path("own.py").write_text(OWN)
    options = ["--workload=own.py:COUNTER", "--checker=own.py:no_adds", "--nemesis=none", "--time-limit=2"]
    found = verdicts(verdict_of("run", "--cluster=sim", "--seed=1", *options))
    assert (found["my-counter: statistics"], found["no-adds"]) == ("valid", "invalid")
    Path("imported").unlink()
    assert verdicts(verdict_of("check", "latest"))["no-adds"] == "unknown"
    monkeypatch.setenv("XDG_STATE_HOME", "another-user")
    code, _, err = command_output("replay", "latest")
    assert (code, "--plugin own.py:COUNTER,own.py:no_adds" in err, Path("imported").exists()) == (3, True, False)
    assert verdicts(verdict_of(*shlex.split(replay_command(LATEST))[1:])) == found


def test_parameters_are_an_axis_of_a_nightly_matrix():
    Path("night.toml").write_text(
        '[[cell]]\nname = "seats"\nsystem = "seats.py"\ncluster = "local"\nnemesis = "none"\n'
        'param = {bug = ["none", "race"], note = "a,b"}\n'
    )
    cells = read_config("night.toml").cells
    assert [cell.name for cell in cells] == ["seats/bug=none", "seats/bug=race"]
    assert "--param bug=race --param note=a,b" in shlex.join(to_flags(cells[1].experiment))


def test_one_runs_plugins_and_parameters_do_not_reach_the_next():
    assert read_plan(LOCAL, {"param": {"bug": "race"}}, {"param": "note=x"}).system.client.bug == "race"
    assert list(_flags({"param": {"bug": "race", "n": 1}})) == ["--param=bug=race", "--param=n=1"]
    assert read_plan(LOCAL).system.client.bug == "none"
    assert "custom" not in read_plan({"cluster": "sim", "workload": "all"}).experiment.workload


@pytest.mark.parametrize(
    ("options", "sentence"),
    [
        ({"param": "bugs=race"}, "no parameter named 'bugs': did you mean 'bug'"),
        ({"param": "bug=slow"}, "takes none or race, not 'slow'"),
        ({"param": "bug"}, "takes NAME=VALUE"),
        ({"param": "bug=race", "system": "raft"}, "has no parameters"),
        ({"workload": "seats.py"}, "as in seats.py:NAME"),
        ({"workload": "seats.py:SEATS"}, "is not a workload, a kind of fault"),
        ({"nemesis": "missing.py:X"}, "missing.py does not exist"),
    ],
)
def test_bad_options_get_one_sentence(options, sentence):
    with pytest.raises(BadInput, match=sentence):
        read_plan(LOCAL, options)


@pytest.mark.parametrize(("default", "text", "value"), [(True, "false", False), (1, "-3", -3), (0.5, "2", 2.0)])
def test_a_parameter_has_the_type_of_its_default(default, text, value):
    system = type("Typed", (seats.Seats,), {"x": parameter(default)}).as_system()
    assert repr(system.with_parameters([f"x={text}"]).client.x) == repr(value)
    with pytest.raises(BadInput, match="The parameter x takes"):
        system.with_parameters(["x=maybe"])


@pytest.mark.parametrize(
    ("source", "options", "sentence"),
    [
        ("def f(self, value): pass", {}, r"must take \(self, key"),
        ("def f(self, key): pass", {"value": [1]}, "no argument named value"),
        ("def f(self, key, value): pass", {"value": 5}, "a list or range to choose from"),
        ("def f(self, key): pass", {"weight": 0}, "weight above 0"),
        ("def cas(self, key, old, new): pass", {}, "fixed meaning"),
    ],
)
def test_bad_operations_get_one_sentence(source, options, sentence):
    names = {}
    exec(source, {}, names)
    with pytest.raises(BadInput, match=sentence):
        operation(**options)(*names.values())


def test_operations_that_nothing_checks_or_reads_are_no_pass():
    class Blind(Client):
        @operation
        def bump(self, key): ...

    ((_, workload),) = Blind.as_system().contributions()
    coverage, _ = workload.checkers(WorkloadOptions())
    result = coverage.check(Recording(History([])), Budget())
    assert (result.verdict, "no final reads" in result.details["warnings"][0]) == ("unknown", True)
