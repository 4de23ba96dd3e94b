"""A table, which asks about one operation of each shape, agrees with asking about every operation."""

from math import inf
from operator import attrgetter
from random import Random

import pytest

from raftstorm.checkers.cluster import responses
from raftstorm.checkers.cluster.period_index import PeriodIndex
from raftstorm.checkers.cluster.service_columns import ServiceColumns
from raftstorm.checkers.consistency import ReadConsistency
from raftstorm.checkers.durability import Durability
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import LONG, History, encode, pair
from raftstorm.checkers.operations import selection
from raftstorm.checkers.operations.key_access import written_keys
from raftstorm.checkers.operations.lazy_events import LazyEvents
from raftstorm.checkers.operations.operation import about_request, is_about_request
from raftstorm.checkers.operations.operation_columns import Operations
from raftstorm.checkers.replica_agreement import is_final
from raftstorm.workloads.objects import KeyedWorkload

REGISTER_REQUESTS = [
    {"f": "read", "value": None, "read": "linearizable"},
    {"f": "write", "value": 1},
    {"f": "write", "value": 2},
    {"f": "cas", "value": [1, 2]},
]
REQUESTS = [
    *REGISTER_REQUESTS,
    {"f": "write", "value": None},
    {"f": "read", "value": None, "read": "stale", "final": True},
    {"f": "dequeue", "value": None, "probe": True},
    {"f": "txn", "value": [["r", "x", None]]},
    {"f": "txn", "value": [["w", "x", 1]]},
    {"f": "txn", "value": [["w", "a", 1]], "key": None},
    {"f": "txn", "value": [["w", "x", 1]], "key": None},
]
SUCCESS = {"type": EventType.OK}
RESPONSES = [
    SUCCESS,
    SUCCESS,
    SUCCESS | {"log_index": 3, "served_by": "n3"},
    SUCCESS | {"actual": 5},
    {"type": EventType.FAIL, "error": "not-leader"},
    {"type": EventType.FAIL, "error": "full"},
    {"type": EventType.FAIL, "error": "full", "refused": True},
    {"type": EventType.INFO, "error": "timeout"},
]
QUESTIONS = [
    responses.is_served,
    responses.is_write,
    responses.is_redirected,
    is_final,
    attrgetter("node"),
    lambda op: op.log_index is None,
    lambda op: bool(written_keys(op.completion or op.invoke)),
    lambda op: responses.has_stored(op.invoke, op.completion),
]


def table_and_list(seed, requests=REQUESTS):
    rng, events, pending = Random(seed), [], {}
    for index in range(rng.choice([0, 1, 60, 300])):
        process = rng.randrange(4)
        if process in pending:
            fields = pending.pop(process) | rng.choice(RESPONSES) | {"node": rng.choice(["n1", "n2"])}
            if fields["f"] in ("read", "dequeue"):
                fields["value"] = rng.choice([None, 1, 2])
        else:
            pending[process] = {"key": rng.choice("abcdef")} | rng.choice(requests)
            fields = pending[process] | {"type": EventType.INVOKE}
        events.append(Event(index=index, time=index // 2 * 10, process=process, **fields))
    data = b"".join(map(encode, events))
    return Operations.paired(LazyEvents.decoded(data, len(data))), [*pair(events)]


@pytest.mark.parametrize("seed", range(12))
def test_selections_and_counts(seed):
    whole, operations = table_and_list(seed)
    for table, plain in [(whole, operations), (whole[20:], operations[20:])]:
        for question in QUESTIONS:
            assert [*selection.select(table, question)] == [*filter(question, plain)]
            assert [*selection.tally(table, question).items()] == [*selection.tally(plain, question).items()]
        for question in (
            lambda op: (op.key or op.invoke.value[0][1]) < "c",
            lambda op: op.f != "read" or op.invoke.read == "stale",
        ):
            assert [*selection.matching(table, about_request(question))] == [*filter(question, plain)]
        assert [*selection.last_of_each_key(table)] == selection.last_of_each_key(plain)
        for begin, end in [(0, inf), (100, 200), (100.5, 200.5), (inf, inf)]:
            assert [*selection.sent_between(table, begin, end)] == [op for op in plain if begin <= op.invoke.time < end]
            assert [*selection.in_flight(table, begin, end)] == selection.in_flight(plain, begin, end)
        assert selection.position_of_index(table, 50) == sum(op.invoked < 50 for op in plain)


def test_an_operation_is_created_once():
    table, _ = table_and_list(5)
    last = table[-1]
    assert [*table[1:]][-1] is [*table][-1] is last


@pytest.mark.parametrize("seed", range(12))
def test_service_columns(seed):
    table, operations = table_and_list(seed)
    columns, by_time = ServiceColumns(table), PeriodIndex(operations, attrgetter("span_ns"))
    assert [*columns.served_writes()] == responses.served_writes(operations)
    for period in [(0, inf), (100, 200), (100.5, 200.5), (130, 130)]:
        assert [*columns.overlapping(*period)] == [*by_time.overlapping(*period)]


@pytest.mark.parametrize("seed", range(40))
def test_durability_needs_only_the_last_states_of_strong_registers(seed):
    table, operations = table_and_list(seed, REGISTER_REQUESTS)
    crash = len(operations) * 3 // 2
    every, last = (Durability([ReadConsistency()], limit_s=1) for _ in range(2))
    for op in operations:
        every.observe(op, is_after_crash=op.invoked >= crash)
    last.observe_all(table, crash)
    assert [*last.doubts().items()] == [*every.doubts().items()]


def test_a_plug_in_may_own_operations_by_anything():
    class OddValues(KeyedWorkload):
        def owns(self, operation):
            return super().owns(operation) and operation.value % 2

    events = []
    for value in range(LONG):
        for event_type in (EventType.INVOKE, EventType.OK):
            index = len(events)
            events.append(Event(index=index, time=index, process=0, type=event_type, f="add", key="s0", value=value))
    history = History(events)
    built_in = KeyedWorkload(name="odd", prefix="s", needs=(), call=None, operations=None, checkers=None)
    own = OddValues(name="odd", prefix="s", needs=(), call=None, operations=None, checkers=None)
    assert [op.value for op in history.restricted(own.owns).operations] == [*range(1, LONG, 2)]
    assert is_about_request(built_in.owns)
