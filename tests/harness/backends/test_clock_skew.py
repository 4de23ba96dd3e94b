"""Clock skew on real local processes, compared with what each server itself reports."""

from __future__ import annotations

import asyncio
import os
import platform
import re
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from signal import SIGUSR1
from typing import Any
from uuid import uuid4

import pytest

from raftstorm.harness.backends import clock_setup
from raftstorm.harness.backends.clock_setup import ClockSetup, compile_stub, packaged_library
from raftstorm.harness.backends.local.cluster import LocalCluster
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.on_nodes.clock.cpu_architectures import MACHINES
from raftstorm.harness.on_nodes.clock.elf import Elf
from raftstorm.harness.on_nodes.server_processes import GONE, STOPPED
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import Status
from raftstorm.harness.shell import clock_faults
from raftstorm.harness.shell.clock_faults import ShellClocks
from raftstorm.harness.shell.process_state import signal
from raftstorm.harness.shell.server import kill_server, server_pid, start_server
from raftstorm.harness.world.real import RealWorld

pytestmark = pytest.mark.skipif(platform.system() != "Linux", reason="the local backend needs Linux")

DAY_S = 86_400
SLACK_S = 60
"""Far below the offsets, and far above any scheduling delay."""
VDSO = ClockSetup("vdso")
COMPILERS = {"glibc": ["cc"], "static": ["cc", "-static"], "musl": ["musl-gcc"]}
JEMALLOC = list(Path("/usr/lib").glob("*/libjemalloc.so.2"))


@pytest.fixture(scope="module")
def build(tmp_path_factory: pytest.TempPathFactory) -> Callable[[str], str]:
    directory = tmp_path_factory.mktemp("servers")

    def build(kind: str) -> str:
        if not shutil.which(COMPILERS[kind][0]):
            pytest.skip(f"{COMPILERS[kind][0]} is not installed")
        if not (directory / kind).exists():
            source = Path(__file__).with_name("clock_server.c")
            subprocess.run([*COMPILERS[kind], "-pthread", source, "-o", directory / kind], check=True)
        return str(directory / kind)

    return build


@dataclass
class Server:
    """clock_server.c, with as much of the `System` interface as clock faults use."""

    node: Node
    command: Sequence[str]

    async def start(self) -> int:
        return await start_server(self.node, [*self.command, str(self.node.port)])

    async def pid(self, node: Node) -> int | None:
        return await server_pid(node)

    async def status(self, world: object, node: Node, *, timeout_s: float) -> Status:
        await self.request(b"c")
        return Status(role="ready")

    async def request(self, kind: bytes) -> list[float]:
        reader, writer = await asyncio.open_connection(self.node.host, self.node.port)
        writer.write(kind)
        response = await asyncio.wait_for(reader.read(), SLACK_S)
        writer.close()
        return [float(word) for word in response.split()]

    async def wait_until_untraced(self, pid: int) -> None:
        """The tracer releases a server when it sees a client's connection."""
        with socket.create_connection((self.node.host, self.node.port)) as connection:
            async with asyncio.timeout(SLACK_S):
                while True:
                    await asyncio.sleep(0.05)
                    if "TracerPid:\t0" in proc_file(pid, "status"):
                        break
            connection.sendall(b"c")
            connection.recv(1000)

    async def assert_offset(self, offset_s: float) -> None:
        *wall, monotonic = await self.request(b"c")
        assert wall == pytest.approx([time.time() + offset_s] * 3, abs=SLACK_S)
        assert monotonic == pytest.approx(time.monotonic(), abs=SLACK_S)


@asynccontextmanager
async def local_node(setup: ClockSetup) -> AsyncIterator[Node]:
    cluster = LocalCluster(f"clock-{uuid4().hex[:8]}", ["n1"], clocks=setup)
    await cluster.up()
    try:
        yield cluster.nodes[0]
    finally:
        await cluster.down()


def with_server(
    command: Sequence[str], check: Callable[[Server, ShellClocks], Awaitable[None]], setup: ClockSetup = VDSO
) -> None:
    async def main() -> None:
        async with local_node(setup) as node:
            server: Any = Server(node, command)
            await server.start()
            await check(server, ShellClocks(RealWorld(1), [node], server))

    asyncio.run(main())


def proc_file(pid: int, name: str) -> str:
    return Path(f"/proc/{pid}/{name}").read_text()


async def check_jumps(server: Server, faults: ShellClocks) -> None:
    for offset_s in (DAY_S + 0.25, -DAY_S, 0):
        evidence = await faults.shift("fault", {"n1": offset_s})
        assert evidence.details == {"n1": {"set_s": offset_s, "read_s": offset_s}}
        await server.assert_offset(offset_s)
    assert (await faults.verify_healed()).effective


@pytest.mark.processes
@pytest.mark.parametrize("kind", COMPILERS)
def test_wall_clock_jumps_and_monotonic_clock_stays(build: Callable[[str], str], kind: str) -> None:
    with_server([build(kind)], check_jumps)


@pytest.mark.processes
@pytest.mark.skipif(not JEMALLOC, reason="jemalloc is not installed (Debian: libjemalloc2)")
def test_a_program_with_jemalloc_starts(build: Callable[[str], str]) -> None:
    with_server(["env", f"LD_PRELOAD={JEMALLOC[0]}", build("glibc")], check_jumps)


@pytest.mark.processes
@pytest.mark.parametrize(
    "script",
    [
        'date > /dev/null; exec env -i sh -c \'exec "$0" "$1"\' "$0" "$1"',
        '"$0" "$1"; echo "the server was a child"',
        '("$0" "$1" &) ; sleep 600',
    ],
    ids=["exec", "child", "daemon"],
)
def test_entrypoint_scripts_are_followed(build: Callable[[str], str], script: str) -> None:
    with_server(["sh", "-c", script, build("static")], check_jumps)


SUPERVISOR = """
import socket, subprocess, sys, threading, time
metrics = socket.create_server(("127.0.0.1", 0))
scraper = socket.create_connection(metrics.getsockname())
scraped = metrics.accept()
time.sleep(0.5)
{}
while True:
    time.sleep(0.05)
    time.time()
"""


@pytest.mark.processes
@pytest.mark.parametrize(
    "start",
    ["subprocess.Popen(sys.argv[1:])", "threading.Thread(target=subprocess.run, args=[sys.argv[1:]]).start()"],
    ids=["main thread", "another thread"],
)
def test_a_worker_that_a_listening_supervisor_starts_later_is_skewed(build: Callable[[str], str], start: str) -> None:
    with_server([sys.executable, "-c", SUPERVISOR.format(start), build("static")], check_jumps)


HANDS_OVER = """
import signal, socket, subprocess, sys, time
listener = socket.create_server(("127.0.0.1", int(sys.argv[1])))
signal.signal(signal.SIGUSR1, lambda *_: subprocess.Popen(["sleep", "600"], pass_fds=[listener.fileno()]))
while True:
    with listener.accept()[0] as client:
        if client.recv(1):
            client.sendall(b"%f" % time.time())
"""


@pytest.mark.processes
def test_a_fault_does_not_count_while_a_process_on_the_client_port_has_the_true_clock() -> None:
    async def check(server: Server, faults: ShellClocks) -> None:
        await server.wait_until_untraced(pid := await server.start())
        os.kill(pid, SIGUSR1)
        await server.request(b"c")  # the handler has run before this is answered
        evidence = await faults.shift("fault", {"n1": 5})
        assert not evidence.effective
        assert re.fullmatch(r"n1: sleep .* serves clients, and its clock could not be skewed", str(evidence.reason))
        assert (await faults.shift("fault", {"n1": 0})).effective

    with_server([sys.executable, "-c", HANDS_OVER], check)


@pytest.mark.processes
@pytest.mark.parametrize("kind", ["glibc", "musl"])
def test_timed_waits_keep_their_length(build: Callable[[str], str], kind: str) -> None:
    async def check(server: Server, faults: ShellClocks) -> None:
        for offset_s in (DAY_S, -DAY_S):
            await faults.shift("fault", {"n1": offset_s}, prove=False)
            assert min(await server.request(b"w")) > 0.045

    if kind == "glibc" and platform.machine() != "x86_64":
        pytest.skip("libfaketime corrects timed waits only on x86-64")
    with_server([build(kind)], check)


@pytest.mark.processes
@pytest.mark.parametrize(("kind", "preloaded"), [("glibc", platform.machine() == "x86_64"), ("static", False)])
def test_skew_survives_a_restart(build: Callable[[str], str], kind: str, preloaded: bool) -> None:
    async def check(server: Server, faults: ShellClocks) -> None:
        assert (await faults.shift("fault", {"n1": -DAY_S})).effective
        await kill_server(server.node)
        pid = await server.start()
        await server.assert_offset(-DAY_S)
        assert (await faults.shift("another", {"n1": 5})).details["n1"]["read_s"] == 5 - DAY_S
        await server.wait_until_untraced(pid)
        assert ("libfaketime" in proc_file(pid, "maps")) == preloaded
        assert not [name for name in os.listdir("/dev/shm") if name.endswith(f"_{pid}")]

    with_server([build(kind)], check)


@pytest.mark.processes
def test_a_traced_script_can_be_paused(build: Callable[[str], str]) -> None:
    async def check(server: Server, faults: ShellClocks) -> None:
        pid = await server.start()
        assert await signal(server.node, pid, "STOP") == STOPPED
        assert await signal(server.node, pid, "CONT") not in (STOPPED, GONE)
        await server.assert_offset(0)

    with_server(["sh", "-c", '"$0" "$1"; true', build("static")], check)


@pytest.mark.processes
@pytest.mark.parametrize("resumes", [True, False])
def test_a_paused_servers_clock_is_proven_once_it_runs_again(build: Callable[[str], str], resumes: bool) -> None:
    async def check(server: Server, faults: ShellClocks) -> None:
        pid = await server.start()
        await signal(server.node, pid, "STOP")
        begun = await faults.shift("fault", {"n1": -DAY_S})
        assert (begun.effective, begun.details) == (True, {"n1": {"set_s": -DAY_S, "process": STOPPED}})
        if resumes:
            await signal(server.node, pid, "CONT")
            await server.assert_offset(-DAY_S)
        ended = await faults.shift("fault", {"n1": 0})
        assert ended.effective
        assert ended.details["n1"].get("read_after_pause_s") == (-DAY_S if resumes else None)
        assert ("unseen" not in ended.details["n1"]) == resumes

    with_server([build("static")], check)


@pytest.mark.processes
def test_helper_processes_are_no_evidence(build: Callable[[str], str]) -> None:
    async def check(server: Server, faults: ShellClocks) -> None:
        await signal(server.node, pid := await server.start(), "STOP")
        evidence = await faults.shift("fault", {"n1": 5})
        assert evidence.details == {"n1": {"set_s": 5, "process": "T"}}
        ended = await faults.shift("fault", {"n1": 0})
        assert ended.details == {"n1": {"set_s": 0, "process": "T", "unseen": True}}
        await signal(server.node, pid, "CONT")

    script = '(while sleep 0.05; do date; done > /dev/null &); exec "$0" "$1"'
    with_server(["sh", "-c", script, build("static")], check)


@pytest.mark.processes
def test_a_fault_can_end_while_the_server_starts(build: Callable[[str], str], monkeypatch: pytest.MonkeyPatch) -> None:
    async def check(server: Server, faults: ShellClocks) -> None:
        assert (await faults.shift("fault", {"n1": 5})).effective
        await kill_server(server.node)
        layout = replace(server.node.layout, client_port=listener.getsockname()[1])  # ends the wait for the port
        await start_server(replace(server.node, layout=layout), ["sleep", "600"])
        monkeypatch.setattr(clock_faults, "RECORD_TIMEOUTS_S", (0.01,))
        assert (await faults.shift("fault", {"n1": 0})).details["n1"].keys() == {"set_s", "process"}
        assert (await faults.verify_healed()).details == {"n1": {"set_s": 0.0}}  # like a cold standby's

    with socket.create_server(("127.0.0.1", 0)) as listener:
        with_server([build("static")], check)


@pytest.mark.processes
def test_nothing_is_injected_without_clock_faults(build: Callable[[str], str]) -> None:
    async def check(server: Server, faults: ShellClocks) -> None:
        pid = await server.start()
        assert "FAKETIME" not in proc_file(pid, "environ")
        assert server.node.layout.code not in proc_file(pid, "maps")

    with_server([build("glibc")], check, ClockSetup(None))


@pytest.mark.processes
@pytest.mark.parametrize("source", ["package", "distribution"])
def test_libfaketime_keeps_sleep_working(source: str, monkeypatch: pytest.MonkeyPatch) -> None:
    async def main() -> float:
        async with local_node(ClockSetup("libfaketime")) as node:
            variables = f"LD_PRELOAD={node.layout.faketime} FAKETIME=+{DAY_S} FAKETIME_DONT_FAKE_MONOTONIC=1"
            code = "import time; time.sleep(0.01); print(time.time())"
            return float((await node.control.run(f"{variables} {node.layout.python} -c '{code}'")).stdout)

    if source == "distribution":
        if not list(Path("/usr/lib").glob("*/faketime/libfaketime.so.1")):
            pytest.skip("the distribution's libfaketime is not installed")
        monkeypatch.setattr(clock_setup, "packaged_library", lambda machine: None)
    assert asyncio.run(main()) == pytest.approx(time.time() + DAY_S, abs=SLACK_S)


def test_the_packaged_library_is_not_used_on_other_machines() -> None:
    assert packaged_library("riscv64") is None


@pytest.mark.processes
def test_unsupported_machine_is_reported_before_the_run(monkeypatch: pytest.MonkeyPatch) -> None:
    async def method(setup: ClockSetup) -> str | None:
        async with local_node(setup) as node:
            return node.layout.clock_skew

    monkeypatch.setattr(clock_setup, "MACHINES", {"vax": None})
    with pytest.raises(CannotRun, match=r"Clock skew cannot work here \(n1 is a \w+ machine.*--nemesis"):
        asyncio.run(method(VDSO))
    notices: list[str] = []
    assert asyncio.run(method(ClockSetup("vdso", notices.append))) is None
    assert notices == [f"without clock faults: n1 is a {platform.machine()} machine, and only vax are supported"]


@pytest.mark.parametrize("machine", MACHINES)
def test_the_stub_needs_no_linker(machine: str) -> None:
    stub = Elf(compile_stub(machine))
    assert {name for name in stub.sections if name.startswith((".rel", ".data", ".rodata", ".text"))} == {".text"}
    names = {symbol.name for symbol in stub.functions(".symtab")}
    assert {"skewed_clock_gettime", "skewed_gettimeofday", "skewed_time"} <= names
