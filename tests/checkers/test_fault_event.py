"""Decoding the events of the nemesis."""

from __future__ import annotations

from typing import Any

import pytest

from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.checkers.faults.fault_event import Action, FaultEvent, fault_events


def event(value: Any, fault: str | None = "f3.2", type: EventType = EventType.OK) -> Event:
    return Event(index=0, time=5, process=NEMESIS, type=type, f="kill", value=value, fault=fault)


def test_a_retry_belongs_to_the_fault_of_its_command() -> None:
    value = {"action": "begin", "variant": "leader", "targets": ["n1"], "group": "a", "triggered_by": "f1"}
    decoded = FaultEvent.of(event(value))
    assert (decoded.fault, decoded.attempt, decoded.kind, decoded.variant) == ("f3", "f3.2", "kill", "leader")
    assert (decoded.targets, decoded.group, decoded.triggered_by) == (("n1",), "a", "f1")


@pytest.mark.parametrize(
    ("action", "type", "confirms"),
    [
        ("begin", EventType.INVOKE, (False, False)),
        ("begin", EventType.OK, (True, False)),
        ("begin", EventType.INFO, (False, False)),
        ("end", EventType.OK, (False, True)),
        ("end", EventType.FAIL, (False, False)),
    ],
)
def test_only_a_success_confirms_its_action(action: str, type: EventType, confirms: tuple[bool, bool]) -> None:
    decoded = FaultEvent.of(event({"action": action}, type=type))
    assert (decoded.confirms_injection, decoded.confirms_healing) == confirms


@pytest.mark.parametrize("value", [None, "text", {}, {"action": [], "variant": 1, "targets": "n1", "group": {}}])
def test_a_malformed_value_reads_as_empty(value: Any) -> None:
    decoded = FaultEvent.of(event(value))
    assert (decoded.action, decoded.variant, decoded.targets, decoded.group) == (None, "", (), None)


def test_events_without_a_fault_are_left_out() -> None:
    nemesis = [event({"action": "begin"}), event({"action": "end"}), event({"action": "heal"}, fault=None)]
    assert [each.action for each in fault_events(nemesis)] == [Action.BEGIN, Action.END]
    assert [each.action for each in fault_events(nemesis, Action.END)] == [Action.END]
