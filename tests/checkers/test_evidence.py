"""What a run tested, and which gaps in that make it unknown."""

import pytest

from raftstorm.checkers.checker import Recording
from raftstorm.checkers.cluster.silences import RecoveryTerms
from raftstorm.checkers.coverage.evidence import assess_run
from raftstorm.checkers.coverage.gaps import assess_file
from raftstorm.checkers.coverage.run_outline import PlannedStep, RunOutline
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import History
from raftstorm.checkers.overload import SchedulingDelay
from raftstorm.checkers.verdict import Gap

NS = 10**9
OVERLOADED = SchedulingDelay(measured_s=30, total_s=12, max_s=0.4)
FAULT = [{"time": NS, "process": "nemesis", "type": kind, "f": "x", "fault": "f1"} for kind in ("invoke", "ok")]


def op(at_s, f, outcome="ok", *, node="n1", key="k", error=None):
    common = {"time": round(at_s * NS), "process": 0, "f": f, "key": key}
    return [{**common, "type": "invoke"}, {**common, "type": outcome, "node": node, "error": error}]


def history(*operations):
    events = sorted((event for each in operations for event in each), key=lambda event: event["time"])
    return History(
        [Event(index=at, **{"value": 1, **event, "type": EventType(event["type"])}) for at, event in enumerate(events)]
    )


def assess(*operations, statuses=(), **outline):
    run = RunOutline(**{"main": (0, 30 * NS), "final_reads_ns": 31 * NS, **outline})
    return list(assess_run(Recording(history(*operations), statuses=statuses), run))


def gaps(findings):
    return [(gap.kind, gap.harmless, gap.count) for gap in findings if isinstance(gap, Gap)]


def poll(at_s, node, role, term=0):
    return {"time": at_s * NS, "node": node, "role": role, "term": term}


@pytest.mark.parametrize(
    ("reads", "expected"),
    [
        ([op(32, "read")], []),
        ([op(32, "read", "fail"), op(33, "read", node="n2")], []),
        ([op(32, "read", "fail")], [("unread-writes", False, 2)]),
        ([op(32, "read", key="other")], [("unread-writes", False, 2)]),
        ([op(3, "read"), op(32, "read", "fail")], [("unread-writes", False, 2)]),
        ([op(3, "read")], [("unread-writes", True, 2)]),
    ],
)
def test_acknowledged_writes_need_a_final_read(reads, expected):
    findings = assess(op(1, "write"), op(2, "write"), *reads)
    assert gaps(findings) == expected
    assert ("Every written key was read at the end." in findings) == (not expected)


def test_the_remedy_names_the_error_of_the_final_reads():
    (gap,) = assess(op(1, "write"), op(32, "read", "fail", error="NotPrimaryError"))
    assert "1 acknowledged write to k" in gap.text
    assert "failed with NotPrimaryError" in gap.text


def test_workloads_that_swarm_testing_left_out_are_stated():
    assert gaps(assess(simulated=True, omitted_workloads=["bank", "set"])) == [("omitted-workloads", True, 2)]


def test_the_simulator_needs_no_reads_and_a_file_only_gets_the_count():
    assert assess(op(1, "write"), simulated=True) == []
    assert gaps(assess_file(history(op(1, "write")))) == [("unread-writes", True, 1)]


@pytest.mark.parametrize(
    ("on_n2", "role", "expected"),
    [
        ([op(1, "read", node="n2")], None, []),
        ([op(1, "write", "fail", node="n2", error="not-leader")], None, []),
        (
            [op(1, "write", "fail", node="n2", error="connect"), op(2, "read", "fail", node="n2", error="not-leader")],
            None,
            [],
        ),
        ([op(1, "write", "fail", node="n2", error="ReadOnly")], "replica", []),
        ([op(1, "write", "fail", node="n2", error="ReadOnly")], "unavailable", [("unreached-nodes", False, 1)]),
        ([op(1, "write", "fail", node="n2", error="connect: Refused")], "replica", [("unreached-nodes", False, 1)]),
        (
            [op(1, "read", "fail", node="n2", error="Reset"), op(40, "write", "info", node="n2", error="Reset")],
            "replica",
            [("unreached-nodes", False, 1)],
        ),
        ([], "replica", [("unused-nodes", True, 1)]),
        ([], None, [("unreached-nodes", False, 1)]),
    ],
)
def test_every_node_must_answer_clients(on_n2, role, expected):
    findings = assess(op(0, "read"), *on_n2, statuses=[poll(1, "n2", role)], client_nodes=["n1", "n2"])
    assert gaps(findings) == expected


@pytest.mark.parametrize(
    ("error", "words"), [("connect: Refused", "Clients never reached n2"), ("HTTP 500", "n2 served no request")]
)
def test_a_node_that_may_have_sent_the_errors_is_not_called_unreached(error, words):
    findings = assess(op(0, "read"), op(1, "write", "info", node="n2", error=error), client_nodes=["n1", "n2"])
    assert [gap.text.startswith(words) for gap in findings if isinstance(gap, Gap)] == [True]


@pytest.mark.parametrize(
    ("killed", "healed_s", "elected_s", "is_stated"),
    [(["n1"], 17, 18, True), (["n1"], 17, 16, False), (["n1"], 4, 5, False), (["n1", "n3"], 17, 18, False)],
)
def test_an_election_that_waits_for_the_old_leader_is_no_failover(killed, healed_s, elected_s, is_stated):
    common = {"process": "nemesis", "f": "kill", "fault": "f1", "effects": ["stops-process"]}
    kill = [
        {**common, "time": at_s * NS, "type": kind, "value": {"action": action, "targets": killed}}
        for at_s, action in ((2, "begin"), (healed_s, "end"))
        for kind in ("invoke", "ok")
    ]
    statuses = [poll(1, "n1", "leader"), poll(1, "n2", "follower"), poll(1, "n3", "follower")]
    findings = assess(kill, statuses=[*statuses, poll(elected_s, "n2", "leader", term=1)])
    assert ("while the leader n1 was away for 15 s" in str(findings)) == is_stated
    assert ("Faults caused a change of leader." in findings) != is_stated


@pytest.mark.parametrize(("role", "text"), [("leader", "n1 stayed leader"), ("follower", "No node but n1 was seen")])
def test_a_leader_that_returns_without_terms_did_not_stay(role, text):
    findings = assess(FAULT, statuses=[poll(0, "n1", "leader"), poll(5, "n1", role), poll(9, "n1", "leader")])
    assert [gap.text.startswith(text) for gap in findings if getattr(gap, "kind", "") == "undisturbed-leader"] == [True]


@pytest.mark.parametrize("term", [1, 2])
def test_a_proxy_is_not_called_the_leader(term):
    polls = [poll(0, "n1", "leader", term=1), poll(9, "n1", "leader", term=term)]
    said = str(assess(FAULT, statuses=polls, proxies=["n1"]))
    assert "Only the proxy n1 was polled" in said
    assert "stayed leader" not in said
    assert "elected" not in said


@pytest.mark.parametrize(
    ("faults", "later", "expected"),
    [
        (FAULT, poll(20, "n1", "leader"), [("undisturbed-leader", True, None)]),
        (FAULT, poll(35, "n2", "leader"), [("undisturbed-leader", True, None)]),  # after the final restart
        (FAULT, poll(20, "n2", "leader"), []),
        (FAULT, poll(20, "n1", "leader", term=2), []),
        ([], poll(20, "n1", "leader"), []),
    ],
)
def test_a_leader_that_outlasts_all_faults_is_stated(faults, later, expected):
    assert gaps(assess(faults, statuses=[poll(1, "n1", "leader"), later])) == expected


@pytest.mark.parametrize(
    ("last_s", "outline", "expected"),
    [
        (26, {}, []),
        (20, {}, [("outage", True, None)]),
        (6, {}, [("outage", False, None)]),
        (6, {"chosen_faults": True}, [("outage", True, None)]),
        (6, {"simulated": True}, [("outage", True, None)]),
        (6, {"chosen_faults": True, "delay": OVERLOADED}, [("outage", False, None), ("overload", True, None)]),
        (30, {"delay": OVERLOADED}, [("overload", True, None)]),
        (30, {"delay": SchedulingDelay(measured_s=30, total_s=3, max_s=2)}, [("overload", True, None)]),
        (30, {"delay": SchedulingDelay(by_second=[(20, 3)])}, [("overload", True, None)]),
        (30, {"delay": SchedulingDelay(by_second=[(at, 0.9) for at in range(9, 16)])}, [("overload", False, None)]),
        (30, {"delay": SchedulingDelay(by_second=[(10, 6), (20, 6)])}, [("overload", False, None)]),
        (30, {"delay": SchedulingDelay(measured_s=30, total_s=1, max_s=0.1)}, []),
    ],
)
def test_outages_and_overload(last_s, outline, expected):
    writes = [op(at, "write", "ok" if at <= last_s else "fail") for at in range(31)]
    assert gaps(assess(FAULT, *writes, op(32, "read"), **outline)) == expected


def test_chosen_faults_do_not_excuse_an_outage_that_none_preceded():
    writes = [op(at, "write", "ok" if at > 25 else "fail", error="no volumes") for at in range(31)]
    [gap] = [each for each in assess(*writes, op(32, "read"), chosen_faults=True) if isinstance(each, Gap)]
    assert not gap.harmless
    assert gap.text.endswith("Without any fault, writes failed with no volumes.")


@pytest.mark.parametrize(
    ("step", "expected"),
    [
        (PlannedStep("a later step", done=True), []),
        (PlannedStep("a later step"), [("skipped-steps", False, 1)]),
        (PlannedStep("a later step", skipped="no time"), [("skipped-steps", False, 1)]),
        (PlannedStep("a later step", skipped="no need", harmless=True), [("skipped-steps", True, 1)]),
    ],
)
def test_a_planned_step_is_done_or_reported(step, expected):
    assert gaps(assess(steps=[step])) == expected


@pytest.mark.parametrize(
    ("error", "role", "expected"),
    [
        ("refused", "unavailable", [("unrecovered-node", False, 1)]),
        ("refused", "replica", [("unrecovered-node", False, 1)]),
        ("not-leader", "replica", []),
    ],
)
def test_a_node_that_fails_every_final_read_is_named(error, role, expected):
    reads = op(1, "read"), op(32, "read", "fail", error=error)
    findings = assess(*reads, client_nodes=["n1"], statuses=[poll(33, "n1", role)])
    assert gaps(findings) == expected
    assert ("Clients reached every node." in findings) == (not expected)


def test_a_leader_that_is_elected_again_is_no_change_of_leader():
    findings = [*assess(FAULT, statuses=[poll(1, "n1", "leader"), poll(20, "n1", "leader", term=2)])]
    assert "n1 was elected again, and no other node was seen to lead." in findings
    assert "Faults caused a change of leader." not in findings


def test_interrupted_final_reads_say_who_answered():
    steps = [PlannedStep(name, skipped="the run ended early", harmless=True) for name in ("final reads", "restarting")]
    reads = [op(32, "read"), op(33, "read", "fail", node="n2", error="timeout")]
    reads.append(op(34, "read", "fail", node="n3", error="not-leader"))
    assert [gap.text for gap in assess(op(1, "write"), *reads, steps=steps) if isinstance(gap, Gap)] == [
        "The final reads did not finish (the run ended early): n1 answered 1 of 1, n2 answered none of 1 (timeout).",
        "Not done: restarting (the run ended early).",
    ]
    assert assess(op(1, "write"), steps=steps)[0].text == "Not done: final reads, restarting (the run ended early)."


@pytest.mark.parametrize(
    ("targets", "outcome", "expected"),
    [
        (["pooler"], "ok", [("bypassed-proxies", False, 1)]),
        (["pooler", "n1"], "ok", [("bypassed-proxies", True, 1)]),
        (["pooler"], "info", []),  # the client may have its own way to the pooler
        (["n1"], "ok", []),
    ],
)
def test_a_fault_on_a_proxy_that_no_request_passes_has_tested_nothing(targets, outcome, expected):
    faults = [
        [event | {"fault": target, "value": {"action": "begin", "targets": [target]}} for event in FAULT]
        for target in targets
    ]
    findings = assess(*faults, op(2, "write", outcome), op(32, "read"), unused_proxies=["pooler"])
    assert [gap for gap in gaps(findings) if gap[0] == "bypassed-proxies"] == expected


@pytest.mark.parametrize(
    ("failover_s", "withdrawn", "warns"), [(5, {}, True), (None, {}, False), (5, {"failover@n1": "option"}, False)]
)
def test_only_a_promised_failover_is_missed(failover_s, withdrawn, warns):
    terms = RecoveryTerms(60, failover_source="failover_timeout_s", failover_s=failover_s, withdrawn=withdrawn)
    findings = assess(FAULT, statuses=[poll(1, "n1", "leader"), poll(20, "n1", "leader")], recovery=terms)
    assert ("no failover was tested" in str(findings)) == warns
