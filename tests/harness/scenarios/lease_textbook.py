"""The client file of lease_raft.py, and the wall clocks of its machines."""

import asyncio
from contextlib import contextmanager
from dataclasses import replace
from unittest import mock

from raftstorm.harness.backends.local.backend import LocalBackend
from raftstorm.harness.plugins.node.capabilities import Evidence
from raftstorm.harness.scenarios import player as scenario_player
from raftstorm.harness.systems.custom.program_client import _on_harness_loop
from tests import virtual_time
from tests.harness.scenarios.lease_raft import SLOW_NODE, LeaseRaft
from tests.harness.scenarios.varied_textbook import Varied, VariedSystem
from tests.harness.scenarios.virtual_textbook import FAULT_S


class Clocks:
    def __init__(self):
        self._faults = {}

    def offset_s(self, node):
        return sum(offsets_s.get(node, 0) for offsets_s in self._faults.values())

    async def shift(self, fault, offsets_s, *, prove=True):
        await asyncio.sleep(FAULT_S)
        self._faults[fault] = offsets_s
        return await self.verify_healed()

    async def verify_healed(self):
        await asyncio.sleep(FAULT_S)
        return Evidence(effective=True)


class Leased(Varied):
    @_on_harness_loop
    async def acquire_for(self, key, seconds):
        return (await self.call("acquire", key=key, value=seconds))["value"]

    @_on_harness_loop
    async def acquire(self, key):
        return (await self.call("acquire", key=key, value=1e6))["value"]

    @_on_harness_loop
    async def release(self, key, token):
        return (await self.call("release", key=key, value=token))["value"]


class LeasedSystem(VariedSystem):
    async def install(self, nodes, options):
        await super().install(nodes, options)
        config = nodes[0].control.arguments[3]
        config |= {"class": LeaseRaft, "clocks": Clocks()}


@contextmanager
def with_clocks(*, drift=False):
    """Use it after `use_textbook_backend`. With the variation "drift", the servers set their clocks' rates."""

    def capabilities(cluster, world, system, capabilities=virtual_time._FakeCluster.capabilities):
        return replace(capabilities(cluster, world, system), clocks=cluster.nodes[0].control.arguments[3]["clocks"])

    with (
        mock.patch.object(LocalBackend, "capabilities", (*LocalBackend.capabilities, "clocks")),
        mock.patch.object(virtual_time._FakeCluster, "capabilities", capabilities),
        mock.patch.object(scenario_player, "slow_clocks", return_value=[SLOW_NODE] if drift else []),
    ):
        yield


SYSTEM = LeasedSystem(Leased)
