"""SSH control against a real sshd in a container."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from dataclasses import replace
from itertools import count
from unittest.mock import patch
from uuid import uuid4

import pytest

from raftstorm.harness.backends.control.ssh import Endpoint, SshControl
from raftstorm.harness.backends.control.ssh_keys import generate
from raftstorm.harness.backends.docker.cluster import DockerCluster
from raftstorm.harness.errors import ControlError
from raftstorm.harness.on_nodes.server_launch import wait_for_exit
from raftstorm.harness.plugins.node import CommandResult
from raftstorm.harness.shell.execution import call
from tests.harness.backends.control.test_agent import agent_pid, serves_calls, stays_dead

Use = Callable[[SshControl], Awaitable[None]]


@pytest.mark.docker
def test_agent(node_image: str) -> None:
    async def main() -> None:
        cluster = DockerCluster(f"test-{uuid4().hex[:8]}", ["n1"], image=node_image)
        try:
            await cluster.up()
            for use in (serves_calls, is_replaced_after_a_disconnect, stays_dead):
                await use(cluster.nodes[0])
        finally:
            await cluster.down()

    asyncio.run(main())


async def is_replaced_after_a_disconnect(node) -> None:
    before = await agent_pid(node)
    waiting = asyncio.ensure_future(call(node, wait_for_exit, before, 60))
    with pytest.raises(ControlError, match="broke"):
        await node.control.run("kill -9 $PPID; sleep 5")
    with pytest.raises(ControlError, match="broke"):
        await waiting
    assert await agent_pid(node) != before


@pytest.mark.docker
def test_control(node_image: str) -> None:
    """The checks share one container, since starting it takes longer than all of them."""

    async def main() -> None:
        cluster = DockerCluster(f"test-{uuid4().hex[:8]}", ["n1"], image=node_image)
        try:
            await cluster.up()
            [node] = cluster.nodes
            assert isinstance(node.control, SshControl)
            control = node.control.second_connection()
            for use in (
                commands,
                files,
                many_at_once,
                time_limits,
                wrong_keys,
                many_keys,
                broken_connection,
                frozen_daemon,
                clocks,
                closing,
            ):
                await use(control)
        finally:
            await cluster.down()

    asyncio.run(main())


async def commands(control: SshControl) -> None:
    for command, given, finished in (
        ("echo out; echo err >&2; exit 3", b"", CommandResult(3, "out\n", "err\n")),
        ("cat", "pïped".encode(), CommandResult(0, "pïped", "")),
        ("printf '\\377'", b"", CommandResult(0, "�", "")),
        ("true", b"nobody reads this" * 100_000, CommandResult(0, "", "")),
        ("wc -c", b"x" * 3_000_000, CommandResult(0, "3000000\n", "")),
        ("kill -9 $$", b"", CommandResult(-1, "", "")),
        ("head -c 3000000 /dev/zero | tr '\\0' e >&2; echo out", b"", CommandResult(0, "out\n", "e" * 3_000_000)),
        # A background server does not keep the channel open.
        ("setsid sleep 60 < /dev/null > /dev/null 2>&1 & echo gone", b"", CommandResult(0, "gone\n", "")),
    ):
        assert await control.run(command, input=given) == finished, command


async def files(control: SshControl) -> None:
    content = bytes(range(256)) * 10_000
    await control.write_file("/tmp/a file's name", content, mode=0o600)
    assert await control.read_file("/tmp/a file's name") == content
    assert (await control.run("stat -c '%a' /tmp/a*; rm /tmp/a*")).stdout == "600\n"
    with pytest.raises(ControlError, match=r"Node n1 could not be controlled: could not read /nowhere: .*No such file"):
        await control.read_file("/nowhere")
    with pytest.raises(ControlError, match="could not write /nowhere/x"):
        await control.write_file("/nowhere/x", b"")


async def many_at_once(control: SshControl) -> None:
    """Concurrent commands, with and without input, do not break their shared connection."""
    line = control._transport
    for input in (b"", b"nobody reads this") * 5:
        finished = await asyncio.gather(*(control.run(f"echo {number}", input=input) for number in range(30)))
        assert [each.stdout for each in finished] == [f"{number}\n" for number in range(30)]
    assert control._transport is line


async def time_limits(control: SshControl) -> None:
    began = time.monotonic()
    with pytest.raises(ControlError, match=r"n1 .*`sleep 60` timed out after 0\.2 s"):
        await control.run("sleep 60", timeout_s=0.2)
    with pytest.raises(ControlError, match="timed out after"):
        await control.run("sleep 60 < /dev/null", input=b"x" * 50_000_000, timeout_s=0.2)
    assert time.monotonic() - began < 30
    assert (await control.run("echo fine")).stdout == "fine\n"


async def wrong_keys(control: SshControl) -> None:
    """A wrong host key and an unauthorised client key are both rejected."""
    endpoint = control._endpoint
    for changed, complaint in (
        (replace(endpoint, host_keys=(generate(),)), "[Hh]ost key"),
        (replace(endpoint, client_keys=(generate(),)), "[Aa]uthentication"),
    ):
        stranger = SshControl(changed)
        with pytest.raises(ControlError, match=f"Node n1 could not be controlled.*{complaint}"):
            await stranger.run("true")
        await stranger.close()


async def many_keys(control: SshControl) -> None:
    """Login works with more keys than sshd accepts per connection, and then remembers the right one."""
    endpoint = control._endpoint
    strangers = [generate() for _ in range(13)]
    for keys in ([*strangers, *endpoint.client_keys], [*strangers, *endpoint.client_keys, *strangers]):
        agents = SshControl(replace(endpoint, client_keys=tuple(keys)))
        assert (await agents.run("echo in")).stdout == "in\n"
        assert agents._endpoint.client_keys == endpoint.client_keys
        await agents.close()


async def frozen_daemon(control: SshControl) -> None:
    """Commands time out while sshd is paused, and the connection works again afterwards."""
    line, other = control._transport, SshControl(control._endpoint)
    daemon = (await control.run("ps -o ppid= -p $$")).stdout.strip()
    under_way = asyncio.ensure_future(control.run("sleep 60", timeout_s=2.0))
    await other.run("until pgrep -x sleep; do :; done")
    await other.run(f"kill -STOP {daemon}")
    began = time.monotonic()
    outcomes = await asyncio.gather(
        under_way, *(control.run("true", timeout_s=0.3) for _ in range(20)), return_exceptions=True
    )
    assert {type(outcome) for outcome in outcomes} == {ControlError}
    assert time.monotonic() - began < 30
    await other.run(f"kill -CONT {daemon}; pkill -x sleep")
    assert (await control.run("echo thawed")).stdout == "thawed\n"
    assert control._transport is line
    await other.close()


async def clocks(control: SshControl) -> None:
    """Jumps of the harness's wall clock do not affect timeouts."""
    true_time, looks = time.time, count()
    with patch("time.time", lambda: true_time() + 3600 * (next(looks) % 2)):
        await many_at_once(control)
        await time_limits(control)
        dialling = SshControl(control._endpoint)
        for _ in range(3):
            assert (await dialling.run("cat; sleep 0.3; echo in", input=b"x" * 3_000_000)).stdout[-3:] == "in\n"
            assert dialling._transport is not None
            dialling._transport.close()
        await dialling.close()
    assert next(looks) > 100


async def broken_connection(control: SshControl) -> None:
    """A disconnect fails the running command, and the next one reconnects."""
    with pytest.raises(ControlError, match="Node n1 could not be controlled"):
        await control.run("kill -9 $(ps -o ppid= -p $$); sleep 60")
    assert (await control.run("echo back")).stdout == "back\n"


async def closing(control: SshControl) -> None:
    running = asyncio.ensure_future(control.run("sleep 60", timeout_s=60))
    await control.run("until pgrep -x sleep; do :; done")
    await control.close()
    await control.close()
    with pytest.raises(ControlError):
        await running
    with pytest.raises(ControlError, match="the connection is closed"):
        await control.run("true")


def test_unreachable_host() -> None:
    async def main() -> None:
        control = SshControl(Endpoint("n9", "127.0.0.1", 1, (generate(),), (generate(),)))
        with pytest.raises(ControlError, match=r"Node n9 could not be controlled: .*refused"):
            await control.run("true")
        with pytest.raises(ControlError, match="Node n9 could not be controlled"):
            await control.connect(timeout_s=0.1)
        await control.close()

    asyncio.run(main())
