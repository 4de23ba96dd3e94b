"""The proxy between groups of clients and the nodes, and the links that client faults choose."""

import asyncio
from contextlib import closing
from random import Random

import pytest

from raftstorm.harness.nemesis.client_network import FAULT
from raftstorm.harness.plugins.fault import ClusterView
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import Link
from raftstorm.harness.run.real.client_paths import ClientProxy
from raftstorm.harness.shell.client_faults import ClientRule

VIEW = ClusterView(("n1", "n2", "n3"), "n1")
ODD_TO_N1 = Link("odd", "n1")


def through_proxy(scenario):
    """Runs a scenario with a server that echoes one line, and a function that sends it one as a group of clients."""

    async def main():
        arrived = []

        async def echo(reader, writer):
            with closing(writer):
                arrived.append(await reader.readline())
                writer.write(arrived[-1])

        async def send(group):
            reader, writer = await asyncio.open_connection(*views[group].resolve("n1", 7000))
            with closing(writer):
                writer.write(f"{group}\n".encode())
                return await reader.read()

        async with await asyncio.start_server(echo, "127.0.0.1", 0) as server:
            address = server.sockets[0].getsockname()
            node = Node("n1", *address, "n1:1", None, routes={("n1", 7000): address})
            with closing(ClientProxy(Random(0))) as proxy:
                views = {group: (await proxy.listen(group, [node]))[0] for group in ("even", "odd")}
                await scenario(proxy, send, arrived)

    asyncio.run(main())


def test_a_cut_holds_up_one_group_until_it_is_healed():
    async def scenario(proxy, send, arrived):
        rule = ClientRule(frozenset({ODD_TO_N1}), None)
        await proxy.add("1", rule)
        held = asyncio.create_task(send("odd"))
        while not (await proxy.count("1", rule))[ODD_TO_N1]:
            assert await send("even") == b"even\n"
        assert b"odd\n" not in arrived
        await proxy.remove("1", rule)
        assert await held == b"odd\n"

    through_proxy(scenario)


def test_a_response_is_lost_after_its_request_has_arrived():
    async def scenario(proxy, send, arrived):
        rule = ClientRule(frozenset({ODD_TO_N1}), 1.0)
        await proxy.add("1", rule)
        assert (await send("odd"), await send("even")) == (b"", b"even\n")
        assert arrived == [b"odd\n", b"even\n"]
        assert await proxy.count("1", rule) == {ODD_TO_N1: 1}

    through_proxy(scenario)


def test_a_split_leaves_each_half_of_the_clients_one_side():
    split = FAULT.from_schedule({"shape": "split", "nodes": ["leader"], "clients": "odd"}, VIEW)
    assert split.links == {Link("odd", "n2"), Link("odd", "n3"), Link("even", "n1")}
    assert split.describe()["groups"] == (("n1",), ("n2", "n3"))


@pytest.mark.parametrize("variant", FAULT.variants)
def test_a_recorded_fault_can_be_replayed(variant):
    planned = FAULT.plan(variant, VIEW, Random(1))
    assert FAULT.from_schedule(FAULT.to_schedule({"targets": planned.targets, **planned.describe()}), VIEW) == planned
