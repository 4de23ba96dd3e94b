"""What an anomaly came after, and the patterns that are narrowed to that."""

import json

import pytest

from raftstorm.checkers.faults.effects import Effect
from raftstorm.checkers.history import decode
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.expected import with_expected
from raftstorm.results.analysis.cause.preceding_faults import with_circumstances
from raftstorm.results.analysis.expected_patterns import (
    matching_pattern,
    narrowest_pattern,
    no_fault_warning,
    simulation_pattern_error,
)
from raftstorm.results.analysis.failure_signature import Failure
from raftstorm.results.analysis.triggers import class_of, narrowest
from raftstorm.results.storage.run_info import RunInfo, decode_run

NS = 10**9
EFFECTS = {"partition": ["cuts-links"], "power": ["stops-process", "loses-unsynced-data"], "disk": ["impairs-disk"]}


def checked(kind, faults, election_s=None, error=None):
    """An element is added at 10 s, and is missing at 30 s. Each fault lasts for 3 s, or fails with `error`."""
    events = [
        {"time": at_s * NS + offset, "process": 0, "type": type, "f": f, "key": "s", "value": value, "node": "n1"}
        for at_s, f, value in ((10, "add", 1), (30, "read", []))
        for offset, type in enumerate(("invoke", "ok"))
    ]
    for number, (name, at_s) in enumerate(faults.items(), start=1):
        common = {"process": "nemesis", "f": name, "fault": f"f{number}", "effects": EFFECTS[name]}
        steps = [(at_s, "begin", "invoke"), (at_s, "begin", "ok"), (at_s + 3, "end", "invoke"), (at_s + 3, "end", "ok")]
        events += [
            {"time": time_s * NS + 5, "type": type, "value": {"action": action}, "error": error, **common}
            for time_s, action, type in ([steps[0], (at_s + 3, "begin", "fail")] if error else steps)
        ]
    events.sort(key=lambda event: event["time"])
    history = decode("".join(json.dumps({"index": at, **each}) + "\n" for at, each in enumerate(events)).encode())
    statuses = [
        {"time": at_s * NS, "node": node, "role": "leader" if is_new == (at_s >= (election_s or 99)) else "follower"}
        for at_s in range(40)
        for node, is_new in (("n1", False), ("n2", True))
    ]
    evidence = Evidence.of(history, {}, RunInfo(), statuses)
    operations = [operation.invoked for operation in history.operations]
    anomaly = {"checker": "set: set-full", "kind": kind, "text": "", "operations": operations}
    return with_circumstances({"verdict": "invalid", "anomalies": [anomaly]}, evidence), evidence


@pytest.mark.parametrize(
    ("kind", "faults", "election_s", "after", "suspect"),
    [
        ("lost", {}, None, "no fault", None),
        ("lost", {}, 11, "no fault", None),
        ("lost", {"partition": 1}, 3, "no fault", None),
        ("lost", {"partition": 11}, 13, "failover, fault, partition", "f1"),
        ("lost", {"partition": 11}, None, "fault, partition", "f1"),
        ("lost", {"partition": 20}, 22, "fault, partition", "f1"),
        ("lost", {"disk": 15, "power": 20}, None, "disk, disk fault, fault, power, power failure, restart", "f2"),
        ("lost", {"power": 31}, None, "no fault", None),
        ("stale-read", {"partition": 1}, 3, "failover, fault, partition", "f1"),
        ("stale-read", {"partition": 8}, 3, "fault, partition", "f1"),
        ("stale-read", {"partition": 1, "power": 33}, 35, "fault, partition", "f1"),
    ],
)
def test_a_loss_comes_after_a_failover_only_if_it_was_written_near_one(kind, faults, election_s, after, suspect):
    [anomaly] = checked(kind, faults, election_s)[0]["anomalies"]
    terms = [each for each in anomaly["details"]["after"] if each != "network or process fault"]
    assert (", ".join(terms), anomaly["details"].get("suspect")) == (after, suspect)


@pytest.mark.parametrize(
    ("kind", "faults", "circumstance", "trigger", "term"),
    [
        ("lost", {}, "", "no fault", "no fault"),
        ("lost", {"power": 1, "partition": 11}, "", "network or process fault", "failover"),
        ("stale-read", {"power": 1, "partition": 11}, "", "network or process fault", "failover"),
        ("stale-read", {"partition": 1, "disk": 20}, "", "disk fault", "disk fault"),
        ("lost", {"partition": 11, "power": 20}, "", "unknown trigger", "power failure"),
        ("lost", {"partition": 11, "power": 20}, "deposed-leader", "unknown trigger", "power failure"),
        ("lost", {"partition": 1, "power": 11}, "lost-in-power-loss", "power failure", "power failure"),
        ("stale-read", {"partition": 1, "power": 5}, "", "unknown trigger", "power failure"),
    ],
)
def test_the_class_comes_from_the_faults_that_may_have_caused_that_anomaly(kind, faults, circumstance, trigger, term):
    verdict, evidence = checked(kind, faults, election_s=13)
    cause = {"rule": "", "text": "", "anomalies": [0], "claims": [], "circumstance": circumstance}
    after = with_circumstances(verdict | {"cause": cause}, evidence)["anomalies"][0]["details"]["after"]
    assert (class_of(after), narrowest(after)) == (trigger, term)
    assert circumstance != "lost-in-power-loss" or "failover" not in after


@pytest.mark.parametrize(
    ("pattern", "covered"),
    [
        ("set: lost", [True, True, True]),
        ("set: lost after a fault", [False, True, True]),
        ("set: lost after a failover", [False, True, False]),
        ("lost  after  Partition", [False, True, False]),
        ("set: lost after a power failure", [False, False, True]),
        ("set: lost after no fault", [True, False, False]),
        ("queue: lost after a failover", [False, False, False]),
        ("set: lost after a failover containing nothing", [False, False, False]),
    ],
)
def test_a_narrowed_pattern_covers_only_its_circumstance(pattern, covered):
    runs = [checked("lost", {}), checked("lost", {"partition": 9}, 11), checked("lost", {"power": 20})]
    marked = [with_expected(verdict, [pattern], "it", evidence)["anomalies"][0] for verdict, evidence in runs]
    assert ["expected" in anomaly for anomaly in marked] == covered


def test_the_word_after_keeps_its_meaning_in_a_name_and_in_a_text():
    assert matching_pattern(Failure("", "lock", "fencing", "used-after-release"), "", ["used after release"])
    assert matching_pattern(Failure("", "set", "full", "lost"), "gone after noon", ["lost containing gone after noon"])
    assert "only failures on real nodes" in simulation_pattern_error("set: lost after a failover", ["set"])


@pytest.mark.parametrize(
    ("failure", "after", "pattern"),
    [
        (Failure("", "set", "full", "lost"), ["fault", "kill", "failover", "restart"], "set: lost after a failover"),
        (Failure("", "", "recovery", "stuck-node"), ["fault", "pause"], "recovery: stuck node after pause"),
        (Failure("", "set", "full", "lost"), [], "set: lost"),
        (
            Failure("", "", "exits", "node-failed", "nodes-keep-running", site="bad record #"),
            ["disk fault", "power failure"],
            "Crash freedom after a disk fault containing bad record #",
        ),
    ],
)
def test_the_narrowest_pattern_covers_its_failure(failure, after, pattern):
    assert narrowest_pattern(failure, narrowest(after)) == pattern
    assert matching_pattern(failure, "bad record 7", [pattern], after) == pattern


def test_a_pattern_that_hides_a_failure_without_faults_gets_a_warning_unless_it_says_so():
    assert "'lost after a fault containing x' would not" in no_fault_warning("lost containing x", ["no fault"])
    assert no_fault_warning("lost", ["failover"]) is no_fault_warning("lost after no fault", ["no fault"]) is None


def test_a_fault_that_was_not_injected_is_no_candidate():
    [anomaly] = checked("lost", {"partition": 9}, error="no-target")[0]["anomalies"]
    assert anomaly["details"]["after"] == ["no fault"]


def details_of(operations, faults):
    """Operations are (seconds, node, f, value, outcome if not ok). Faults are (seconds, until, effect, targets)."""
    events = [
        {
            "time": round(at_s * NS) + offset,
            "process": at,
            "type": type,
            "f": f,
            "key": "r",
            "value": value,
            "node": node,
        }
        for at, (at_s, node, f, value, *outcome) in enumerate(operations)
        for offset, type in enumerate(("invoke", *(outcome or ["ok"])))
    ]
    for number, (at_s, until_s, effect, targets) in enumerate(faults, start=1):
        common = {"process": "nemesis", "f": effect.value, "fault": f"f{number}", "effects": [effect.value]}
        events += [
            {"time": time_s * NS, "type": type, "value": {"action": action, "targets": targets}, **common}
            for time_s, action in ((at_s, "begin"), (until_s, "end"))
            for type in ("invoke", "ok")
        ]
    events.sort(key=lambda event: event["time"])
    history = decode("".join(json.dumps({"index": at, **each}) + "\n" for at, each in enumerate(events)).encode())
    last_two = [operation.invoked for operation in history.operations[-2:]]
    anomaly = {"checker": "register: linearizable", "kind": "stale-read", "text": "", "operations": last_two}
    cause = {"rule": "", "text": "", "anomalies": [0], "claims": [{"text": "", "fault": "f1"}]}
    verdict = {"verdict": "invalid", "anomalies": [anomaly], "cause": cause}
    return with_circumstances(verdict, Evidence.of(history, {}, RunInfo(), []))["anomalies"][0]["details"]


SLOW_LINKS = (0, 40, Effect.IMPAIRS_LINKS, ["n1", "n2", "n3"])


@pytest.mark.parametrize(("reader", "suspect"), [("n2", "f2"), ("n3", "f3")])
def test_the_suspect_is_what_kept_the_reader_away_from_the_write_and_never_a_background(reader, suspect):
    operations = [(1, "n1", "write", 1), (10, "n1", "write", 2), (30, reader, "read", 1)]
    faults = [SLOW_LINKS, (9, 12, Effect.PAUSES_PROCESS, ["n2"]), (20, 22, Effect.PAUSES_PROCESS, ["n3"])]
    assert details_of(operations, faults)["suspect"] == suspect


def test_slow_links_remain_a_background_if_a_fault_follows_them():
    operations = [(1, "n1", "write", 1), (10, "n1", "write", 2), (50, "n1", "read", 1)]
    pauses = [(at_s, at_s + 1, Effect.PAUSES_PROCESS, ["n2"]) for at_s in (20, 30, 45)]
    assert details_of(operations, [SLOW_LINKS, *pauses])["after"] == [
        "fault",
        "network or process fault",
        "pauses-process",
    ]


@pytest.mark.parametrize(
    ("operations", "is_delete"),
    [
        ([(10, "n1", "write", None), (30, "n2", "read", 1)], True),
        ([(10, "n1", "write", None), (20, "n1", "read", None), (30, "n2", "read", 1)], True),
        ([(10, "n1", "write", None), (30, "n1", "read", None), (30, "n2", "read", 1)], True),
        ([(10, "n1", "write", None), (20, "n2", "read", 1), (30, "n1", "read", None)], True),
        ([(10, "n1", "write", None, "info"), (20, "n1", "read", None), (30, "n2", "read", 1)], True),
        ([(10, "n1", "write", None), (20, "n1", "write", 2, "fail"), (30, "n2", "read", 1)], True),
        ([(10, "n1", "write", None), (20, "n1", "write", 2, "info"), (30, "n2", "read", 1)], True),
        ([(10, "n1", "write", None), (20, "n1", "write", 2, "fail"), (30, "n2", "read", 2)], False),
        ([(10, "n1", "write", None, "fail"), (20, "n2", "read", 1), (30, "n1", "read", None)], False),
        ([(10, "n1", "write", None), (20, "n1", "write", 2), (30, "n2", "read", None)], False),
        ([(10, "n1", "write", 2), (30, "n1", "read", 2), (30, "n2", "read", 1)], False),
    ],
)
def test_an_anomaly_says_whether_a_deleted_value_has_returned(operations, is_delete):
    assert ("missed_delete" in details_of([(1, "n1", "write", 1), *operations], [SLOW_LINKS])) is is_delete


def suspect_of_failed_add(kind, faults):
    """An add fails at 11 s, and a read shows its element at 30 s. A fault is its start and its effects."""
    steps = [(10, "invoke", "add", 7), (11, "fail", "add", 7), (30, "invoke", "read", None), (31, "ok", "read", [7])]
    events = [{"time": s * NS, "process": 0, "type": type, "f": f, "key": "s", "value": v} for s, type, f, v in steps]
    for number, (at_s, effects) in enumerate(faults, start=1):
        common = {"process": "nemesis", "f": "any", "fault": f"f{number}", "effects": effects}
        details = {} if effects else {"steps": [{"on": "elected", "do": "kill"}]}
        events += [
            {"time": time_s * NS + 5, "type": type, "value": {"action": action, **details}, **common}
            for time_s, action in ((at_s, "begin"), (at_s + 2, "end"))
            for type in ("invoke", "ok")
        ]
    events.sort(key=lambda event: event["time"])
    history = decode("".join(json.dumps({"index": at, **each}) + "\n" for at, each in enumerate(events)).encode())
    anomaly = {"checker": "set: any", "kind": kind, "text": "", "operations": [history.operations[-1].invoked]}
    verdict = with_circumstances(
        {"verdict": "invalid", "anomalies": [anomaly]}, Evidence.of(history, {}, RunInfo(), [])
    )
    return verdict["anomalies"][0]["details"]["suspect"]


@pytest.mark.parametrize(("kind", "suspect"), [("element-of-failed-add", "f2"), ("not-linearizable", "f3")])
def test_a_failed_write_is_blamed_on_the_outage_before_it_and_nothing_on_an_armed_trigger(kind, suspect):
    faults = [(2, ["cuts-links"]), (9, ["cuts-links"]), (20, ["stops-process"]), (29, [])]
    assert suspect_of_failed_add(kind, faults) == suspect


POWER = (Effect.STOPS_PROCESS, Effect.LOSES_UNSYNCED_DATA)


@pytest.mark.parametrize(
    ("faults", "circumstance", "trigger"),
    [
        ([(5, [Effect.IMPAIRS_DISK], "n2"), (18, [Effect.CUTS_LINKS], "n1"), (19, POWER, "n1")],
         "cannot-restart", "power failure"),
        ([(5, POWER, "n1"), (19, [Effect.STOPS_PROCESS], "n1")], "cannot-restart", "network or process fault"),
        ([(5, [Effect.IMPAIRS_DISK], "n1"), (19, [Effect.STOPS_PROCESS], "n1")], "cannot-restart", "unknown trigger"),
        ([(5, POWER, "n1"), (18, [Effect.CUTS_LINKS], "n2")], "", "network or process fault"),
        ([(5, POWER, "n1"), (10, [Effect.CUTS_LINKS], "n2")], "", "unknown trigger"),
    ],
)  # fmt: skip
def test_the_class_of_a_crash_at_20_s(faults, circumstance, trigger):
    def shape(effects):
        return {"shape": "eio"} if Effect.IMPAIRS_DISK in effects else {}

    events = [
        {"time": time_s * NS, "type": type, "value": {"action": action, "targets": [node], **shape(effects)}}
        | {"process": "nemesis", "f": effects[-1].value, "fault": f"f{number}", "effects": [*effects]}
        for number, (at_s, effects, node) in enumerate(faults, start=1)
        for time_s, action in ((at_s, "begin"), (at_s + 1, "end"))
        for type in ("invoke", "ok")
    ]
    history = decode("".join(json.dumps({"index": at, **each}) + "\n" for at, each in enumerate(events)).encode())
    anomaly = {"checker": "exits", "kind": "node-failed", "text": "", "details": {"node": "n1", "time": 20 * NS}}
    cause = {"rule": "", "text": "", "anomalies": [0], "claims": [], "circumstance": circumstance}
    verdict = {"verdict": "invalid", "anomalies": [anomaly], "cause": cause}
    starts = (19.5, 21) if circumstance else ()
    exits = [{"node": "n1", "code": 1, "started": int(at_s * NS), "time": int((at_s + 0.5) * NS)} for at_s in starts]
    polls = [{"time": 17 * NS, "node": "n1", "role": "follower"}]
    [anomaly] = with_circumstances(verdict, Evidence.of(history, {}, decode_run({"exits": exits}), polls))["anomalies"]
    assert class_of(anomaly["details"]["after"]) == trigger
