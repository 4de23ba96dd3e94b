"""Raft's invariants, checked on the polls of a model cluster, and on polls that are written out."""

from random import Random
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.checkers.history import History
from raftstorm.checkers.raft.catalog import INVARIANTS
from raftstorm.checkers.raft.polled_invariants import CATCH_UP, RULES, PolledInvariants
from raftstorm.checkers.raft.scenario_log import Ending, Play, ScenarioLog, Stall
from raftstorm.harness.driver.raft_polls import MAX_ENTRIES, OVERLAP, RaftPoller
from raftstorm.harness.driver.status_monitor import Monitor
from raftstorm.harness.errors import PluginError
from raftstorm.harness.plugins.system import Status
from raftstorm.harness.run.real.startup import wait_whole
from raftstorm.harness.world.virtual import VirtualWorld
from raftstorm.results.analysis.cause.consequences import HAZARDS
from tests.harness.driver.model_raft import FIELDS, NODES, ModelRaft
from tests.paths import manual_page
from tests.sampling import sizes

S = 1_000_000_000


@pytest.mark.heavy
@sizes("seeds", 5, slow=300)
def test_a_correct_cluster_violates_nothing_although_everything_is_checked(seeds):
    results = [ModelRaft(seed).run(15) for seed in range(seeds)]
    assert [anomaly.text for result in results for anomaly in result.anomalies] == []
    assert {rule for result in results for rule in result.details["invariants"]} == {*RULES}


@pytest.mark.heavy
@sizes("seeds", 0, slow=30)
@pytest.mark.parametrize(
    ("mistake", "rule"),
    [
        ("votes twice", "one-vote-a-term"),
        ("ignores the log", "leaders-are-complete"),
        ("needs no majority", "leaders-are-complete"),
        ("keeps conflicts", "logs-match"),
        ("commits alone", "leaders-are-complete"),
        ("applies wrongly", "same-log-same-state"),
        ("forgets its term", "terms-are-kept"),
        ("forgets its vote", "votes-are-kept"),
        ("a snapshot clears its vote", "votes-are-final"),
    ],
)
def test_a_mistake_is_named_and_only_by_rules_that_it_has_broken(mistake, rule, seeds):
    named = set()
    for seed in range(30):
        model = ModelRaft(seed, mistake)
        found = [anomaly.details["rule"] for anomaly in model.run(10).anomalies]
        assert {*found} <= model.broken.union(*(HAZARDS.get(each, ()) for each in found[:1])), seed
        assert {*found[:1]} <= model.broken, seed
        named |= {*found[:1]}
        if rule in named and seed >= seeds:
            break
    assert rule in named


def test_the_rules_are_in_the_catalogue_and_the_manual():
    manual = manual_page("invariants.md").read_text()
    assert all(f"| {INVARIANTS[rule].title} | `{rule}` |" in manual for rule in RULES)


# Polls that are written out


def poll(seconds, node, term, role="follower", group="", **fields):
    time = round(seconds * S)
    line = {"time": time, "sent": time - 1, "node": node, "term": term}
    return line | {"raft": {group: {"term": term, "role": role, **fields}}}


def fault(begin_s, end_s, node, *effects):
    steps = [(begin_s, "begin", "invoke"), (begin_s, "begin", "ok"), (end_s, "end", "invoke"), (end_s, "end", "ok")]
    return [
        Event(
            index=0, time=round(seconds * S), process=NEMESIS, type=EventType(type), f="fault", fault=f"{begin_s}",
            value={"action": action, "targets": [node]}, effects=[*effects] or None,
        )
        for seconds, action, type in steps
    ]  # fmt: skip


def check(polls, faults=(), withdrawn=(), exits=()):
    others = [poll(0, "n9", 1), poll(0, "n9", 1, group="a"), poll(0, "n9", 1, group="b")]
    recording = Recording(History(faults), statuses=[*others, *polls], exits=exits)
    return PolledInvariants(withdrawn).check(recording, Budget())


KILL = fault(2.1, 2.2, "n1", "stops-process")
LED = poll(2, "n1", 3, "leader", vote="n1")
FOLLOWED = [poll(at / 2, "n1", 3, vote="n2", commit=at) for at in range(1, 5)]
VOTED = poll(2, "n1", 3, vote="n2")
MISSED = {"time": 2 * S + 9, "node": "n1"}
TWO_LEADERS = [LED, poll(3, "n2", 3, "leader")]
COMMITTED = poll(1, "n1", 2, commit=7, applied=7, entries=[[6, 1, "a"], [7, 2, "b"]])
BOOTSTRAPPED = [poll(1, node, 1, applied=3, entries=[[1, 1, node], [2, 1, node], [3, 1, "a"]]) for node in ("n1", "n2")]
FALLING = [[5, 2, "a"], [6, 3, "b"], [7, 2, "c"]]
CASES = {
    "a leader loses its term": ([LED, poll(2.5, "n1", 2)], KILL, "terms-are-kept"),
    "a follower loses its term": ([*FOLLOWED, poll(2.5, "n1", 2)], KILL, "terms-are-kept"),
    "a follower loses its vote": ([*FOLLOWED, poll(2.5, "n1", 3)], KILL, "votes-are-kept"),
    "it had not synced the term": ([FOLLOWED[-1], poll(2.5, "n1", 2)], KILL, None),
    "it had only been paused": ([poll(0.1, "n1", 3), poll(2, "n1", 3, commit=9), poll(2.5, "n1", 2)], KILL, None),
    "its disk had stalled": ([*FOLLOWED, poll(2.5, "n1", 2)], fault(0, 2, "n1", "impairs-disk") + KILL, None),
    "it has not read its term yet": ([LED, poll(2.5, "n1", 0), poll(3, "n1", 3, vote="n1")], KILL, None),
    "it was replaced": ([LED, poll(2.5, "n1", 1)], fault(2.1, 2.2, "n1", "stops-process", "replaces-node"), None),
    "it rejoined empty": ([LED, poll(2.5, "n1", 1)], fault(2.1, 2.2, "n1", "changes-membership"), None),
    "its files were damaged": (
        [LED, poll(2.5, "n1", 1)], fault(2.1, 2.2, "n1", "damages-files", "stops-process"), None),
    "the fault declares nothing": ([LED, poll(2.5, "n1", 1)], fault(2.1, 2.2, "n1"), None),
    "a term falls in one process": ([poll(2, "n1", 3), poll(2.5, "n1", 2)], (), "terms-only-grow"),
    "it missed a poll": ([poll(2, "n1", 3), {"time": 2 * S + 9, "node": "n1"}, poll(2.5, "n1", 2)], (), None),
    "its polls are far apart": ([poll(2, "n1", 3), poll(9, "n1", 2)], (), None),
    "a second vote": ([*FOLLOWED, poll(2.5, "n1", 3, vote="n3")], (), "one-vote-a-term"),
    "it stores the leader as its vote": ([*FOLLOWED, poll(2.5, "n1", 3, vote="n3", leader="n3")], (), None),
    "it cleared its vote before the crash": ([LED, poll(2.05, "n1", 3), poll(2.5, "n1", 3)], KILL, "votes-are-final"),
    "its vote vanishes": ([VOTED, poll(2.5, "n1", 3)], (), "votes-are-final"),
    "its vote returns": ([VOTED, poll(2.1, "n1", 3), poll(2.2, "n1", 3, vote="n2")], (), "votes-are-final"),
    "its vote vanishes, and it votes again": (
        [VOTED, poll(2.1, "n1", 3), poll(2.2, "n1", 3, vote="n3")], (), "votes-are-final"),
    "its vote vanishes long before the next term": (
        [VOTED, poll(2.1, "n1", 3), poll(2.6, "n1", 3), poll(3, "n1", 4)], (), "votes-are-final"),
    "its synced vote vanishes while it does not respond": (
        [*FOLLOWED, MISSED, poll(3.5, "n1", 3)], (), "votes-are-final"),
    "its synced vote vanishes on a bad disk": (
        [*FOLLOWED, poll(2.5, "n1", 3)], fault(2.1, 3, "n1", "impairs-disk"), "votes-are-final"),
    "its vote may have been lost in an unnoticed restart": ([VOTED, MISSED, poll(3.5, "n1", 3)], (), None),
    "it had not synced its vote": ([VOTED, poll(2.5, "n1", 3)], KILL, None),
    "its successor has no vote": ([LED, poll(2.5, "n1", 3)], fault(2.1, 2.2, "n1", "replaces-node"), None),
    "it never reports a vote": ([poll(2, "n1", 3), poll(2.5, "n1", 3)], (), None),
    "it clears its vote, and then enters a term": ([VOTED, poll(2.1, "n1", 3), poll(2.2, "n1", 4)], (), None),
    "it enters a term, then clears its vote": ([VOTED, poll(2.1, "n1", 4, vote="n2"), poll(2.2, "n1", 4)], (), None),
    "it stores the leader with the id 0 as its vote": (
        [VOTED, poll(2.1, "n3", 3, "leader", leader="0"), poll(2.5, "n1", 3, leader="0")], (), None),
    "it calls no leader 0": ([VOTED, poll(2.5, "n1", 3, leader="0")], (), "votes-are-final"),
    "its replica moved away and back": (
        [poll(2, "n1", 3, "leader", "a"), {"time": 2 * S + 9, "node": "n1", "groups": {}}, poll(9, "n1", 1, group="a")],
        (), None),
    "its log counts from 0": (
        [poll(1, "n1", 1, last_index=0, last_term=1), poll(2, "n2", 2, "leader", last_index=0, last_term=2)], (), None),
    "two leaders": (TWO_LEADERS, (), "one-leader-a-term"),
    "two leaders after another node's damage": (TWO_LEADERS, fault(2.1, 2.2, "n3", "damages-files"), None),
    "leaders of two groups": ([poll(2, "n1", 3, "leader", "a"), poll(3, "n2", 3, "leader", "b")], (), None),
    "two leaders of one group": (
        [poll(2, "n1", 3, "leader", "a"), poll(3, "n2", 3, "leader", "a")], (), "one-leader-a-term"),
    "a leader cuts its log": (
        [poll(1, "n1", 3, "leader", last_index=9), poll(1.5, "n1", 3, "leader", last_index=8)], (),
        "leader-only-appends"),
    "a leader's log is short": ([COMMITTED, poll(2, "n2", 3, "leader", last_index=6)], (), "leaders-are-complete"),
    "it is in a snapshot": ([COMMITTED, poll(2, "n2", 3, "leader", last_index=0, applied=7)], (), None),
    "a deposed leader's log is short": ([COMMITTED, poll(2, "n2", 1, "leader", last_index=6)], (), None),
    "a leader has another entry": (
        [COMMITTED, poll(2, "n2", 3, "leader", last_index=7, last_term=3)], (), "leaders-are-complete"),
    "a follower has another entry": ([COMMITTED, poll(2, "n2", 3, commit=6, entries=[[7, 1, "c"]])], (), None),
    "it has committed that": (
        [COMMITTED, poll(2, "n2", 3, commit=7, applied=7, entries=[[7, 1, "c"]])], (), "committed-for-good"),
    "its storage may be behind": ([COMMITTED, poll(2, "n2", 3, commit=7, entries=[[7, 1, "c"]])], (), None),
    "it has applied nothing": ([COMMITTED, poll(2, "n2", 3, commit=7, applied=0, entries=[[7, 1, "c"]])], (), None),
    "it stays in term 0": ([LED, *(poll(at, "n1", 0) for at in (3, 4, 5, 6))], KILL, "terms-are-kept"),
    "it has its log, and term 0": ([LED, poll(2.5, "n1", 0, last_index=4)], KILL, "terms-are-kept"),
    "two leaders of term 0": ([poll(2, "n1", 0, "leader"), poll(3, "n2", 0, "leader")], (), "one-leader-a-term"),
    "each node wrote its first entries": (BOOTSTRAPPED, (), None),
    "later entries of that term differ": (
        [*BOOTSTRAPPED, *(poll(2, node, 1, entries=[[4, 1, node]]) for node in ("n1", "n2"))], (), "logs-match"),
    "a witness has no contents": ([COMMITTED, poll(2, "n2", 2, applied=7, entries=[[7, 2, None]])], (), None),
    "its storage is behind": ([COMMITTED, poll(2, "n2", 3, commit=7, applied=6, entries=[[7, 1, "c"]])], (), None),
    "an entry has two contents": ([COMMITTED, poll(2, "n2", 3, entries=[[7, 2, "c"]])], (), "logs-match"),
    "an entry follows another": (
        [COMMITTED, poll(2, "n2", 3, applied=7, entries=[[6, 2, "c"], [7, 2, "b"]])], (), "logs-match"),
    "the log changed while it was read": ([COMMITTED, poll(2, "n2", 3, entries=[[6, 2, "c"], [7, 2, "b"]])], (), None),
    "states differ": (
        [poll(1, "n1", 1, applied=5, hash="a"), poll(2, "n2", 1, applied=5, hash="b")], (), "same-log-same-state"),
    "terms fall in a log": ([poll(at, "n1", 3, entries=FALLING) for at in (2, 2.5)], (), "log-terms-only-grow"),
    "they fall after the entries that were read": (
        [poll(at, "n1", 3, entries=FALLING[:2], last_index=9, last_term=2) for at in (2, 2.5)], (),
        "log-terms-only-grow"),
    "they fall while it is overwritten": ([poll(at, "n1", 3, entries=FALLING) for at in (2, 2.1)], (), None),
    "applied falls": ([poll(2, "n1", 1, applied=5), poll(2.5, "n1", 1, applied=4)], (), "commits-in-order"),
    "it falls to a snapshot": ([poll(2, "n1", 1, applied=5), poll(3, "n1", 1, applied=4, snapshot_index=4)], (), None),
    "commit falls": ([poll(2, "n1", 1, commit=5, applied=4), poll(2.5, "n1", 1, commit=4, applied=4)], (), None),
    "indexes fall in a restart": (
        [poll(2, "n1", 1, commit=5, applied=5, hash="a"), poll(3, "n1", 1, commit=2, applied=2, hash="b")], KILL, None),
}  # fmt: skip


@pytest.mark.parametrize(("polls", "faults", "rule"), CASES.values(), ids=CASES)
def test_polls_show_a_violation_only_if_nothing_else_explains_them(polls, faults, rule):
    assert [anomaly.details["rule"] for anomaly in check(polls, faults).anomalies[:1]] == ([rule] if rule else [])


@pytest.mark.parametrize(
    ("regression_s", "rules"),
    [(3.2, ["terms-only-grow", "committed-for-good"]), (4.5, ["committed-for-good", "terms-only-grow"])],
)
def test_a_later_violation_comes_first_only_if_it_may_have_begun_first(regression_s, rules):
    polls = [COMMITTED, poll(3, "n2", 3, applied=7, entries=[[7, 1, "b"]])]
    polls += [poll(regression_s - 0.6, "n3", 3), poll(regression_s - 0.3, "n3", 3), poll(regression_s, "n3", 2)]
    assert [each.details["rule"] for each in check(sorted(polls, key=lambda each: each["time"])).anomalies] == rules


@pytest.mark.parametrize("seconds", [2.09, 2.1001, 2.15])
@pytest.mark.parametrize("before", [[VOTED], FOLLOWED])
@pytest.mark.parametrize("vote_after_restart", [None, "n2"])
def test_a_restart_is_not_blamed_for_a_vote_that_the_old_process_had_cleared(seconds, before, vote_after_restart):
    polls = [*before, poll(seconds, "n1", 3), poll(3.2, "n1", 3, vote=vote_after_restart)]
    exits = [{"node": "n1", "earliest": 2.05 * S, "time": 2.16 * S}]
    (anomaly,) = check(polls, fault(2.1, 3, "n1", "stops-process"), exits=exits).anomalies
    assert anomaly.details["rule"] == "votes-are-final"
    assert anomaly.text.startswith("n1 had voted for n2 in term 3, and later had no vote in that term")


def test_a_supervisor_may_restart_a_server_during_its_kill():
    kill = fault(2.1, 3, "n1", "stops-process")
    kill[1] = replace(kill[1], evidence={"n1": {"supervisor_restart_s": 0.02}})
    assert not check([VOTED, poll(2.15, "n1", 3)], kill).anomalies


@pytest.mark.parametrize("withdrawn", ["votes-are-final", "one-vote-a-term", "one-leader-a-term"])
def test_a_system_that_may_vote_again_may_clear_its_vote(withdrawn):
    assert not check([VOTED, poll(2.5, "n1", 3)], withdrawn=[withdrawn]).anomalies


def test_an_exit_may_explain_a_lower_term():
    exits = [{"node": "n1", "earliest": 2 * S, "time": 3 * S}]
    assert not check([poll(2, "n1", 3), poll(2.5, "n1", 2)], exits=exits).anomalies


def test_a_system_with_several_leaders_in_a_term_keeps_the_other_invariants():
    withdrawn = ["one-leader-a-term"]
    polls = [*TWO_LEADERS, poll(3, "n1", 3, vote="n2", entries=[[7, 3, "a"]]), poll(4, "n2", 3, entries=[[7, 3, "b"]])]
    result = check(polls, withdrawn=withdrawn)
    assert not result.anomalies
    assert result.details["unchecked"]["one-leader-a-term"] == "not promised"
    both = [poll(5, node, 3, applied=7, entries=[[7, 3, node]]) for node in ("n1", "n2")]
    assert [each.details["rule"] for each in check(polls + both, withdrawn=withdrawn).anomalies] == [
        "committed-for-good"
    ]


def test_without_durability_the_check_ends_at_the_first_crash():
    result = check([LED, poll(2.5, "n1", 2)], KILL, ["durability"])
    assert not result.anomalies
    assert "only until 2.1 s" in result.details["warnings"][0]


def test_states_may_have_differed_since_they_were_last_equal():
    states = [
        (1, "n1", 5, "a"),
        (2, "n2", 5, "a"),
        (8, "n1", 7, "b"),
        (8, "n2", 8, "c"),
        (9, "n1", 9, "d"),
        (9, "n2", 9, "e"),
    ]
    (anomaly,) = check([poll(at, node, 1, applied=index, hash=state) for at, node, index, state in states]).anomalies
    assert (anomaly.details["time"], anomaly.details["until"]) == (1 * S, 9 * S)


def test_only_a_restart_is_a_test_of_persistence():
    polls = [LED, {"time": 2 * S + 9, "node": "n1"}, poll(2.5, "n1", 3, vote="n1")]
    assert {"terms-are-kept", "votes-are-kept"} <= check(polls, KILL).details["invariants"].keys()
    assert {"terms-are-kept", "votes-are-kept"} <= check(polls).details["unchecked"].keys()


def test_a_term_that_a_leader_may_have_told_is_no_witness():
    polls = [LED, {"time": 2 * S + 9, "node": "n1"}, poll(2.5, "n1", 4), poll(2.6, "n2", 4, "leader")]
    assert "terms-are-kept" in check(polls, KILL).details["unchecked"]


def test_a_moment_in_term_0_leaves_persistence_unchecked():
    details = check([LED, poll(2.5, "n1", 0), poll(3, "n1", 3)], KILL, ["votes-are-kept"]).details
    assert "terms-are-kept" not in details["invariants"]
    assert "n1 was briefly in term 0" in details["warnings"][0]


def test_a_single_voter_leads_before_it_has_synced():
    polls = [poll(1, "n2", 2, "learner"), LED, poll(2.5, "n1", 2)]
    assert not PolledInvariants().violations(Recording(History(KILL), statuses=polls))


@pytest.mark.heavy
@sizes("subsets", 4, slow=64)
def test_a_correct_cluster_violates_nothing_whichever_fields_it_leaves_out(subsets):
    optional = FIELDS[2:]
    for seed, mask in enumerate(Random(0).sample(range(2 ** len(optional)), subsets)):
        model = ModelRaft(seed)
        left_out = {name for bit, name in enumerate(optional) if mask >> bit & 1}
        model.order = [name for name in model.order if name not in left_out]
        result = model.run(10)
        assert not result.anomalies, left_out
        has_no_index = {"last_index", "commit", "applied"} <= left_out  # then its log cannot be read either
        assert {*result.details["missing"]} <= left_out | ({"log_entries()"} if has_no_index else set())


def test_the_result_says_what_would_add_more():
    details = check([LED, poll(2.5, "n1", 3, "leader", vote="n1")]).details
    assert [*details["invariants"]] == ["terms-only-grow", "votes-are-final", "one-vote-a-term", "one-leader-a-term"]
    assert details["missing"] == ["log_entries()", "last_index", "commit", "applied", "hash"]
    assert details["unchecked"]["terms-are-kept"].startswith("no node with a synced term was polled")


# Majorities, in a run with scenarios

LEADS = poll(1, "n1", 3, "leader", vote="n1", commit=7, last_index=7, last_term=3)
ABSENT = poll(1.5, "n3", 2, commit=5, last_index=5, last_term=2)
HAS = poll(1, "n2", 3, vote="n1", commit=5, last_index=7, last_term=3)
SHORT = {"vote": "n1", "commit": 5, "last_index": 5, "last_term": 2}
RESTART = [{"time": 2 * S + 9, "node": "n2"}], fault(2.1, 2.2, "n2", "stops-process")
OLD_ENTRY = poll(1, "n1", 3, "leader", commit=7, last_index=7, last_term=2)
OLD_COPY = poll(1.1, "n2", 3, vote="n1", commit=5, last_index=7, last_term=2)
QUORUM_CASES = {
    "a bare majority": ([LEADS, HAS, ABSENT], (), None),
    "nobody voted": ([LEADS, poll(1.5, "n2", 2), ABSENT], (), "elected-by-a-quorum"),
    "the voter's status is a little late": ([LEADS, poll(1.1, "n2", 2, last_index=5), ABSENT], (), None),
    "the voter was paused before it had published its status": (
        [LEADS, poll(2.5, "n2", 2), ABSENT], fault(0.9, 2.45, "n2", "pauses-process"), None),
    "it was paused before it was asked": (
        [poll(0.8, "n1", 2), LEADS, poll(2.5, "n2", 2), ABSENT], fault(0.3, 2.45, "n2", "pauses-process"),
        "elected-by-a-quorum"),
    "the members have changed": (
        [LEADS, poll(1.5, "n2", 2), ABSENT], fault(0.1, 0.2, "n2", "changes-membership"), None),
    "the leader's own vote went to another node": (
        [poll(1, "n1", 3, "leader", vote="n3"), poll(1.5, "n2", 3, vote="n1"), poll(1.5, "n3", 3, vote="n3")], (),
        None),
    "each node has its own ids": ([LEADS, poll(1.5, "n2", 3, vote="10.0.0.1"), ABSENT], (), None),
    "the voter lost the term": (
        [HAS, LEADS, ABSENT, *RESTART[0], poll(2.5, "n2", 2)], RESTART[1], "votes-are-durable-first"),
    "the deciding vote is gone": (
        [LEADS, poll(1.1, "n2", 3, vote="n1"), ABSENT, *RESTART[0], poll(2.5, "n2", 3)], RESTART[1], "votes-are-kept"),
    "a vote that was not needed is gone": (
        [LEADS, poll(1.1, "n2", 3, vote="n1"), poll(1.5, "n3", 3), *RESTART[0], poll(2.5, "n2", 3)], RESTART[1], None),
    "nobody has the entry": ([LEADS, poll(1.5, "n2", 3, **SHORT), ABSENT], (), "committed-by-a-quorum"),
    "its copy was removed": ([LEADS, HAS, poll(1.5, "n2", 3, **SHORT), ABSENT], (), "only-conflicts-are-cut"),
    "its copy was lost": (
        [LEADS, HAS, ABSENT, *RESTART[0], poll(2.5, "n2", 3, **SHORT)], RESTART[1], "entries-are-kept"),
    "its copy is in a snapshot": ([LEADS, poll(1.5, "n2", 3, **SHORT, applied=7), ABSENT], (), None),
    "figure 8": ([poll(0.9, "n2", 3, **SHORT), OLD_ENTRY, OLD_COPY, ABSENT], (), "own-term-is-counted"),
    "a stale log ends after the leader's own entry": (
        [poll(0.9, "n2", 3, **SHORT), LEADS, poll(1.01, "n2", 3, **SHORT), ABSENT | {"time": S + 9, "sent": S + 8},
         poll(1.1, "n2", 3, vote="n1", last_index=7, last_term=3), poll(1.6, "n3", 3, last_index=60, last_term=1)],
        (), None),
    "an earlier leader may have committed it": ([poll(0.9, "n2", 2, **SHORT), OLD_ENTRY, OLD_COPY, ABSENT], (), None),
    "the copy is in a snapshot that is still being restored": (
        [LEADS, HAS, ABSENT, *RESTART[0], poll(2.5, "n2", 3, vote="n1", applied=0, last_index=0, snapshot_index=7)],
        RESTART[1], None),
    "the new leader's commit index is inherited, and the copy is lost later": (
        [poll(0.5, "n2", 2, commit=7, last_index=7, last_term=2), OLD_ENTRY, OLD_COPY, ABSENT, *RESTART[0],
         poll(4.5, "n2", 3, **SHORT)], RESTART[1], "entries-are-kept"),
    "every node has the old entry": (
        [*(poll(0.9, node, 3, **SHORT) for node in ("n2", "n3")), OLD_ENTRY, OLD_COPY, OLD_COPY | {"node": "n3"}], (),
        None),
}  # fmt: skip


@pytest.mark.parametrize(("polls", "faults", "rule"), QUORUM_CASES.values(), ids=QUORUM_CASES)
def test_a_majority_is_missing_only_if_later_polls_rule_out_too_many_known_voters(polls, faults, rule):
    def violated(*voters):
        checker = PolledInvariants(scenarios=ScenarioLog([Play("any", Ending.PASSED)], dict.fromkeys(voters, 0)))
        return [each.details["rule"] for each in checker.violations(Recording(History(faults), statuses=polls))]

    assert violated("n1", "n2", "n3") == ([rule] if rule else [])
    assert violated("n1") == []


@pytest.mark.parametrize(("term", "is_named"), [(5, True), (4, False)])
def test_a_snapshot_has_no_entries_of_a_term_that_its_node_has_not_reached(term, is_named):
    polls = [poll(1, "n1", term, applied=3, last_index=30, last_term=2)]
    polls += [poll(at, "n1", term, applied=20, snapshot_index=20, last_index=30, last_term=2) for at in range(2, 7)]
    polls += [poll(9, "n2", 5, applied=10, entries=[[10, 5, None]])]
    checker = PolledInvariants(scenarios=ScenarioLog([Play("any", Ending.PASSED)]))
    rules = [each.details["rule"] for each in checker.violations(Recording(History([]), statuses=polls))]
    assert ("snapshots-replace-other-logs" in rules) == is_named


@pytest.mark.parametrize(("fields", "rules"), [({}, []), ({"applied": 0}, [CATCH_UP]), ({"commit": 5}, [CATCH_UP])])
def test_a_follower_that_reports_no_position_is_not_known_to_be_behind(fields, rules):
    log = ScenarioLog([Play("any", Ending.VIOLATED, stall=Stall(CATCH_UP, "n2", S, 9 * S, "behind"))])
    recording = Recording(History([]), statuses=[LEADS, poll(2, "n2", 3, **fields)])
    assert [each.details["rule"] for each in PolledInvariants(scenarios=log).violations(recording)] == rules


# What the monitor asks of a system


class Growing:
    """A leader that commits 10,000 entries between two polls."""

    name, implements_raft = "growing", True

    def __init__(self, entries=lambda first, last: [], **fields):
        self.ranges, self._entries, self._fields = [], entries, fields

    async def status(self, world, node, *, timeout_s):
        index = world.now() // 50_000
        return Status(
            role="leader", **{"term": 1, "commit": index, "applied": index, "last_index": index} | self._fields
        )

    async def log_entries(self, world, node, first, last, *, group, timeout_s):
        self.ranges.append(last - first + 1)
        return self._entries(first, last)


def watch(system):
    world = VirtualWorld()
    monitor = Monitor(world, system, NODES[:1], lambda line: None, wall_base_ns=0)

    async def main():
        monitor.watch_raft()
        monitor.start()
        await world.sleep(2.1)
        monitor.stop()

    world.run(main())
    monitor.raise_error()
    return [line["raft"][""].get("entries", []) for line in monitor.raft.lines]


@pytest.mark.parametrize(
    ("leader", "before_4_s", "waits"),
    [
        ({"term": 1, "commit": 2}, {"role": "follower", "term": 1, "commit": 2}, False),
        ({"term": 1, "commit": 2}, {"role": "follower", "term": 1, "commit": 2, "applied": None}, False),
        ({"term": 1, "commit": 2}, {"role": "follower", "term": 1, "commit": 1}, True),
        ({"term": 1, "commit": 2}, {"role": "follower", "term": 1, "commit": 2, "applied": 0}, True),
        ({"term": 0}, {"role": "follower", "term": 0}, False),
        ({"term": 1}, {"role": "follower", "term": 0}, True),
        ({"term": 1, "commit": 1, "applied": 1}, {"role": "leader", "term": 1, "commit": 1, "applied": 1}, True),
    ],
)
def test_the_start_up_waits_for_one_cluster_and_for_no_field_that_is_left_out(leader, before_4_s, waits):
    class Joining:
        name, implements_raft = "joining", True

        async def status(self, world, node, *, timeout_s):
            if node is NODES[0]:
                return Status(role="leader", **leader)
            return Status(**before_4_s) if world.now() < 4 * S else Status(role="follower", **leader)

    world = VirtualWorld()
    monitor = Monitor(world, Joining(), NODES, lambda line: None, wall_base_ns=0)

    async def main():
        monitor.start()
        assert await wait_whole(world, monitor, 20) is None
        monitor.stop()

    world.run(main())
    assert (world.now() >= 4 * S) == waits


def test_the_cost_of_a_poll_does_not_grow_with_the_log():
    system = Growing(lambda first, last: [(index, 1, b"\xff" * 1000) for index in range(1, last + 99)])
    lengths = [len(entries) for entries in watch(system) if entries]
    assert lengths == system.ranges == [OVERLAP + 1, MAX_ENTRIES, MAX_ENTRIES, MAX_ENTRIES]


@pytest.mark.parametrize(("last_index", "end"), [(12, 12), (8, 8), (None, 10)])
def test_nothing_is_asked_for_beyond_what_the_status_shows(last_index, end):
    """A commit index may be ahead of the log."""
    asked = set()
    watch(Growing(lambda first, last: asked.add(last) or [], commit=10, applied=7, last_index=last_index))
    assert asked == {end}


def test_entries_before_a_gap_are_left_out():
    system = Growing(lambda first, last: [(index, 1, "") for index in (first, last - 1, last)])
    assert {len(entries) for entries in watch(system) if entries} == {2}


@pytest.mark.parametrize("entries", [[(1, 1)], [("1", 1, "")], {"entries": []}, [(1, 1, object())]])
def test_a_wrong_result_of_log_entries_is_the_plug_ins_error(entries):
    with pytest.raises(PluginError, match="must"):
        watch(Growing(lambda first, last: entries))


@pytest.mark.parametrize(("name", "value"), [("term", True), ("commit", 1.5), ("applied", "7"), ("last_index", "7")])
def test_so_is_a_field_of_the_wrong_type(name, value):
    with pytest.raises(PluginError, match=f"^The `{name}` of a Status must be an integer, not {value!r}.$"):
        watch(Growing(**{name: value}))


def test_the_order_of_a_values_keys_does_not_matter():
    values = [{1: b"a", 2: {"x": 1, "y": 2}}, {2: {"y": 2, "x": 1}, 1: b"a"}, {1: b"b", 2: {"x": 1, "y": 2}}]
    entries = watch(Growing(lambda first, last: [(last - at, 1, value) for at, value in enumerate(values)]))[-1]
    assert entries[0][2] != entries[1][2] == entries[2][2]


@pytest.mark.parametrize(
    ("election_s", "active_ms", "polled_ms", "can_wait"),
    [
        (2.0, 0, 950, True),
        (2.0, 0, 850, False),  # the longest pause is over
        (2.0, 900, 950, False),  # something has just happened
        (0.8, 0, 970, False),  # quick timers
        (0.0, 0, 999, False),  # they have not been measured yet
    ],
)
def test_only_a_quiet_cluster_with_slow_timers_is_polled_less_often(election_s, active_ms, polled_ms, can_wait):
    world = Mock(now=Mock(return_value=active_ms * 10**6))
    poller = RaftPoller(world, Mock())
    poller.election_s = election_s
    poller.hasten("n1")
    world.now.return_value = 10**9
    assert poller.can_wait(polled_ms * 10**6) is can_wait
