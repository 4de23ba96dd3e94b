"""`ask` and `look` on real nodes."""

import re
import subprocess
import sys
from dataclasses import replace

import pytest

from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import Indefinite, Response
from raftstorm.harness.run.planning import read_plan
from raftstorm.harness.run.real.real_client import RealClient
from raftstorm.harness.world.virtual import VirtualWorld


@pytest.mark.processes
def test_a_follower_is_read_at_the_index_of_the_last_write(tmp_path):
    commands = "ask leader write x 5\nask follower-1 read x --mode sequential\nlook\nlook leader\nstop\n"
    live = [sys.executable, "-m", "raftstorm", "live", "--cluster=local", "--nodes=3", "--rate=20"]
    output = subprocess.run(live, input=commands, text=True, capture_output=True, cwd=tmp_path, check=False).stdout
    written = int(re.search(r"-> you: ok, entry (\d+)", output)[1])
    assert f"read x, as of entry {written} or later" in output
    assert int(re.search(r"-> you: ok, 5, as of entry (\d+)", output)[1]) >= written
    assert re.findall(r"^n\d +(leader|follower) +\d", output, re.MULTILINE).count("follower") == 2
    assert re.search(r"^entry +term", output, re.MULTILINE)


class Registers:
    def __init__(self, values):
        self.values = values

    async def read(self, key, *, mode, min_index=0):
        return Response(value=self.values.get(key))

    async def write(self, key, value):
        if value == "slow":
            raise Indefinite("timeout")
        self.values[key] = value
        return Response(value=value)

    async def cas(self, key, expected, new):
        return Response(value=new, matched=self.values.get(key) == expected)

    def close(self):
        pass


class Store:
    name, read_modes = "store", ("linearizable",)

    def __init__(self):
        self.values = {}

    def connect(self, world, node, *, timeout_s, session) -> Registers:
        return Registers(self.values)


def test_another_system_takes_the_requests_of_registers():
    world = VirtualWorld()
    plan = replace(read_plan({"cluster": "sim"}), system=Store())
    client = RealClient(world, plan, [Node("n1", "n1", 1, "n1:2", None)])

    async def converse():
        for request, response in [
            ("write x 5", "ok"),
            ("read x", "ok, 5"),
            ("cas x 4 6", "ok, matched False"),
            ("write x slow", "timeout; indeterminate: it may have happened"),
        ]:
            assert (await client.ask("n1", request.split())).endswith(f"\nn1 -> you: {response}")
        for request, sentence in [
            ("enqueue q 1", "store takes `read KEY`"),
            ("write x 5 --ttl-ms 9", "store takes `read KEY`"),
            ("read x --mode stale", "store has no stale reads"),
            ("write r0 1", "belongs to a checked workload"),
            ("reconfigure n1", "change the members with a fault"),
        ]:
            with pytest.raises(BadInput, match=sentence):
                await client.ask("n1", request.split())

    world.run(converse())


@pytest.mark.parametrize(("options", "has_leases"), [({}, True), ({"workload": "register"}, False)])
def test_a_live_run_has_the_workloads_that_depend_on_clocks(options, has_leases):
    plan = read_plan({"interactive": True, "cluster": "docker", **options})
    assert ({"lease-reads", "leases"} <= {*plan.experiment.workload}) is has_leases
