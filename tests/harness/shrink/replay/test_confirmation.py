"""The three answers after a change, and what counts as a change."""

import random
import tomllib
from functools import cache
from types import SimpleNamespace

import pytest
from msgspec import to_builtins
from msgspec.structs import replace

from raftstorm.checkers.raft.polled_invariants import NAME as RAFT_POLLS
from raftstorm.harness.backends.compose.images import dockerignore_advice
from raftstorm.harness.backends.source_digest import digest_of_files
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nightly.session import share_fixes
from raftstorm.harness.provenance.stored_code import IMAGES_SIGNATURE, sign_images, trusted_images
from raftstorm.harness.schedules.writing import toml
from raftstorm.harness.shrink.replay.attempts import record_night_attempt, remember
from raftstorm.harness.shrink.replay.baselines import baseline_in, distinct_failures, stored_baseline
from raftstorm.harness.shrink.replay.confirmation import answer
from raftstorm.results.analysis.expected_patterns import matching_pattern
from raftstorm.results.analysis.failure_signature import Failure
from raftstorm.results.analysis.rates import Rate
from raftstorm.results.analysis.same_failure import observations_in
from raftstorm.results.bugs.baseline import Baseline
from raftstorm.results.bugs.fingerprint import Fingerprint
from raftstorm.results.bugs.finished_run import Conditions
from raftstorm.results.bugs.short_schedule import ShortSchedule
from raftstorm.results.nightly.comparison import compare_results
from raftstorm.results.nightly.journal_entry import Revision
from raftstorm.results.nightly.reader import NightlyResult
from raftstorm.results.storage.run_info import RunInfo, decode_run
from raftstorm.results.storage.stored_verdict import decode_verdict
from tests.results.bugs.findings import attempt_with
from tests.results.nightly.fake_results import commit, valid_entry, with_failures
from tests.results.test_same_failure import observation

LOST = observation("lost/power")
OUTAGE = replace(LOST, failure=Failure("", "", "recovery", "no-recovery"))
UNRECORDED = {"observation": OUTAGE, "promises": (), "possible_promises": ("recovery", "failover")}
OLD = Fingerprint(test="t", built="a", sources="a")
FIXED = replace(OLD, built="b", sources="b")
PARTLY_FIXED = replace(OLD, built="c", sources="c")
UNCOMMITTED = Fingerprint(test="t")
PASS = attempt_with(
    fingerprint=FIXED, faults={"power": 1}, promises={"set": True, "durability": True, "no-crashes": True}
)
EXPECTED = replace(LOST, failure=replace(LOST.failure, pattern="lost"))
FAIL = replace(PASS, failures=[LOST])
TERM_FELL, STALLED = (
    replace(
        PASS,
        conditions=Conditions(unknown="it ended early"),
        failures=[replace(LOST, failure=Failure("", "", RAFT_POLLS, kind, rule))],
    )
    for kind, rule in [("term-went-back", "terms-only-grow"), ("no-progress", "everybody-catches-up")]
)
RARER = [replace(each, fingerprint=PARTLY_FIXED) for each in (PASS, FAIL)]


@pytest.mark.parametrize(
    ("rate", "attempts", "earlier", "text", "needed"),
    [
        ((5, 5), [PASS] * 3, [], "Gone: it It occurred in 5 of 5 runs before a change of the build, and in 0 of 3", 0),
        ((5, 5), [PASS], [PASS] * 2, "Gone", 0),
        ((5, 5), [replace(PASS, failures=[observation("stale/power")])] * 3, [], "may now show as: stale", 0),
        ((5, 5), [replace(PASS, failures=[observation("stale/cut")])] * 3, [], "Gone", 0),
        ((5, 5), [PASS], [replace(PASS, failures=[observation("stale/power")])] * 2, "may now show as: stale", 0),
        ((0, 0), [PASS] * 3, [replace(FAIL, fingerprint=OLD)] * 5, "Gone", 0),
        ((5, 5), [PASS, FAIL], [], "Still fails: it It has occurred in 1 of 2 runs", 0),
        ((5, 5), [PASS] * 9, [FAIL], "Still fails", 0),
        ((5, 5), [PASS] * 3, [*RARER, replace(FAIL, fingerprint=replace(OLD, built="d", sources="d"))], "1 of 2", 16),
        ((5, 5), [PASS] * 3, [replace(FAIL, fingerprint=PARTLY_FIXED)], "Gone", 0),
        ((5, 5), [replace(FAIL, fingerprint=OLD)], [], "Reproduced", 0),
        ((5, 5), [PASS], [], "1 run without it may be luck", 1),
        ((5, 5), [replace(PASS, fingerprint=OLD)] * 99, [], "no change", 0),
        ((5, 5), [replace(PASS, fingerprint=replace(OLD, built="again"))] * 9, [], "no change", 0),
        ((5, 5), [replace(PASS, fingerprint=replace(OLD, sources="with a README"))] * 9, [], "no change", 0),
        ((5, 5), [replace(PASS, fingerprint=replace(FIXED, test="shorter"))] * 9, [], "is unknown", 0),
        ((5, 5), [replace(PASS, faults={})] * 9, [], "only 0 of 1 power fault took effect", 0),
        ((5, 5), [replace(PASS, conditions=Conditions(unknown="no reads"))] * 9, [], "inconclusive (no reads)", 0),
        ((5, 5), [replace(PASS, failures=[EXPECTED]), *[PASS] * 9], [], "power failure (expected)", 0),
        ((5, 5), [replace(PASS, conditions=Conditions(unknown="no reads")), PASS, PASS], [], "Not every run counts", 2),
        ((5, 5), [replace(TERM_FELL, promises={}), PASS, PASS], [], "Not every run counts", 2),
        ((5, 5), [TERM_FELL, PASS, PASS] * 2, [], "Not every run counts", 2),
        (
            (5, 5),
            [replace(PASS, conditions=Conditions(skipped_restart=True))] * 9,
            [],
            "the final restart was skipped",
            0,
        ),
        ((5, 5), [replace(PASS, promises={"set": False})] * 9, [], '"set" was not checked', 0),
        ((5, 5), [PASS], [replace(PASS, promises={})] * 9, "its checks were not recorded", 1),
        ((1, 3), [PASS] * 99, [], "too uncertain (1 of 3 runs): go back", 0),
        ((1, 3), [PASS] * 99, [replace(PASS, fingerprint=OLD)] * 14, "too uncertain (1 of 17 runs): shrink", 0),
        ((1, 3), [PASS] * 9, [replace(FAIL, fingerprint=OLD)] * 2, "Gone", 0),
        ((2, 2), [PASS] * 9, [], "Gone", 0),
        ((0, 5), [PASS] * 99, [], "shrink the run", 0),
        ((5, 5), [replace(PASS, failures=[observation("lost/none")])] * 9, [], "as: lost, without any fault", 0),
        ((5, 5), [replace(PASS, fingerprint=UNCOMMITTED)] * 9, [], "commit yours", 0),
        ((5, 5), [replace(PASS, fingerprint=UNCOMMITTED)] * 9, [replace(FAIL, fingerprint=OLD)], "commit yours", 0),
        ((5, 5), [PASS] * 3, [replace(each, fingerprint=UNCOMMITTED) for each in (PASS, FAIL)], "in 5 of 5 runs", 0),
    ],
)
def test_the_answer(rate, attempts, earlier, text, needed):
    result = answer(Baseline(LOST, {"power": 1}, ("set",), fingerprint=OLD, rate=Rate(*rate)), attempts, earlier)
    assert text in " ".join(result.describe("it").split())
    assert result.runs_needed == needed


@pytest.mark.parametrize(
    ("ended", "passes"), [([], 2), ([TERM_FELL], 4), ([TERM_FELL] * 3, 4), ([TERM_FELL] * 9, 10), ([STALLED] * 3, 8)]
)
def test_runs_that_another_safety_rule_has_ended_need_only_be_outnumbered(ended, passes):
    rule = "snapshots-replace-other-logs"
    violation = replace(LOST, failure=Failure("", "", RAFT_POLLS, "log-behind-snapshot", rule))
    baseline = Baseline(violation, {}, promises=("set",), fingerprint=OLD, rate=Rate(5, 5))
    passed = replace(PASS, promises={"set": True, rule: True})
    answers = [answer(baseline, [*ended, *[passed] * count]).conclusion for count in (passes - 1, passes)]
    assert answers == ["nothing-shown", "gone"]


@pytest.mark.parametrize(
    ("recorded", "run", "is_gone"),
    [
        ({"promises": ("durability",)}, {}, True),
        ({"promises": ("durability",)}, {"promises": {"set": True}}, False),
        ({"promises": ("durability",)}, {"promises": {"set": True, "durability": False}}, False),
        ({"promises": ("set",), "needs_restart": False}, {"skipped_restart": True}, True),
        ({"promises": ("no-crashes",)}, {"withdrawn": ("no-crashes@n1",)}, False),
        ({"promises": ("no-crashes",), "withdrawn": ("no-crashes@n1",)}, {"withdrawn": ("no-crashes@n1",)}, True),
        (UNRECORDED, {"promises": {"recovery": True, "failover": False}}, False),
        (UNRECORDED, {"promises": {"recovery": True}}, True),
        ({"promises": ()}, {}, False),
        ({"read_mode": "default"}, {"read_mode": "default"}, True),
        ({"read_mode": "default"}, {"read_mode": "linearizable"}, False),
    ],
)
def test_only_runs_that_checked_the_violated_promise_count(recorded, run, is_gone):
    baseline = replace(Baseline(LOST, {}, ("set",), fingerprint=OLD, rate=Rate(5, 5)), **recorded)
    attempt = replace(PASS, **run) if "promises" in run else replace(PASS, conditions=Conditions(**run))
    assert (answer(baseline, [attempt] * 9).conclusion == "gone") is is_gone


@pytest.mark.heavy
@pytest.mark.parametrize("measured", [0, 1, 2, 3, 5])
@pytest.mark.parametrize("has_control", [False, True])
def test_a_remaining_bug_is_called_gone_less_than_one_time_in_twenty(measured, has_control):
    """Sums over every outcome of the measurement and the control, for every true rate."""

    @cache
    def result(failed, runs):
        return answer(Baseline(LOST, {}, ("set",), fingerprint=OLD, rate=Rate(failed, runs)), [PASS])

    @cache
    def risk(rate, failed=0, runs=0):
        if runs < measured or (has_control and result(failed, runs).needs_control):
            return rate * risk(rate, failed + 1, runs + 1) + (1 - rate) * risk(rate, failed, runs + 1)
        assert result(failed, runs).conclusion != "gone"
        more = result(failed, runs).runs_needed
        return more and (1 - rate) ** (1 + more)

    assert max(risk(percent / 100) for percent in range(1, 100)) < 0.05


def exit_at(site):
    return crash_at(f"exit code {site}")


def crash_at(site):
    crash = observation("crash/kill")
    return replace(crash, failure=replace(crash.failure, site=site))


@pytest.mark.parametrize(
    ("before", "after", "conclusion"),
    [
        (exit_at("1 after logging elected"), exit_at("1 after logging connected"), "still-fails"),
        (crash_at("nil map at log.go"), crash_at("no table at log.go"), "nothing-shown"),
        (crash_at("nil map at log.go"), crash_at("nil map at wal.go"), "nothing-shown"),
        (crash_at("nil map at log.go"), crash_at("bad index at wal.go"), "gone"),
        (exit_at("1 after logging elected"), crash_at("cannot reload"), "nothing-shown"),
        (replace(OUTAGE, has_leader=False), replace(OUTAGE, has_leader=True), "nothing-shown"),
        (OUTAGE, replace(OUTAGE, has_leader=True), "still-fails"),
        (exit_at("1 without an error message"), exit_at("1 after logging connected"), "still-fails"),
        (exit_at("1 after logging elected"), exit_at("1 without an error message"), "still-fails"),
        (exit_at("1 after logging elected"), exit_at("2 after logging connected"), "gone"),
        (observation("vague/cut"), observation("stale/cut"), "nothing-shown"),
        (observation("vague/cut"), observation("crash/cut"), "gone"),
    ],
)
def test_a_failure_that_only_looks_different_is_not_gone(before, after, conclusion):
    attempts = [replace(PASS, failures=[after], promises=PASS.promises | {"recovery": True})] * 9
    assert answer(Baseline(before, {}, ("set",), fingerprint=OLD, rate=Rate(5, 5)), attempts).conclusion == conclusion


def test_a_pattern_for_a_silent_exit_covers_one_with_a_last_line():
    pattern = "node failed containing exit code 1 without an error message"
    assert matching_pattern(exit_at("1 after logging elected").failure, "", [pattern]) == pattern


@pytest.mark.parametrize(
    ("name", "counts"),
    [
        ("src/main.go", True),
        ("results/table.go", True),
        ("Dockerfile", True),
        ("results/runs/index.sqlite", False),
        ("elsewhere/it/run.json", False),
        (".git/index", False),
        ("docs/a.md", False),
        ("output.log", False),
        ("bugs/lost.toml", False),
        ("bugs/bug-report.md", False),
    ],
)
def test_only_sources_change_a_build_context(tmp_path, name, counts):
    (tmp_path / ".dockerignore").write_text("docs\nDockerfile\n")
    before = digest_of_files(tmp_path, is_build_context=True)
    (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
    (tmp_path / name).write_text("seed = 1\n[reproduces]\n")
    assert (digest_of_files(tmp_path, is_build_context=True) != before) is counts


def test_only_images_that_this_user_has_run_are_run_again(monkeypatch, tmp_path):
    run = {"images": {"db": {"id": "a"}}, "tested": {IMAGES_SIGNATURE: sign_images({"db": "a"})}}
    assert trusted_images(decode_run(run)) == {"db": "a"}
    assert trusted_images(decode_run(run | {"images": {"db": {"id": "b"}}})) == {}
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    assert trusted_images(decode_run(run)) == {}


def test_a_damaged_table_is_refused():
    with pytest.raises(BadInput, match="`reproduces` in it is invalid"):
        stored_baseline({"reproduces": {"rate": {"failed": 2, "runs": 1}}}, "it")


@pytest.mark.parametrize(
    ("context", "ignored", "advises"),
    [(".", "", True), (".", "results/", False), (".", "*", False), ("app", "", False)],
)
def test_results_in_a_build_context_are_pointed_out(tmp_path, monkeypatch, context, ignored, advises):
    monkeypatch.chdir(tmp_path)
    (tmp_path / ".dockerignore").write_text(ignored)
    project = SimpleNamespace(services=dict.fromkeys("ab", SimpleNamespace(build={"context": context})))
    assert ["`results` to .dockerignore" in each for each in dockerignore_advice(project)] == [True] * advises


def test_a_violation_is_not_gone_while_its_consequence_remains():
    rule = "one-leader-a-term"
    violation = {"checker": RAFT_POLLS, "kind": "two-leaders", "text": "two led", "details": {"rule": rule}}
    loss = {"checker": "set: set-full", "kind": "lost", "text": "1 was lost"}
    cause = {"rule": rule, "text": "two led", "claims": [{"text": "two led"}], "anomalies": [0, 1]}
    verdict = {"anomalies": [violation, loss], "cause": cause}
    needs = baseline_in(next(iter(observations_in(decode_verdict(verdict)))), decode_verdict(verdict), PASS, RunInfo())
    table = to_builtins(replace(needs, fingerprint=OLD, rate=Rate(5, 5)))
    baseline = stored_baseline(tomllib.loads(f"reproduces = {toml(table)}"), "reproducer.toml")
    for kind, is_alike in (("lost-element", True), ("duplicated", False)):
        attempt = replace(PASS, failures=[*observations_in(decode_verdict({"anomalies": [loss | {"kind": kind}]}))])
        assert ("may now show as" in answer(baseline, [attempt] * 9).reason) == is_alike


REPRODUCER = Baseline(LOST, {"power": 1}, ("set",), fingerprint=OLD, rate=Rate(5, 5), journal="shared")
ORIGINAL = replace(REPRODUCER, fingerprint=replace(OLD, test="the whole run"), rate=Rate())


def of_original(attempt):
    return replace(attempt, fingerprint=replace(attempt.fingerprint, test="the whole run"))


@pytest.mark.parametrize(
    ("of_reproducer", "own", "baseline", "conclusion"),
    [
        ([PASS] * 3, PASS, ORIGINAL, "gone"),
        ([PASS], PASS, ORIGINAL, "nothing-shown"),
        ([PASS] * 3, FAIL, ORIGINAL, "still-fails"),
        ([PASS, PASS, PASS, FAIL], PASS, ORIGINAL, "still-fails"),
        ([PASS] * 3, replace(PASS, fingerprint=PARTLY_FIXED), ORIGINAL, "nothing-shown"),
        ([PASS] * 3, replace(PASS, faults={}), ORIGINAL, "nothing-shown"),
        ([PASS] * 3, PASS, replace(ORIGINAL, observation=observation("lost/cut")), "nothing-shown"),
        ([PASS] * 3, PASS, replace(ORIGINAL, journal="another"), "nothing-shown"),
    ],
)
def test_what_a_reproducer_has_shown_holds_for_its_run(tmp_path, of_reproducer, own, baseline, conclusion):
    for attempt in of_reproducer:
        remember([attempt], [REPRODUCER], tmp_path)
    earlier = remember([], [baseline], tmp_path)
    assert answer(baseline, [of_original(own)], earlier).conclusion == conclusion


def test_a_reproducer_cannot_put_its_journal_elsewhere(tmp_path):
    remember([PASS], [replace(REPRODUCER, journal="../../elsewhere")], tmp_path / "runs")
    assert not [*tmp_path.rglob("*")]


def test_a_night_and_a_reproducer_confirm_a_fix_for_each_other(tmp_path):
    bug = replace(LOST.failure, system="raft")
    schedule = ShortSchedule(
        failure=bug,
        text="",
        options={},
        size="",
        failed=5,
        runs=5,
        observation=LOST,
        needs=REPRODUCER,
        journal="shared",
    )

    def night(day, attempts):
        folder, entries = tmp_path / "nights" / str(day), []
        for number, attempt in enumerate(attempts):
            entry = valid_entry(random.Random(day), day, Revision(commit=commit(day), clean=True), "kills", number)
            entry = with_failures(entry, tuple(replace(each, failure=bug) for each in attempt.observations))
            fix = record_night_attempt(schedule, attempt, folder.parent)
            entries.append(replace(entry, schedule=schedule, fingerprint=attempt.fingerprint, fix=fix))
        return NightlyResult(folder, tuple(entries))

    broken = night(1, [replace(FAIL, fingerprint=OLD)])
    assert [each.more > 0 for each in compare_results(night(2, [PASS]), [broken], []).absent] == [True]
    for _ in range(3):
        remember([PASS], [REPRODUCER], tmp_path / "runs")
    assert [each.more for each in compare_results(night(2, [PASS]), [broken], []).absent] == [0]

    other_fix = replace(PASS, fingerprint=PARTLY_FIXED)
    share_fixes(night(3, [other_fix] * 2), [broken])
    assert answer(REPRODUCER, [other_fix], remember([], [REPRODUCER], tmp_path / "runs")).conclusion == "gone"


def test_a_known_failure_is_not_another_one_under_its_other_symptom():
    anomalies = [
        {"checker": f"register: {checker}", "kind": kind, "text": kind, "operations": [1, 5]}
        for checker, kind in (("linearizable", "stale-read"), ("linearizable-by-index", "index-behind"))
    ]
    verdict = decode_verdict({"anomalies": anomalies})
    for known in observations_in(verdict):
        assert distinct_failures([verdict], [known]) == []
    assert len(distinct_failures([verdict], [LOST])) == 1
