"""The related faults of generated systems, each of which begins to misbehave at one known fault."""

import msgspec
import pytest

from raftstorm.harness.search.bug_entries import bug_entries, headings_of
from raftstorm.harness.search.search_store import SearchSettings, create_search
from raftstorm.harness.shrink.replay.confirmation import answer
from raftstorm.results.analysis.cause.preceding_faults import with_circumstances
from raftstorm.results.analysis.cause.verdict_json import with_causes
from raftstorm.results.analysis.same_failure import observations_in
from raftstorm.results.bugs.baseline import Baseline
from raftstorm.results.bugs.fingerprint import Fingerprint
from raftstorm.results.storage.stored_verdict import decode_verdict
from raftstorm.results.views.headline import headlines
from tests.harness.run.generated.cases import draw
from tests.harness.run.generated.running import run_case
from tests.harness.search.generated_searches import outcome_of
from tests.results.bugs.findings import attempt_with
from tests.results.cause.damaged_systems import run_damaged
from tests.results.cause.short_runs import anomaly, hit, log, op, run
from tests.sampling import slow_after


def has_innocent_faults(case):
    return case.misbehaviour and case.misbehaviour.ends != "in time" and len(case.faults) + case.final_restart > 1


def mistakes(case, verdict):
    after = case.misbehaviour.after
    guilty = f"f{after + 1}" if after < len(case.faults) else ""  # the final restart has no id
    for each in verdict.anomalies:
        if guilty not in [name.partition(".")[0] for name in each.details["candidates"]]:
            yield f"{case.seed}: {guilty!r} is not among {each.details['candidates']}: {each.text}"
    for cause in verdict.causes:
        named = {(claim.fault or "").partition(".")[0] for claim in cause.claims if claim.fact == "fault"}
        if (len(named) == 1 and named != {guilty}) or "the analysis failed" in cause.text:
            yield f"{case.seed}: {guilty!r} is guilty: {cause.text}"


@pytest.mark.parametrize(
    "seeds",
    [
        # Every kind of misbehaviour occurs with these seeds.
        pytest.param([2, 10, 23, 45, 71, 125, 242, 300, 590], id="some", marks=pytest.mark.heavy),
        pytest.param(range(600), id="all", marks=pytest.mark.slow),
    ],
)
def test_the_guilty_fault_is_a_candidate_and_no_other_is_named_alone(seeds):
    cases = filter(has_innocent_faults, map(draw, seeds))
    verdicts = {case: decode_verdict(run_case(case, explain=True).verdict) for case in cases}
    assert sum(bool(verdict.anomalies) for verdict in verdicts.values()) > len(verdicts) / 2
    assert [text for case, verdict in verdicts.items() for text in mistakes(case, verdict)] == []


def faults_in(claims):
    return {(claim.fault or "").partition(".")[0] for claim in claims if claim.fault or claim.fact == "fault"}


@pytest.mark.heavy
@pytest.mark.parametrize("seed", slow_after(6, [1, 9, 20, 28, 38, 51, *range(100, 300)]))
def test_no_cause_or_heading_names_an_innocent_fault(seed, tmp_path):
    bugs, checked = run_damaged(seed)
    verdict = decode_verdict(checked)
    guilty = {bug.guilty for bug in bugs}
    assert all(
        faults_in(each.cause) <= guilty and "analysis failed" not in each.context_text
        for each in headlines(decode_verdict(verdict))
    )
    for each in verdict.anomalies:
        [bug] = (bug for bug in bugs if each.checker.startswith(bug.workload))
        assert not bug.shows_at_once or bug.guilty in [name.partition(".")[0] for name in each.details["candidates"]]
    store = create_search(tmp_path / "search", SearchSettings(options={}, first_seed=0, version="", real=True))
    headings = headings_of(bug_entries(store, [msgspec.structs.replace(outcome_of(0, checked), faults={"kill": 1})]))
    assert bool(headings) == bool(verdict.anomalies)
    assert all(heading.title.endswith(", trigger not established") for heading in headings)


def explained(kind, evidence, *positions):
    anomalies = [anomaly(kind, [evidence.operations[each] for each in positions])]
    verdict = with_causes(msgspec.to_builtins({"verdict": "invalid", "anomalies": anomalies}), evidence)
    return (
        with_circumstances(verdict, evidence)["anomalies"][0]["details"],
        headlines(decode_verdict(verdict))[0],
        verdict["failures"],
    )


def test_an_overwritten_key_was_correct_until_its_last_read():
    writes = op(1000, "write", 1), op(5000, "write", 2), op(9000, "read", 2), op(12_000, "read", None)
    evidence = run(*writes, hit("pause", 2000, 3000, "n1"), hit("kill", 10_000, 11_000, "n1"))
    details, found, _ = explained("stale-read", evidence, 0, 3)
    assert details["candidates"] == ["kill@10000"]
    assert found.proof.endswith("a read still returned 2 at 9.010 s")
    assert (found.cause, faults_in([*found.context, *found.events])) == ((), {"kill@10000"})


def test_the_first_wrong_read_ends_the_interval_on_whichever_node():
    reads = op(3000, "read", [], "n2"), op(9000, "read", [], "n3")
    evidence = run(op(1000, "add", 7), *reads, hit("pause", 2000, 2500, "n1"), hit("kill", 8000, 8500, "n3"))
    details, _, _ = explained("lost-element", evidence, 0, 2)
    assert (details["candidates"], details["failed_by"]) == (["pause@2000"], 3_010_000_000)


def test_an_anomaly_that_came_before_any_fault_is_the_example_for_those_beside_one():
    early, late = (op(500, "add", 1), op(900, "read", [])), (op(5000, "add", 2), op(8000, "read", []))
    evidence = run(*early, *late, hit("kill", 5100, 6000, "n1"))
    anomalies = [anomaly("lost", evidence.operations[2:]), anomaly("lost", evidence.operations[:2])]
    [found] = headlines(
        decode_verdict(with_causes(msgspec.to_builtins({"verdict": "invalid", "anomalies": anomalies}), evidence))
    )
    assert (found.cause_text, found.context) == ("not known: no fault had been injected", ())


def test_overlapping_updates_are_mentioned_before_a_fault_that_had_ended():
    evidence = run(op(2500, "add", 7), op(2505, "add", 8), op(2600, "read", [8]), hit("power", 1000, 2000, "n1"))
    _, found, _ = explained("lost-element", evidence, 0, 2)
    assert not found.cause
    assert found.context_text.startswith("add 7 of r1 and add 8 of r1 were in progress at once")


@pytest.mark.parametrize(
    ("events", "title"),
    [
        ([op(5000, "read", None)], "lost write"),
        ([op(1500, "read", None), hit("kill", 1100, 1300, "n1")], "lost write"),
        ([op(5000, "read", None), op(6000, "read", 1)], "stale read"),
        ([op(1020, "read", None)], "stale read"),  # it may have been overwritten before anybody looked again
        ([op(5000, "read", None, "n2")], "stale read"),  # that node may never have had it
        ([op(5000, "read", None, read="stale")], "stale read"),
    ],
)
def test_a_value_that_never_returns_is_lost_and_keeps_its_id(events, title):
    _, found, [failure] = explained("stale-read", run(op(1000, "write", 1), *events), 0, 1)
    assert (found.title.lower(), failure["title"], failure["id"]) == (title, title, "stale-read")


@pytest.mark.parametrize(
    ("error", "logged", "errors"),
    [
        ("timeout", False, []),
        ("exception: disk full", False, ["exception: disk full"]),
        ("timeout", True, ["write failed (ValueError: bad record)"]),
    ],
)
def test_an_outage_with_a_repeated_error_is_not_advised_to_wait_longer(error, logged, errors):
    message = "ERROR write failed\nTraceback (most recent call last):\n  File x\nValueError: bad record"
    logs = {"n1": log(*((time, message) for time in (4000, 9000, 19_000)))} if logged else {}
    outage = msgspec.structs.replace(anomaly("no-recovery", time=3 * 10**9, error=error), promise="recovery")
    promise = {"name": "recovery", "outcome": "violated", "advice": "Wait. Withdraw.", "withdrawal": "Withdraw."}
    checked = msgspec.to_builtins({"verdict": "invalid", "anomalies": [outage], "promises": [promise]})
    verdict = with_causes(checked, run(op(1000, "write", 1), logs=logs))
    [observation] = observations_in(decode_verdict(verdict))
    assert (observation.errors, "Wait" in verdict["promises"][0]["advice"]) == (tuple(errors), not errors)
    assert all(each in headlines(decode_verdict(verdict))[0].context[0].text for each in errors)

    hanging = msgspec.structs.replace(observation, errors=())
    baseline = Baseline(observation, {}, fingerprint=Fingerprint(settings="old"))
    result = answer(baseline, [attempt_with(hanging, fingerprint=Fingerprint(settings="new"))])
    assert ("Its errors have changed" in result.describe("it")) == bool(errors)


@pytest.mark.parametrize(
    ("others", "candidates"), [([], ["pause@7000"]), (["members-differ"], ["pause@7000", "kill@1000"])]
)
def test_a_member_that_has_diverged_may_have_done_so_at_any_earlier_fault(others, candidates):
    faults = hit("kill", 1000, 2000, "n1"), hit("pause", 7000, 9000, "n2"), hit("kill", 12_000, 13_000, "n1")
    evidence = run(*faults, op(8000, "write", 3, outcome="fail"), op(8500, "read", 3))
    anomalies = [anomaly("G1a", evidence.operations), *map(anomaly, others)]
    verdict = with_causes(msgspec.to_builtins({"verdict": "invalid", "anomalies": anomalies}), evidence)
    assert with_circumstances(verdict, evidence)["anomalies"][0]["details"]["candidates"] == candidates
    assert ("2 faults may be related" in decode_verdict(verdict).causes[0].text) == bool(others)


def test_a_replica_can_have_lost_the_last_write_at_any_later_fault():
    faults = hit("pause", 1000, 2000, "n1"), hit("kill", 7000, 9000, "n2")
    evidence = run(*faults, op(5000, "write", 3))
    anomalies = [anomaly("diverged", evidence.operations)]
    verdict = with_causes(msgspec.to_builtins({"verdict": "invalid", "anomalies": anomalies}), evidence)
    assert with_circumstances(verdict, evidence)["anomalies"][0]["details"]["candidates"] == ["kill@7000"]
