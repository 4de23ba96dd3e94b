"""Records of failures from earlier releases, as today's types receive them."""

from itertools import combinations

import msgspec
import pytest

from raftstorm.results.analysis.triggers import classes_in, harshest_class
from raftstorm.results.bugs.baseline import Baseline
from raftstorm.results.bugs.short_schedule import ShortSchedule
from raftstorm.results.storage.migration.failures import (
    convert_needs,
    convert_short_schedule,
    convert_signature,
    regroup,
)

LOST = {"system": "", "workload": "set", "checker": "set-full", "kind": "lost"}
SCHEDULE = {"failure": LOST, "text": "", "options": {}, "size": "1 fault", "failed": 2, "runs": 3}
CRASH = {"checker": "simulation", "kind": "crash", "rule": "nodes-keep-running"}
STALL = {"checker": "simulation", "kind": "liveness", "rule": "a-leader-emerges"}
FINAL_CHECK = {"checker": "simulation", "kind": "quiescence", "rule": "work-is-finished"}


@pytest.mark.parametrize(
    ("stored", "today"),
    [
        ("failover", "network or process fault"),
        ("power failure", "power failure"),
        ("unknown trigger", "unknown trigger"),
        ("", ""),
    ],
)
def test_a_trigger_is_a_class(stored, today):
    assert convert_signature(LOST | {"trigger": stored}) == LOST | {"trigger": today}


@pytest.mark.parametrize(
    ("failure", "recorded", "made", "required"),
    [
        (LOST, [], ["set"], ["set"]),
        (LOST, ["durability"], ["set"], ["durability"]),
        (LOST | {"workload": "", "checker": "server-exits"}, [], [], ["no-crashes"]),
        (LOST | {"workload": "", "checker": "recovery", "kind": "no-recovery"}, [], ["recovery"], ["recovery"]),
        (LOST | {"workload": "", "checker": "recovery", "kind": "no-recovery"}, [], [], ["recovery", "failover"]),
    ],
)
def test_a_promise_that_was_not_recorded_follows_from_the_anomaly(failure, recorded, made, required):
    stored = {"sighting": {"failure": failure}, "faults": {}, "promises": recorded}
    assert list(msgspec.convert(convert_needs(stored), Baseline).promises_among(made)) == required


def test_a_schedule_gets_its_needs_and_todays_options():
    stored = SCHEDULE | {"options": {"longest-recovery": 60}, "promises": ["durability"]}
    schedule = msgspec.convert(convert_short_schedule(stored), ShortSchedule)
    assert schedule.options == {"max-recovery": 60}
    assert schedule.needs == Baseline(schedule.observation, {}, ("durability",))
    assert schedule.observation.failure == schedule.failure


def test_a_schedule_without_a_observation_has_the_classes_of_its_circumstances():
    terms = ("kill", "power", "final-restart", "failover", "power failure", "disk fault", "no fault", "fault")
    for circumstances in (each for size in (1, 2, 3, 4) for each in combinations(terms, size)):
        stored = SCHEDULE | {"circumstances": list(circumstances)}
        observation = msgspec.convert(convert_short_schedule(stored), ShortSchedule).observation
        assert observation.classes == classes_in(circumstances)
        assert observation.failure.trigger == harshest_class(circumstances)


@pytest.mark.parametrize(
    ("stored", "today"),
    [
        ([LOST, CRASH, LOST | {"checker": "other"}], [("lost", 1), ("crash", 2), ("lost", 1)]),
        ([LOST | {"group": 2}, LOST | {"group": 1}], [("lost", 2), ("lost", 1)]),
        ([STALL | {"group": 1}, CRASH | {"group": 2}], [("crash", 2), ("liveness", 2)]),
        ([STALL, LOST, FINAL_CHECK], [("liveness", 1), ("lost", 2), ("quiescence", 1)]),
        ([CRASH | {"pattern": "known"}, STALL], [("crash", 1), ("liveness", 2)]),
    ],
)
def test_the_symptoms_of_one_bug_share_a_group(stored, today):
    symptoms = [{"failure": each, "group": each.get("group")} for each in stored]
    assert [(each["failure"]["kind"], each["group"]) for each in regroup(symptoms)] == today
