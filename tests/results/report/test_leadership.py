"""Roles and terms, as the report derives them from status polls."""

from raftstorm.results.model.leadership import samples_from_polls
from raftstorm.results.model.run_data import RunData


def test_a_leader_of_a_system_without_terms_has_no_term():
    states = [("leader", 0), ("leader", 2), ("follower", 0)]
    polls = [{"time": 1, "node": "n1", "role": role, "term": term} for role, term in states]
    data = RunData("it", {}, None, [], [], polls, {}, [])
    assert [sample.term for sample in samples_from_polls(data)] == [None, 2, 0]
