"""The wording and the length of whole summaries. tests/golden.py says how to rewrite summaries/."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from raftstorm.checkers.raft.scenario_log import Ending, Lack, Play
from raftstorm.checkers.verdict import Gap
from raftstorm.harness.scenarios.catalog import SCENARIOS
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import CheckerResult
from raftstorm.results.views.summary import summary
from tests.golden import assert_golden
from tests.released.archives import RELEASES

GOLDEN = Path(__file__).with_name("summaries")
[RELEASE] = [release for release in RELEASES if release.name == "version_0_16_0"]


def summarize(name, **changes):
    folder = RunFolder(Path("runs", name))
    return summary(replace(folder.stored_verdict(), **changes), folder.report_path, width=80)


@pytest.fixture(autouse=True)
def _in_release(monkeypatch):
    monkeypatch.chdir(RELEASE)


def long_list(missed):
    """Every scenario, of which so many were not reached, and a fifth were skipped for six reasons."""
    plays = []
    for number, (name, scenario) in enumerate(sorted(SCENARIOS.items())[:100]):
        lacks = [Lack(f"the feature {number % 6}", "Add it to the client, if your server has it.")] * (number >= 80)
        outcome = Ending.NOT_REACHED if number < missed or lacks else Ending.PASSED
        plays.append(
            Play(name if missed > 10 else f"case-{number}", outcome, end=1, family=scenario.family, lacks=lacks)
        )
    return plays


@pytest.mark.parametrize("name", ["valid", "local", "invalid", "power-loss", "list"])
def test_the_wording_of_a_stored_run(name):
    assert_golden(GOLDEN / f"{name}.txt", summarize(name) + "\n")


def test_the_wording_of_a_long_list():
    assert_golden(GOLDEN / "long-list.txt", summarize("list", scenarios=long_list(missed=8)) + "\n")


@pytest.mark.parametrize("missed", [0, 15, 80])
def test_a_list_has_at_most_30_lines_and_names_no_scenario_twice(missed):
    text = summarize("list", scenarios=long_list(missed), gaps=[Gap("overload", "It was busy. " * 20)] * 3)
    words = text.replace(",", " ").replace("(", " ").replace(")", " ").split()
    assert len(text.splitlines()) <= 30
    assert max(map(words.count, SCENARIOS)) == (missed == 15)


def test_each_valid_run_of_each_release_has_at_most_12_lines(monkeypatch):
    lengths = {}
    for release in RELEASES:
        monkeypatch.chdir(release)
        for path in Path().glob("runs/*/verdict.json"):
            verdict = RunFolder(path.parent).stored_verdict()
            if verdict.verdict == "valid" and len(verdict.scenarios) < 2:
                lengths[release.name, path] = len(summarize(path.parent.name).splitlines())
    assert len(lengths) > 10
    assert max(lengths.values()) <= 12, lengths


@pytest.mark.parametrize(("sentences", "expected"), [(1, "(1 of 3 in the report) It was"), (90, "has 3 warnings")])
def test_warnings_that_do_not_fit_are_counted(sentences, expected):
    text = summarize("local", gaps=[Gap("overload", " ".join(["It was busy."] * sentences))] * 3)
    assert expected in text
    assert len(text.splitlines()) <= 12


def test_a_list_with_a_violation_still_says_what_may_explain_it_and_what_was_not_checked():
    anomalies = RunFolder(Path("runs/invalid")).stored_verdict().anomalies
    gaps = [Gap("unread-writes", "A key was not read."), Gap("overload", "It was busy.")]
    text = summarize("list", verdict="invalid", anomalies=anomalies, gaps=gaps)
    assert all(words in text for words in ("It was busy.", "Not checked   follower-reads", "Anomaly "))


def test_a_note_on_what_was_left_out_is_never_dropped():
    text = summarize("local", remark="former got no faults: it had exited. " * 9)
    assert " ".join(text.split()).count("former got no faults") == 9


@pytest.mark.parametrize(("failed", "advice"), [(2, "raise --time-limit"), (300, "every mcas failed")])
def test_a_longer_run_is_advised_only_if_it_may_help(failed, advice):
    details = {"by_f": {"mcas": {"ok": 0, "fail": failed}, "read": {"ok": 700, "fail": 40}}}
    statistics = CheckerResult("mcas: statistics", "unknown", reason="too few", details=details)
    assert advice in summarize("valid", verdict="unknown", checkers=[statistics]).splitlines()[-1]
