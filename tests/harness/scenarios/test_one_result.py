"""A list of scenarios has one result, however many clusters play it."""

import json
import re
import shlex
import shutil
from pathlib import Path
from types import SimpleNamespace
from xml.etree import ElementTree

import pytest
from playwright.sync_api import expect

from raftstorm.checkers.verdict import NOT_PROVEN
from raftstorm.harness.backends.local.backend import LocalBackend
from raftstorm.harness.batch.scenario_clusters import _combine
from raftstorm.harness.control_socket.client import select_run
from raftstorm.harness.control_socket.server import ControlServer
from raftstorm.harness.errors import BadInput
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.run.record import RunRecord
from raftstorm.harness.scenarios.player import ScenarioPlayer
from raftstorm.results.analysis.list_verdict import list_verdict
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import decode_verdict
from raftstorm.results.views.summary import summary
from tests.command import command_output
from tests.harness.scenarios.test_command import CLUSTER, outcomes
from tests.harness.scenarios.virtual_textbook import use_textbook_backend
from tests.harness.serve.serving import served
from tests.virtual_time import use_virtual_time

pytestmark = pytest.mark.heavy
NAMES = ["two-candidates", "figure-8", "late-acknowledgement", "short-stale-log"]
BROKEN = ("run", *CLUSTER, "--scenario", ",".join(NAMES), "--param=mistake=commit-old-terms", "--jobs=1", "--name=list")
SYSTEM = next(each for each in CLUSTER if "virtual_textbook" in each).removeprefix("--system=")
LIST = Path("results/runs/list")


@pytest.fixture(scope="module")
def played(tmp_path_factory):
    """The directory and the output of a list whose second scenario is violated."""
    with pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.chdir(directory := tmp_path_factory.mktemp("list"))
        use_virtual_time(monkeypatch)
        use_textbook_backend(monkeypatch)
        code, out, _ = command_output(*BROKEN)
    assert code == 1, out
    return directory, out


@pytest.fixture
def stored(played, textbook):
    shutil.copytree(played[0] / "results", "results", symlinks=True)
    return RunFolder(LIST)


def test_it_has_one_name_one_verdict_and_one_row(played, stored):
    assert played[1].count("INVALID, seed") == 1
    assert [(row["run"], row["verdict"]) for row in json.loads(command_output("runs", "--json")[1])] == [
        ("list", "invalid")
    ]
    assert Path("results/runs/latest").resolve() == LIST.resolve()
    assert [part["scenarios"] for part in stored.verdict()["runs"]] == [NAMES[:2], NAMES[2:]]
    assert "not played" not in stored.parts()[0].report_path.read_text()


def test_the_output_ends_with_the_violation_and_what_to_run(played):
    *_, violation, command, report = played[1].splitlines()
    assert violation.startswith("✗ figure-8 violated")
    assert command.split(": ")[1] == "raftstorm run results/runs/list/reproducers/figure-8/reproducer.toml"
    assert report == "Report: results/runs/list/report.html"


def test_junit_has_a_case_for_each_scenario(stored):
    cases = {
        case.get("name"): [each.tag for each in case] for case in ElementTree.parse(stored.junit_path).iter("testcase")
    }
    assert [cases[name] for name in NAMES] == [[], ["failure"], ["skipped"], []]


def test_check_and_report_mean_the_whole(stored):
    before = outcomes(stored.verdict())
    for folder in (stored, *stored.parts()):
        (folder.path / "verdict.json").unlink()
    code, out, _ = command_output("check", "latest", "--system", SYSTEM, "--json")
    assert (code, outcomes(json.loads(out))) == (1, before)
    stored.report_path.unlink()
    assert command_output("report", "latest")[0] == 0
    assert "on 2 clusters" in stored.report_path.read_text()


def test_a_replay_of_the_whole_knows_what_its_reproducer_has_confirmed(stored):
    replay = ("replay", "latest", "--system", SYSTEM)
    code, out, _ = command_output(*replay)
    assert (code, "Reproduced: " in out, "Another failure" in out) == (1, True, False), out
    fix = "--param=mistake=none"
    assert "Gone: " in command_output("run", str(LIST / "reproducers/figure-8/reproducer.toml"), fix)[1]
    code, out, _ = command_output("replay", "list", *replay[2:], fix, "--runs=1")
    assert (code, "Gone: " in out) == (0, True), out


@pytest.mark.parametrize("command", ["export", "live"])
def test_a_command_that_needs_one_history_names_a_part(stored, command):
    code, _, error = command_output(command, "list")
    assert (code, "parts/1" in error) == (3, True), error


def test_a_list_on_one_cluster_is_an_ordinary_run(textbook):
    verdict = json.loads(command_output("run", *CLUSTER, "--scenario", ",".join(NAMES[:2]), "--jobs=1", "--json")[1])
    folder = RunFolder(Path(verdict["run"]))
    assert (folder.is_list, folder.verdict(), bool(folder.history().operations)) == (False, verdict, True)
    assert folder.path.parent == LIST.parent


@pytest.mark.parametrize(("mistake", "clusters"), [("none", ["list"]), ("commit-old-terms", ["list", "list-2"])])
def test_keep_leaves_each_cluster_under_the_name_of_the_list(textbook, monkeypatch, mistake, clusters):
    async def create(backend, spec, create=LocalBackend.create):
        created.append((spec.name, spec.keep))
        return await create(backend, spec)

    created = []
    monkeypatch.setattr(LocalBackend, "create", create)
    scenarios = "--scenario=figure-8,short-stale-log"
    _, out, _ = command_output(
        "run", *CLUSTER, scenarios, f"--param=mistake={mistake}", "--keep", "--name=list", "--json"
    )
    assert created == [(name, True) for name in clusters], "no further cluster measures a reproducer"
    assert json.loads(out)["verdict"] == ("valid" if mistake == "none" else "invalid")
    assert len(RunFolder(LIST).parts()) == len(clusters), "the files of kept servers stay where they are"


def test_a_failure_in_the_final_restart_is_not_put_down_to_the_last_scenario(textbook):
    code, out, _ = command_output("run", *CLUSTER, "--scenario=two-candidates", "--param=mistake=never-sync")
    assert (code, "1 passed" in out, "outside the scenarios" in out) == (1, True, True), out
    assert command_output("shrink", "latest", "--system", SYSTEM, "--name=small")[0] == 0
    assert "which passes and may not be needed" in Path("results/runs/small/reproducer.toml").read_text()


def test_a_stall_is_marked_when_its_wait_has_ended(textbook):
    arguments = "--scenario=short-log-campaigns", "--param=mistake=no-back-up", "--runs=1", "--json"
    [play] = json.loads(command_output("run", *CLUSTER, *arguments)[1])["scenarios"]
    assert (play["steps"][-1].get("is_violation"), play["steps"][-1]["time"]) == (True, play["stall"]["until"])


def test_a_violation_about_a_snapshot_shows_the_snapshot(textbook):
    command_output(
        "run", *CLUSTER, "--scenario=short-stale-log-gets-snapshot", "--param=mistake=merge-snapshot", "--runs=1"
    )
    page = Path("results/runs/latest/report.html").read_text()
    assert all(text in page for text in ("Snapshot up to", "snapshot to ", "a snapshot up to index"))
    marked = re.findall(r'<td class="[^"]*marked">(.*?)</td>', page)
    assert marked
    assert all(cell not in ("", "–") for cell in marked)


def test_a_killed_list_keeps_what_it_had_decided(textbook, monkeypatch):
    """A copy of the directory at some moment is what a kill would have left."""
    play_one = ScenarioPlayer._attempt_until_reached

    async def copy_first(player, play):
        if play.name == NAMES[3]:
            shutil.copytree(LIST, "killed", symlinks=True, ignore=shutil.ignore_patterns("door"))
        await play_one(player, play)

    monkeypatch.setattr(ScenarioPlayer, "_attempt_until_reached", copy_first)
    command_output(*BROKEN, "--runs=1")
    code, out, error = command_output("check", "killed", "--system", SYSTEM, "--json")
    assert code == 1, error
    assert [*outcomes(json.loads(out)).values()] == ["passed", "violated", "not reached", "not played"]


def test_serve_has_one_row_and_the_pages_of_the_parts(played):
    with served(played[0] / "results/runs") as server:
        assert server.get("/").text.count('href="runs/list/"') == 1
        assert "on 2 clusters" in server.get("/runs/list/report.html").text
        assert "figure-8" in server.get("/runs/list/parts/1/report.html").text
        assert server.get("/runs/list/parts/1/").status == 200
        assert server.get("/runs/list/parts/9/").status == 404


def test_the_report_leads_from_the_violation_to_its_steps_and_back(played, page):
    page.set_viewport_size({"width": 1440, "height": 900})
    page.goto((played[0] / LIST / "report.html").as_uri())
    expect(page.locator("h1")).to_contain_text("Invalid")
    command = page.locator(".failure .command")
    expect(command).to_be_in_viewport()
    assert (played[0] / shlex.split(command.inner_text())[2]).exists()
    page.get_by_text("In figure-8").click()
    page.click("nav a[href='#scenarios']")
    expect(page.locator("#scenarios tr.selected")).to_contain_text("violation")
    page.get_by_text("a list").click()
    expect(page.locator("#parts .chip")).to_have_text(["invalid", "valid"])


def test_the_only_cluster_that_is_left_does_not_pass_for_what_it_has_not_played(stored):
    """An interrupt removes a cluster that is still starting, although the others have left a scenario to it."""
    first, second = stored.parts()
    first.discard()
    record = _combine(SimpleNamespace(folder=stored, experiment=Experiment()), [RunRecord(second.verdict())])
    assert (record.verdict, stored.verdict()["verdict"]) == ("unknown", "unknown")


def test_a_valid_list_has_the_caveat_of_a_part(stored):
    first, second = stored.parts()
    valid = second.verdict() | {"scenarios": [{"name": name, "outcome": "passed"} for name in NAMES]}
    verdict = list_verdict(stored, {first: valid, second: valid | {"caveat": NOT_PROVEN}})
    assert (verdict["verdict"], verdict.get("caveat")) == ("valid", NOT_PROVEN)


def test_a_command_reaches_the_running_cluster_of_a_list(stored):
    first, second = stored.parts()
    with ControlServer(second.path):
        assert {select_run(LIST.parent, name).resolve() for name in (None, "list")} == {second.path.resolve()}
        with ControlServer(first.path), pytest.raises(BadInput, match="--run: list/parts/1, list/parts/2"):
            select_run(LIST.parent, "list")


def test_a_violation_that_a_scenario_has_tolerated_is_not_said_to_be_outside_the_scenarios(stored):
    play = {"name": "figure-8", "outcome": "passed", "tolerated": [stored.verdict()["cause"]["rule"]]}
    text = summary(decode_verdict(stored.verdict() | {"scenarios": [play]}), stored.report_path)
    assert ("Anomaly" in text, "outside the scenarios" in text) == (True, False), text
