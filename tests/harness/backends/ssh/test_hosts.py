"""The SSH backend: lifecycle, claims, errors and cleanup."""

from __future__ import annotations

import asyncio
import re
import shutil
import socket
import subprocess
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from uuid import uuid4

import pytest

from raftstorm.harness.backends import owner_process
from raftstorm.harness.backends.control.ssh_keys import generate, private_text, public_text
from raftstorm.harness.backends.ssh.cleanup import clean_hosts
from raftstorm.harness.backends.ssh.cluster import HostsCluster
from raftstorm.harness.backends.ssh.connections import HostConnections
from raftstorm.harness.backends.ssh.inventory import read_inventory
from raftstorm.harness.errors import CannotRun, ControlError
from raftstorm.harness.on_nodes.link_impairment import Impairment
from raftstorm.harness.plugins.backend import Cleanup
from raftstorm.harness.plugins.node.capabilities import Link
from raftstorm.harness.systems.raft import SYSTEM
from raftstorm.harness.world.real import RealWorld
from tests.end_to_end.processes import wait
from tests.hosts import PLAIN, ROOT, SUDOER, Hosts, hosts
from tests.readiness import wait_for_status

pytestmark = pytest.mark.docker
NETWORK = {"network", "processes"}


@pytest.fixture(scope="module")
def machines(node_image: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Hosts]:
    """Hosts with an unusually wide ephemeral port range."""
    settings = {"net.ipv4.ip_local_port_range": "9000 65535"}
    with hosts(["h1", "h2"], node_image, tmp_path_factory.mktemp("hosts"), settings) as created:
        yield created


@pytest.fixture
def name() -> str:
    return f"test-{uuid4().hex[:8]}"


@asynccontextmanager
async def up(path: str, name: str, **options: object) -> AsyncIterator[HostsCluster]:
    cluster = HostsCluster(name, read_inventory(path), prerequisites=SYSTEM.prerequisites(), **options)  # type: ignore[arg-type]
    await cluster.up()
    try:
        yield cluster
    finally:
        await cluster.down()


async def start(cluster: HostsCluster) -> RealWorld:
    await SYSTEM.install(cluster.nodes, {})
    await asyncio.gather(*(SYSTEM.start(node) for node in cluster.nodes))
    world = RealWorld(1)
    await asyncio.gather(*(wait_for_status(world, SYSTEM, node) for node in cluster.nodes))
    return world


@pytest.mark.parametrize(
    ("user", "needs", "base"),
    [
        (ROOT, NETWORK, "/var/lib/raftstorm"),
        pytest.param(SUDOER, NETWORK, "/var/lib/raftstorm", marks=pytest.mark.slow),
        (PLAIN, {"processes"}, "/home/plain/.raftstorm"),
    ],
)
def test_up_and_down_leaves_nothing(machines: Hosts, name: str, user: str, needs: set[str], base: str) -> None:
    async def main() -> None:
        async with up(machines.inventory(user=user), name, needs=needs) as cluster:
            world = await start(cluster)
            capabilities = cluster.capabilities(world, SYSTEM)
            assert (capabilities.network is not None) == ("network" in needs)
            assert capabilities.processes is not None
            assert capabilities.clocks is not None
            assert (capabilities.packets, capabilities.disks, capabilities.power) == (None, None, None)
            first = cluster.nodes[0]
            assert first.layout.data.startswith(f"{base}/{name}-")
            assert cluster.shell_command(first).endswith(f"{user}@127.0.0.1")
            shifted = await capabilities.clocks.shift("f1", {"h1": 60.0})
            assert shifted.effective, shifted.reason
            killed = await capabilities.processes.kill(["h1", "h2"])
            assert killed.effective, killed.reason
            assert (await capabilities.processes.restart(["h1"])).effective

    before = machines.states()
    asyncio.run(main())
    assert machines.changes(before) == []


def test_partitions_use_only_the_runs_chains(machines: Hosts, name: str) -> None:
    """Foreign rules are kept even if they resemble ours, and SSH and clients are not cut off."""
    machine = machines.machines[0]
    machine.run("iptables -N raftstorm-f1; iptables -A INPUT -s 192.0.2.1 -j DROP; iptables -A INPUT -j raftstorm-f1")
    before = machines.states()

    async def main() -> None:
        async with up(machines.inventory(), name, needs=NETWORK) as cluster:
            world = await start(cluster)
            network = cluster.capabilities(world, SYSTEM).network
            assert network is not None
            fault = "a-fault-of-a-long-name-given-by-a-person"
            cut = await network.cut(fault, [Link("h2", "h1"), Link("h1", "h2")])
            assert cut.effective, cut.reason
            again = await network.cut("f1", [Link("h2", "h1")])
            assert again.effective, again.reason
            assert await SYSTEM.status(world, cluster.nodes[0], timeout_s=10.0) is not None
            dial = (
                f"python3 -c 'import socket; socket.create_connection((\"{machines.machines[1].address}\", 8000), 5)'"
            )
            assert (await cluster.nodes[0].control.run(dial)).exit_code == 0, "what is not the nodes' own talk passes"
            assert not (await network.verify_healed()).effective
            for healed in (await network.heal(fault), await network.heal("f1"), await network.verify_healed()):
                assert healed.effective, healed.reason
            await network.cut("f2", [Link("h2", "h1")])  # removed with the cluster

    asyncio.run(main())
    assert machines.changes(before) == []
    machine.run("iptables -D INPUT -j raftstorm-f1; iptables -D INPUT -s 192.0.2.1 -j DROP; iptables -X raftstorm-f1")


def test_a_host_takes_one_run_at_a_time(machines: Hosts, name: str) -> None:
    path = machines.inventory()

    async def main() -> None:
        async with up(path, name) as cluster:
            await start(cluster)
            refused = rf"Host h1 \(127\.0\.0\.1\) is in use by the run {name} of \S+@\S+, since .*: wait, or"
            with pytest.raises(CannotRun, match=refused):
                async with up(path, f"{name}-2"):
                    pass
            assert await asyncio.to_thread(lambda: clean_hosts(read_inventory(path)).in_use) != []
            assert await SYSTEM.pid(cluster.nodes[1]) is not None, "the first one is not disturbed"

    asyncio.run(main())
    assert clean_hosts(read_inventory(path)) == Cleanup()


@pytest.mark.parametrize("keep", [False, True])
def test_leftovers_of_a_dead_harness_are_removed(
    machines: Hosts, name: str, keep: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The next run removes them unless they were kept. `raftstorm clean` always does."""
    path, before = machines.inventory(), machines.states()
    output: list[str] = []

    async def left(suffix: str) -> None:
        cluster = HostsCluster(name + suffix, read_inventory(path), prerequisites=SYSTEM.prerequisites(), keep=keep)
        await cluster.up()
        await start(cluster)
        await asyncio.gather(*(node.control.close() for node in cluster.nodes))  # type: ignore[attr-defined]

    async def next_run() -> None:
        async with up(path, f"{name}-2", notify=output.append):
            pass

    asyncio.run(left(""))
    monkeypatch.setattr(owner_process, "alive", lambda owner: False)
    if keep:
        with pytest.raises(CannotRun, match=rf"is in use by the run {name} "):
            asyncio.run(next_run())
    else:
        asyncio.run(next_run())
        assert sorted(output)[0].startswith(f"removed what a killed run had left on h1: the run {name} of ")
        assert machines.changes(before) == []
        asyncio.run(left("-3"))
    assert [line.split(" the run ")[0] for line in sorted(clean_hosts(read_inventory(path)).removed)] == [
        "from h1",
        "from h2",
    ]
    assert machines.changes(before) == []


@pytest.mark.slow
def test_running_commands_of_a_dead_harness_are_killed(machines: Hosts, name: str) -> None:
    """Otherwise they could create files after the cleanup."""
    path, before, machine = machines.inventory(user=SUDOER), machines.states(), machines.machines[0]

    async def main() -> None:
        cluster = HostsCluster(name, read_inventory(path), prerequisites=SYSTEM.prerequisites())
        await cluster.up()
        control = cluster.nodes[0].control
        under_way = asyncio.ensure_future(control.run("touch /run/early; sleep 300; touch /run/late", timeout_s=300))
        await asyncio.to_thread(wait, lambda: "early" in machine.run("ls /run"), "the command's first step")
        await asyncio.gather(*(node.control.close() for node in cluster.nodes))  # type: ignore[attr-defined]
        with pytest.raises(ControlError):
            await under_way

    asyncio.run(main())
    machine.run("rm /run/early")
    clean_hosts(read_inventory(path), force=True)
    assert machines.changes(before) == []


def test_another_host_key_is_refused(machines: Hosts, name: str) -> None:
    path = Path(machines.inventory(name="changed.toml"))
    path.write_text(path.read_text().replace(public_text(machines.machines[1].host_key), public_text(generate())))
    message = (
        r"Node h2 could not be controlled: 127\.0\.0\.1 port \d+ presents the host key ecdsa-\S+ SHA256:\S+, but the"
    )
    with pytest.raises(ControlError, match=message):
        asyncio.run(HostsCluster(name, read_inventory(str(path))).up())


def test_rejected_login(machines: Hosts, name: str) -> None:
    path = machines.inventory(user="stranger", name="stranger.toml")
    with pytest.raises(
        ControlError, match=r"Authentication failed: 127\.0\.0\.1 port \d+ does not accept our key for str"
    ):
        asyncio.run(HostsCluster(name, read_inventory(path)).up())


@pytest.mark.parametrize(
    ("before", "after", "options", "message"),
    [
        (
            "mv /usr/sbin/iptables /usr/sbin/iptables-restore /opt",
            "mv /opt/iptables /opt/iptables-restore /usr/sbin",
            {"needs": NETWORK},
            "Host h2 (127.0.0.1) cannot run a node: it lacks iptables, iptables-restore.",
        ),
        (
            "true",
            "true",
            {"prerequisites": {"python3-lacking": "test $(hostname) = h1"}},
            "Host h2 (127.0.0.1) cannot run a node: it lacks python3-lacking.",
        ),
        (
            "setsid python3 -m http.server 7000 > /dev/null 2>&1 & until ss -ltn | grep -q :7000; do :; done",
            "pkill -f '[h]ttp.server'",
            {},
            "Host h2 (127.0.0.1) already has a program that listens on port 7000: stop it, or set another",
        ),
    ],
)
def test_setup_errors_are_reported_and_cleaned_up(
    machines: Hosts, name: str, before: str, after: str, options: dict[str, object], message: str
) -> None:
    machine, state = machines.machines[1], machines.states()
    machine.run(before)
    try:
        with pytest.raises(CannotRun) as caught:
            asyncio.run(HostsCluster(name, read_inventory(machines.inventory()), **options).up())  # type: ignore[arg-type]
        assert message in str(caught.value)
    finally:
        machine.run(after)
    assert machines.changes(state) == []


def test_hosts_that_do_not_reach_each_other(machines: Hosts, name: str) -> None:
    path = Path(machines.inventory(name="apart.toml"))
    network, _, _ = machines.machines[1].address.rpartition(".")
    unreachable = f"{network}.250"
    path.write_text(path.read_text().replace(machines.machines[1].address, unreachable))
    before = machines.states()
    message = rf"Host h1 cannot reach h2 at {re.escape(unreachable)}:7000 \(\w+\): open that port between"
    with pytest.raises(CannotRun, match=message):
        asyncio.run(HostsCluster(name, read_inventory(str(path))).up())
    assert machines.changes(before) == []


@pytest.mark.slow
def test_cancelled_during_startup(machines: Hosts, name: str) -> None:
    before = machines.states()

    async def main() -> None:
        cluster = HostsCluster(name, read_inventory(machines.inventory()))
        task = asyncio.ensure_future(cluster.up())
        while not any(state.claim for state in cluster._states):
            await asyncio.wait([task], timeout=0.001)
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task

    asyncio.run(main())
    assert machines.changes(before) == []


@pytest.mark.slow
def test_packet_faults_use_the_runs_rules_and_agent(machines: Hosts, name: str) -> None:
    """Both are removed even if the fault was not healed. The run's name may exceed the limit on socket paths."""
    machine = machines.machines[0]
    machine.run("iptables -t raw -N raftstorm-f1; iptables -t raw -A PREROUTING -s 192.0.2.1 -j DROP")
    before = machines.states()

    async def main() -> None:
        async with up(machines.inventory(), f"{name}-{'long' * 20}", needs={"packets", "processes"}) as cluster:
            world = await start(cluster)
            capabilities = cluster.capabilities(world, SYSTEM)
            assert capabilities.network is None
            assert capabilities.packets is not None
            there = [Link("h2", "h1")]
            slow = await capabilities.packets.impair("f1", there, Impairment(delay_s=0.2))
            assert slow.effective, slow.reason
            lossy = await capabilities.packets.impair("f2", [*there, Link("h1", "h2")], Impairment(loss=1.0))
            assert lossy.effective, lossy.reason
            assert await SYSTEM.status(world, cluster.nodes[0], timeout_s=10.0) is not None
            dial = (
                f"python3 -c 'import socket; socket.create_connection((\"{machines.machines[1].address}\", 8000), 5)'"
            )
            assert (await cluster.nodes[0].control.run(dial)).exit_code == 0, "what is not the nodes' own talk passes"
            for fault in ("f1", "f2"):
                found = await capabilities.packets.verify_healed()
                assert f"-{fault}" in str(found.reason)
                assert "raftstorm-f1" not in str(found.reason)
                calm = await capabilities.packets.heal(fault)
                assert calm.effective, calm.reason
            healed = await capabilities.packets.verify_healed()
            assert healed.effective, healed.reason
            assert (await capabilities.packets.impair("f3", there, Impairment(loss=0.5))).effective

    asyncio.run(main())
    assert machines.changes(before) == []
    machine.run("iptables -t raw -D PREROUTING -s 192.0.2.1 -j DROP; iptables -t raw -X raftstorm-f1")


def responds(address: Path) -> bool:
    with socket.socket(socket.AF_UNIX) as line:
        return line.connect_ex(str(address)) == 0


@contextmanager
def ssh_agent(folder: Path) -> Iterator[str]:
    """Start a private SSH agent and yield its socket."""
    address = folder / "agent"
    with subprocess.Popen(["ssh-agent", "-D", "-a", address], stdout=subprocess.DEVNULL) as agent:
        try:
            deadline = time.monotonic() + 30
            while not responds(address):  # the socket file appears just before the agent listens
                assert agent.poll() is None
                assert time.monotonic() < deadline
                time.sleep(0.01)
            yield str(address)
        finally:
            agent.terminate()


@pytest.mark.skipif(shutil.which("ssh-agent") is None, reason="there is no ssh-agent here")
def test_ssh_agent_keys(machines: Hosts, name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = machines.inventory(name="agent.toml", key=None)

    async def main() -> None:
        async with up(path, name) as cluster:
            await start(cluster)

    before = machines.states()
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    with pytest.raises(CannotRun, match="no SSH agent holds one"):
        asyncio.run(main())
    monkeypatch.setenv("SSH_AUTH_SOCK", str(tmp_path / "gone"))
    with pytest.raises(CannotRun, match=r"The SSH agent does not respond \(No such file or directory\): start it, or"):
        asyncio.run(main())
    with ssh_agent(tmp_path) as address:
        monkeypatch.setenv("SSH_AUTH_SOCK", address)
        with pytest.raises(CannotRun, match="no SSH agent holds one"):
            asyncio.run(main())
        for number in range(7):  # more keys than sshd accepts per connection
            add_key(tmp_path / f"other{number}", private_text(generate()))
        named = Path(machines.inventory(name="named.toml", key=str(tmp_path / "id.pub")))
        (tmp_path / "id.pub").write_text(public_text(machines.client_key))
        with pytest.raises(CannotRun, match=r"Host h1: no SSH agent holds the 'key' \S+/id\.pub: add it"):
            HostConnections(read_inventory(str(named)).hosts)
        add_key(tmp_path / "id", private_text(machines.client_key))
        lines = HostConnections(read_inventory(str(named)).hosts)
        assert [len(control._endpoint.client_keys) for control in lines.controls.values()] == [1, 1]
        asyncio.run(lines.close())
        asyncio.run(main())
    assert machines.changes(before) == []


def add_key(path: Path, text: str) -> None:
    path.write_text(text)
    path.chmod(0o600)
    subprocess.run(["ssh-add", "-q", path], check=True)
