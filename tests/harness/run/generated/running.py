"""Drives the real coordinator against a fake system in virtual time, and checks the run as a stored one."""

from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace
from unittest.mock import DEFAULT, patch

import msgspec

from raftstorm.checkers.history import History
from raftstorm.harness import plugins
from raftstorm.harness.checking import stored_run
from raftstorm.harness.driver.coordinator import Coordinator
from raftstorm.harness.driver.parts import Environment
from raftstorm.harness.driver.readiness import wait_leader
from raftstorm.harness.driver.recorder import MemoryRecorder
from raftstorm.harness.driver.status_monitor import Monitor
from raftstorm.harness.errors import RaftstormError
from raftstorm.harness.nemesis.commands import load_kinds
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.options.plan import Facts, Plan, Request
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import Capabilities
from raftstorm.harness.plugins.topology import Topology, TopologyNode
from raftstorm.harness.schedules import Bounds, Script, read_script
from raftstorm.harness.steering.source_selection import create_fault_source
from raftstorm.harness.world.virtual import VirtualWorld
from raftstorm.results.storage.store import RunFolder
from tests.audit.records import Records
from tests.audit.witnesses import check_witnesses
from tests.harness.run.generated.system import Network, System
from tests.workloads.memory_system import PORT, NoControl


@dataclass
class Outcome:
    system: System
    run: dict
    history: History
    verdict: dict
    script: Script | None
    """The episodes that it drew."""


def run_case(case, system_class=System, *, explain=False, **options):
    """With `explain`, the verdict has its causes. A case without faults gets random ones, as `nemesis` says."""
    explainer = stored_run._explain if explain else lambda stored, results, verdict: verdict
    world = VirtualWorld(case.seed)
    system = system_class(case, world)
    with TemporaryDirectory() as directory:
        folder = RunFolder(Path(directory))
        plan = _plan(case, system, folder.path / "schedule.toml", options)
        run, script = world.run(_record(case, plan, world, folder))
        with (
            patch.multiple(stored_run, _save=DEFAULT, _explain=explainer),
            patch.object(Experiment, "select_system", return_value=system),
        ):
            verdict = stored_run.check_run(folder, run=run, jobs=1)
        (folder.path / "run.json").write_bytes(msgspec.json.encode(run))
        assert not (problems := [*check_witnesses(verdict, Records(directory))]), (case, problems)
        return Outcome(system, run, folder.history(), verdict, script)


def _table(fault, case):
    sides = [[fault.node], [node for node in case.roles if node != fault.node]]
    targets = f"groups = {sides}" if fault.kind == "partition" else f"nodes = {sides[0]}"
    return f'[[fault]]\nat = {fault.at_s}\nfor = {fault.for_s}\nkind = "{fault.kind}"\n{targets}\n'


def _plan(case, system, schedule, options):
    condition = "begin_when = {all_nodes = true, writes = 2, timeout = 5}\n" if case.waits else ""
    if case.has_episodes:
        condition += 'episode = "failover"\nend_when = {writes = 2, new_leader = true, timeout = 2}\n'
    pause = f"[[load]]\nat = {case.faults[0].at_s + 0.9}\nper_second = 0\n" if case.pauses_load else ""
    schedule.write_text("".join(_table(fault, case) + condition for fault in case.faults) + pause)
    script = read_script(str(schedule), Bounds(tuple(case.roles), 1000)) if case.faults else None
    defaults = {
        "seed": case.seed,
        "cluster": "local",
        "workload": case.workloads,
        "nemesis": script and script.kinds,
        "schedule": script and schedule.name,
        "time_limit": 150 if case.waits else max((each.at_s + each.for_s for each in case.faults), default=6) + 2,
        "rate": 20 * len(case.workloads),
        "call_timeout": 0.4 if case.reconnect_s else 3,
        "keys": 2,
        "ops_per_key": 600 if case.replicates_later else 60,  # a lone copy is then still read after later faults
        "nodes": len(case.servers),
        "concurrency": str(case.concurrency),
        "read_mode": "eventual" if "eventual" in system.read_modes else None,
        "final_restart": case.final_restart,
    }
    experiment = Experiment(**defaults | options)
    topology = Topology(TopologyNode(node, role, role == "server") for node, role in case.roles.items())
    return Plan(
        request=Request(experiment=experiment, script=script),
        facts=Facts(backend=SimpleNamespace(simulated=False, capabilities=()), topology=topology, limitations={}),
        experiment=experiment,
        system=system,
        workloads=[plugins.load("workload", name) for name in case.workloads],
        kinds=load_kinds(script.kinds if script else options["nemesis"]),
        faulty_disks=False,
    )


async def _record(case, plan, world, folder):
    """Does what the runner of real nodes does around the coordinator, and returns run.json and the episodes."""
    system, phases, polls = plan.system, [], []

    @contextmanager
    def phase(name, seconds=None):
        phases.append({"name": name, "begin": world.now()})
        try:
            yield
        finally:
            phases[-1]["end"] = world.now()

    nodes = [Node(name, name, PORT, f"{name}:7000", NoControl()) for name in case.roles]
    monitor = Monitor(world, system, nodes, polls.append, wall_base_ns=0, topology=plan.topology)
    monitor.start()
    world.spawn(system.work(), name="worker")
    await wait_leader(world, monitor, 1)
    recorder = MemoryRecorder(world.now)
    recorder.subscribe(monitor.leadership.observe)
    capabilities = Capabilities(processes=system, network=Network(system), disks=getattr(system, "disks", None))
    coordinator = Coordinator(
        plan, Environment(world, system, nodes, capabilities), monitor, recorder, phase, create_fault_source
    )
    if case.interrupted_s is not None:
        world.call_at(world.now() + round(case.interrupted_s * 1e9), coordinator.main.stop)
    trouble = None
    try:
        await coordinator.run()
    except RaftstormError as error:
        trouble = str(error)
    folder.history_path.write_bytes(b"".join(recorder.lines))
    folder.status_path.write_bytes(b"".join(polls))
    length_s = coordinator.main.extended_to_s or plan.experiment.time_limit
    run = {
        "options": plan.experiment.stored_options() | {"time-limit": length_s},
        "topology": list(plan.topology),
        "nodes": [{"name": name} for name in case.roles],
        "phases": phases,
        "steps": list(coordinator.steps.values()),
        "recovery": coordinator.recovery_terms,
        "interrupted": coordinator.main.interrupted,
        "run_seconds": world.now() / 1e9,
        "evidence": {},
        "trouble": trouble,
    }
    return msgspec.json.decode(msgspec.json.encode(run)), coordinator.main.source.played()
