"""A night notices what an expected failure does not explain, and what it no longer tests."""

import json
from pathlib import Path
from xml.etree import ElementTree

import pytest

from benchmarks.raft_invariants.textbook import Raft
from raftstorm.harness.nightly.scheduler import Scheduler
from raftstorm.harness.scenarios.catalog import SCENARIOS
from raftstorm.harness.scenarios.not_reached import NotReached
from tests.command import command_output
from tests.harness.scenarios import virtual_textbook

pytestmark = [pytest.mark.virtual_time, pytest.mark.heavy]
LATEST = Path("results/nights/latest")
LOST_VOTE_THEN_ISOLATION = """
fault = [
    { at = 0.5, for = 3, kind = "partition", groups = [["n1"], ["n2"], ["n3"]] },
    { at = 2.5, for = 0.3, kind = "kill", variant = "all" },
    { at = 7, for = 5, kind = "partition", variant = "isolate-leader" },
]
"""


@pytest.fixture(autouse=True)
def textbook(monkeypatch):
    virtual_textbook.use_textbook_backend(monkeypatch)
    Path("system.py").write_text("from tests.harness.scenarios.virtual_textbook import SYSTEM")


def night(*cells, head=""):
    start = 'system = "system.py"\ncluster = "local"\nnodes = 3\nruns = 1\n'
    tables = (f'[[cell]]\nname = "cell{number}"\n{start}{cell}\n' for number, cell in enumerate(cells))
    Path("night.toml").write_text(f'budget = "60m"\n{head}\n{"".join(tables)}')
    return command_output("nightly", "night.toml", "--seed=1")[:2]


def journal():
    return [json.loads(line) for line in (LATEST / "journal.jsonl").read_text().splitlines()]


def test_an_expected_lost_vote_does_not_excuse_stale_reads(monkeypatch):
    def request(raft, message, respond, serve=Raft.request):
        is_local = message["op"] == "read" and raft.role == "leader"
        respond(raft.execute(**message)) if is_local else serve(raft, message, respond)

    monkeypatch.setattr(Raft, "request", request)
    monkeypatch.setattr("raftstorm.harness.nightly.session._Session._find_short_schedules", lambda *_: None)
    Path("schedule.toml").write_text(LOST_VOTE_THEN_ISOLATION)
    cell = 'rate = 60\ntime-limit = 13\nschedule = "schedule.toml"\nparam = ["mistake=forget-vote"]'
    code, out = night(cell, head='expected = ["Vote persistence"]')
    found = json.loads((LATEST / "night.json").read_text())["found"]
    assert code == 1, out
    assert {each["failure"]["id"]: each["expected"] for each in found} == {
        "register:stale-read": False,
        "votes-are-kept": True,
    }


def test_a_scenario_that_passed_before_must_not_become_unsupported():
    cell = 'scenario = ["short-log-campaigns", "figure-8", "long-stale-log"]\nparam = [{}]'
    lacking = cell.format('"left_out=last_index+last_term"')
    assert night(lacking)[0] == 0, "it has never passed"
    assert night(cell.format(""))[0] == 0
    for _ in range(2):
        code, out = night(lacking)
        assert (code, "the scenario figure-8 of cell cell0 passed before, but now needs last_" in out) == (2, True), out
    assert len(journal()) == 1, "playing it again would not help"


@pytest.mark.parametrize(("missed_runs", "tally"), [(1, "2 passed."), (2, "1 passed; 1 not reached (long-stale-log).")])
def test_a_scenario_that_missed_its_situation_is_played_again_and_then_listed(missed_runs, tally, monkeypatch):
    stages, play = {}, SCENARIOS["long-stale-log"]

    async def unlucky(stage):
        if stages.setdefault(id(stage), (len(stages), stage))[0] < missed_runs:
            raise NotReached("bad luck")
        return await play.steps(stage)

    monkeypatch.setitem(SCENARIOS, "long-stale-log", play._replace(steps=unlucky, tries={}))
    code, out = night('scenario = ["short-stale-log", "long-stale-log"]')
    assert (code, f"Scenarios in the cell cell0: {tally}" in out) == (0, True), out
    assert [len(run["scenarios"]) for run in journal()] == [2, 1]


def test_a_search_must_reach_a_scenario_that_its_cell_asks_for():
    code, out = night('explore = "40s"\nscenario = "figure-8"\nparam = ["left_out=commit+applied"]')
    assert (code, "no scenario of cell cell0 passed" in out) == (2, True), out
    assert ElementTree.parse(LATEST / "junit.xml").find("*/*[@name='scenario figure-8']/skipped") is not None


def test_scenarios_that_all_end_at_an_expected_failure_have_tested_nothing():
    cell = 'scenario = "crash-after-vote"\nparam = ["mistake=forget-term"]'
    code, out = night(cell, 'time-limit = 3\nnemesis = "none"', head='expected = ["Term persistence"]')
    assert (code, "no scenario of cell cell0 passed" in out) == (2, True), out


@pytest.mark.parametrize("version", [None, "1.0"])
def test_a_changed_option_can_make_a_failure_new_but_never_gone(version, monkeypatch):
    monkeypatch.setattr(virtual_textbook.Textbook, "system_version", version, raising=False)
    monkeypatch.setattr(virtual_textbook.SYSTEM, "system_version", version, raising=False)
    cell = 'scenario = "crash-after-vote"\n'
    assert night(cell)[0] == 0
    code, out = night(cell + 'param = ["mistake=forget-term"]')
    assert (code, "\nNEW " in out, ", changed options: param mistake\n" in out) == (1, True, True), out
    [opened] = LATEST.glob("issues/open/*")
    code, out = night(cell)
    assert (code, "GONE" in out) == (0, False), out
    assert "no longer tested, because its cell has other options: param mistake" in out
    [issue] = LATEST.glob("issues/*/*")
    assert (issue.parent.name, issue.name) == ("untested", opened.name)
    assert "no longer tested" in (LATEST / "junit.xml").read_text()


def test_runs_for_which_there_was_no_time_are_named_and_make_a_thin_night_inconclusive(monkeypatch):
    def only_first(scheduler, planned, reserve_s=0.0, run=Scheduler.run):
        run(scheduler, [each for each in planned if each.number == 0], reserve_s)

    monkeypatch.setattr(Scheduler, "run", only_first)
    Path("night.toml").write_text(
        '[[cell]]\nname = "a"\nsystem = "system.py"\ncluster = "local"\nnodes = 3\nnemesis = "none"\ntime-limit = 2'
    )
    code, out, _ = command_output("nightly", "night.toml", "--seed=1")
    assert (code, "Inconclusive, 7 runs skipped. 1 run: 1 valid." in out) == (2, True), out
    for name in ("summary.md", "index.html", "junit.xml"):
        assert "7 runs of a" in (LATEST / name).read_text()
