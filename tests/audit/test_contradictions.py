"""No summary contradicts itself. The plug-in checks the same for every real run and list that any test generates."""

import json
import shutil
import signal
import time
from pathlib import Path

import msgspec
import pytest

from benchmarks.raft_invariants.textbook import Raft
from raftstorm.harness.checking.stored_run import check_run
from raftstorm.harness.scenarios.player import ScenarioPlayer
from raftstorm.results.storage.store import RunFolder
from tests.audit.contradictions import check_parts, contradictions
from tests.command import command_output
from tests.harness.scenarios.test_command import CLUSTER
from tests.harness.scenarios.virtual_textbook import use_textbook_backend
from tests.released.archives import RELEASED
from tests.virtual_time import use_virtual_time

STALL = {"checker": "raft-polls", "text": "stall", "details": {"rule": "everything-heals"}}
VIOLATED = {"name": "raft-invariants", "outcome": "violated"}
RESULTS = sorted(path.parent for path in RELEASED.rglob("verdict.json") if path.parent.parent.name != "parts")


@pytest.mark.parametrize(
    ("fields", "problem"),
    [
        ({"promises": [VIOLATED, {"name": "recovery", "outcome": "held"}]}, "recovery is held beside"),
        ({"promises": [VIOLATED], "verdict": "valid"}, "verdict: it is valid"),
        ({"runs": [], "seconds": 1300, "interrupted": {"seconds": 228}}, "the list took 1300 s"),
        ({"scenarios": [{"name": "a", "outcome": "passed", "family": "votes"}, {"name": "b", "outcome": "not played"}]},
         "only some scenarios"),
    ],
)  # fmt: skip
def test_a_contradiction_is_found(fields, problem):
    [found] = contradictions({"verdict": "invalid", "anomalies": [STALL]} | fields)
    assert found.startswith(problem)


def problems_of(folder, verdict):
    parts = [part.verdict() or {} for part in folder.parts()]
    return [*contradictions(verdict), *(check_parts(verdict, parts) if parts else ())]


def stored_results():
    """Those with scenarios, and every tenth other one, are checked by default."""
    for number, path in enumerate(RESULTS):
        has_scenarios = "scenarios" in json.loads((path / "verdict.json").read_bytes())
        has_records = (path / "history.jsonl").exists() or RunFolder(path).is_list
        marks = pytest.mark.heavy if has_scenarios or number % 10 == 0 else pytest.mark.slow
        if has_records:
            yield pytest.param(path, id=str(path.relative_to(RELEASED)), marks=marks)


@pytest.mark.parametrize("source", [*stored_results()])
def test_a_stored_result_that_is_checked_again(source, tmp_path):
    folder = RunFolder(shutil.copytree(source, tmp_path / "run"))
    assert problems_of(folder, msgspec.to_builtins(check_run(folder))) == []


@pytest.fixture
def play(in_tmp_path, monkeypatch):
    use_virtual_time(monkeypatch)
    use_textbook_backend(monkeypatch)

    def play_list(names, *arguments):
        _, out, _ = command_output("run", *CLUSTER, f"--scenario={names}", "--runs=1", "--name=list", *arguments)
        folder = RunFolder(Path("results/runs/list"))
        assert problems_of(folder, folder.verdict()) == []
        return folder.verdict(), out

    return play_list


@pytest.mark.heavy
def test_a_list_holds_no_promise_that_a_stall_on_another_cluster_has_broken(play, monkeypatch):
    def request(raft, request, respond, original=Raft.request):
        if request["op"] in ("status", "log") or not stuck:
            original(raft, request, respond)

    async def play_steps(player, scenario, original=ScenarioPlayer._play_steps):
        witness = await original(player, scenario)
        if scenario.name == "two-candidates":
            stuck.append(True)
        return witness

    def finish(player, play, original=ScenarioPlayer._finish):
        stuck.clear()
        original(player, play)

    stuck = []
    monkeypatch.setattr(Raft, "request", request)
    monkeypatch.setattr(ScenarioPlayer, "_play_steps", play_steps)
    monkeypatch.setattr(ScenarioPlayer, "_finish", finish)
    verdict, _ = play("two-candidates,short-stale-log", "--jobs=1")
    assert [each.get("broken") for each in verdict["scenarios"]] == ["everything-heals", None]
    assert {each["name"]: each["outcome"] for each in verdict["promises"]}["recovery"] == "violated"


@pytest.mark.heavy
def test_an_interrupted_list_has_the_duration_of_its_command_and_the_families_of_the_rest(play, monkeypatch):
    async def play_steps(player, scenario, original=ScenarioPlayer._play_steps):
        if scenario.name == "short-stale-log":
            interrupted_s.append(time.monotonic())
            signal.raise_signal(signal.SIGINT)
        return await original(player, scenario)

    interrupted_s = []
    monkeypatch.setattr(ScenarioPlayer, "_play_steps", play_steps)
    began_s = time.monotonic()  # it is virtual
    verdict, _ = play("figure-8,short-stale-log,long-stale-log", "--jobs=1", "--param=mistake=commit-old-terms")
    assert len(verdict["runs"]) == 2
    assert interrupted_s[0] - began_s <= verdict["interrupted"]["seconds"] <= round(time.monotonic() - began_s, 3)
    assert verdict["scenarios"][-1]["outcome"] == "not played"
    assert all(each["family"] for each in verdict["scenarios"])
