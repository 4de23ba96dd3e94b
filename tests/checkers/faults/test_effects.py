"""Faults declare their effects, the history records them, and checkers read nothing else."""

import json
import sys
from random import Random

import msgspec
import pytest

import raftstorm
from raftstorm.checkers.catalog.read_modes import GUARANTEES
from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.consistency.checker import ReadConsistency
from raftstorm.checkers.consistency.grade import restart_indexes
from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.checkers.faults.effects import ASSUMED, Effect, effects_of
from raftstorm.checkers.history import History
from raftstorm.checkers.servers.server_exits import ServerExit, check_exits
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis import load_kinds
from raftstorm.harness.plugins.fault import ClusterView, declared_by
from raftstorm.harness.run.planning import prepare_plan
from raftstorm.results.model.fault_intervals import kind_colours, pair
from tests.plugin import install

PLUGIN = """
from raftstorm.harness.nemesis.process import KILL


class Crash:
    def __init__(self, targets):
        self.targets = targets

    def describe(self):
        return {}

    async def begin(self, fault, capabilities):
        return await capabilities.processes.kill(self.targets)

    async def end(self, fault, capabilities):
        return await capabilities.processes.restart(self.targets)


class CrashFault:
    name, needs, exclusive, variants = "segfault", "processes", True, KILL.variants
    %s

    def plan(self, variant, view, rng):
        return Crash(KILL.plan(variant, view, rng).targets)

    def from_schedule(self, details, view):
        return Crash(KILL.from_schedule(details, view).targets)

    def to_schedule(self, value):
        return {"nodes": value["targets"]}


FAULT = CrashFault()
"""


@pytest.fixture
def add_fault(tmp_path, monkeypatch):
    """Installs a fault named segfault that crashes servers, with the given line in its class."""
    yield lambda line: install(PLUGIN % line, "raftstorm.faults", "segfault", "segv:FAULT", tmp_path, monkeypatch)
    sys.modules.pop("segv", None)


def crash_the_leader(kind, folder):
    """Returns a simulated run's nemesis events, and its results by checker."""
    schedule = folder / f"{kind}.toml"
    schedule.write_text(f'[[fault]]\nat = 1\nuntil = 3\nkind = "{kind}"\nnodes = ["leader"]\n')
    options = {"cluster": "sim", "nodes": 3, "seed": 1, "time_limit": 4, "rate": 30, "workload": "register"}
    run = raftstorm.run(**options, schedule=str(schedule), results=str(folder / "runs"))
    events = msgspec.json.Decoder(Event).decode_lines((run.path / "history.jsonl").read_bytes())
    results = {each["checker"]: each | {"seconds": 0} for each in run.verdict()["checkers"]}
    return [event for event in events if event.process == NEMESIS], results


@pytest.mark.heavy
def test_a_plugin_fault_that_crashes_servers_is_treated_like_kill(add_fault, tmp_path):
    add_fault('effects = ["stops-process"]')
    events, results = crash_the_leader("segfault", tmp_path)
    kill_events, kill_results = crash_the_leader("kill", tmp_path)
    assert [event.effects for event in events if event.fault] == [["stops-process"]] * 4
    assert [row["kind"] for row in results["availability"]["details"]["failovers"]] == ["segfault"]
    assert json.loads(json.dumps(results).replace("segfault", "kill")) == kill_results
    assert restart_indexes(History(events)) == restart_indexes(History(kill_events))
    assert kind_colours(pair(events))["segfault"] == kind_colours(pair(kill_events))["kill"]


@pytest.mark.heavy
def test_a_fault_that_declares_nothing_runs_and_the_result_says_what_was_not_checked(add_fault, tmp_path):
    add_fault("")
    events, results = crash_the_leader("segfault", tmp_path)
    (target,) = events[0].value["targets"]
    assert effects_of(events[0]) == ASSUMED
    assert results["faults"]["verdict"] == "valid"
    assert results["leader-safety"]["details"]["warnings"] == [
        f"The durability of the log was not checked on {target}, whose files segfault faults may have damaged. "
        "The fault segfault declares no effects, so the worst is assumed: set its `effects` attribute."
    ]


@pytest.mark.parametrize(("line", "is_included"), [("", True), ("opt_in = True", False)])
def test_all_omits_opt_in_faults(add_fault, line, is_included):
    add_fault(line)
    plan, _ = prepare_plan({"cluster": "sim", "nemesis": "all"})
    assert ("segfault" in plan.kinds) == is_included


@pytest.mark.parametrize("declared", ['["explodes"]', "3"])
def test_an_unknown_effect_is_rejected(add_fault, declared):
    add_fault(f"effects = {declared}")
    with pytest.raises(BadInput, match=r"The fault segfault declares the effects .*: list any of stops-process, "):
        load_kinds(["segfault"])


def nemesis_event(f, **fields):
    return Event(**{"index": 0, "time": 0, "process": NEMESIS, "type": EventType.OK, "f": f, "value": {}} | fields)


@pytest.mark.parametrize(
    ("event", "effects"),
    [
        (nemesis_event("kill", fault="f1", effects=["skews-clock"]), {Effect.SKEWS_CLOCK}),
        (nemesis_event("compact", fault="f1", effects=[]), set()),
        (nemesis_event("compact", fault="f1"), ASSUMED),
        (nemesis_event("compact", fault="f1", effects=["from-a-later-version"]), ASSUMED),
        (nemesis_event("compact", fault="f1", effects=[["stops-process"]]), ASSUMED),
        (nemesis_event("heal"), set()),
        (nemesis_event("final-restart"), {Effect.STOPS_PROCESS}),
    ],
)
def test_effects_of_an_event(event, effects):
    assert effects_of(event) == effects


RELEASED = "clock cpu disk kill membership memory packets partition pause power replace reset restart trigger"


@pytest.mark.parametrize("name", RELEASED.split())
def test_an_event_without_effects_gets_those_that_its_fault_declares(name):
    kind = load_kinds([name])[name]
    view = ClusterView(("n1", "n2", "n3", "n4", "n5"), "n1", deposed="n2")
    for variant in kind.variants:
        injection = kind.plan(variant, view, Random(1))
        event = nemesis_event(name, fault="f1", value=dict(injection.describe()))
        assert effects_of(event) == declared_by(kind, injection), variant


@pytest.mark.parametrize(
    ("mode", "kind", "remedy"),
    [
        ("stale", "restart", "To check them, run without restart faults."),
        ("stale", "compact", "set its `effects` attribute."),
        ("stale", "kill", None),
        ("linearizable", "restart", None),
    ],
)
def test_unrecorded_restarts_weaken_the_check_of_stale_reads(mode, kind, remedy):
    read = {"process": 0, "f": "read", "key": "x", "read": mode, "value": None}
    events = [
        nemesis_event(kind, fault="f1"),
        Event(index=1, time=1, type=EventType.INVOKE, **read),
        Event(index=2, time=2, type=EventType.OK, **read),
    ]
    details = ReadConsistency(GUARANTEES).check(Recording(History(events)), Budget()).details
    assert [text.endswith(remedy) for text in details.get("warnings", ())] == ([True] if remedy else [])


@pytest.mark.parametrize(
    ("effects", "verdict", "is_warned"),
    [(None, "valid", True), (["stops-process"], "valid", False), ([], "invalid", False)],
)
def test_an_exit_that_only_assumed_effects_excuse_is_mentioned(effects, verdict, is_warned):
    begin = nemesis_event("compact", fault="f1", value={"action": "begin", "targets": ["n1"]}, effects=effects)
    result = check_exits([ServerExit(node="n1", code=134, started=0, earliest=5, time=6)], [begin])
    assert result.verdict == verdict
    assert ["compact declares no effects" in text for text in result.details["warnings"]] == [True] * is_warned
