"""A cluster must recover after the final heal, and an overloaded machine is not blamed on it."""

from dataclasses import replace

import pytest

from raftstorm.checkers.checker import Recording
from raftstorm.checkers.cluster.silences import RecoveryTerms
from raftstorm.checkers.coverage.liveness import without_overloaded
from raftstorm.checkers.coverage.recovery_gaps import assess_recovery
from raftstorm.checkers.coverage.run_outline import RunOutline
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import History
from raftstorm.checkers.liveness.final_recovery import check_final_recovery, track_silences
from raftstorm.checkers.overload import SchedulingDelay
from raftstorm.checkers.verdict import Verdict

NS = 10**9
ROLES = {"L": "leader", "f": "follower", "u": "unavailable", "r": "ready"}
OUTCOMES = {
    "o": {"type": EventType.OK},
    "r": {"type": EventType.OK, "served_by": "n0"},
    "x": {"type": EventType.FAIL, "error": "timeout"},
    "n": {"type": EventType.FAIL, "error": "not-leader"},
    "e": {"type": EventType.FAIL, "error": "exception: KeyError"},
}
RUN = RunOutline(main=(0, 9 * NS), final_reads_ns=20 * NS, client_nodes=["n0", "n1", "n2"], recovery=RecoveryTerms(15))


def recording(before, *after, requests=(), effects=("stops-process",), healing="ok"):
    """Polls and reads from three nodes once a second. A fault on n1 lasts from 5 to 8 s. Healing ends at 10 s."""
    steps = [(5, "invoke", "begin"), (6, "ok", "begin"), (7, "invoke", "end"), (8, "ok", "end")]
    fault = {"process": "nemesis", "f": "kill", "fault": "k1", "effects": effects}
    records = [
        {"time": second * NS, "type": EventType(kind), "value": {"action": action, "targets": ["n1"]}, **fault}
        for second, kind, action in steps
    ]
    records.append({"time": 10 * NS, "process": "nemesis", "type": EventType(healing), "f": "heal", "value": {}})
    for second, outcomes in enumerate(outcomes for outcomes, seconds in requests for _ in range(seconds)):
        for number, outcome in enumerate(outcomes):
            if outcome != ".":
                read = {"time": second * NS + 1, "process": number, "f": "read", "key": "k", "value": None}
                records += [read | {"type": EventType.INVOKE}, read | {"node": f"n{number}", **OUTCOMES[outcome]}]
    records.sort(key=lambda record: record["time"])
    events = [Event(index=index, **record) for index, record in enumerate(records)]
    rows = [before] * 11 + [roles for roles, seconds in after for _ in range(seconds)]
    polls = [
        {"time": second * NS, "node": f"n{number}", "role": ROLES[role], "term": 0}
        for second, roles in enumerate(rows)
        for number, role in enumerate(roles)
    ]
    return Recording(History(events), statuses=polls)


@pytest.mark.parametrize(
    ("before", "after", "kinds"),
    [
        ("Lff", [("uuu", 10), ("fLf", 30)], []),
        ("Lff", [("uuu", 14)], []),
        ("Lff", [("uuu", 20)], ["no-recovery"]),
        ("Lff", [("fff", 20), ("Lff", 2)], ["no-recovery"]),
        ("rrr", [("uuu", 20)], ["no-recovery"]),
        ("rrr", [("uur", 20)], []),
        ("Lff", [("LLf", 30)], ["several-leaders"]),
        ("Lff", [("LLf", 10)], []),
        ("Lff", [("LLf", 25), ("fLf", 2)], []),
        ("LLL", [("LLL", 30)], []),
    ],
)
def test_anomalies(before, after, kinds):
    result = check_final_recovery(recording(before, *after), replace(RUN, recovery=None), 15)
    assert [anomaly.kind for anomaly in (result.anomalies if result else ())] == kinds


def test_an_overloaded_machine_is_not_blamed_on_the_cluster():
    run = replace(RUN, delay=SchedulingDelay(measured_s=30, total_s=12))
    for evidence in (recording("Lff", ("uuu", 20)), recording("Lff", ("Lff", 20), requests=[("ooo", 10), ("oxo", 20)])):
        result = without_overloaded(check_final_recovery(evidence, run), evidence.history, run)
        assert (result.verdict, list(result.anomalies)) == (Verdict.UNKNOWN, [])


def found(evidence, run=RUN, crashed=()):
    result = check_final_recovery(evidence, run, crashed=crashed)
    return [(each.kind, each.details.get("node")) for each in (result.anomalies if result else ())]


STUCK, DOWN = [("stuck-node", "n1")], [("no-recovery", None)]


@pytest.mark.parametrize(
    ("roles", "before", "after", "expected"),
    [
        ("Lff", "ooo", [("oxo", 20)], STUCK),  # its status still answers
        ("Luf", "ooo", [("oxo", 20)], STUCK),
        ("Luf", "ooo", [("o.o", 20)], STUCK),  # nobody asks it, but it answers no poll
        ("Luf", "ooo", [("ooo", 20)], []),  # its status is wrong
        ("Lff", "ooo", [("oxo", 12), ("o.o", 8)], []),  # the limit was not waited out
        ("Lff", "ooo", [("oxo", 19), ("ooo", 1)], []),
        ("Lff", "ooo", [("ooo", 8), ("oxo", 12)], []),
        ("Lff", "ooo", [("ooo", 3), ("oxo", 17)], STUCK),
        ("Lff", "ooo", [("ono", 20)], []),  # a former leader rejects requests
        ("Lff", "ono", [("oxo", 20)], STUCK),
        ("Lff", "oxo", [("oxo", 20)], []),  # it never served
        ("Lff", "xox", [("oxx", 20)], []),  # it fails as the standbys always did
        ("Lff", "ooo", [("oeo", 20)], []),  # the client has a bug
        ("Lff", "ooo", [("oxo", 1), ("oro", 19)], []),  # its clients are redirected
        ("Luf", "ooo", [("oro", 20)], STUCK),
        ("Lff", "ooo", [("xxx", 20)], DOWN),  # whatever the status says
        ("Lff", "onn", [("nnn", 20)], DOWN),
        ("fff", "ooo", [("...", 20)], DOWN),
        ("fff", "ooo", [("...", 19), ("ooo", 1)], []),  # it serves, although it reports no leader
    ],
)
def test_what_did_not_recover(roles, before, after, expected):
    assert found(recording("Lff", (roles, 20), requests=[(before, 5), ("...", 6), *after])) == expected


@pytest.mark.parametrize(
    ("terms", "effects", "crashed", "expected"),
    [
        (RecoveryTerms(15), ["stops-process"], [], STUCK),
        (None, ["stops-process"], [], []),  # an earlier release did not wait
        (RecoveryTerms(100), ["stops-process"], [], []),
        (RecoveryTerms(15, assisted=True), ["stops-process"], [], []),  # the time counts from its hook
        (RecoveryTerms(5, assisted=True), ["stops-process"], [], STUCK),
        (RecoveryTerms(15, durable=False), ["stops-process"], [], []),
        (RecoveryTerms(15, durable=False), ["pauses-process"], [], STUCK),
        (RecoveryTerms(15), ["damages-files"], [], []),
        (RecoveryTerms(15), ["stops-process"], ["n1"], []),
    ],
)
def test_what_excuses_a_silent_node(terms, effects, crashed, expected):
    evidence = recording("Lff", ("Lff", 20), requests=[("ooo", 5), ("oxo", 26)], effects=effects)
    assert found(evidence, replace(RUN, recovery=terms), crashed) == expected


def test_a_failed_healing_is_not_blamed_on_the_cluster():
    assert found(recording("Lff", ("uuu", 20), requests=[("ooo", 5), ("xxx", 26)], healing="fail")) == []


@pytest.mark.parametrize(("effects", "is_harmless"), [(["damages-files"], True), (["undeclared"], False)])
def test_only_a_declared_effect_excuses_a_stuck_node(effects, is_harmless):
    evidence = recording("Lff", ("Lff", 20), requests=[("ooo", 5), ("oxo", 26)], effects=effects)
    notes = assess_recovery(evidence, RUN, track_silences(evidence, RUN))
    assert [each.harmless for each in notes if getattr(each, "kind", "") == "unrecovered-node"] == [is_harmless]


def test_a_stuck_node_is_described_with_its_evidence():
    result = check_final_recovery(recording("Lff", ("Lff", 20), requests=[("ooo", 5), ("oxo", 26)]), RUN)
    assert result.anomalies[0].text == (
        "n1 served nothing in the 22 s after 8.0 s, when no fault was active: 23 requests failed (timeout), and it "
        "still answered polls (follower); the limit is 15 s"
    )


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [("ooo", "oxo", []), ("ooo", "oxx", [("stuck-node", "n2")]), ("ooo", "xxx", DOWN), ("non", "nxn", [])],
    ids=["its node", "another node", "a cluster with an intact majority", "a cluster that depended on it"],
)
def test_a_damaged_file_excuses_only_what_may_depend_on_it_and_says_so(before, after, expected):
    evidence = recording("Lff", ("Lff", 20), requests=[(before, 5), (after, 26)], effects=["damages-files"])
    assert found(evidence) == expected
    if not expected:
        [gap] = assess_recovery(evidence, RUN, track_silences(evidence, RUN))
        assert gap.text.endswith("because a fault may have destroyed data on n1.")
        assert gap.harmless == (before == "ooo")
