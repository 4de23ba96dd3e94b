"""The final search for messages, in virtual time: whom it asks, and when it stops."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from raftstorm.checkers.events import NOT_LEADER, Event, EventType
from raftstorm.checkers.history import decode
from raftstorm.harness.driver.load.interpreter import Interpreter
from raftstorm.harness.driver.load.workload_mix import WorkloadMix
from raftstorm.harness.driver.recorder import MemoryRecorder
from raftstorm.harness.driver.recovery.queue_drain import QueueDrain, UntilEmpty
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.plugins.generator import PENDING
from raftstorm.harness.plugins.system import Definite, Indefinite, Response, Traits
from raftstorm.harness.world.virtual import VirtualWorld
from raftstorm.workloads.queue import WORKLOAD
from tests.workloads.memory_system import MemorySystem, make_nodes

NODES = make_nodes(3)
TIMEOUT_S = 10


class Drain:
    """Enqueues 1 and 2, and then drains. `respond(node, seconds, found)` returns or raises each dequeue's outcome."""

    def __init__(self, respond, *, at_least_once=True, before=(), in_steps=True, concurrency="3"):
        self.world, self._respond, self.found = VirtualWorld(1), respond, []
        experiment, traits = Experiment(concurrency=concurrency), Traits(convergence_timeout_s=TIMEOUT_S)
        workload = replace(WORKLOAD, call=self._call, drains_in_steps=in_steps)
        mix, recorder = (
            WorkloadMix([workload], experiment, experiment.workload_options(traits)),
            MemoryRecorder(self.world.now),
        )
        factory = mix.client_factory(MemorySystem(self.world, NODES), NODES)
        interpreter = Interpreter(self.world, factory, recorder, concurrency=mix.concurrency)
        drain = QueueDrain(self.world, recorder, interpreter, mix)

        async def run():
            for f, value in (("enqueue", 1), ("enqueue", 2), *before):
                await interpreter.run(Invocation(f=f, key="queue0", value=value))
            await drain.run([node.name for node in NODES], replace(traits, at_least_once=at_least_once))
            self.seconds = round(self.world.now() / 1e9)
            await interpreter.close()

        self.world.run(run())
        self.dequeues = [op for op in decode(b"".join(recorder.lines)).operations if op.f == "dequeue"]

    async def _call(self, session, invocation, min_index):
        await self.world.sleep(0.001)
        if invocation.value == "fails":
            raise Definite("rejected")
        if invocation.f == "drain":
            return Response(value=invocation.value or [1, 2])
        if invocation.f != "dequeue":
            return Response()
        element = self._respond(invocation.node, self.world.now() / 1e9, self.found)
        if element is not None:
            self.found.append(element)
        return Response(value=element)


def available(*, at=(0, 0), through=None, others=None):
    """Elements 1 and 2 can be dequeued from these times on. With `through`, the other nodes raise `others`."""

    def respond(node, seconds, found):
        if through not in (None, node):
            if others:
                raise others
            return None
        return next((element for element in (1, 2) if element not in found and seconds >= at[element - 1]), None)

    return respond


def redelivers_for_ever(node, seconds, found):
    return 1 if len(found) < seconds else None


def is_late_to_answer(node, seconds, found):
    """An empty queue is no progress."""
    if seconds < 5 or node == "n1":
        raise Definite("down")


NEVER = 1000


@pytest.mark.parametrize(
    ("respond", "at_least_once", "found", "seconds"),
    [
        (available(), True, {1, 2}, 0),
        (available(), False, {1, 2}, 0),
        (available(through="n3"), True, {1, 2}, 0),
        # Only a broker that redelivers is waited for, and each message restarts the wait.
        (available(at=(0, 6)), True, {1, 2}, 6),
        (available(at=(8, 16)), True, {1, 2}, 16),
        (available(at=(0, NEVER)), True, {1}, TIMEOUT_S),
        (available(at=(NEVER, NEVER)), False, set(), 0),
        # A failure does not show that the queue is empty, unless it names another node.
        (available(at=(0, 15), through="n1", others=Indefinite("timeout")), True, {1, 2}, 15),
        (available(at=(0, NEVER), through="n1", others=Definite("down")), True, {1}, 2 * TIMEOUT_S),
        (available(at=(0, NEVER), through="n1", others=Definite("down")), False, {1}, TIMEOUT_S),
        (available(at=(5, NEVER), through="n1", others=Definite("down")), True, {1}, 5 + 2 * TIMEOUT_S),
        (available(at=(0, NEVER), through="n1", others=Definite(NOT_LEADER)), True, {1}, TIMEOUT_S),
        (available(at=(NEVER, NEVER), through="n1", others=Definite("down")), True, set(), 2 * TIMEOUT_S),
        (is_late_to_answer, True, set(), 2 * TIMEOUT_S),
        (redelivers_for_ever, True, {1}, 2 * TIMEOUT_S),
    ],
)
@pytest.mark.parametrize("concurrency", ["1", "4"])
def test_when_it_stops(respond, at_least_once, found, seconds, concurrency):
    drain = Drain(respond, at_least_once=at_least_once, concurrency=concurrency)
    assert {*drain.found} == found
    assert seconds <= drain.seconds <= seconds + (1 if seconds else 0)


def test_each_node_is_asked_until_it_is_empty():
    drain = Drain(available(through="n2"))
    assert sorted((op.node, op.value or 0) for op in drain.dequeues) == [
        ("n1", 0),
        ("n2", 0),
        ("n2", 1),
        ("n2", 2),
        ("n3", 0),
    ]


@pytest.mark.parametrize(
    ("before", "seconds"),
    [([("enqueue", "fails")], 0), ([("enqueue", 3)], TIMEOUT_S), ([("drain", "fails")], 0)],
)
def test_only_acknowledged_messages_are_waited_for(before, seconds):
    assert seconds <= Drain(available(), before=before).seconds <= seconds + 1


@pytest.mark.parametrize("f", ["dequeue", "drain"])
def test_messages_that_came_out_earlier_are_not_waited_for(f):
    respond = available(at=(0, 0) if f == "dequeue" else (NEVER, NEVER))
    assert Drain(respond, before=[(f, None)] * 2).seconds == 0


@pytest.mark.parametrize("at_least_once", [False, True])
def test_consumers_that_may_hold_messages_are_replaced(at_least_once):
    drain = Drain(available(), at_least_once=at_least_once)
    assert {op.process >= 3 for op in drain.dequeues} == {at_least_once}


def test_a_workload_may_drain_by_itself():
    drain = Drain(available(), in_steps=False)
    assert (drain.dequeues, drain.seconds) == ([], 0)


def test_a_drain_that_returns_no_list_removes_nothing():
    assert Drain(available(), before=[("drain", 7)]).found == [1, 2]


def test_the_responses_of_other_processes_are_ignored():
    dequeues = UntilEmpty((), {0: Invocation(f="dequeue", key="queue0")})
    other = Event(index=0, time=0, process=1, type=EventType.OK, f="dequeue", value=1)
    assert dequeues.update(None, other) == dequeues


def test_a_dequeue_waits_for_a_free_process():
    assert UntilEmpty((Invocation(f="dequeue", key="queue0"),)).next(SimpleNamespace(free=())) is PENDING
