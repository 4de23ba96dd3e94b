"""Probes tell their own responses from those of the load."""

from __future__ import annotations

from types import SimpleNamespace

from raftstorm.checkers.events import EventType
from raftstorm.harness import plugins
from raftstorm.harness.driver.load.interpreter import Interpreter
from raftstorm.harness.driver.load.workload_mix import WorkloadMix
from raftstorm.harness.driver.recorder import MemoryRecorder
from raftstorm.harness.driver.recovery.probes import Probes
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.plugins import generator as gen
from raftstorm.harness.plugins.system import Traits
from raftstorm.harness.world.virtual import VirtualWorld
from tests.workloads.memory_system import MemorySystem, make_nodes


def test_a_response_to_the_load_that_waits_in_a_batch_does_not_end_a_probe():
    world = VirtualWorld(1)
    nodes = make_nodes(1)
    experiment = Experiment(concurrency="1")
    workloads = [plugins.load("workload", "register")]
    mix = WorkloadMix(workloads, experiment, experiment.workload_options(Traits()))
    recorder = MemoryRecorder(world.now)
    interpreter = Interpreter(world, mix.client_factory(MemorySystem(world, nodes), nodes), recorder, concurrency=1)
    topology = SimpleNamespace(client_nodes=[nodes[0].name])
    plan = SimpleNamespace(topology=topology, workloads=workloads, experiment=experiment)
    probes = Probes(plan, world, recorder, interpreter, mix)
    probes.use_new_keys()
    (route,) = probes.routes
    is_in_flight = []

    async def probe():
        # The load goes on whenever a round waits, for example for another route's new process.
        for event_type in (EventType.INVOKE, EventType.OK):
            recorder.record(process=0, type=event_type, f="write", key="r0", value=1)
        assert await probes.prepare(route)
        assert probes.send_new(route, lambda kind: True)
        is_in_flight.append(probes.is_in_flight(route.service))
        return False

    async def run():
        load = world.spawn(interpreter.run(gen.delay(1, gen.limit(2, mix.main()))), name="load")
        await world.sleep(0.1)
        with recorder.batches():
            await probes.in_rounds(probe, 1)
        await load
        await interpreter.close()

    world.run(run())
    assert is_in_flight == [True]
