"""Which events are related to an anomaly. Throughout, n2 misses at 9 s what n1 wrote at 5 s."""

import pytest
from msgspec import structs

from raftstorm.results.analysis.cause.suspects import Suspects
from raftstorm.results.analysis.cause.ties import explanation, with_account
from raftstorm.results.storage.claims import Claim, cause
from tests.results.cause.short_runs import (
    END,
    STEADY,
    hit,
    log,
    run,
    text_of,
    unconfirmed,
    with_result,
)
from tests.results.cause.story import MS

WRITE = Claim(text="wrote", node="n1", operation=0, key="r1", time=5000 * MS, until=5010 * MS)
READ = Claim(text="missed it", node="n2", operation=2, key="r1", time=9000 * MS, until=9010 * MS)
SUSPECTS = Suspects({"n2": (3000 * MS, 9010 * MS)}, [WRITE, READ])
WITHOUT_WRITE = SUSPECTS._replace(events=[READ])
SKEW = hit("clock", 8000, 9500, "n2", offset_s=2)
SKEWED = "At 8.0 s, n2 had its clock 2.0 s ahead until 9.5 s"
OTHER_OUTAGE = hit("pause", 7500, 7600, "n5")
TWO_LEADERS = {"n1": (0, 9500), "n2": (6000, 9500)}
EARLY_FAULT = hit("cpu", 1000, 1100, "n5")
"""Without any fault, two lasting leaders are taken for those of two shards."""


def damaged(path):
    return with_result(hit("disk", 6000, 6500, "n4"), evidence={"n4": {"file": path}})


def undone(time, kind):
    change = {"kind": kind, "path": "new", "source": "old"}
    return with_result(hit("power", time, time + 100, "n2"), evidence={"n2": {"lost_names": [change]}})


def explain(evidence, suspects=SUSPECTS):
    return text_of(explanation(suspects, evidence, sentences=2))


@pytest.mark.parametrize(
    ("faults", "text"),
    [
        ([damaged("data/r1.log")], "At 6.0 s, n4 had its files damaged"),
        ([damaged("data/r12.log")], ""),
        ([SKEW], SKEWED),
        ([unconfirmed(SKEW)], ""),
        ([hit("clock", 8000, 9500, "n4", offset_s=2)], ""),
        ([hit("clock", 7000, 8000, "n2", offset_s=2)], ""),
        ([undone(6000, "renaming")], "At 6.0 s, n2 lost power, and renaming old to new was undone"),
        ([undone(6000, "renaming"), undone(7000, "renaming")], ""),
        ([undone(6000, "creating"), OTHER_OUTAGE], ""),
        ([hit("power", 6000, 6500, "n1", "n2", "n3")], "At 6.0 s, n2 lost power, like n1 and n3"),
        ([hit("power", 4000, 4500, "n1", "n2", "n3")], ""),
        ([hit("power", 6000, 6500, "n3", "n4")], ""),
        ([hit("kill", 6000, 6500, "n3", "n4", "n5")], ""),
        ([hit("pause", 6000, 6500, "n2")], "At 6.0 s, n2 was paused until 6.5 s, the only outage meanwhile"),
        ([hit("pause", 6000, 6500, "n2"), OTHER_OUTAGE], ""),
        ([unconfirmed(hit("pause", 6000, 6500, "n2"))], ""),
        ([hit("kill", 6000, 6500, "n2"), SKEW], f"At 6.0 s, n2 was stopped, the only outage meanwhile. {SKEWED}"),
    ],
)
def test_faults_that_explain_a_missed_write(faults, text):
    assert explain(run(*faults)) == text


@pytest.mark.parametrize(
    ("fault", "text"),
    [
        (hit("kill", 6000, 6500, "n2"), "At 6.0 s, n2 was stopped, the only outage meanwhile"),
        (hit("kill", 4000, 4500, "n2"), ""),
        (hit("pause", 6000, 6500, "n2"), ""),
        (hit("power", 6000, 6500, "n3", "n4", "n5"), ""),
    ],
)
def test_without_a_write_an_outage_must_be_a_crash_of_the_suspect(fault, text):
    assert explain(run(fault), WITHOUT_WRITE) == text


def test_an_outage_before_the_write_explains_nothing():
    assert explain(run(hit("kill", 4000, 4500, "n2")), SUSPECTS._replace(periods={"n2": (0, 9010 * MS)})) == ""


def test_only_polled_nodes_count_as_replicas():
    assert explain(run(hit("power", 6000, 6500, "n1", "n3"), leaders=STEADY)) == "At 6.0 s, n1 lost power, like n3"


def test_a_numeric_key_in_the_name_of_a_file_is_a_coincidence():
    assert explain(run(damaged("data/7.log")), SUSPECTS._replace(events=[structs.replace(READ, key="7")])) == ""


@pytest.mark.parametrize(("written", "text"), [(5000, "At 8.8 s, n2 logged: r1 is corrupt"), (8900, "")])
def test_a_warning_about_the_key_counts_since_the_write(written, text):
    write = structs.replace(WRITE, time=written * MS, until=written * MS)
    evidence = run(logs={"n2": log((8800, "WARN r1 is corrupt"))})
    assert explain(evidence, SUSPECTS._replace(events=[write, READ])) == text


@pytest.mark.parametrize(
    ("leaders", "text"),
    [
        (TWO_LEADERS, "At 6.0 s, n2 was leader at the same time as n1, for 3.5 s"),
        ({"n1": (0, 9500), "n2": (8000, 9500)}, ""),
        ({"n1": (0, 9500), "n3": (6000, 9500)}, ""),
        ({"n1": (0, 8000), "n2": (8500, END)}, "At 8.5 s, n2 was first seen as leader 510 ms before the wrong result"),
        ({"n1": (0, 7000), "n2": (7500, END)}, ""),
        ({"n1": (0, 8000), "n3": (8500, END)}, ""),
    ],
)
def test_a_suspect_that_was_a_second_or_a_new_leader(leaders, text):
    assert explain(run(EARLY_FAULT, leaders=leaders)) == text


@pytest.mark.parametrize(
    ("suspects", "faults", "ids"),
    [
        (SUSPECTS, [hit("cpu", 6000, 6100, "n4")], ["cpu@6000"]),
        (WITHOUT_WRITE, [hit("cpu", 6000, 6100, "n4")], []),
        # Two events with a weak tie are enough, and the closest come first.
        (SUSPECTS, [hit("cpu", time, time + 100, "n2") for time in (5500, 7000, 8000)], ["cpu@5500", "cpu@8000"]),
        (
            SUSPECTS,
            [hit("cpu", time, 9500, "n2") for time in (5500, 6000, 7000, 8000)],
            ["cpu@8000", "cpu@7000", "cpu@6000"],
        ),
    ],
)
def test_the_faults_of_an_account(suspects, faults, ids):
    account = with_account(cause("", []), suspects, run(*faults)).account
    assert [event.fault for event in account if event.fault] == ids


def test_a_cited_fault_is_listed_once_with_what_its_tie_says():
    cited = cause("rule", [Claim(text="X", fault="power@6000")])
    account = with_account(cited, SUSPECTS, run(undone(6000, "renaming"))).account
    assert [event.text for event in account] == ["missed it", "wrote", "lost power, and renaming old to new was undone"]


BUSY = hit("cpu", 8000, 9500, "n2")
FIRST, SECOND = Claim(text="X"), Claim(text=". Y")


@pytest.mark.parametrize(
    ("rule", "claims", "fault", "text"),
    [
        ("rule", [FIRST], BUSY, "X. At 8.0 s, n2 was under the fault cpu until 9.5 s"),
        ("rule", [FIRST], hit("cpu", 7000, 7500, "n2"), "X"),
        ("rule", [FIRST, SECOND], BUSY, "X. Y"),
        ("rule", [Claim(text="X", fault="cpu@8000")], BUSY, "X"),
        ("rule", [FIRST, SECOND], SKEW, f"X. {SKEWED}. Y"),
        ("rule", [Claim(text="X", time=8000 * MS)], SKEW, "X"),
        ("", [FIRST], SKEW, "X"),
    ],
)
def test_a_known_cause_gets_a_second_sentence_if_it_says_little_or_a_clock_was_wrong(rule, claims, fault, text):
    assert with_account(cause(rule, claims), SUSPECTS, run(fault)).text == text


@pytest.mark.parametrize(("fact", "sentences"), [("", 2), ("leader", 1)])
def test_a_second_leader_is_stated_unless_the_cause_names_a_leader(fact, sentences):
    found = with_account(cause("rule", [Claim(text="X", fact=fact)]), SUSPECTS, run(EARLY_FAULT, leaders=TWO_LEADERS))
    assert len(found.sentences) == sentences


def test_a_fault_without_targets_is_left_out():
    assert with_account(cause("", []), SUSPECTS, run(hit("power", 6000, 6500))).account == (READ, WRITE)


def test_the_outage_of_the_previous_leader_precedes_an_election():
    evidence = run(hit("kill", 8100, 9500, "n1"), leaders={"n1": (0, 8000), "n2": (8500, END)})
    assert explain(evidence).startswith("At 8.1 s, n1 was stopped. At 8.5 s, n2 was first seen as leader")
