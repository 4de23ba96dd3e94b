"""Failure signatures."""

from __future__ import annotations

import msgspec

from raftstorm.results.analysis.failure_signature import Failure, FailureGroup, ObservedFailure
from raftstorm.results.analysis.likeness import (
    is_same,
    may_be_same,
)
from raftstorm.results.analysis.same_failure import failure, texts_by_failure
from raftstorm.results.storage.run_info import RunInfo, decode_run
from raftstorm.results.storage.stored_verdict import StoredAnomaly, decode_verdict


def vote(node: str, term: int, *, rule: str | None = "votes-are-kept") -> StoredAnomaly:
    text = f"at {term}.500 s: election safety: {node} has forgotten its vote for n4 in term {term}"
    details = {} if rule is None else {"rule": rule, "node": node}
    return StoredAnomaly("safety", text, "simulation", details=details)


def test_signature_ignores_node_term_and_time() -> None:
    one, other = (failure("raft", vote(*who)) for who in (("n1", 3), ("n5", 12)))
    assert one == other
    assert one.rule == "votes-are-kept"


def test_different_invariants_differ() -> None:
    assert failure("raft", vote("n1", 3)) != failure("raft", vote("n1", 3, rule="other"))


def test_each_symptom_is_listed_once() -> None:
    stale = {"checker": "register: linearizable", "kind": "stale-read", "text": "first", "key": "r1"}
    verdict = {
        "anomalies": [stale, {**stale, "text": "second", "key": "r2"}, msgspec.to_builtins(vote("n1", 3)), "damaged"]
    }
    assert [
        (one, texts[0])
        for one, texts in texts_by_failure(decode_run({"options": {"system": "etcd"}}), decode_verdict(verdict)).items()
    ] == [
        (Failure("etcd", "register", "linearizable", "stale-read"), "first"),
        (Failure("etcd", "", "simulation", "safety", "votes-are-kept"), vote("n1", 3).text),
    ]
    assert str(Failure("etcd", "register", "linearizable", "stale-read")) == "stale-read, register"


def test_clearest_anomaly_comes_first() -> None:
    stale = {"checker": "register: linearizable", "kind": "stale-read"}
    anomalies = [{**stale, "text": text, "key": text} for text in ("early", "clear", "other")]
    cause = {"rule": "reads-are-confirmed", "text": "n5 still answered", "claims": [], "anomalies": [1, 0]}
    found = [
        (one.rule, texts[0])
        for one, texts in texts_by_failure(RunInfo(), decode_verdict({"cause": cause, "anomalies": anomalies})).items()
    ]
    assert found == [("reads-are-confirmed", "clear"), ("", "other")]


def test_a_stale_read_that_is_now_called_lost_is_not_new_but_has_its_own_entry():
    stale, lost = (
        FailureGroup((ObservedFailure(Failure("s", "register", "linearizable", "stale-read", lost=lost)),))
        for lost in (False, True)
    )
    assert (may_be_same(stale, lost), may_be_same(lost, stale), is_same(stale, lost)) == (True, True, False)
