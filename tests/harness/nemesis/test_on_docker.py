"""Faults on real containers take effect and heal completely, as verified on the nodes.

Starting a cluster costs more than most checks, so they share one and each leaves it unchanged. Backend-independent
cases, such as restarts and overlapping faults, are in tests/end_to_end/conformance.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterator
from random import Random
from uuid import uuid4

import pytest

from raftstorm.harness.backends.docker.cluster import DockerCluster
from raftstorm.harness.nemesis import partition_shapes
from raftstorm.harness.nemesis.clock import DRIFT_STEP_S, Jump
from raftstorm.harness.nemesis.connection_reset import FAULT as RESET
from raftstorm.harness.nemesis.membership import FAULT as MEMBERSHIP
from raftstorm.harness.nemesis.membership import LeadershipTransfer
from raftstorm.harness.nemesis.partition import FAULT as PARTITION
from raftstorm.harness.nemesis.process import KILL, PAUSE
from raftstorm.harness.on_nodes.connections import destroy
from raftstorm.harness.plugins.fault import Injection
from raftstorm.harness.plugins.node.capabilities import Evidence
from raftstorm.harness.shell import connection_faults
from raftstorm.harness.shell.execution import call
from tests.end_to_end.conformance.checks import off_by_s
from tests.end_to_end.conformance.sites import FAULT, NAMES, Check, Site, on_one, verified

pytestmark = pytest.mark.docker
FOUR = NAMES[:4]
"""The smallest cluster that has a majorities ring."""


@pytest.fixture(scope="module")
def on_site(node_image: str) -> Iterator[Callable[[Check], None]]:
    with on_one(DockerCluster(f"test-nemesis-{uuid4().hex[:8]}", FOUR, image=node_image), config={}) as do:
        yield do


def test_partitions(on_site: Callable[[Check], None]) -> None:
    on_site(partitions)


async def partitions(site: Site) -> None:
    network = site.capabilities.network
    assert network is not None
    # A foreign rule that resembles ours.
    foreign = "iptables -w 5 -N raftstorm_site && iptables -w 5 -I INPUT -s 192.0.2.1 -j DROP"
    await site.shell("n2", foreign)
    before = await site.shell("n2", "iptables -w 5 -S")

    for number, variant in enumerate(PARTITION.variants):
        injection = PARTITION.plan(variant, site.view, Random(number))
        begun, ended = await site.begin_and_end(injection)
        assert set(begun.details["probes"].values()) == {"silent"}
        assert begun.details["probes"].keys() == ended.details["probes"].keys()
        await site.wait_leader()

    split, isolated = partition_shapes.components(FOUR[:2], FOUR[2:]), partition_shapes.components(FOUR[:1], FOUR[1:])
    verified(await network.cut(FAULT, split))
    verified(await network.cut("f1.2", isolated))
    healed = verified(await network.heal(FAULT))
    assert "n2->n3" in healed.details["probes"]
    assert "n1->n3" not in healed.details["probes"], "the other fault still cuts it"
    assert not (await network.verify_healed()).effective
    verified(await network.heal("f1.2"))
    assert await site.shell("n2", "iptables -w 5 -S") == before
    await site.verify()


ECHO_SERVER = """
import socketserver
class Echo(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            self.wfile.write(line)
server = socketserver.ThreadingTCPServer(("", 7777), Echo)
open("/tmp/listening", "w").close()
server.serve_forever()
"""
ECHO_CLIENT = """
import os, socket, struct, sys, time
def echo(connection):
    try:
        connection.sendall(b"hello\\n")
        return "works" if connection.recv(9) else "closed"
    except OSError as error:
        return type(error).__name__
old = socket.create_connection((sys.argv[1], 7777), 20)
old.settimeout(int(sys.argv[2]))
while not os.path.exists("/tmp/go"):
    time.sleep(0.02)
seen, same_port = echo(old), old.getsockname()
old.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
old.close()
try:
    print(seen, echo(socket.create_connection((sys.argv[1], 7777), 8, same_port)))
except OSError as error:
    print(seen, repr(error))
"""


async def without_destroying(node, function, *arguments):
    """Stands in for a kernel without CONFIG_INET_DIAG_DESTROY."""
    return 0 if function is destroy else await call(node, function, *arguments)


def test_connections_are_reset_or_die_silently(on_site: Callable[[Check], None]) -> None:
    on_site(connections)


async def connections(site: Site) -> None:
    address = next(node for node in site.nodes if node.name == "n2").peer_address.rpartition(":")[0]
    server = await site.shell("n2", f"python3 -c {shlex.quote(ECHO_SERVER)} > /dev/null 2>&1 < /dev/null & echo $!")
    await site.shell("n2", "until [ -e /tmp/listening ]; do sleep 0.02; done")
    client = f"python3 -c {shlex.quote(ECHO_CLIENT)} {address}"
    without_socket_destroy = {"links": [["n1", "n2"]], "every_s": 60}
    cases = [
        ({"links": [["n3", "n2"]], "every_s": 60}, "works works"),
        ({"links": [["n1", "n2"]], "every_s": 60}, "ConnectionResetError works"),
        (without_socket_destroy, "ConnectionResetError works"),
        ({"links": [["n1", "n2"]], "silent": True}, "TimeoutError works"),
    ]
    for number, (details, expected) in enumerate(cases):
        timeout_s = 1 if details.get("silent") else 20
        await site.shell("n1", f"rm -f /tmp/go /tmp/seen; {client} {timeout_s} > /tmp/seen 2>&1 < /dev/null &")
        await site.shell("n1", "until ss -Htn state established 'dport = 7777' | grep -q .; do sleep 0.02; done")
        injection = RESET.from_schedule(details, site.view)
        with pytest.MonkeyPatch.context() as patch:
            if details is without_socket_destroy:
                patch.setattr(connection_faults, "call", without_destroying)
            verified(await injection.begin(f"r{number}", site.capabilities))
        verified(await injection.end(f"r{number}", site.capabilities))
        seen = await site.shell("n1", "touch /tmp/go; until [ -s /tmp/seen ]; do sleep 0.02; done; cat /tmp/seen")
        assert seen.strip() == expected
    await site.shell("n2", f"kill {server.strip()}")
    for node in ("n1", "n2"):  # the other tests share the cluster, whose own connections have died too
        await site.shell(node, "iptables -D INPUT -j raftstorm.silent-r3")
        assert "REJECT" not in await site.shell(node, "iptables -S")
    await site.verify()


def test_processes_and_clocks(on_site: Callable[[Check], None]) -> None:
    on_site(processes_and_clocks)


async def processes_and_clocks(site: Site) -> None:
    for kind in (PAUSE, KILL):
        for variant in kind.variants:
            await site.wait_leader()
            await site.begin_and_end(kind.plan(variant, site.view, Random(1)))
    await site.verify()

    for seconds in (-90.5, 0.005, DRIFT_STEP_S[0], 120.0):
        begun, ended = await site.begin_and_end(Jump(FOUR, seconds))
        assert all(abs(node["read_s"] - seconds) < 0.0005 for node in begun.details.values())
        assert all(abs(node["read_s"]) < 0.0005 for node in ended.details.values())
    await clock_outlives_process(site)
    await site.verify()


async def clock_outlives_process(site: Site) -> None:
    """A clock offset survives a restart, and can be healed while the server is down."""
    clock, killing = Jump(("n3",), 7.0), KILL.injection(("n3",))
    verified(await clock.begin(FAULT, site.capabilities))
    verified(await killing.begin("f2", site.capabilities))
    verified(await killing.end("f2", site.capabilities))
    assert site.capabilities.clocks is not None
    assert off_by_s((await site.capabilities.clocks.verify_healed()).reason or "") == pytest.approx(7.0, abs=0.01)
    verified(await killing.begin("f3", site.capabilities))
    healed = verified(await clock.end(FAULT, site.capabilities))
    assert healed.details["n3"]["process"] == "gone"
    verified(await killing.end("f3", site.capabilities))


@pytest.mark.slow
def test_membership(on_site: Callable[[Check], None]) -> None:
    on_site(membership)


async def membership(site: Site) -> None:
    for variant in MEMBERSHIP.variants:
        injection, begun, ended = await changed(site, variant)
        if isinstance(injection, LeadershipTransfer):
            assert begun.details["leader"] == injection.to
        else:
            assert begun.details["members"] == [name for name in FOUR if name not in injection.targets]
            assert ended.details["members"] == list(FOUR)
    await site.verify()


async def changed(site: Site, variant: str) -> tuple[Injection, Evidence, Evidence]:
    """Plan and inject a membership fault, retrying if the leader changed in between."""
    while True:
        await site.wait_leader()
        planned = site.view
        injection = MEMBERSHIP.plan(variant, planned, Random(1))
        begun = await injection.begin(FAULT, site.capabilities)
        ended = await injection.end(FAULT, site.capabilities)
        if not begun.effective:
            await site.world.sleep(1)
            await site.wait_leader()
        if begun.effective or site.view == planned:
            return injection, verified(begun), verified(ended)


def test_limits(on_site: Callable[[Check], None]) -> None:
    on_site(limited)


async def limited(site: Site) -> None:
    limits = site.capabilities.limits
    assert limits is not None
    starved = verified(await limits.limit_cpu(["n1", "n2"], 0.03))
    assert all(node["quota_us"] == 3000 and node["throttled"] > 0 for node in starved.details.values())
    assert "n1: it is still limited" in str((await limits.verify_healed()).reason)
    verified(await limits.unlimit_cpu(["n1", "n2"]))
    await site.verify()

    ended = verified(await limits.limit_memory(["n3"]))
    assert ended.details["n3"]["oom_kills"] >= 1
    assert "n3: it is still limited" in str((await limits.verify_healed()).reason)
    back = verified(await limits.unlimit_memory(["n3"]))
    assert back.details["n3"]["pid"] != ended.details["n3"]["pid"]
    await site.verify()
