"""Complete runs, and the commands around them, in virtual time: mark a test `virtual_time`, and use a `FakeSystem`.

Planning, the runner, process faults, checking and reports are the real code. Three things are replaced:

- The main thread's clock stands still while anything can run, and then jumps to the event loop's next timer.
- The local backend's nodes are `FakeMachine`s. Their servers can be killed and paused, and can log and exit.
- A client's methods run on the harness's thread, so they must not block. Its `time.sleep` delays its response.

So a limit of a minute costs little, and no outcome depends on the speed of the machine.
"""

import asyncio
import gc
import selectors
import threading
import time
from concurrent.futures import Future
from contextlib import nullcontext
from functools import partial
from inspect import isawaitable
from math import ceil, inf
from types import SimpleNamespace
from unittest import mock

from raftstorm.client import Client, ClientSystem
from raftstorm.harness import plugins
from raftstorm.harness.backends.local.backend import LocalBackend
from raftstorm.harness.batch import machine_load, mailbox
from raftstorm.harness.batch.executors import InlineExecutor, ProcessExecutor
from raftstorm.harness.errors import ServerEnded
from raftstorm.harness.nightly import cell_run, search_run
from raftstorm.harness.plugins.backend import Cluster
from raftstorm.harness.plugins.node import CommandResult, Node
from raftstorm.harness.plugins.node.capabilities import Capabilities
from raftstorm.harness.shell.process_faults import ShellProcesses
from raftstorm.harness.shell.server import LOG
from raftstorm.harness.shell.user_defined_faults import ShellCommands
from raftstorm.harness.systems.custom.client_thread import CallResult, ClientThread, Job
from raftstorm.harness.world import Unreachable, load_meter
from raftstorm.harness.world.real import RealWorld
from tests.fake_agent import FakeAgent

LATENCY_S = 0.002
"""Each request and each response takes this long."""
COMMAND_S = 0.02
START_S = 0.1


class FakeMachine(FakeAgent):
    """The `Control` of a node. Its agent inspects and signals a server, and commands have no effect."""

    def __init__(self):
        self.starts, self.is_listening, self.is_paused, self.pid = 0, False, False, None
        self.log, self.memory, self.disk = [], {}, {}
        self.failed_calls_s, self.refused = [], []
        """When a faulty disk has failed calls, and which calls it has refused as not supported."""
        self._exits, self._started_s = [], 0.0

    def start(self):
        self.starts += 1
        self.pid, self.is_paused, self.memory, self._started_s = 100 + self.starts, False, {}, time.monotonic()

    def exit(self, code, *last_lines):
        self.log += last_lines
        self._exits.append([code, self._started_s, time.monotonic(), self.log[-5:]])
        self.pid, self.is_listening = None, False

    async def run(self, command, **options):
        await asyncio.sleep(COMMAND_S)
        return CommandResult(0, "", "")

    async def before_call(self, name):
        await asyncio.sleep(COMMAND_S)

    def on_signal_server(self, name, state, pid):
        self.is_paused = name == "STOP"
        if name == "KILL" and self.pid:
            self.exit(137)
        return self.on_state_of(self.pid)

    def on_state_of(self, pid):
        return "gone" if self.pid is None or pid != self.pid else "T" if self.is_paused else "S"

    def on_request(self, state, data, commands, timeout_s):
        ages_s = [time.monotonic() - at for at in self.failed_calls_s]
        refused = dict.fromkeys(self.refused, 0)
        return [{"off": False, "points": [], "ages_s": ages_s, "unsupported_ages_s": refused}]

    def on_read_exits(self, state, skip):
        return self._exits[skip:], time.monotonic()

    def on_wait_for_exit(self, pid, within_s):
        return pid != self.pid

    def on_is_listening(self, ports):
        return True

    def _no_effect(self, *arguments):
        return None

    on_adopt = on_send_signal = on_sync_tree = on_write_text = on_main_pid = on_age_s = on_kill_child = _no_effect

    def _nothing(self, *arguments):
        return []

    on_list_server = on_list_launched = on_tcp_sockets = on_neighbours = _nothing

    def _no_text(self, *arguments):
        return ""

    on_read_text = on_tail = _no_text

    def _no_time(self, *arguments):
        return 0.0

    on_cpu_s = on_cpu_wait_s = _no_time

    def _is_false(self, *arguments):
        return False

    on_changes_user = on_has_yet_to_connect = _is_false

    async def read_file(self, path):
        return "".join(f"{line}\n" for line in self.log).encode() if path.endswith(LOG) else b""


class FakeSystem(ClientSystem):
    async def boot(self, machine):
        """What the server does at each start."""

    async def start(self, node):
        machine = node.control
        machine.start()
        await asyncio.sleep(START_S)
        await self.boot(machine)
        machine.is_listening = machine.pid is not None
        await asyncio.sleep(COMMAND_S)
        if machine.pid is None:
            raise ServerEnded(node.name, "\n".join(machine.log[-5:]))
        return machine.pid

    async def pid(self, node):
        return node.control.pid


class FakeClient(Client):
    def connect(self):
        self.machine()

    def machine(self):
        """Returns the client's node, or fails as a request would if its server is down or paused."""
        machine = self.node.control
        if not machine.is_listening:
            raise ConnectionError
        if machine.is_paused:
            time.sleep(self.timeout)
            raise TimeoutError
        return machine


class Registers(FakeClient):
    """Each server has its own, and loses them when it exits."""

    def read(self, key):
        return self.machine().memory.get(key)

    def write(self, key, value):
        self.machine().memory[key] = value


class _FakeCluster(Cluster):
    engine, nodes = "fake machines", ()

    def __init__(self, names):
        self.nodes = [Node(name, name, 7000, f"{name}:7001", FakeMachine()) for name in names]

    def capabilities(self, world, system):
        arguments = world, self.nodes, system
        return Capabilities(processes=ShellProcesses(*arguments), shell=ShellCommands(*arguments))


def _replace_clock(patch):
    now_ns, wall_offset_ns = time.monotonic_ns(), time.time_ns() - time.monotonic_ns()

    def read_ns():
        nonlocal now_ns
        if threading.current_thread() is not threading.main_thread():
            return time.clock_gettime_ns(time.CLOCK_MONOTONIC)
        now_ns += 1000  # an effect is always later than its cause
        return now_ns

    class Selector(selectors.DefaultSelector):
        def select(self, timeout=None):
            nonlocal now_ns
            if timeout is None or threading.current_thread() is not threading.main_thread():
                return super().select(timeout)
            now_ns += ceil(timeout * 1e9)
            return super().select(0)

    async def to_thread(function, *arguments):
        return function(*arguments)

    patch(selectors, "DefaultSelector", Selector)
    patch(asyncio, "to_thread", to_thread)
    patch(load_meter, "pressure_s", lambda resource: 0.0)
    patch(time, "monotonic_ns", read_ns)
    patch(time, "monotonic", lambda: read_ns() / 1e9)
    patch(time, "time_ns", lambda: read_ns() + wall_offset_ns)
    patch(time, "time", lambda: (read_ns() + wall_offset_ns) / 1e9)


def _replace_client_threads(patch):
    sleeps_s = []

    def execute(function):
        sleeps_s.clear()
        try:
            return CallResult(function())
        except Exception as error:
            return CallResult(error=error)

    async def respond(function, deadline):
        async with asyncio.timeout_at(deadline if deadline < inf else None):
            await asyncio.sleep(LATENCY_S)
            outcome = execute(function)
            assert not isawaitable(outcome.value), "an asyncio client needs real time"
            await asyncio.sleep(LATENCY_S + sum(sleeps_s))
            return outcome

    def submit(thread, function):
        future = Future()
        future.set_result(execute(function))
        return future

    patch(time, "sleep", sleeps_s.append)
    patch(ClientThread, "_serve", lambda thread: None)
    patch(ClientThread, "submit", submit)
    patch(ClientThread, "call", lambda _, function, loop, until: Job(function, respond(function, until), until))


def _replace_backend(patch):
    machines = {}

    async def create(backend, spec):
        cluster = _FakeCluster(spec.topology.names)
        machines.update({node.host: node.control for node in cluster.nodes})
        return cluster

    async def connect(world, host, port, *, timeout_s):
        if not machines[host].is_listening:
            raise Unreachable(f"{host}:{port}: Connection refused")
        return SimpleNamespace(receive_some=world.future, close=lambda: None)

    patch(LocalBackend, "create", create)
    patch(LocalBackend, "capabilities", ("processes", "shell"))
    patch(LocalBackend, "unavailable", dict)
    patch(RealWorld, "connect", connect)


def _replace_child_processes(patch):
    """A search or a night executes its runs one after another, and none is checked before its end."""

    def submit(executor, function, task):
        if not getattr(task, "needs_new_process", False):
            return InlineExecutor().submit(function, task)
        with mock.patch.dict(plugins._systems, clear=True), mock.patch.dict(plugins._imported, clear=True):
            return InlineExecutor().submit(function, task)

    patch(ProcessExecutor, "submit", submit)
    # A worker collects all its garbage after each task. Here, that would also scan what thousands of tests have left.
    patch(mailbox, "gc", SimpleNamespace(collect=partial(gc.collect, generation=1)))
    patch(machine_load, "affordable_jobs", lambda *_, **__: 1)
    for module in (cell_run, search_run):  # its thread has another clock
        patch(module, "watch_load", lambda: nullcontext(bool))
    for module in ("run.real.recording", "batch.cluster_task"):
        patch(f"raftstorm.harness.{module}.run_online_checker", lambda *_: asyncio.sleep(0))


def use_virtual_time(monkeypatch):
    monkeypatch.setenv("RAFTSTORM_BUILDS", "")  # a search would leave its own value behind
    monkeypatch.setattr("raftstorm.harness.run.naming.MAX_SEED", 1)  # the default seed is 0
    for replace in (_replace_child_processes, _replace_backend, _replace_client_threads, _replace_clock):
        replace(monkeypatch.setattr)
