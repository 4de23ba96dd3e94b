"""The related faults of generated systems, each of which begins to misbehave at one known fault."""

import msgspec
import pytest

from raftstorm.results.analysis.cause.preceding_faults import with_circumstances
from raftstorm.results.analysis.cause.verdict_json import with_causes
from raftstorm.results.storage.stored_verdict import decode_verdict
from tests.harness.run.generated.cases import draw
from tests.harness.run.generated.running import run_case
from tests.results.cause.short_runs import anomaly, hit, op, run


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
        pytest.param([2, 10, 23, 45, 71, 125, 300, 590], id="some", marks=pytest.mark.heavy),
        pytest.param(range(600), id="all", marks=pytest.mark.slow),
    ],
)
def test_the_guilty_fault_is_a_candidate_and_no_other_is_named_alone(seeds):
    cases = filter(has_innocent_faults, map(draw, seeds))
    verdicts = {case: decode_verdict(run_case(case, explain=True).verdict) for case in cases}
    assert sum(bool(verdict.anomalies) for verdict in verdicts.values()) > len(verdicts) / 2
    assert [text for case, verdict in verdicts.items() for text in mistakes(case, verdict)] == []


@pytest.mark.parametrize(
    ("others", "candidates"), [([], ["pause@7000"]), (["members-differ"], ["pause@7000", "kill@1000"])]
)
def test_a_member_that_has_diverged_may_have_done_so_at_any_earlier_fault(others, candidates):
    faults = hit("kill", 1000, 2000, "n1"), hit("pause", 7000, 9000, "n2"), hit("kill", 12_000, 13_000, "n1")
    evidence = run(*faults, op(8000, "write", 3, outcome="fail"), op(8500, "read", 3))
    anomalies = [anomaly("G1a", evidence.operations), *map(anomaly, others)]
    verdict = with_causes(msgspec.to_builtins({"verdict": "invalid", "anomalies": anomalies}), evidence)
    assert with_circumstances(verdict, evidence)["anomalies"][0]["details"]["candidates"] == candidates
    assert ("the only fault" in decode_verdict(verdict).causes[0].text) == (not others)
