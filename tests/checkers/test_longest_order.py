"""The longest valid order of a history that is not linearizable, against a brute-force oracle."""

import random

import pytest

from raftstorm.checkers import longest_order
from raftstorm.checkers.checker import Budget
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import History
from raftstorm.checkers.linearizability.actions import action, actions
from raftstorm.checkers.linearizability.shortest_prefix import prefix_until
from raftstorm.checkers.models import MODELS
from tests.checkers.linearizability.brute_force import linearizable, next_states


def operations_of(steps):
    """A step is a process, a type of event, an operation and its value."""
    events = [
        Event(index=index, time=index, process=process, type=kind, f=f, key="k", value=value)
        for index, (process, kind, f, value) in enumerate(steps)
    ]
    return History(events).operations


def random_operations(rng):
    steps, pending = [], {}
    for _ in range(24):
        process = rng.randrange(3)
        if process in pending:
            f, value = pending.pop(process)
            steps.append((process, EventType.OK, f, rng.randrange(3) if f == "read" else value))
        else:
            pending[process] = rng.choice(
                [("read", None), ("write", rng.randrange(3)), ("cas", rng.sample(range(3), 2))]
            )
            steps.append((process, EventType.INVOKE, *pending[process]))
    return operations_of(steps)


@pytest.mark.parametrize("seed", range(3))
def test_the_order_is_valid_and_nothing_can_follow_it(seed):
    rng = random.Random(seed)
    for _ in range(100):
        operations = random_operations(rng)
        order = longest_order.of_register(operations, 0, Budget())
        assert (order is None) == linearizable(actions(operations), 0)
        if order is None:
            continue
        complete = {each.invoked: each for each in operations}
        ordered = [complete[step.operation.invoked] for step in order.steps]
        states = [0]
        for position, (operation, step) in enumerate(zip(ordered, order.steps, strict=True)):
            states = next_states(action(operation), states[0])
            assert states == step.states
            assert all(later.returned > operation.invoked for later in ordered[position:])
        end = order.blocked[0].returned
        assert linearizable(prefix_until(actions(operations), end - 1), 0)
        assert not linearizable(prefix_until(actions(operations), end), 0)
        due = {each.invoked for each in operations if each.invoked < end and each.outcome is EventType.OK}
        assert due <= {each.invoked for each in (*ordered, *order.blocked)}
        assert not any(next_states(action(each), order.final[0]) for each in order.blocked)


def test_a_queue_has_its_elements_as_its_state():
    calls = [("enqueue", 1, 1), ("enqueue", 2, 2), ("dequeue", None, 2)]
    steps = [step for f, sent, got in calls for step in ((0, EventType.INVOKE, f, sent), (0, EventType.OK, f, got))]
    order = longest_order.of_object(MODELS["fifo-queue"], operations_of(steps), [0], Budget())
    assert (order.initial, order.final) == ([(0,)], [(0, 1, 2)])
    assert [each.f for each in order.blocked] == ["dequeue"]
