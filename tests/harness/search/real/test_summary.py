"""What a search says about its runs."""

from dataclasses import replace

import pytest
from msgspec import structs

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.search.real import summary
from raftstorm.harness.search.real.situations import ELECTION, STEADY
from raftstorm.harness.search.real.summary import FamilyTotal, add_up, describe_run, item_rows
from raftstorm.results.bugs.finished_run import FinishedRun, Outcome
from raftstorm.results.bugs.main_phase import MainPhase, Played
from tests.harness.search.real.contexts import cluster
from tests.harness.search.real.test_strategy import space_of
from tests.results.bugs.findings import finding_of

LOST = (finding_of("set: set-full", "lost", "7 is gone"),)
COVERED = (structs.replace(LOST[0], failure=structs.replace(LOST[0].failure, pattern="lost"), group=2),)
AT_RISK = "disk sync wal; unsynced: new data of snap"


def outcome(main_phase=None, verdict=Verdict.VALID, **fields):
    fields.setdefault("choices", {"workload": ["set", "lock"], "param": ["size=2"]})
    return FinishedRun(
        seed=1,
        outcome=Outcome(verdict),
        main_phase=None if main_phase is None else MainPhase(**{"seconds": 10, **main_phase}),
        **fields,
    )


RUNS = [
    outcome(
        {
            "stalled_s": 4,
            "elections": 1,
            "writes": 90,
            "families": ("crash", "failover", "untried"),
            "episodes": (
                Played("crash", "a", 2, True),
                Played("crash", "b", 3, False),
                Played("failover", "c", 1, False),
            ),
            "events": {
                "disk write wal": {STEADY: 9},
                AT_RISK: {STEADY: 1, ELECTION: 2},
                "log sent a snapshot": {STEADY: 1},
                "log uses snapshot isolation": {STEADY: 1},
                "elected": {ELECTION: 1},
            },
            "armed": ((AT_RISK, "power"), ("elected", "kill"), ("elected", "pause"), ("log declared", "kill")),
            "interrupted": ((AT_RISK, "power"), ("elected", "kill")),
        }
    ),
    outcome({"writes": 10, "interrupted": (("elected", "kill"), ("disk sync wal; unsynced: creating a", "power"))}),
    outcome(),
]


def test_the_figures_of_all_runs_are_added_up():
    reached = add_up(RUNS)
    assert reached.facts() == ["3 episodes", "1 election", "100 writes", "no writes for 20% of the time"]
    assert reached.coverage() == "1 of 3 families of episodes, 1 of 2 crash points by call and file, 1 of 3 events"
    assert reached.families == {
        "crash": FamilyTotal(2, 1, 5),
        "failover": FamilyTotal(1, 0, 1),
        "untried": FamilyTotal(),
    }
    assert reached.events_seen == {"election": 1, "other": 1, "snapshot": 1}
    assert reached.events_interrupted == {"elected": {"kill": 2}}
    assert (reached.crash_points_seen, reached.crash_points_tried) == (3, 2)


def test_each_listed_event_has_a_row_with_the_actions_that_fired_and_those_that_only_waited():
    assert item_rows(RUNS) == [
        ("disk sync wal", ELECTION, {"power": 2}, []),
        ("disk write wal", STEADY, {}, []),
        (AT_RISK, ELECTION, {"power": 1}, []),
        ("elected", ELECTION, {"kill": 2}, ["pause"]),
        ("log declared", "", {}, ["kill"]),
        ("log sent a snapshot", STEADY, {}, []),
        ("log uses snapshot isolation", STEADY, {}, []),
    ]


@pytest.mark.parametrize(
    ("fields", "tried", "result"),
    [
        ({}, "no faults, size=2", "valid"),
        ({"faults": {"kill": 2, "pause": 1}}, "3 faults, size=2", "valid"),
        (
            {"main_phase": {"followers": 2}},
            "no faults, size=2",
            "valid; 0 elections, 0 writes, no writes for 0% of the time",
        ),
        (
            {"main_phase": {"background": "idle"}},
            "no faults, size=2, idle",
            "valid; 0 writes, no writes for 0% of the time",
        ),
        ({"verdict": Verdict.INVALID, "failures": COVERED}, "no faults, size=2", "expected failure"),
        (
            {"verdict": Verdict.INVALID, "failures": LOST + COVERED, "reasons": ("slow",)},
            "no faults, size=2",
            "invalid",
        ),
        ({"verdict": Verdict.UNKNOWN, "reasons": ("slow", "late")}, "no faults, size=2", "unknown (slow)"),
        (
            {"shortfalls": {"set add": 9}, "reasons": ("few",)},
            "no faults, size=2",
            "no anomaly, but too few of: set add",
        ),
    ],
)
def test_a_run_is_described_in_two_lines(fields, tried, result):
    assert describe_run(outcome(**fields)) == f"run 0: set+lock, {tried}\n  {result}"


def test_what_was_avoided_is_counted():
    runs = [outcome({"avoided": ("a", "b")}), outcome({"avoided": ("b",)}), outcome()]
    assert summary.avoided_in(runs) == ["b (in 2 of 3 runs)", "a (in 1 of 3 runs)"]


@pytest.mark.parametrize(
    ("builds", "count"), [("old:a new:b new:c", "2 events"), ("old:a new:a", None), ("new:a new:b", None)]
)
def test_only_the_events_of_a_new_version_are_noticed(builds, count):
    pairs = [each.split(":") for each in builds.split()]
    notice = summary.version_notice([outcome({"build": build, "events": {event: {}}}) for build, event in pairs])
    assert notice is None if count is None else count in notice


SNAPSHOT = {"log took a snapshot": {STEADY: 1}}


@pytest.mark.parametrize(
    ("main_phase", "fields", "limits", "subjects"),
    [
        ({"events": SNAPSHOT}, {}, {}, []),
        (None, {"faults": {}}, {}, []),
        ({"events": {"log no snapshot yet": {}}}, {}, {}, ["no snapshot was seen"]),
        ({"events": {"disk sync snapshot": {}}}, {}, {}, ["no snapshot was seen", "the servers logged nothing"]),
        ({"events": SNAPSHOT, "forced": ("n2",)}, {}, {}, ["n2 did not exit at a stop signal"]),
        ({"events": {"log idle": {}}, "stalled_s": 9}, {}, {}, ["no write was served for 90%", "no snapshot was seen"]),
        ({"events": SNAPSHOT, "unanswered_s": (45,)}, {}, {}, ["no failover was measured"]),
        ({}, {}, {"actions": {}}, ["no snapshot was seen", "no trigger was used"]),
        ({"events": SNAPSHOT}, {}, {"actions": {}, "kinds": {}}, []),
        ({"events": SNAPSHOT}, {}, {"workloads": ["set", "bank"]}, ["these workloads were not tried: bank."]),
        ({"events": SNAPSHOT}, {"faults": {"kill": 1}}, {}, ["these faults never took effect: pause."]),
    ],
)
def test_a_search_warns_of_what_it_has_not_tested(main_phase, fields, limits, subjects):
    space = replace(space_of(workload="set,lock", nemesis="kill,pause"), **limits)
    main_phase = main_phase if main_phase is None else {"followers": 2, **main_phase}
    warnings = [*summary.warnings([outcome(main_phase, **{"faults": {"kill": 1, "pause": 1}, **fields})] * 2, space)]
    assert len(warnings) == len(subjects)
    assert all(map(str.startswith, warnings, subjects))


def test_a_store_without_a_leader_may_take_snapshots():
    assert next(summary.warnings([outcome({})], cluster().space)).startswith("no snapshot was seen")
