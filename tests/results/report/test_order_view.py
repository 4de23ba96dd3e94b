"""The states that a report shows beside the longest valid order."""

from __future__ import annotations

import json

import pytest

from raftstorm.harness.checking.history_file import CheckOptions, check_file
from raftstorm.results.model.run_data import from_history
from raftstorm.results.views.report.order_view import order_view


def states_of(model, calls):
    """Each call is a name, an argument and a result. They follow each other, and the last one is impossible."""
    events = []
    for f, argument, result in calls:
        for event_type, value in (("invoke", argument), ("ok", result)):
            index = len(events)
            events.append({"index": index, "time": index, "process": 0, "type": event_type, "f": f, "value": value})
    data = "".join(f"{json.dumps(event)}\n" for event in events).encode()
    verdict, history = check_file("history.jsonl", data, CheckOptions(model=model))
    view = order_view(from_history(verdict, history), [0])
    assert [op.invoked for op in view.blocked] == [len(events) - 2]
    assert view.state == view.steps[-1][1]
    return [json.loads(state) for _, state in view.steps]


@pytest.mark.parametrize("value", [7, "true", True, [1, [False]], {"a": {"b": [1]}}])
def test_a_register_holds_what_was_written(value):
    calls = [("write", 5, 5), ("write", value, value), ("read", None, value), ("read", None, 5)]
    assert repr(states_of("register", calls)) == repr([5, value, value])  # unlike ==, this tells True from 1


def test_a_queue_lists_its_elements_in_order():
    calls = [("enqueue", 2, 2), ("enqueue", 1, 1), ("enqueue", 3, 3), ("dequeue", None, 2), ("dequeue", None, 3)]
    assert states_of("fifo-queue", calls) == [[2], [2, 1], [2, 1, 3], [1, 3]]


def test_a_set_lists_its_elements_by_size():
    calls = [("add", 10, 10), ("add", 9, 9), ("remove", 10, 10), ("read", None, [9, 10])]
    assert states_of("set", calls) == [[10], [9, 10], [9]]
