"""The textbook Raft server on fake machines in virtual time, with faults of its network, its power and its disk.

This is a client file: pass it as `--system` after `use_textbook_backend`.
"""

import asyncio
import json
import time
from collections import defaultdict, deque
from dataclasses import replace
from random import Random
from unittest import mock

from benchmarks.raft_invariants.textbook import TICK_S, Raft
from raftstorm.checkers.coverage.fault_coverage import AFFECTED
from raftstorm.client import Client, Definite, NotLeader, Status, parameter
from raftstorm.harness.backends.local.backend import LocalBackend
from raftstorm.harness.plugins.node.capabilities import Capabilities, Evidence
from raftstorm.harness.shell.process_faults import ShellProcesses
from raftstorm.harness.systems.custom.program_client import _on_harness_loop
from tests import virtual_time

LATENCY_S, FAULT_S = 0.002, 0.03


class Links:
    """The capabilities `network` and `packets`. Each link keeps its order, and a cut loses what is sent meanwhile.

    With `retransmits`, that arrives after the cut instead, as with TCP, unless its receiver has restarted.
    With `overtakes`, each message has a connection of its own, so holding a connection lets the later ones pass."""

    retransmits, overtakes = False, True

    def __init__(self):
        self.faults, self.queues, self.servers = {}, defaultdict(deque), {}
        self.held = defaultdict(list)
        self.passed = defaultdict(int)

    def _on(self, link):
        return [impairment for links, impairment in self.faults.values() if link in links]

    def _holds(self, link, text):
        for fault, (links, hold) in self.faults.items():
            if link in links and hold and hold.connection:
                is_held = any(each[0] == link for each in self.held[fault])
                counts = len(text) >= hold.min_bytes and (hold.after_bytes or not is_held)
                if counts and self.passed[fault, link] < hold.after_bytes:
                    self.passed[fault, link] += len(text)
                elif counts or (is_held and not self.overtakes):
                    self.held[fault].append((link, text, self.servers.get(link[1])))
                    return True
        return False

    def send(self, link, text):
        impairments, receiver = self._on(link), self.servers.get(link[1])
        if None not in impairments and receiver and receiver.machine.pid == receiver.pid and self._holds(link, text):
            return
        if self.retransmits or None not in impairments:
            delay_s = LATENCY_S + sum(each.delay_s for each in impairments if each)
            self.queues[link].append((time.monotonic() + delay_s, text, None in impairments and receiver))
            asyncio.get_running_loop().call_later(delay_s, self.deliver, link)

    def deliver(self, link):
        queue, server, impairments = self.queues[link], self.servers.get(link[1]), self._on(link)
        is_held = any(each and each.clogged for each in impairments) or (server and server.machine.is_paused)
        if None not in impairments and any(
            dropped_for for *_, dropped_for in queue
        ):  # a paused node's kernel gets them
            queue = self.queues[link] = deque((*each[:2], False) for each in queue if each[2] in (False, server))
        while queue and queue[0][0] <= time.monotonic() and not (is_held or queue[0][2]):
            message = json.loads(queue.popleft()[1])
            if server:
                server.step(server.raft.receive, message)

    async def impair(self, fault, links, impairment=None):
        await asyncio.sleep(FAULT_S)
        self.faults[fault] = set(links), impairment
        return await self.verify_healed()

    def has_applied(self, fault):
        return fault in self.faults

    async def heal(self, fault):
        self.faults.pop(fault, None)
        for link, text, receiver in (held := self.held.pop(fault, [])):
            if receiver is self.servers[link[1]]:
                self.send(link, text)
        return replace(await self.verify_healed(), details={AFFECTED: {"all": len(held)}})

    async def verify_healed(self, fault=None):
        await asyncio.sleep(FAULT_S)
        return Evidence(effective=True)

    cut, verify_active = impair, verify_healed


class Power:
    def __init__(self, links, processes):
        self._links, self._kill = links, processes.kill
        self.restore, self.verify_healed = processes.restart, processes.verify_healed

    async def cut(self, names, *, after_effects=None, torn=False):
        servers, deadline_s = [self._links.servers[name] for name in names], time.monotonic() + 3
        first, is_deferred = servers[0], torn or after_effects is not None
        first.fails_in_sync, first.calls_left = torn, after_effects
        while is_deferred and first.has_power and time.monotonic() < deadline_s:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        report = (
            {} if after_effects is None else {"at_work": not first.has_power, "calls": after_effects - first.calls_left}
        )
        await asyncio.sleep(servers[0].crash_s)
        evidence = await self._kill(names)
        for server in servers:
            del server.records[server.synced :]
        return replace(evidence, details={name: evidence.details[name] | report for name in names})


class Disks:
    """They can fail, but are never slow. What a failed sync has lost stays lost, and later records are dropped too."""

    def __init__(self, links, processes):
        self._links, self._processes, self.verify_healed = links, processes, processes.verify_healed

    async def slow(self, names, sync_s):
        return Evidence.refused("a virtual disk is never slow")

    async def fail(self, names, failure):
        for name in names:
            self._links.servers[name].machine.disk["fails"] = True
        return await self._links.verify_healed()

    async def disturb_call(self, names, outcome, choice):
        [name] = names
        server = self._links.servers[name]
        server.spared_calls, server.failed_call = choice.other_than, None
        deadline_s = time.monotonic() + choice.within_s
        while server.failed_call is None and time.monotonic() < deadline_s:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        server.spared_calls = None
        if server.failed_call is None:
            return Evidence.refused("there was no such call")
        return Evidence(effective=True, details={name: {"point": server.failed_call}})

    async def repair(self, names):
        for name in names:
            self._links.servers[name].machine.disk.pop("fails", None)
        return await self._processes.restart(names)


class Server:
    def __init__(self, name, machine, links, config):
        self.name, self.machine, self.pid, self.links = name, machine, machine.pid, links
        self.records = machine.disk.setdefault("log", [])
        self.synced, self.fails_in_sync, self.has_power = len(self.records), False, True
        self.calls_left, self.has_gap = None, False
        self.spared_calls, self.failed_call = None, None
        records, rng = [*map(json.loads, self.records)], Random(f"{name} {machine.pid}")
        self.crash_s, own = config.get("crash_s", 0), {**config, "node": name, "torn": machine.disk.pop("torn", None)}
        self.raft = config.get("class", Raft)(own, records, self.write, self.send, time.monotonic, rng)
        links.servers[name] = machine.memory["server"] = self
        self.tick()

    def _count_call(self):
        if self.calls_left is not None and self.has_power:
            self.has_power = self.calls_left > 0
            self.calls_left -= self.has_power

    def _fail_once(self, record):
        """Each kind of record stands for a distinct call."""
        _, _, _, entries, snapshot, *step = record
        kind = "snapshot" if snapshot else "entries" if entries else "term"
        call = f"write {step[0] if step else kind}"
        if self.spared_calls is not None and call not in self.spared_calls:
            self.spared_calls, self.failed_call = None, call
            raise OSError("Input/output error")

    def write(self, record, sync):
        self._fail_once(record)
        if self.machine.disk.get("fails"):
            self.has_gap = True
            raise OSError("Input/output error")
        if self.has_gap and record[5:] != ["gap"]:
            return
        self._count_call()
        self.records.append(json.dumps(record))
        if sync:
            self._count_call()
        if sync and self.fails_in_sync and self.has_power:
            self.has_power, self.machine.disk["torn"] = False, record
        if sync and self.has_power:
            self.synced = len(self.records)

    def send(self, peer, text):
        if self.has_power:
            self.links.send((self.name, peer), text)

    def step(self, function, *arguments):
        if self.machine.pid == self.pid and self.has_power and not self.machine.is_paused:
            try:
                function(*arguments)
            except (ValueError, LookupError, TypeError, AttributeError, AssertionError, OSError) as error:
                self.machine.exit(1, f"{type(error).__name__}: {error}")

    def tick(self):
        if self.machine.pid == self.pid:
            for peer in self.raft.peers:
                self.links.deliver((peer, self.name))
            self.step(self.raft.tick)
            asyncio.get_running_loop().call_later(TICK_S, self.tick)


class Textbook(Client):
    implements_raft, recovery_timeout_s = True, 10
    mistake = parameter("none")
    left_out = parameter("nothing")
    reports_all = parameter("no node")
    snapshot_every = parameter(1000, safe=(25,))

    async def call(self, op, **fields):
        machine, response = self.node.control, asyncio.Future()
        await asyncio.sleep(LATENCY_S)
        if not machine.is_listening:
            raise Definite("refused")
        while machine.is_paused:  # noqa: ASYNC110
            await asyncio.sleep(0.02)
        server = machine.memory["server"]
        server.step(server.raft.request, {"op": op, **fields}, lambda it: response.done() or response.set_result(it))
        while not response.done():
            await asyncio.wait([response], timeout=0.1)
            if machine.pid != server.pid:
                raise ConnectionResetError
        if "error" in response.result():
            raise NotLeader
        return response.result()

    @_on_harness_loop
    async def read(self, key):
        return (await self.call("read", key=key))["value"]

    @_on_harness_loop
    async def write(self, key, value):
        await self.call("write", key=key, value=value)

    @_on_harness_loop
    async def delete(self, key):
        await self.call("delete", key=key)

    @_on_harness_loop
    async def status(self):
        left_out = () if self.node.name == self.reports_all else {*self.left_out.split("+")} - {"nothing"}
        return Status(**await self.call("status") | dict.fromkeys(left_out))

    @_on_harness_loop
    async def log_entries(self, first, last):
        return (await self.call("log", first=first, last=last))["entries"]


class TextbookSystem(virtual_time.FakeSystem):
    async def install(self, nodes, options):
        links, members = Links(), [node.name for node in nodes]
        config = {"members": members, "bug": self.client.mistake, "snapshot_every_entries": self.client.snapshot_every}
        for node in nodes:
            node.control.arguments = node.name, node.control, links, config

    async def boot(self, machine):
        try:
            Server(*machine.arguments)
        except ValueError as error:
            machine.exit(1, f"ValueError: {error}")


def use_textbook_backend(monkeypatch):
    def capabilities(cluster, world, system):
        links, processes = cluster.nodes[0].control.arguments[2], ShellProcesses(world, cluster.nodes, system)
        power, disks = Power(links, processes), Disks(links, processes)
        return Capabilities(processes=processes, network=links, packets=links, power=power, disks=disks)

    monkeypatch.setattr(virtual_time._FakeCluster, "capabilities", capabilities)
    monkeypatch.setattr(LocalBackend, "capabilities", ("processes", "network", "packets", "power"))
    monkeypatch.setattr(LocalBackend, "uses_faulty_disks", lambda *_: False)


def with_failing_disks():
    """Not every test can have them, since they support none of the other disk faults."""
    capabilities = (*LocalBackend.capabilities, "disks")
    return mock.patch.multiple(LocalBackend, capabilities=capabilities, uses_faulty_disks=lambda *_: True)


SYSTEM = TextbookSystem(Textbook)
