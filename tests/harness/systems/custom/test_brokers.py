"""Runs the queue and stream workloads through a user's client, whose broker is in memory."""

import asyncio
from collections import defaultdict
from dataclasses import replace
from itertools import count
from threading import Lock

import pytest

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.history import decode
from raftstorm.checkers.operations.timestamp_order import verdict_of
from raftstorm.client import Client, Definite, ProgramClient
from raftstorm.harness import plugins
from raftstorm.harness.doctor.operations import check_operations
from raftstorm.harness.driver.load.interpreter import Interpreter
from raftstorm.harness.driver.load.workload_mix import WorkloadMix
from raftstorm.harness.driver.recorder import Recorder
from raftstorm.harness.driver.recovery.queue_drain import QueueDrain
from raftstorm.harness.errors import BadInput
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.plugins import generator as gen
from raftstorm.harness.plugins.system import traits
from raftstorm.harness.world.real import RealWorld
from tests.harness.checking.test_by_workload import file_verdict
from tests.workloads.runs import NODES

NAMES = [node.name for node in NODES]


def broker(flaw):
    messages, commits, calls, lock = defaultdict(list), {}, count(), Lock()

    class Broker(Client):
        convergence_timeout_s = 0.3
        held = None

        def close(self):
            if self.held and flaw != "never redelivers":
                messages[self.held[0]].append(self.held[1])

        def enqueue(self, key, element):
            messages[key].append(element)

        def receive(self, key):
            if flaw == "only replica is down" and self.node.name == "n3":
                raise Definite("down")
            if flaw in ("one replica", "only replica is down") and self.node.name != "n3":
                return None
            with lock:
                self.held = (key, messages[key].pop(0)) if messages[key] else None
            self.sometimes_disconnect()
            return self.held and self.held[1]

        def acknowledge(self, key, element):
            self.held = None
            self.sometimes_disconnect()

        def sometimes_disconnect(self):
            if flaw == "disconnects" and (number := next(calls)) < 100 and number % 4 == 0:
                raise ConnectionResetError

        def publish(self, key, message):
            with lock:
                messages[key].append((2 * len(messages[key]), message))
                return messages[key][-1][0] + 2 * (flaw == "wrong offsets")

        def poll(self, key, offset):
            return [record for record in messages[key] if record[0] >= offset][:20]

        def commit_offset(self, key, offset):
            commits[key] = None if flaw == "drops commits" else offset

        def committed_offset(self, key):
            return commits.get(key)

    return Broker.as_system()


async def run(system, name, path):
    world, workload, experiment = RealWorld(1), plugins.load("workload", name), Experiment(concurrency="6")
    options = replace(experiment.workload_options(traits(system)), nodes=NAMES)
    mix = WorkloadMix([workload], experiment, options)
    with Recorder(path, world.now) as recorder:
        interpreter = Interpreter(world, mix.client_factory(system, NODES), recorder, concurrency=mix.concurrency)
        drain = QueueDrain(world, recorder, interpreter, mix)
        await interpreter.run(gen.limit(1000, workload.generator(options, mix.concurrency)))
        await drain.run(NAMES, traits(system))
        await interpreter.run(mix.final(30, interpreter.keys))
        await interpreter.close()
        await system.wait_closed()
    return [checker.check(Recording(decode(path.read_bytes())), Budget()) for checker in workload.checkers(options)]


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("workload", "flaw", "expected"),
    [
        ("queue", "disconnects", None),
        ("queue", "one replica", None),
        ("queue", "only replica is down", "unknown"),
        ("queue", "never redelivers", "lost"),
        ("stream", None, None),
        ("stream", "wrong offsets", "conflicting-offset"),
        ("stream", "drops commits", "lost-commit"),
    ],
)
def test_verdicts(workload, flaw, expected, tmp_path):
    results = asyncio.run(run(broker(flaw), workload, tmp_path / "history.jsonl"))
    problems = [each.anomalies[0].kind if each.anomalies else "unknown" for each in results if each.verdict != "valid"]
    assert problems == ([expected] if expected else [])
    assert not results[0].details.get("excused")
    assert file_verdict(tmp_path / "history.jsonl", "at-least-once") == verdict_of(results)


def test_doctor_names_the_methods_of_the_client():
    async def items():
        return [check.item async for check in check_operations(RealWorld(1), broker(None), NODES[0])]

    assert asyncio.run(items())[:7] == [
        "receive('queue0') and acknowledge",
        "enqueue('queue0', 1)",
        "receive('queue0') and acknowledge",
        "enqueue('queue0', 2)",
        "receive('queue0') and acknowledge until empty",
        "publish('stream0', 1)",
        "poll('stream0') to the end",
    ]


def test_helpers_with_the_same_names_are_not_operations():
    class Complete(Client):
        def enqueue(self, key, element): ...
        def dequeue(self, key): ...
        def receive(self, key): ...
        def poll(self): ...

    assert Complete.as_system().broker_operations == []
    del Complete.dequeue
    with pytest.raises(BadInput, match="also needs acknowledge"):
        Complete.as_system()


def test_a_program_has_the_same_operations():
    class Program(ProgramClient):
        command = "true"
        operations = ("enqueue", "receive", "acknowledge", "publish", "poll", "commit_offset", "committed_offset")

    system = Program.as_system()
    assert (system.workloads, system.broker_operations) == (["queue", "stream"], ["abandon", "poll", "commit_offset"])
