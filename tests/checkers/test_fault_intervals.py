"""When a fault took effect on each node. It is requested at 1 s, confirmed at 3 s, and healed from 5 s on."""

import msgspec
import pytest

from raftstorm.checkers.cluster.fault_intervals import Moment, injected_faults
from tests.results.cause.story import MS, done, fault, story


def onset(kind, *operations, evidence=None, exits=(), node="n1"):
    events = fault(kind, 1000, 5000, targets=["n1", "n2"])
    effects = ["stops-process"] if kind == "terminate" else None
    events[1] = msgspec.structs.replace(events[1], time=3000 * MS, evidence=evidence)
    model = story([[msgspec.structs.replace(each, effects=effects) for each in events], *operations])
    [found] = injected_faults(model.nemesis, model.operations, exits)
    return tuple(time // MS for time in found.onset(node))


def served(begin, end, node="n1"):
    return done(begin, end, "read", 1, node=node, index=None, process=begin)


def exited(earliest, latest, code=137):
    return {"node": "n1", "code": code, "earliest": earliest * MS, "time": latest * MS}


def test_without_evidence_it_is_between_the_request_and_the_confirmation():
    assert onset("kill") == (1000, 3000)


def test_each_node_has_its_recorded_time():
    evidence = {"n1": {"took_effect_ns": [1200 * MS, 1300 * MS]}, "n2": {"took_effect_ns": [2000 * MS, 2100 * MS]}}
    assert [onset("kill", evidence=evidence, node=node) for node in ("n1", "n2", None)] == [
        (1200, 1300),
        (2000, 2100),
        (1200, 2100),
    ]
    assert onset("partition", evidence={"took_effect_ns": [1100 * MS, 1200 * MS]}) == (1100, 1200)


@pytest.mark.parametrize("recorded", ["soon", [1], ["a", "b"], [4000 * MS, 4100 * MS], None])
def test_a_recorded_time_that_cannot_be_right_is_ignored(recorded):
    assert onset("kill", evidence={"n1": {"took_effect_ns": recorded}}) == (1000, 3000)


@pytest.mark.parametrize(
    ("kind", "operations", "earliest"),
    [
        ("kill", [served(1500, 1510), served(2000, 3100)], 2000),
        ("kill", [served(2000, 2010, "n2")], 1000),
        ("kill", [served(2000, 2010), served(4000, 4010)], 1000),  # its clients are redirected
        ("pause", [served(1500, 1510), served(2000, 5100)], 1500),  # the second waited until it resumed
        ("partition", [served(2000, 2010)], 1000),
    ],
)
def test_a_node_that_served_a_request_was_still_running(kind, operations, earliest):
    assert onset(kind, *operations) == (earliest, 3000)


def test_an_exit_dates_a_kill():
    assert onset("kill", exits=[exited(100, 200), exited(1100, 1200, 1), exited(1800, 2200)]) == (1800, 2200)


def test_a_shutdown_begins_with_its_signal():
    assert onset("terminate", served(2000, 2010), evidence={"n1": {"forced": False, "waited_s": 1.75}}) == (1000, 1250)


def test_only_a_precise_time_is_one_number():
    assert [str(Moment(1000 * MS, latest * MS)) for latest in (1200, 1300)] == [
        "at 1.2 s",
        "sometime between 1.0 s and 1.3 s",
    ]
