"""Timeouts must not hide a loss: a run that is valid despite many of them is not once a tenth of its writes vanish."""

from dataclasses import replace
from pathlib import Path
from random import Random
from typing import Any

import pytest

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.coverage.unread_writes import unread_writes
from raftstorm.checkers.history import decode
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness import plugins
from raftstorm.harness.driver.load.interpreter import Interpreter
from raftstorm.harness.driver.load.workload_mix import WorkloadMix
from raftstorm.harness.driver.recorder import Recorder
from raftstorm.harness.driver.recovery.queue_drain import QueueDrain
from raftstorm.harness.driver.recovery.read_back import ReadBack
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.plugins.system import Indefinite, Traits
from raftstorm.harness.world.virtual import VirtualWorld
from tests.sampling import slow_after
from tests.workloads.memory_system import MemorySession, MemorySystem
from tests.workloads.runs import NODES, OPTIONS

WITH_STATE = ("register", "follower-reads", "set", "counter", "queue", "stream", "watch", "bank", "claims", "append")
NAMES = [node.name for node in NODES]


class UnreliableSystem(MemorySystem):
    """One request in seven times out, in every phase. Some of those take effect."""

    def __init__(self, world: VirtualWorld, seed: int, loses: bool) -> None:
        super().__init__(world, NODES)
        self._rng, self._loses, self._enqueues = Random(seed), loses, 0

    def connect(self, *arguments: Any, **keywords: Any) -> MemorySession:
        session = super().connect(*arguments, **keywords)
        call = session._call

        async def unreliable_call(request: Any) -> Any:
            if (draw := self._rng.random()) < 1 / 7:
                if draw < 0.02:
                    await call(request)
                raise Indefinite("timeout")
            if self._loses and request["op"] == "enqueue":
                self._enqueues += 1
                if self._enqueues % 10 == 0:
                    return await call({**request, "key": "nowhere"})
            return await call(request)

        session._call = unreliable_call
        return session

    def roll_back(self) -> None:
        """Undoes the last tenth of the changes, which only the final reads can reveal."""
        changes = [entry for entry in self.log if entry]
        for entry in changes[len(changes) * 9 // 10 :]:
            entry.clear()
        for holder in (self._objects, *self._replicas.values()):
            holder.state = {key: value for entry in changes for key, value in entry.items()}


def is_valid(name: str, at_least_once: bool, seed: int, path: Path, *, loses: bool) -> bool:
    world, workload = VirtualWorld(seed), plugins.load("workload", name)
    system = UnreliableSystem(world, seed, loses)
    options = replace(OPTIONS, at_least_once=at_least_once, nodes=NAMES)
    mix = WorkloadMix([workload], Experiment(concurrency="6", rate=200, time_limit=2), options)
    with Recorder(path, world.now) as recorder:
        interpreter = Interpreter(world, mix.client_factory(system, NODES), recorder, concurrency=mix.concurrency)
        drain, read_back = QueueDrain(world, recorder, interpreter, mix), ReadBack(world, recorder, interpreter, mix)

        async def run() -> None:
            await interpreter.run(mix.main())
            await world.sleep(1)
            if loses and name != "queue":  # undoing dequeues would give the loss away through duplicates
                system.roll_back()
            await drain.run(NAMES, Traits(at_least_once=at_least_once, convergence_timeout_s=2))
            await read_back.run(mix.final(30, interpreter.keys), 30)
            await interpreter.close()

        world.run(run())
    recording = Recording(decode(path.read_bytes()))
    results = (checker.check(recording, Budget()) for checker in workload.checkers(options))
    return all(result.verdict is Verdict.VALID for result in results) and not unread_writes(recording.history)


@pytest.mark.heavy
@pytest.mark.parametrize("seed", slow_after(1, range(3)))
@pytest.mark.parametrize(
    ("name", "at_least_once"),
    [*((name, False) for name in (*WITH_STATE, "rw-register", "sessions")), ("queue", True), ("stream", True)],
)
def test_vanished_writes_are_never_valid(name: str, at_least_once: bool, seed: int, tmp_path: Path) -> None:
    assert is_valid(name, at_least_once, seed, tmp_path / "intact.jsonl", loses=False)
    assert not is_valid(name, at_least_once, seed, tmp_path / "lossy.jsonl", loses=True)
