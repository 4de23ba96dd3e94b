"""Network faults reach the traffic between nodes over IPv6, on link-local and on global addresses."""

import asyncio
import shlex
from uuid import uuid4

import pytest

from raftstorm.harness.backends.ssh.cluster import HostsCluster
from raftstorm.harness.backends.ssh.inventory import read_inventory
from raftstorm.harness.on_nodes.link_impairment import Impairment
from raftstorm.harness.plugins.node.capabilities import Link
from raftstorm.harness.world.real import RealWorld
from tests.end_to_end.conformance.sites import failure_reason, verified
from tests.harness.backends.compose.test_cluster import HttpSystem, create_cluster
from tests.hosts import hosts

pytestmark = [pytest.mark.docker, pytest.mark.usefixtures("compose_installed")]

PROJECT = """
services:
  n1: {image: IMAGE, command: "python3 -m http.server 8080 --bind ::"}
  n2: {image: IMAGE, command: "python3 -m http.server 8080 --bind ::"}
networks: {default: {enable_ipv6: true, ipam: {config: [{subnet: "fd00:1::/64"}]}}}
"""
LINK = [Link("n1", "n2")]
ADDRESSES = """
until [ -z "$(ip -6 -o addr show tentative)" ]; do sleep 0.1; done
ip -6 -o addr show eth0 | awk '{sub("/.*", $6 == "link" ? "%eth0" : "", $4); print $4}'
"""
COUNT_DATAGRAMS = """
import socket
inbox, count = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM), 0
inbox.bind(("", 7001))
while inbox.recv(9) != b"end":
    count += 1
print(count)
"""
SEND = """
import socket, sys, time
for host in sys.argv[1:]:
    socket.socket(socket.AF_INET6, socket.SOCK_DGRAM).sendto(b"x", socket.getaddrinfo(host, 7001)[0][4])
time.sleep(0.3)
"""
HOLD_CONNECTION = """
import socket, sys
try:
    socket.create_connection((sys.argv[1], 8080), 20).recv(1)
except ConnectionResetError:
    print("reset")
"""


async def output(node, *command):
    result = await node.control.run(shlex.join(command), timeout_s=30)
    assert result.exit_code == 0, result.stderr
    return result.stdout.strip()


async def delivered(source, target):
    """Sends a datagram to each of the target's two IPv6 addresses, and returns how many arrive."""
    hosts = (await output(target, "sh", "-c", ADDRESSES)).split()
    assert len(hosts) == 2
    counting = asyncio.create_task(output(target, "python3", "-c", COUNT_DATAGRAMS))
    await output(target, "sh", "-c", "until ss -Hlun | grep -q :7001; do sleep 0.02; done")
    await output(source, "python3", "-c", SEND, *hosts)
    await output(target, "bash", "-c", "printf end > /dev/udp/::1/7001")
    return int(await counting)


async def check_partitions(network, n1, n2):
    assert (await delivered(n1, n2), await delivered(n2, n1)) == (2, 2)
    verified(await network.cut("f1", LINK))
    assert (await delivered(n1, n2), await delivered(n2, n1)) == (0, 2)
    assert verified(await network.heal("f1")).details["affected"] == {"n1->n2": 2}
    assert await delivered(n1, n2) == 2

    verified(await network.cut("f2", LINK))
    await output(n2, "ip6tables", "-I", "INPUT", "-j", "ACCEPT")
    assert "traffic bypasses the partition: n1 reaches n2@" in failure_reason(await network.cut("f2", LINK))
    verified(await network.heal("f2"))
    await output(n2, "ip6tables", "-D", "INPUT", "-j", "ACCEPT")
    verified(await network.verify_healed())


async def check_packets(packets, n1, n2):
    for impairment, count in ((Impairment(clogged=True), 0), (Impairment(duplicate=1.0), 4)):
        verified(await packets.impair("f3", LINK, impairment))
        assert await delivered(n1, n2) == count
        verified(await packets.heal("f3"))
    assert await delivered(n1, n2) == 2
    verified(await packets.verify_healed())


async def check_resets(resets, n1, n2):
    for host in (await output(n2, "sh", "-c", ADDRESSES)).split():
        holding = asyncio.create_task(output(n1, "python3", "-c", HOLD_CONNECTION, host))
        verified(await resets.begin("f4", LINK, every_s=60))
        assert await holding == "reset"
        verified(await resets.end("f4"))


def test_faults_reach_ipv6(node_image, tmp_path):
    cluster = create_cluster(tmp_path, PROJECT, f"test-ipv6-{uuid4().hex[:8]}", node_image, ("n1", "n2"))

    async def run():
        try:
            await cluster.up()
            capabilities = cluster.capabilities(RealWorld(1), HttpSystem())
            await check_partitions(capabilities.network, *cluster.nodes)
            await check_packets(capabilities.packets, *cluster.nodes)
            await check_resets(capabilities.resets, *cluster.nodes)
            assert "raftstorm" not in await output(cluster.nodes[1], "ip6tables-save")
        finally:
            await cluster.down()

    asyncio.run(run())


@pytest.mark.slow
def test_ssh_hosts_are_cut_over_ipv6_and_left_without_rules(node_image, tmp_path):
    settings = {f"net.ipv6.conf.{scope}.disable_ipv6": "0" for scope in ("all", "default")}
    with hosts(("n1", "n2"), node_image, tmp_path, settings) as machines:
        before = machines.states()
        cluster = HostsCluster(f"test-ipv6-{uuid4().hex[:8]}", read_inventory(machines.inventory()), needs=["network"])

        async def run():
            try:
                await cluster.up()
                for number, node in enumerate(cluster.nodes, 1):
                    await output(node, "ip", "address", "add", f"fd00:1::{number}/64", "dev", "eth0")
                network = cluster.capabilities(RealWorld(1), HttpSystem()).network
                await check_partitions(network, *cluster.nodes)
                verified(await network.cut("f5", LINK))  # the cleanup must remove it
            finally:
                await cluster.down()

        asyncio.run(run())
        assert machines.changes(before) == []
