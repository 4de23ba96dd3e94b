"""Clock faults on a running server that never reads its clock."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from raftstorm.harness.plugins.node.layout import IMAGE
from raftstorm.harness.shell.clock_faults import ShellClocks
from raftstorm.harness.world.virtual import VirtualWorld
from tests.fake_agent import FakeAgent


class Idle(FakeAgent):
    def on_state_of(self, pid):
        return "S"

    def on_list_unskewed(self, directory):
        return []

    def on_tail(self, path, lines):
        return ""

    def on_is_listening(self, ports):
        return False

    def _nothing(self, *arguments):
        return None

    on_set_offset = on_read_offset = on_await_offset = on_touch_ports = _nothing


async def pid(node):
    return 7


async def status(world, node, timeout_s):
    return None


@pytest.mark.parametrize("supporting_ports", [(), None], ids=["worker", "idle standby"])
def test_a_clock_that_is_never_read_heals_but_its_fault_has_no_effect(supporting_ports):
    layout = replace(IMAGE, clock_skew="vdso", supporting_ports=supporting_ports)
    node = SimpleNamespace(name="n1", layout=layout, server=None, peer_address="n1:1", control=Idle())
    world = VirtualWorld(1)
    clocks = ShellClocks(world, [node], SimpleNamespace(pid=pid, status=status))
    assert not world.run(clocks.shift("f1", {"n1": 5.0})).effective
    assert world.run(clocks.shift("f1", {"n1": 0.0})).effective
    assert world.run(clocks.verify_healed()).effective
