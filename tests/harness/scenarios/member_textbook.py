"""The client file of member_raft.py. Pass it as `--system` inside `with_member_changes`."""

from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from unittest import mock

from raftstorm.client import parameter
from raftstorm.harness.backends.local.backend import LocalBackend
from raftstorm.harness.systems.custom.program_client import _on_harness_loop
from tests import virtual_time
from tests.harness.scenarios.member_raft import MemberRaft
from tests.harness.scenarios.varied_textbook import Varied, VariedSystem


class Changing(Varied):
    rejoins_empty = parameter(False)

    @_on_harness_loop
    async def members(self):
        status = await self.call("status")
        return status["voters"] + status["learners"]

    @_on_harness_loop
    async def remove_member(self, node):
        await self.call("remove_member", node=node.name)

    @_on_harness_loop
    async def add_member(self, node):
        await self.call("add_member", node=node.name)

    @_on_harness_loop
    async def add_learner(self, node):
        await self.call("add_learner", node=node.name)

    @_on_harness_loop
    async def promote_learner(self, node):
        await self.call("promote_learner", node=node.name)


def _kill(machine, name, pids):
    machine.exit(137)


def _empty(machine, directory):
    machine.disk = {"emptied": True}
    return 1, []


class ChangingSystem(VariedSystem):
    async def install(self, nodes, options):
        await super().install(nodes, options)
        for machine in (node.control for node in nodes):
            machine.on_main_pid = lambda state, machine=machine: machine.pid
            machine.on_send_signal = partial(_kill, machine)
            machine.on_empty_directory = partial(_empty, machine)

    async def boot(self, machine):
        *others, config = machine.arguments
        own = {"class": MemberRaft, "joins": "emptied" in machine.disk, "exit": partial(machine.exit, 0, "removed")}
        machine.arguments = *others, config | own
        await super().boot(machine)


@contextmanager
def with_member_changes():
    def capabilities(cluster, world, system, others=virtual_time._FakeCluster.capabilities):
        return replace(others(cluster, world, system), membership=system.membership(world, cluster.nodes))

    with (
        mock.patch.object(virtual_time._FakeCluster, "capabilities", capabilities),
        mock.patch.object(LocalBackend, "capabilities", (*LocalBackend.capabilities, "membership")),
    ):
        yield


SYSTEM = ChangingSystem(Changing)
