"""`--load-shape` rereads keys during outages, deletes registers and writes large values."""

import asyncio
import json

import pytest

import raftstorm
from raftstorm.checkers.cluster.responses import Stalls
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import History
from raftstorm.checkers.liveness.outages import Gap, longest_gap
from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.plugins.generator import Context, Rng
from raftstorm.harness.plugins.system import Response
from raftstorm.harness.plugins.workload import WorkloadOptions
from raftstorm.workloads import cold_registers, register

OPTIONS = {"cluster": "sim", "nodes": 3, "workload": "register", "seed": 1, "time_limit": 6, "rate": 100}


@pytest.mark.heavy
def test_written_keys_are_reread_on_every_node_during_an_outage(tmp_path):
    schedule = tmp_path / "schedule.toml"
    schedule.write_text('[[fault]]\nat = 2\nfor = 2\nkind = "pause"\nvariant = "all"\n')
    run = raftstorm.run(**OPTIONS, load_shape="rereads", schedule=str(schedule), results=str(tmp_path))
    events = [json.loads(line) for line in (run.path / "history.jsonl").read_text().splitlines()]
    written = {event["key"] for event in events if event["type"] == "ok" and event["f"] == "write"}
    abandoned = [event for event in events if event.get("error", "").startswith("timeout: after")]
    assert {event["node"] for event in abandoned} == {"n1", "n2", "n3"}
    assert len(abandoned) > 20
    assert {(event["f"], event["type"]) for event in abandoned} == {("read", "fail")}
    assert {event["key"] for event in abandoned} <= written
    assert json.loads((run.path / "verdict.json").read_text())["verdict"] != "invalid"


def test_a_shape_that_the_client_lacks_is_refused(tmp_path):
    with pytest.raises(BadInput, match=r"needs a client with a delete\(key\) method"):
        raftstorm.run(**OPTIONS, load_shape="deletes", results=str(tmp_path))


class Store(dict):
    async def read(self, key, **_):
        return Response(value=self.get(key))

    async def write(self, key, value):
        self[key] = value
        return Response(value=value)

    async def delete(self, key):
        self.pop(key, None)


def test_cold_registers_are_deleted_and_hold_large_values():
    async def exercise():
        generator, store, model, reads = cold_registers.ColdRegisters("rc", "linearizable", True, 9000), Store(), {}, []
        for number in range(500):
            invocation, generator = generator.next(Context(0, 3, 3, (0, 1), 2, Rng(1, number)))
            response = await cold_registers.call("rc", store, invocation, 0)
            if invocation.f == "write":
                model[invocation.key] = invocation.value
            else:
                assert response.value == model[invocation.key]
                reads.append(response.value)
        assert None in reads
        assert 1024 <= max(filter(None, reads)) <= 9000
        assert len(store) <= cold_registers.LIVE_KEYS

    asyncio.run(exercise())


def test_a_damaged_large_value_is_not_recorded_as_intact():
    text = cold_registers.large_text("rc1", 2000)
    read = Invocation(f="read", key="rc1", read="linearizable")
    for stored, intact in ((text, True), (text[:-1], False), (text[:-1] + "z", False)):
        response = asyncio.run(cold_registers.call("rc", Store(rc1=stored), read, 0))
        assert (response.value == 2000) is intact


@pytest.mark.heavy
def test_a_pause_follows_a_burst_and_is_no_outage(tmp_path):
    options = OPTIONS | {"time_limit": 13, "rate": 40, "nemesis": "none", "max_outage": 1}
    run = raftstorm.run(**options, load_shape="bursts", results=str(tmp_path))
    events = [json.loads(line) for line in (run.path / "history.jsonl").read_text().splitlines()]
    loads = [event for event in events if event["f"] == "load"]
    assert [event["value"]["per_second"] for event in loads] == [200, 40, 200, 0, 40]
    assert not [
        event
        for event in events
        if loads[3]["index"] < event["index"] < loads[4]["index"] and event["type"] == "invoke"
    ]
    assert json.loads((run.path / "verdict.json").read_text())["verdict"] == "valid"


def test_a_client_that_waits_through_a_pause_does_not_make_it_an_outage():
    steps = [(0, 0, "invoke"), (1, 1, "invoke"), (2, 1, "ok"), (30, 1, "invoke"), (31, 1, "ok"), (32, 0, "info")]
    events = [
        Event(index=index, time=tenths * 10**8, process=process, type=EventType(kind), f="write", key="r0", value=1)
        for index, (tenths, process, kind) in enumerate(steps)
    ]
    operations = History(events).operations
    assert longest_gap(operations).length == 29 * 10**8
    assert longest_gap(operations, [Gap(3 * 10**8, 30 * 10**8)]).length == 2 * 10**8


def test_a_slow_system_gets_deletes_long_before_it_has_all_its_keys():
    generator, writes = cold_registers.ColdRegisters("rc", "linearizable", True, 0), []
    for number in range(16):
        invocation, generator = generator.next(Context(number * 500_000_000, 3, 3, (0, 1), 2, Rng(1, number)))
        writes += [(invocation.key, invocation.value)] * (invocation.f == "write")
    assert ("rc0", None) in writes
    assert writes[1][1] is not None


@pytest.mark.parametrize(("mode", "readers"), [("linearizable", 3), ("sequential", 6)])
def test_the_newest_keys_are_finally_read_once_on_each_node_or_under_a_weak_guarantee_by_each_process(mode, readers):
    options = WorkloadOptions(keys=1, nodes=("n1", "n2", "n3"), read_mode=mode)
    generator, reads = register.WORKLOAD.final_generator(options, 6, ["r0", "rc0", "r1", "rc1", "r2"]), []
    while step := generator.next(Context(0, 63, 63, tuple(range(6)), 6, Rng(1, len(reads)))):
        reads.append((step[0].key, step[0].process % readers))
        generator = step[1]
    assert sorted(reads) == [(key, reader) for key in ("r1", "r2", "rc0", "rc1") for reader in range(readers)]


def test_the_pauses_between_groups_are_no_stalls():
    stalls = Stalls(0)
    for begin_ms in (*range(0, 6000, 300), *range(9000, 12_000, 300)):
        for offset_ms in range(3):
            stalls.served((begin_ms + offset_ms) * 10**6)
    assert stalls.periods == [(5702 * 10**6, 9000 * 10**6)]
