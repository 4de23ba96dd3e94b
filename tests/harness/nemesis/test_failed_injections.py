"""Every built-in fault fails at each of its commands in turn, and its record is compared with the fake nodes' state."""

from dataclasses import replace
from importlib.metadata import distribution
from itertools import count
from types import SimpleNamespace

import pytest

from raftstorm.checkers.cluster.fault_intervals import injected_faults
from raftstorm.checkers.faults.effects import CRASHES, Effect
from raftstorm.harness.backends.docker.resource_limits import ContainerLimits
from raftstorm.harness.errors import ControlError
from raftstorm.harness.nemesis import Heal, Inject, Nemesis, load_kinds
from raftstorm.harness.on_nodes.sockets import ESTABLISHED, LISTEN, Socket
from raftstorm.harness.plugins.node import CallResult, CommandResult
from raftstorm.harness.plugins.node.capabilities import Evidence, NodeEvent, Version
from raftstorm.harness.shell import capabilities
from raftstorm.harness.shell.client_faults import ClientFaults
from raftstorm.harness.shell.connection_faults import ShellResets
from raftstorm.harness.shell.execution import FaultError, run
from raftstorm.harness.systems.etcd.membership import EtcdReplacements
from tests.harness.backends.docker.test_resource_limits import MACHINE_BYTES, Container
from tests.harness.nemesis.fakes import FakeRecorder
from tests.harness.nemesis.test_nemesis import Stage
from tests.harness.shell.test_disk_faults import FaultyDiskMachine, FaultyDiskSite

NODES = {"nodes": ["n1", "n2"]}
LINKS = {"links": [["n1", "n2"]]}
FAULTS = [
    *((kind, NODES) for kind in ("kill", "terminate", "pause", "power", "memory")),
    *((kind, NODES) for kind in ("upgrade", "downgrade", "membership", "replace")),
    *(("disk", NODES | {"shape": shape}) for shape in ("full", "read-fails", "bit-flip")),
    ("disk", NODES | {"shape": "slow", "sync_s": 0.1}),
    ("kill", NODES | {"child": True}),
    ("power", NODES | {"torn": True}),
    ("restart", NODES | {"shape": "rolling"}),
    ("restart", NODES | {"shape": "storm", "up_s": 1, "down_s": 1}),
    ("cpu", NODES | {"share": 0.1}),
    ("clock", NODES | {"offset_s": 5}),
    ("partition", {"groups": [["n1"], ["n2"]]}),
    ("packets", LINKS | {"delay_s": 0.1}),
    ("reset", LINKS | {"every_s": 60}),
    ("reset", LINKS | {"silent": True}),
    ("client-network", NODES | {"shape": "cut"}),
    ("trigger", {"steps": [{"on": "log ready", "node": "n1", "do": "kill", "for": 1}]}),
]
KINDS = load_kinds([*dict.fromkeys(kind for kind, _ in FAULTS)])
SILENT = "raftstorm.silent"
EFFECTS = {"down": CRASHES, "off": {Effect.LOSES_UNSYNCED_DATA}, "damaged": {Effect.DAMAGES_FILES}}


class Machine(FaultyDiskMachine):
    """Remembers everything that was ever done to it, in `suffered`."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.flags, self.suffered, self.cgroup = set(), set(), Container(self.site.world)
        self.has_child = self.has_connection = True

    @property
    def condition(self):
        aspects = {
            "down": self.pid is None,
            "paused": self.state == "T",
            "off": self.off,
            "damaged": self.damaged,
            "disk": self.settings,
            "clock": float(self.offset_file),
            "rules": self.jumps or self.queues or self.agent,
            "limited": self.cgroup.quota > 0 or self.cgroup.limit < MACHINE_BYTES,
        }
        return self.flags | {name for name, is_present in aspects.items() if is_present}

    async def call(self, python, function, arguments, **options):
        failure = self.site.next_failure()
        if failure != "rejected":
            result = await super().call(python, function, arguments, **options)
            self.suffered |= self.condition
        if failure == "disconnected":
            raise ControlError("the connection is gone")
        return CallResult(None, "it failed") if failure else result

    async def run(self, command, **options):
        result = await self.call("python3", "flags:set_flag", command.split(), timeout_s=1)
        return CommandResult(int(bool(result.error)), "", result.error or "")

    def on_set_flag(self, action, name):
        (self.flags.add if action == "flag" else self.flags.discard)(name)

    def on_kill_child(self, pid):
        self.suffered |= {"child"} if self.has_child else set()
        return (7, "worker") if self.has_child else None

    def on_tcp_sockets(self):
        listener = Socket(None, "tcp", LISTEN, "0.0.0.0", 7000, "0.0.0.0", 0)
        accepted = Socket(None, "tcp", ESTABLISHED, self.address, 7000, "10.0.0.1", 40000)
        return [listener, accepted] if self.has_connection else [listener]

    def on_neighbours(self):
        return []

    def on_destroy(self, ends):
        self.suffered.add("reset")
        return 1

    def on_set_chains(self, chains):
        if chains[0][2].startswith(SILENT):
            self.flags.add("silent")
        else:
            super().on_set_chains(chains)

    def on_remove_chains(self, chains):
        if chains[0][2].startswith(SILENT):
            self.flags.discard("silent")
        return super().on_remove_chains(chains)

    def on_count_packets(self, chains):
        return [[1]] if chains[0][2].startswith(SILENT) else super().on_count_packets(chains)

    def on_read_stats(self):
        return self.cgroup.on_read_stats()

    def on_exhaust_memory(self, *arguments):
        result = self.cgroup.on_exhaust_memory(*arguments)
        self.pid = self.pid if self.cgroup.server else None
        self.cgroup.server = True
        return result

    def on_send_signal(self, name, pids):
        self.pid = None

    def on_wait_for_exit(self, pid, within_s):
        return pid != self.pid

    def on_select(self, version_directory, command):
        return None

    def on_was_launched(self, file, pid):
        return True

    def on_empty_directory(self, directory):
        return 1, []

    def on_main_pid(self, state):
        return self.pid


class Flag:
    """Stands in for a membership API and for a barrier against clients, with one command for each node."""

    exits_on_removal = False

    def __init__(self, nodes, name):
        self.nodes, self.name = nodes, name

    async def set(self, names):
        for node in self.nodes:
            if node.name in names:
                await run(node, f"flag {self.name}")

    async def remove(self, fault, names):
        try:
            await self.set(names)
        except FaultError as error:
            return Evidence(effective=False, reason=str(error))
        return Evidence(effective=True)

    async def restore(self, *_):
        for node in self.nodes:
            await run(node, f"unflag {self.name}")
        return Evidence(effective=True)

    async def count(self, fault, rule):
        return dict.fromkeys(rule.links, 1)

    async def verify_healed(self):
        return Evidence(effective=True)


class LogLines:
    async def wait(self, name, step, stop, *, freeze):
        return NodeEvent(name, {})

    async def thaw(self, event): ...

    verify_healed = Flag.verify_healed


class Site(FaultyDiskSite):
    """The command number `failing` of the injection fails in the way that `failure` names."""

    program = SimpleNamespace(command="server")

    def __init__(self, failing=None, failure=None):
        super().__init__()
        self.machines = {name: Machine(name, each.address, self) for name, each in self.machines.items()}
        self.nodes = [replace(node, control=self[node.name]) for node in self.nodes]
        self.failing, self.failure, self.commands = failing, failure, 0
        self.recorder = FakeRecorder(self.world)
        common = capabilities(self.world, self.nodes, self, faulty_disks=True)
        members, cut = Flag(self.nodes, "removed"), Flag(self.nodes, "cut-off")
        barrier = SimpleNamespace(
            add=lambda _, rule: cut.set({link.target for link in rule.links}), count=cut.count, remove=cut.restore
        )
        self.capabilities = replace(
            common,
            resets=ShellResets(self.world, self.nodes),
            limits=ContainerLimits(self.world, self.nodes, self, common.processes, self._limit),
            clients=ClientFaults(self.world, barrier),
            membership=members,
            replacements=EtcdReplacements(self.world, self.nodes, common.processes, members),
            triggers=LogLines(),
        )

    async def _limit(self, node, **limits):
        await node.control.cgroup.update(node, **limits)
        node.control.suffered |= node.control.condition

    def next_failure(self):
        if not any(each.type == "invoke" and each.value.get("action") == "begin" for each in self.recorder.events[-1:]):
            return None
        self.commands += 1
        return self.failure if self.commands == self.failing else None

    def play(self, *script):
        """Returns the nemesis's events, without the final verification of all nodes."""
        nemesis = Nemesis(self.world, KINDS, self.capabilities, self.recorder, lambda: dict.fromkeys(self.machines))
        nemesis._verifiers = dict
        Stage(self.world, None, self.recorder, nemesis).play(*script, heal_deadline_s=60)
        return self.recorder.events

    def inject(self, kind, details):
        if kind == "downgrade":
            self.capabilities.upgrades._selected.update(n1=Version.NEW, n2=Version.NEW)
        return self.play((0, Inject(kind, id="f1", once=True, exact=details)), (5, Heal("f1")))


def test_every_built_in_kind_is_covered():
    assert set(KINDS) == distribution("raftstorm").entry_points.select(group="raftstorm.faults").names


@pytest.mark.parametrize("failure", ["rejected", "failed after acting", "disconnected"])
@pytest.mark.parametrize(("kind", "details"), FAULTS)
def test_the_record_agrees_with_the_nodes(kind, details, failure):
    for failing in count(1):
        site = Site(failing, failure)
        faults = [fault for fault in injected_faults(site.inject(kind, details)) if fault.kind != "trigger"]
        for name, machine in site.machines.items():
            assert_agrees(machine, [fault for fault in faults if name in fault.names("targets")])
        if site.commands < failing:
            break
    assert failing > 1
    assert [(fault.effective, fault.deviation) for fault in faults] == [(True, None)]


def assert_agrees(machine, faults):
    assert faults or not machine.suffered, "something was done without a record"
    for fault in faults:
        assert fault.lifted
        assert all(fault.effects & EFFECTS[each] for each in machine.suffered & EFFECTS.keys())
        if fault.effective and not fault.names("links"):  # a fault on a link may act at only one of its ends
            assert machine.suffered, "something was recorded that was not done"
        assert machine.condition == ({"silent"} if fault.effective and fault.details.get("silent") else set())
