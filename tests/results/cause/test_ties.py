"""Which events are related to an anomaly. Throughout, n2 misses at 9 s what n1 wrote at 5 s."""

import pytest
from msgspec import structs

from raftstorm.results.analysis.cause.related_faults import in_interval
from raftstorm.results.analysis.cause.suspects import Suspects
from raftstorm.results.analysis.cause.ties import explanation, with_account
from raftstorm.results.storage.claims import Claim, cause
from tests.results.cause.short_runs import (
    END,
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
SUSPECTS = Suspects({"n2": (3000 * MS, 9010 * MS)}, [WRITE, READ], 5000 * MS)
SKEW = hit("clock", 8000, 9500, "n2", offset_s=2)
SKEWED = "At 8.0 s, n2 had its clock 2.0 s ahead until 9.5 s"
TWO_LEADERS = {"n1": (0, 9500), "n2": (6000, 9500)}
EARLY_FAULT = hit("cpu", 1000, 1100, "n5")
"""Without any fault, two lasting leaders are taken for those of two shards."""


def undone(time, kind):
    change = {"kind": kind, "path": "new", "source": "old"}
    return with_result(hit("power", time, time + 100, "n2"), evidence={"n2": {"lost_names": [change]}})


def related(evidence):
    return in_interval(5000 * MS, 9010 * MS, ["n2"], evidence)


def explain(evidence, suspects=SUSPECTS):
    return text_of(explanation(suspects, related(evidence), evidence))


def account_of(found, evidence):
    return with_account(found, SUSPECTS, related(evidence), evidence)


def test_one_candidate_is_named_and_several_are_listed():
    assert explain(run(EARLY_FAULT, hit("kill", 9500, 9600, "n2"))) == ""
    assert explain(run(EARLY_FAULT, SKEW)) == f"{SKEWED}"
    text = explain(run(*(hit("power", time, time + 100, "n2") for time in range(5000, 9000, 1000))))
    assert text.startswith("4 power failures may be related: at 5.0 s, n2 lost power; at 6.0 s")
    assert text.endswith("at 7.0 s, n2 lost power; and 1 more")


def test_the_ranking_of_candidates():
    ranked = [hit("pause", 6000, 6100, "n2"), hit("kill", 7000, 7100, "n2"), hit("kill", 4500, 4900, "n2")]
    ranked += [hit("kill", 5500, 5600, "n4"), SKEW, unconfirmed(hit("kill", 5100, 5200, "n2"))]
    assert [fault.id for fault in related(run(*ranked)).faults] == [events[0].fault for events in ranked]


def test_a_power_failure_names_the_files_that_lost_the_most():
    files = [{"path": f"0-data/{size}.log", "lost_bytes": size} for size in range(5)]
    evidence = run(with_result(hit("power", 6000, 6500, "n2"), evidence={"n2": {"files": files}}))
    text = "lost power, and unsynced data was lost in data/4.log, data/3.log, data/2.log and 1 other file"
    assert account_of(cause("", []), evidence).account[-1].text == text


@pytest.mark.parametrize(("written", "text"), [(5000, "At 8.8 s, n2 logged: r1 is corrupt"), (8900, "")])
def test_a_warning_about_the_key_counts_since_the_write(written, text):
    write = structs.replace(WRITE, time=written * MS, until=written * MS)
    evidence = run(logs={"n2": log((8800, "WARN r1 is corrupt"))})
    assert explain(evidence, SUSPECTS._replace(events=[write, READ], write_ns=write.time)) == text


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


def test_a_cited_fault_is_listed_once_with_its_damage():
    cited = cause("rule", [Claim(text="X", fault="power@6000")])
    account = account_of(cited, run(undone(6000, "renaming"))).account
    assert [event.text for event in account] == ["missed it", "wrote", "lost power, and renaming old to new was undone"]


BUSY = hit("cpu", 8000, 9500, "n2")
FIRST, SECOND = Claim(text="X"), Claim(text=". Y")


@pytest.mark.parametrize(
    ("rule", "claims", "fault", "text"),
    [
        ("rule", [FIRST], BUSY, "X. At 8.0 s, n2 was under the fault cpu until 9.5 s"),
        ("rule", [FIRST], EARLY_FAULT, "X"),
        ("rule", [FIRST, SECOND], BUSY, "X. Y"),
        ("rule", [Claim(text="X", fault="cpu@8000")], BUSY, "X"),
        ("rule", [FIRST, SECOND], SKEW, f"X. {SKEWED}. Y"),
        ("rule", [Claim(text="X", fault="clock@8000")], SKEW, "X"),
        ("", [FIRST], SKEW, "X"),
    ],
)
def test_a_known_cause_gets_a_second_sentence_if_it_says_little_or_a_clock_was_wrong(rule, claims, fault, text):
    assert account_of(cause(rule, claims), run(fault)).text == text


@pytest.mark.parametrize(("fact", "sentences"), [("", 2), ("leader", 1)])
def test_a_second_leader_is_stated_unless_the_cause_names_a_leader(fact, sentences):
    found = account_of(cause("rule", [Claim(text="X", fact=fact)]), run(EARLY_FAULT, leaders=TWO_LEADERS))
    assert len(found.sentences) == sentences


def test_the_outage_of_the_previous_leader_precedes_an_election():
    evidence = run(hit("kill", 8100, 9500, "n1"), leaders={"n1": (0, 8000), "n2": (8500, END)})
    assert explain(evidence).startswith("At 8.1 s, n1 was stopped. At 8.5 s, n2 was first")
