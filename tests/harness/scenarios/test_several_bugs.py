"""One failure hides no other, and is listed once."""

import json
from pathlib import Path

import pytest

from benchmarks.raft_invariants.textbook import Raft
from raftstorm.checkers.raft.scenario_log import Ending, Play, best_known, judged
from raftstorm.harness.driver import raft_polls
from tests.command import command_output
from tests.harness.scenarios import pairs
from tests.harness.scenarios.matrix import options, play
from tests.harness.scenarios.varied_raft import VariedRaft

pytestmark = [pytest.mark.usefixtures("textbook"), pytest.mark.heavy]


def run(scenarios, mistake, *arguments, variations=()):
    settings = options(3, variations, [], mistake)
    _, out, summary = command_output("run", *settings, f"--scenario={scenarios}", "--seed=1", *arguments, "--json")
    return json.loads(out), summary


def outcomes(verdict):
    return [each["outcome"] for each in verdict["scenarios"]]


@pytest.fixture
def falling_term(monkeypatch):
    """A candidate that hears a leader briefly reports an older term. That shows before any scenario's first step."""

    def status(raft, status=VariedRaft.status):
        if raft.role == "candidate":
            raft.candidate_s = raft.now()
        is_wrong = raft.role == "follower" and raft.now() < getattr(raft, "candidate_s", -1) + 0.15
        older = {"term": max(1, raft.term - 3), "commit": 0, "applied": 0} | dict.fromkeys(
            ("vote", "hash", "last_term")
        )
        return status(raft) | (older if is_wrong else {})

    monkeypatch.setattr(VariedRaft, "status", status)


@pytest.mark.usefixtures("falling_term")
def test_a_bug_that_shows_everywhere_is_listed_once_and_hides_no_other():
    verdict, summary = run("figure-8,deposed-leader-is-asked,short-stale-log", "local-reads", "--runs=1")
    assert outcomes(verdict) == ["violated", "violated", "passed"]
    assert [each.get("broken", "") for each in verdict["scenarios"]] == ["terms-only-grow", "", ""]
    assert (summary.count("✗ INVALID"), summary.count("\nAnomaly ")) == (1, 2)


@pytest.mark.usefixtures("falling_term")
def test_a_scenario_goes_on_after_an_expected_violation():
    verdict, _ = run("figure-8,short-stale-log", "none", "--runs=1", "--expected=Term monotonicity")
    assert outcomes(verdict) == ["passed", "passed"]


@pytest.mark.usefixtures("falling_term")
def test_the_second_bug_gets_a_reproducer_that_goes_past_the_first():
    verdict, _ = run("figure-8,crash-after-commit", "never-sync")
    first, second = verdict["reproducers"]
    assert "Still fails" in command_output("run", first, "--param=mistake=none")[1]
    assert "Gone:" in command_output("run", second, "--param=mistake=none")[1]


@pytest.mark.parametrize("recent_lines", [raft_polls.RECENT_LINES, 40])
def test_a_scenario_that_a_listed_failure_ends_names_it(monkeypatch, recent_lines):
    monkeypatch.setattr(raft_polls, "RECENT_LINES", recent_lines)  # a long stall pushes out the polls of the first
    verdict, summary = run("short-log-campaigns,old-log-campaigns", "no-back-up", "--runs=1")
    assert outcomes(verdict) == ["violated", "not reached"]
    assert verdict["scenarios"][1]["text"].endswith("which short-log-campaigns shows")
    assert summary.count("✗ INVALID") == 1


def test_a_restart_gets_a_scenario_past_a_listed_stall(monkeypatch):
    def on_append(raft, peer, is_current, message, on_append=VariedRaft.on_append):
        """A former leader that has lost entries accepts no more until it restarts."""
        if getattr(raft, "has_truncated", False):
            return raft.follows(is_current)
        end, term = raft.last, raft.log[-1][0]
        on_append(raft, peer, is_current, message)
        raft.has_truncated = end > raft.base and raft.term_at(end) != term
        return None

    monkeypatch.setattr(VariedRaft, "on_append", on_append)
    verdict, summary = run("old-log-campaigns,short-stale-log", "none", "--runs=1", "--jobs=1")
    assert outcomes(verdict) == ["violated", "passed"]
    assert 'It restarted the servers to get past the known violation of "Follower catch-up"' in summary


def test_a_scenario_that_was_shown_as_violated_is_counted_as_that():
    plays = [Play(name, Ending.VIOLATED, rules=[rule], broken="a") for name, rule in ("xb", "yc", "za")]
    assert best_known(plays) == plays


def test_a_violation_that_the_whole_run_does_not_prove_is_taken_back():
    [play] = judged([Play("x", Ending.VIOLATED, "n1 voted twice", broken="a")], [])
    assert (play.outcome, play.announced, play.broken) == (Ending.NOT_REACHED, Ending.VIOLATED, "")
    assert play.text.startswith("the records of the whole run do not prove")


@pytest.mark.parametrize("scenario", ["figure-8", "long-stale-log", "two-candidates"])
def test_a_scenario_that_is_not_about_crashes_cuts_no_power(scenario):
    played = play(scenario, 1, "never-sync", (3, ["pre-vote"], []))
    assert played.outcome is Ending.PASSED
    assert any(step.text.startswith("kill") for step in played.steps)


def test_a_step_that_timed_out_gets_the_recovery_limit(monkeypatch):
    def request(raft, message, respond, serve=Raft.request):
        """A new leader needs 8 s until it accepts writes, unless it can reach every node."""
        since_s = raft.__dict__.setdefault("led_since_s", {}).setdefault((raft.role, raft.term), raft.now())
        is_slow = raft.role == "leader" and min(raft.responded_s.values()) < raft.now() - 0.2
        if message["op"] == "write" and (is_slow or not min(raft.match.values())) and raft.now() < since_s + 8:
            respond({"error": "not ready"})
        else:
            serve(raft, message, respond)

    monkeypatch.setattr(Raft, "request", request)
    assert play("short-stale-log", 1, "none", (3, ["first-entry", "no-snapshots"], [])).outcome is Ending.PASSED
    monkeypatch.setattr("tests.harness.scenarios.virtual_textbook.Textbook.recovery_timeout_s", 7)
    assert play("short-stale-log", 1, "none", (3, ["first-entry"], [])).broken == "a-majority-is-enough"


def test_a_violation_keeps_the_steps_of_all_attempts_and_marks_its_own():
    steps = play("crash-around-snapshot", 1, "forget-snapshot", (3, [], [])).steps
    assert any(step.text.startswith("try again, because") for step in steps)
    assert [step.text.split(":")[0] for step in steps if step.is_violation] == ['"Log persistence"']


def test_a_bug_report_includes_the_failing_request():
    [reproducer] = run("deposed-leader-is-asked", "local-reads")[0]["reproducers"]
    report = Path(reproducer).with_name("bug-report.md").read_text()
    assert " a read of " in next(line for line in report.splitlines() if "VIOLATION" in line)


@pytest.mark.parametrize(
    ("first", "second", "scenarios"),
    [
        ("forget-vote", "commit-old-terms", "figure-8,short-stale-log,crash-after-vote"),
        pytest.param("never-sync", "local-reads", "all", marks=pytest.mark.slow),
    ],
)
def test_each_of_two_mistakes_is_listed_and_reported_by_a_night(first, second, scenarios):
    assert [name for name, holds in pairs.judge(first, second, scenarios).items() if not holds] == []
