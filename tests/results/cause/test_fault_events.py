"""The words for what a fault did to a node."""

import pytest

from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.results.analysis.cause.account import fault_event
from tests.results.cause.short_runs import (
    END,
    hit,
    run,
    with_result,
)
from tests.results.cause.story import MS

PAUSE = hit("pause", 1000, 2000, "n1")
HEAL = Event(index=0, time=3000 * MS, process=NEMESIS, type=EventType.OK, f="heal", value=None)


def describe(*events):
    evidence = run(*events)
    return fault_event(evidence.faults[-1], "n1", evidence).text


@pytest.mark.parametrize(
    ("kind", "details", "text"),
    [
        ("disk", {"shape": "full"}, "had a full disk until 2.0 s"),
        ("disk", {"shape": "slow"}, "had a slow disk until 2.0 s"),
        ("cpu", {"shape": "full"}, "was under the fault cpu (full) until 2.0 s"),
        ("clock", {"offset_s": -0.5}, "had its clock 500 ms behind until 2.0 s"),
        ("cpu", {"offset_s": 1, "delay_s": 1}, "was under the fault cpu (+1 s, delay 1000 ms) until 2.0 s"),
        ("reset", {"every_s": 1, "links": ["n1->n2", "n3->n4"]}, "had its connections with n2 reset"),
        ("reset", {"silent": True, "links": ["n2->n1"]}, "had its connections with n2 silently dropped"),
        ("reset", {"every_s": 1}, "was under the fault reset (every 1000 ms) until 2.0 s"),
        ("partition", {"cut": ["n1->n2"]}, "could not send to n2 until 2.0 s"),
        ("partition", {}, "was under the fault partition until 2.0 s"),
        ("packets", {"connection": 1, "links": ["n1->n2"]}, "had a connection to n2 held until 2.0 s"),
        (
            "packets",
            {"connection": 1, "links": ["n2->n1"]},
            "was under the fault packets (connection 1 held) until 2.0 s",
        ),
        ("packets", {"loss": 0.1, "delay_s": 1}, "had packets dropped and delayed until 2.0 s"),
    ],
)
def test_a_fault_is_described_by_its_effect(kind, details, text):
    assert describe(hit(kind, 1000, 2000, "n1", **details)) == text


@pytest.mark.parametrize(
    ("events", "until"),
    [
        (PAUSE, "until 2.0 s"),
        (PAUSE[:2], "for the rest of the run"),
        ([*PAUSE[:2], HEAL], "until 3.0 s"),
        (PAUSE[:3], "until at least 2.0 s"),
        ([*PAUSE[:3], HEAL], "until at least 2.0 s"),
        (hit("pause", 1000, END - 100, "n1")[:3], "until at least 19.9 s"),
    ],
)
def test_the_end_of_a_fault_is_exact_only_if_its_healing_was_confirmed_soon(events, until):
    assert describe(events) == f"was paused {until}"


def test_a_killed_child_process_is_named():
    kill = with_result(hit("kill", 1000, 2000, "n1", child=True), evidence={"n1": {"name": "walwriter"}})
    assert describe(kill) == "had a child process (walwriter) killed"


@pytest.mark.parametrize(
    ("fault", "node", "text"),
    [
        ("kill@1000", "n1", "was stopped at a rename call on data/snapshot"),
        ("kill@1000", "n2", "was stopped"),
        ("kill@7000", "n1", "was stopped"),
    ],
)
def test_the_call_at_which_a_trigger_injected_this_fault_on_this_node_is_named(fault, node, text):
    fired = {"fault": fault, "node": node, "call": "rename", "path": "data/snapshot"}
    trigger = with_result(hit("trigger", 500, 2000), evidence=fired)
    assert describe(trigger, hit("kill", 1000, 2000, "n1", triggered_by="trigger@500")) == text
