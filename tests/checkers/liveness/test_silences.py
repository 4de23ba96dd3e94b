"""The invariants that `Silences` states, on random runs, and the columns from which availability is computed."""

from copy import deepcopy
from random import Random

import pytest

from raftstorm.checkers.cluster.responses import is_served, is_write, served_writes
from raftstorm.checkers.cluster.service_columns import ServiceColumns
from raftstorm.checkers.cluster.silences import CLUSTER, RecoveryTerms, Service, Silences
from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.checkers.history import History

NODES = ("n0", "n1", "n2")
ERRORS = [
    {"type": EventType.INFO, "error": "timeout"},
    {"type": EventType.FAIL, "error": "not-leader"},
    {"type": EventType.FAIL, "error": "full"},
    {"type": EventType.FAIL, "error": "mismatch"},
]


def random_events(seed):
    rng, records, pending = Random(seed), [], {}
    for step in range(600):
        if step >= 100 and step % 50 == 0:
            value = {"action": "end" if step % 100 else "begin", "targets": ["n1"]}
            fault = {"process": NEMESIS, "f": "pause", "fault": f"f{step // 100}", "value": value}
            records += [fault | {"type": EventType.INVOKE}, fault | {"type": EventType.OK}]
        elif (process := rng.randrange(3)) in pending:
            is_ok = rng.random() < (0.9 if step < 300 or seed % 2 else 0.05)
            outcome = {"type": EventType.OK} if is_ok else rng.choice(ERRORS)
            records.append(pending.pop(process) | {"node": NODES[process], **outcome})
        else:
            f, value = rng.choice([("read", None), ("write", step)])
            pending[process] = {"process": process, "f": f, "key": rng.choice("ab"), "value": value}
            records.append(pending[process] | {"type": EventType.INVOKE})
    return [Event(index=index, time=index * 10**8, **record) for index, record in enumerate(records)]


@pytest.mark.parametrize("seed", range(6))
def test_invariants(seed):
    silences = Silences(NODES, RecoveryTerms(1, built_in=("w",)), {}, {"w": lambda _: True})
    required, sent_ns = None, {}
    for event in random_events(seed):
        failed = {service: silences._silence(service).until_ns for service in silences._failed_requests}
        served = {service: answers.served_ns for service, answers in silences._answers.items()}
        effective, overdue = dict(silences.effective_ns), [*silences.was_overdue]
        learned = silences._worked, silences._must_take_effect, silences._failed_under_load
        if event.process == NEMESIS:
            required = required or deepcopy(learned)
        if event.type is EventType.INVOKE:
            sent_ns[event.process] = event.time
        silences.observe(event)
        now = {service: silences._silence(service) for service in silences._failed_requests}

        assert required in (None, learned)
        if event.process == NEMESIS:
            assert now.keys() == failed.keys()
            assert all(each.since_ns == each.until_ns == event.time for each in now.values())
        elif event.type is EventType.OK:
            used = {CLUSTER, Service(event.node), Service(event.node, silences.kind(event))}
            assert used.isdisjoint(now)
        assert all(silences._failed_requests[service] is each for service, each in silences._recently_failed.items())
        for service, each in now.items():
            assert each.since_ns <= each.until_ns
            if each.length_s and each.until_ns != failed.get(service):
                assert (event.type is not EventType.OK, each.until_ns) == (True, sent_ns[event.process])
        assert all(silences.has_served(service, time_ns) for service, time_ns in served.items())
        assert {service for service, answers in silences._answers.items() if answers.is_silent} == now.keys()
        assert all(silences.effective_ns[kind] >= time_ns for kind, time_ns in effective.items())
        assert [*silences.was_overdue][: len(overdue)] == overdue
    assert bool(silences.was_overdue) or seed % 2


def test_columns_agree_with_the_operations():
    operations = History(random_events(1)).operations
    table = ServiceColumns(operations)
    assert list(table.take(table.served)) == [*filter(is_served, operations)]
    assert list(table.take(table.writes)) == [*filter(is_write, operations)]
    assert list(table.served_writes()) == served_writes(operations)
    assert list(table.take(table.by_node()["n1"])) == [op for op in operations if op.node == "n1"]
    assert (table[-1], list(table[2:4])) == (operations[-1], list(operations[2:4]))
