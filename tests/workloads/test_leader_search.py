"""Clients and availability figures for a system in which only the leader serves."""

from __future__ import annotations

from collections import Counter

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import decode
from raftstorm.checkers.liveness.availability import Availability
from raftstorm.client import Definite, Indefinite, NotLeader, Response
from raftstorm.harness.driver.load.interpreter import Interpreter
from raftstorm.harness.driver.recorder import MemoryRecorder
from raftstorm.harness.plugins import generator as gen
from raftstorm.harness.plugins.workload import WorkloadOptions
from raftstorm.harness.world.virtual import VirtualWorld
from raftstorm.workloads import register
from tests.workloads.memory_system import make_nodes

PROCESSES = 12


class Session:
    """Asks `behaviour(node, seconds, f)` for the error to raise, if any."""

    def __init__(self, world, node, behaviour, requests):
        self._world, self._node, self._behaviour, self._requests = world, node, behaviour, requests

    async def _respond(self, f):
        self._requests.append(f)
        error = self._behaviour(self._node.name, self._world.now() / 1e9, f)
        await self._world.sleep(1 if isinstance(error, Indefinite) else 0.002)
        if error is not None:
            raise error
        return Response()

    async def read(self, key, **options):
        return await self._respond("read")

    async def write(self, key, value):
        return await self._respond("write")

    def close(self):
        pass


class Run:
    """Nine seconds of the register workload on three nodes."""

    def __init__(self, behaviour, *, rate=100, processes=PROCESSES):
        self._behaviour, self.requests = behaviour, []
        world, options = VirtualWorld(1), WorkloadOptions(omitted_operations=["cas"])
        recorder = MemoryRecorder(world.now)
        clients = register.WORKLOAD.client(self, make_nodes(3), options)
        operations = gen.time_limit(9, gen.rate(rate, register.WORKLOAD.generator(options, processes)))
        world.run(Interpreter(world, clients, recorder, concurrency=processes).run(operations))
        self.history = decode(b"".join(recorder.lines))
        [self.availability] = Availability().check(Recording(self.history), Budget()).details["workloads"]

    def connect(self, world, node, **options):
        return Session(world, node, self._behaviour, self.requests)

    def clients_by_node(self, begin_s, end_s, f=None):
        during = [op for op in self.history.operations if begin_s < op.invoke.time / 1e9 < end_s and f in (None, op.f)]
        return Counter(node for node, _ in {(op.completion.node, op.process % PROCESSES) for op in during})

    def share(self, node, begin_s, end_s):
        nodes = [op.node for op in self.history.operations if begin_s < op.invoke.time / 1e9 < end_s]
        return nodes.count(node) / len(nodes)


def unless(is_leader):
    return None if is_leader else NotLeader("secondary")


def test_followers_keep_getting_each_operation_and_no_request_is_repeated():
    run = Run(lambda node, seconds, f: unless(node == "n3"))
    assert run.share("n3", 1, 9) > 0.8
    assert all(
        len(run.clients_by_node(begin_s, begin_s + 2, f)) == 3 for begin_s in range(7) for f in ("read", "write")
    )
    assert len(run.requests) == len(run.history.operations)
    failed = [op for op in run.history.operations if op.outcome is not EventType.OK]
    assert {(op.outcome, op.completion.error) for op in failed} == {(EventType.FAIL, "not-leader: secondary")}
    assert run.availability["share"] == 1


def test_a_single_client_finds_the_leader():
    assert Run(lambda node, seconds, f: unless(node == "n3"), processes=1).share("n3", 1, 9) > 0.8


def test_a_deposed_leader_that_still_serves_keeps_its_own_clients():
    run = Run(lambda node, seconds, f: unless(node == "n1" or (node == "n3" and seconds > 3)))
    assert run.clients_by_node(5, 9)["n1"] == 4
    assert 0.25 < run.share("n1", 5, 9) < run.share("n3", 5, 9)


def test_replicas_keep_the_reads_that_they_serve():
    run = Run(lambda node, seconds, f: unless(node == "n2" or f == "read"))
    assert run.clients_by_node(1, 9, "read") == {"n1": 4, "n2": 4, "n3": 4}
    assert run.clients_by_node(1, 9, "write")["n2"] >= 4


def test_an_outage_counts_although_everybody_rejects():
    run = Run(lambda node, seconds, f: unless(node == "n1" if seconds < 3 else node == "n2" and seconds > 6))
    assert 0.55 < run.availability["share"] < 0.75
    assert 2.9 < run.availability["longest_gap_s"] < 3.3


def test_an_outage_of_writes_counts_although_replicas_serve_reads():
    run = Run(lambda node, seconds, f: unless(f == "read" or (node == "n1" and seconds < 3)))
    assert run.availability["share"] < 0.8


def test_nothing_is_excused_without_a_leader():
    assert Run(lambda node, seconds, f: unless(False)).availability["share"] == 0


def test_clients_leave_an_unresponsive_leader_and_the_wait_is_an_outage():
    def behaviour(node, seconds, f):
        if node == "n1":
            return Indefinite("timeout") if seconds > 3 else None
        return unless(node == "n3" and seconds > 6)

    run = Run(behaviour)
    assert run.clients_by_node(7.5, 9)["n3"] >= 9
    assert 2.9 < run.availability["longest_gap_s"] < 4.2
    assert run.availability["operations"] - run.availability["served"] > 50


def test_a_low_rate_is_no_outage():
    assert Run(lambda node, seconds, f: unless(node == "n1"), rate=2).availability["share"] == 1


def test_conflicts_neither_drive_clients_away_nor_make_rejections_count():
    def behaviour(node, seconds, f):
        return Definite("conflict") if node == "n1" and int(seconds * 100) % 5 == 4 else unless(node == "n1")

    run = Run(behaviour)
    conflicts = sum(op.completion.error == "conflict" for op in run.history.operations)
    assert run.share("n1", 1, 9) > 0.8
    assert 0 <= run.availability["operations"] - run.availability["served"] - conflicts < 5


def test_requests_to_a_dead_follower_do_not_lower_the_availability():
    run = Run(lambda node, seconds, f: Definite("down") if node == "n2" else unless(node == "n1"), processes=6)
    assert (run.share("n2", 1, 9) > 0, run.availability["share"]) == (True, 1)
