"""On each real backend, a cut whose rule is missing, too late or bypassed is not verified.

test_peer_ports.py has the servers that bypass the local relay, or the rules of a host."""

from uuid import uuid4

import pytest

from raftstorm.harness.backends.docker.cluster import DockerCluster
from raftstorm.harness.nemesis import partition_shapes
from raftstorm.harness.shell.link_blocking import PacketFilter
from tests.end_to_end.conformance.sites import failure_reason, on_hosts, on_one, on_one_local, verified

NAMES = ("n1", "n2", "n3")
LINKS = partition_shapes.components(["n1"], ["n2"])
ACCEPT = "iptables -w 5 {} INPUT -j ACCEPT"


async def notices_broken_rules(network, nodes):
    barrier, postponed = network._barrier, []
    block, n2 = barrier.block, next(node for node in nodes if node.name == "n2")

    async def omit(node, fault, sources):
        if node is n2:
            postponed.append((node, fault, sources))
        else:
            await block(node, fault, sources)

    async def bypass(node, fault, sources):
        await block(node, fault, sources)
        if node is n2:
            await node.control.run(ACCEPT.format("-I"))

    barrier.block = omit
    failure_reason(await network.cut("missing", LINKS))
    verified(await network.heal("missing"))

    # The rule arrives between the probe and the reading of its counter.
    held, postponed[:] = barrier.held, []

    async def apply_late(node, fault, sources):
        if node is n2 and postponed:
            await block(*postponed.pop())
            applied_ns.append(network._world.now())
        return await held(node, fault, sources)

    barrier.held, applied_ns = apply_late, []
    late = await network.cut("late", LINKS)
    assert not late.effective or late.details["took_effect_ns"][1] > applied_ns[0]
    verified(await network.heal("late"))

    if isinstance(barrier, PacketFilter):
        barrier.block = bypass
        assert "n2 has dropped no probe from n1" in failure_reason(await network.cut("bypassed", LINKS))
        await n2.control.run(ACCEPT.format("-D"))
        verified(await network.heal("bypassed"))

    barrier.block = block
    verified(await network.cut("correct", LINKS))
    verified(await network.heal("correct"))
    verified(await network.verify_healed())


async def check(site):
    await notices_broken_rules(site.capabilities.network, site.nodes)


@pytest.mark.processes
def test_local():
    with on_one_local(names=NAMES, faulty_disks=False) as do:
        do(check)


@pytest.mark.docker
def test_docker(node_image):
    with on_one(DockerCluster(f"test-partitions-{uuid4().hex[:8]}", NAMES, image=node_image)) as do:
        do(check)


@pytest.mark.slow
@pytest.mark.docker
def test_ssh():
    on_hosts(check)
