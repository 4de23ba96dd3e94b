"""Decoding verdict.json, which may come from another version or be damaged."""

import pytest

from raftstorm.results.storage.stored_verdict import (
    CheckerResult,
    FaultCounts,
    StoredAnomaly,
    StoredVerdict,
    decode_verdict,
)


def test_a_value_of_the_wrong_type_costs_only_its_own_field():
    verdict = decode_verdict(
        {
            "verdict": "invalid",
            "seed": "seven",
            "added_later": 1,
            "checkers": [3, {"checker": "set", "operations": [], "anomalies": [{"operations": [1, None, 2]}]}],
        }
    )
    assert (verdict.verdict, verdict.seed) == ("invalid", None)
    assert verdict.checkers == [CheckerResult("set", anomalies=[StoredAnomaly(operations=[1, 2])])]


@pytest.mark.parametrize("stored", [None, {}])
def test_an_unchecked_run_has_an_empty_verdict(stored):
    assert decode_verdict(stored) == StoredVerdict()


def test_faults_are_counted():
    verdict = decode_verdict({"faults": [{"kind": "kill", "effective": 2}, {"kind": "pause", "effective": 1}]})
    assert (verdict.faults[0], verdict.effective_faults) == (FaultCounts("kill", effective=2), 3)
