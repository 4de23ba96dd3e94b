"""When uncommitted entries count as unfinished work. test_final_checks.py covers whole runs."""

from types import SimpleNamespace

import pytest

from raftstorm.checkers.raft.catalog import CONVENTIONS
from raftstorm.harness.simulation.final_checks import _unfinished_work
from raftstorm.node_image.raft import Configuration


@pytest.mark.parametrize(
    ("last_term", "features", "unfinished"),
    [(2, set(), True), (1, set(), False), (1, {CONVENTIONS}, True)],
    ids=["entry of its own term", "library without a no-op", "bundled node without its no-op"],
)
def test_a_leader_with_an_uncommitted_entry(last_term, features, unfinished):
    raft = SimpleNamespace(
        id="n1", leader="n1", term=2, commit=0, last_index=1, durable_index=1, term_at=lambda index: last_term
    )
    raft.configuration = Configuration(frozenset({"n1"}))
    machine = SimpleNamespace(node=SimpleNamespace(raft=raft, replica=SimpleNamespace(applied=0)))
    cluster = SimpleNamespace(
        leader=machine, machines={"n1": machine}, implementation=SimpleNamespace(features=features)
    )
    assert [problem.rule for problem in _unfinished_work(cluster)] == ["work-is-finished"] * unfinished
