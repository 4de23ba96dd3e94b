"""Searches and hunts record their format version: older formats resume, and newer ones are refused."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest

from raftstorm.harness.options.loading import load_file
from raftstorm.harness.run.planning import read_plan
from raftstorm.harness.search.search_page import render_search_page
from raftstorm.harness.search.search_store import open_search
from raftstorm.harness.shrink.replay.planning import plan_replay
from raftstorm.results.nightly.comparison import compare_results
from raftstorm.results.nightly.reader import read_result
from raftstorm.results.storage.store import RunFolder
from tests.command import command, command_output
from tests.harness.scenarios.virtual_textbook import use_textbook_backend
from tests.released.conftest import oldest_and_newest_by_default, releases_with

HUNT = ("bugs", "hunt", "forget-vote", "--runs-per-bug", "2", "--minutes-per-bug", "1", "--jobs", "1")


def change_first(path: Path, **members: object) -> None:
    """Updates the first JSON object in a file."""
    text = path.read_text()
    first, end = json.JSONDecoder().raw_decode(text)
    path.write_text(json.dumps(first | members) + text[end:])


@releases_with("hunt.jsonl")
def test_a_hunt_of_another_version_resumes(stored: Path) -> None:
    change_first(stored / "hunt.jsonl", version="0.0.9", **{"of a later version": 1})
    assert command(*HUNT, "--store", "hunt.jsonl") == 0


@pytest.mark.heavy
@oldest_and_newest_by_default
def test_a_hunt_keeps_the_workloads_that_it_had(stored: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """A hunt over all workloads does not pick up workloads that were added later."""
    change_first(stored / "hunt.jsonl", options=json.loads(first_line(stored))["options"] | {"workload": ["set"]})
    more = ["bugs", "hunt", "forget-term", "--runs-per-bug", "1", "--jobs", "1", "--store", "hunt.jsonl", "--json"]
    assert command(*more) in (0, 2)
    [hunted, _] = json.loads(capsys.readouterr().out)["bugs"]
    assert hunted["runs"] == 1
    assert not hunted["command"] or "--workload set " in hunted["command"]
    assert command(*more, "--workload", "set,lock") == 3
    assert "other settings" in capsys.readouterr().err


def first_line(stored: Path) -> str:
    return (stored / "hunt.jsonl").read_text().partition("\n")[0]


def test_a_newer_format_is_refused(stored: Path, capsys: pytest.CaptureFixture[str]) -> None:
    change_first(stored / "search" / "explore.json", format=1_000, version="7.8.9", first_seed="other")
    change_first(stored / "hunt.jsonl", format=1_000, version="7.8.9", type="other")
    for words in (("explore", "--resume", "search", "--runs", "1"), (*HUNT, "--store", "hunt.jsonl")):
        assert command(*words) == 3
        err = capsys.readouterr().err
        assert err.count("\n") == 1
        assert "was written by raftstorm 7.8.9" in err


@pytest.mark.heavy
@releases_with("runs/valid", costly=True)
def test_a_new_search_records_its_format(stored: Path) -> None:
    assert command("explore", "--runs", "1", "--jobs", "1", "--time-limit", "2", "--name", "new") in (0, 2)
    assert json.loads(Path("results/explore/new/explore.json").read_text())["format"] == 5


@pytest.mark.slow
@pytest.mark.processes
@pytest.mark.skipif(shutil.which("etcd") is None, reason="etcd is not installed")
@releases_with("real-search")
def test_a_search_of_real_nodes_resumes(stored: Path) -> None:
    trials = stored / "real-search" / "trials.jsonl"
    before = trials.read_text()
    assert command("explore", "--resume", "real-search", "--runs", "1") != 3
    after = trials.read_text()
    assert after.startswith(before)
    assert after.count("\n") == before.count("\n") + 1


@releases_with("bisected")
def test_a_night_still_shows_its_bisection(stored: Path) -> None:
    night = max((stored / "bisected").glob("2*/night.json"))
    [failure] = json.loads(night.read_text())["found"]
    assert read_result(night.parent).bisections[-1].bad == failure["bisection"]["bad"]


@releases_with("reduced-search")
def test_a_search_still_lists_its_reduced_bugs(stored: Path) -> None:
    page = render_search_page(open_search(Path("reduced-search")))
    for text in ("inject reload, 18 times", "inject compact, 18 times", "the configuration is nil", "raftstorm run "):
        assert text in page


@releases_with("search-nights")
def test_a_night_still_lists_the_bugs_of_its_search(stored: Path) -> None:
    [night] = Path("search-nights").glob("2*/night.json")
    released = [
        (each["failure"]["id"], each["trigger"], each["patterns"]) for each in json.loads(night.read_text())["found"]
    ]
    failures = compare_results(read_result(night.parent), [], ()).failures
    assert [(each.failure.id, each.trigger, [*each.patterns]) for each in failures] == released


@releases_with("listed-search")
def test_a_stored_list_of_bugs_is_shown_whole(stored: Path) -> None:
    page = render_search_page(open_search(Path("listed-search")))
    for text in ("inject compact, 9 times", "set: lost after compact", "the configuration is nil", "reproducer.toml"):
        assert text in page


@releases_with("listed-search")
def test_a_reproducer_keeps_its_options_and_schedule(stored: Path) -> None:
    plan = read_plan(load_file("listed-search/reduced/1/trial-2/reproducer.toml"))
    assert (plan.experiment.call_timeout, [fault.kind for fault in plan.script.faults]) == (1.2, ["compact"] * 9)


@releases_with("surveyed-search")
def test_a_search_keeps_its_survey_bug_report_and_reproducer(stored: Path) -> None:
    page = render_search_page(open_search(Path("surveyed-search")))
    for text in ("How long writes stopped", "failure 1?", "inject reload, 2 times", "Bug report in Markdown"):
        assert text in page
    plan = read_plan(load_file("surveyed-search/reduced/1/trial-3/reproducer.toml"))
    assert [fault.kind for fault in plan.script.faults] == ["pause", "reload", "reload"]


@pytest.mark.heavy
@releases_with("reproducer")
def test_a_search_resumes_with_the_options_that_have_been_renamed(stored: Path) -> None:
    before = Path("search/explore.json").read_text()
    assert command("explore", "--resume", "search", "--runs", "1", "--jobs", "1") == 1
    search = open_search(Path("search"))
    assert {"check-reads-as": "linearizable", "max-outage": 60}.items() <= search.settings.options.items()
    assert [outcome.seed for outcome in search.journal.read()] == [1, 2, 3, 4, 5]
    assert Path("search/explore.json").read_text() == before


@pytest.mark.slow
@pytest.mark.processes
@releases_with("nights")
def test_a_night_resumes_with_its_own_configuration(stored: Path) -> None:
    night = max(Path("nights").glob("2*"))
    before = read_result(night).runs
    *finished, _ = (night / "journal.jsonl").read_text().splitlines(keepends=True)
    (night / "journal.jsonl").write_text("".join(finished))
    for _ in range(2):  # the second session finds the plan and the last line in today's format
        assert command("nightly", str(night / "night.toml"), "--resume", "--results", "nights", "--jobs", "1") == 1
        assert {(run.cell, run.outcome) for run in read_result(night).runs} == {(r.cell, r.outcome) for r in before}


@pytest.mark.slow
@pytest.mark.processes
@releases_with("reproducer")
def test_a_reproducer_with_a_renamed_option_keeps_its_rate_and_replays(stored: Path) -> None:
    words = ("run", "reproducer/reproducer.toml", "--results", "reproducer")
    exit_code, output, _ = command_output(*words, "--runs", "1")
    assert (exit_code, "It has occurred in 8 of 8 runs so far" in output) == (1, True)
    Path("two_bugs.py").write_text(Path("two_bugs.py").read_text().replace("data.clear", "lambda: None"))
    exit_code, output, _ = command_output(*words)
    assert (exit_code, "Gone: lost element" in output) == (0, True)


@releases_with("runs/scenario-violated-small")
def test_a_replay_plays_each_part_of_a_scenario_that_was_split(stored: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    use_textbook_backend(monkeypatch)
    plan, _ = plan_replay(RunFolder(stored / "runs/scenario-violated-small"), {"system": "textbook.py"}, stored)
    assert set(plan.experiment.scenario) == {"crash-after-acknowledgement", "crash-after-commit"}
