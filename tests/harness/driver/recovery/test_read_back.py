"""Final reads cover every written key of every workload, even if most nodes reject them."""

from __future__ import annotations

import pytest

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.coverage.unread_writes import unread_writes
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import decode
from raftstorm.checkers.runner import run_checker
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness import plugins
from raftstorm.harness.driver.load.interpreter import Interpreter
from raftstorm.harness.driver.load.workload_mix import WorkloadMix
from raftstorm.harness.driver.recorder import MemoryRecorder
from raftstorm.harness.driver.recovery.read_back import ReadBack, Round
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.plugins.generator import Context, Rng
from raftstorm.harness.plugins.system import Definite, Traits
from raftstorm.harness.world.virtual import VirtualWorld
from tests.workloads.memory_system import MemorySession, MemorySystem, make_nodes

NODES = make_nodes(3)
NOTHING_TO_READ = ["lock", "leases", "mutex", "unique-ids"]
READABLE = [
    *("register", "follower-reads", "set", "counter", "queue", "stream", "bank", "claims", "append", "rw-register"),
    *("watch", "sessions", "lease-reads", "lin-kv", "txn-list-append", "txn-rw-register", "values-with-ttl"),
]
TIMEOUT_S = 10


class Run:
    """A healthy main phase, then final reads that a node serves only if `serves(name, seconds since they began)`."""

    def __init__(self, monkeypatch, names, serves, *, concurrency="6"):
        world = VirtualWorld(1)
        experiment = Experiment(time_limit=1, rate=150 * len(names), keys=1, ops_per_key=12, concurrency=concurrency)
        self.workloads = [plugins.load("workload", name) for name in names]
        self.options = experiment.workload_options(Traits())
        mix, recorder = WorkloadMix(self.workloads, experiment, self.options), MemoryRecorder(world.now)
        factory = mix.client_factory(MemorySystem(world, NODES), NODES)
        interpreter = Interpreter(world, factory, recorder, concurrency=mix.concurrency)
        read_back, call = ReadBack(world, recorder, interpreter, mix), MemorySession._call

        async def phases():
            await interpreter.run(mix.main())
            began, self.since = world.now(), len(recorder.lines)

            async def call_or_reject(session, request):
                if not serves(session._node.name, (world.now() - began) / 1e9):
                    raise Definite("rejected")
                return await call(session, request)

            monkeypatch.setattr(MemorySession, "_call", call_or_reject)
            await read_back.run(mix.final(TIMEOUT_S, interpreter.keys), TIMEOUT_S)
            self.seconds = (world.now() - began) / 1e9
            await interpreter.close()

        world.run(phases())
        self.history = decode(b"".join(recorder.lines))
        self.unread = unread_writes(self.history, since=self.since)


def test_every_workload_is_listed():
    assert set(plugins.names("workload")) == {*READABLE, *NOTHING_TO_READ}


@pytest.mark.heavy
@pytest.mark.parametrize("name", READABLE)
def test_one_node_that_serves_late_is_enough(monkeypatch, name):
    run = Run(monkeypatch, [name], lambda node, seconds: node == "n3" and seconds > 8)
    assert run.unread == {}
    for checker in run.workloads[0].checkers(run.options):
        assert run_checker(checker, Recording(run.history), Budget(), lambda: 0.0).verdict is not Verdict.INVALID


@pytest.mark.heavy
@pytest.mark.parametrize("name", READABLE)
def test_writes_stay_unread_if_no_node_serves(monkeypatch, name):
    run = Run(monkeypatch, [name], lambda node, seconds: False)
    assert run.unread
    assert TIMEOUT_S < run.seconds < 2 * TIMEOUT_S + 1


def test_nothing_is_read_for_locks_and_ids(monkeypatch):
    run = Run(monkeypatch, NOTHING_TO_READ, lambda node, seconds: False)
    assert (run.unread, len(run.history.events)) == ({}, run.since)


def test_each_workload_reads_its_own_keys(monkeypatch):
    assert Run(monkeypatch, ["append", "lock", "register", "queue"], lambda node, seconds: node == "n2").unread == {}


def test_a_single_process_tries_every_node(monkeypatch):
    assert Run(monkeypatch, ["register"], lambda node, seconds: node == "n3", concurrency="1").unread == {}


def test_a_redirected_process_goes_on_reading_at_the_leader():
    reads = tuple(Invocation(f="read", key=f"r{number}") for number in range(9))
    context = Context(0, free=1, all=1, processes=(0,), concurrency=1, rng=Rng(0, 0))

    def is_asked_again(*errors):
        generator = Round(reads)
        for error in errors:
            _, generator = generator.next(context)
            outcome = EventType.FAIL if error else EventType.OK
            event = Event(index=0, time=0, process=0, type=outcome, f="read", value=None, error=error)
            generator = generator.update(context, event)
        return generator.next(context) is not None

    assert is_asked_again("not-leader", "not-leader", None, "not-leader")
    assert not is_asked_again("not-leader", "not-leader", "not-leader")
    assert not is_asked_again("timeout")
