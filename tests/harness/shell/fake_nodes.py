"""Fake nodes whose agents have exactly the functions that the fault capabilities call."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Any

from raftstorm.harness.errors import ControlError
from raftstorm.harness.on_nodes.link_impairment import Impairment
from raftstorm.harness.on_nodes.packets.link_model import LinkModel
from raftstorm.harness.on_nodes.packets.pings import LARGE_BYTES, SMALL_BYTES, Train
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import Link
from raftstorm.harness.plugins.system import Bug, Status
from raftstorm.harness.world import World
from raftstorm.harness.world.virtual import VirtualWorld
from tests.fake_agent import FakeAgent

EPOCH_NS = 1_700_000_000_000_000_000


PINGING_S = 0.5
"""The duration of a hundred pings."""


@dataclass
class Machine(FakeAgent):
    """A fake node with a firewall, a server process and a clock. Its flags simulate failures."""

    name: str
    address: str
    site: Site
    other_addresses: list[str] = field(default_factory=list)
    chains: dict[str, list[str]] = field(default_factory=dict)
    """The addresses that each chain drops."""
    jumps: list[str] = field(default_factory=list)
    counts: dict[tuple[str, str], int] = field(default_factory=dict)
    """The probes that each chain has dropped from an address."""
    traffic: dict[str, int] = field(default_factory=dict)
    """The packets that the server at each address sends to this node during any fault."""
    queues: dict[str, list[str]] = field(default_factory=dict)
    """The addresses whose packets each chain queues for the agent."""
    agent: dict[str, LinkModel] | None = None
    """The agent's link model for each address, or None if it is not running."""
    checksum_errors: int = 7
    pid: int | None = 100
    state: str = "S"
    offset_file: str = "+0"
    reachable: bool = True
    slowness_s: float = 0.002
    ineffective_rules: bool = False
    """Rules are accepted but drop nothing."""
    stuck_rules: bool = False
    """Rules cannot be removed."""
    unkillable: bool = False
    recovers_until_s: float = 0.0
    """The server does not respond before this time."""
    starved_s: float = 0.0
    """How long the server has waited for a CPU."""
    stuck_clock: bool = False
    """The server ignores the offset file."""
    preempted_s: list[float] = field(default_factory=list)
    """The delays between the server's two clock readings in its next responses."""

    async def before_call(self, name):
        await self.site.world.sleep(self.slowness_s + (PINGING_S if name == "measure" else 0.0))
        if not self.reachable:
            raise ControlError(f"{self.name}: the connection is gone")

    # Processes and clocks.

    def on_adopt(self, state, pid):
        return None

    def on_read_text(self, path):
        return ""

    def on_state_of(self, pid):
        return self.state if pid == self.pid else "gone"

    def on_signal_server(self, name, state, pid):
        if pid == self.pid and name == "KILL":
            self.pid = self.pid if self.unkillable else None
        elif pid == self.pid:
            self.state = "T" if name == "STOP" else "S"
        return self.on_state_of(pid)

    def on_list_launched(self, state):
        return [self.pid]

    def on_cpu_wait_s(self, pid):
        return self.starved_s

    def on_is_listening(self, ports):
        return True

    def on_epoch_ns(self):
        return EPOCH_NS

    def on_write_text(self, path, text):
        self.offset_file = text.strip()

    # The network.

    def on_list_addresses(self):
        return [(each, "eth0") for each in (self.address, *self.other_addresses)]

    def on_probe(self, targets, timeout_s, first_port, ports):
        return self.site.probed(self, targets, timeout_s)

    def on_measure(self, links, seconds):
        return {address: self.site.pinged(self, address, both) for address, both in links.items()}

    def on_protocol_counters(self, protocol):
        return {"InCsumErrors": self.checksum_errors}

    def on_set_chains(self, chains):
        for _, table, name, _, rules in chains:
            sources = re.findall(r"^-s (\S+) -j (?:DROP|NFQUEUE)", "\n".join(rules), re.M)
            self._table(table)[name] = sources
            if table == "filter" and name not in self.jumps:
                self.jumps.insert(0, name)

    def on_remove_chains(self, chains):
        for _, table, name, *_ in chains:
            if not self.stuck_rules:
                self._table(table).pop(name, None)
                self.jumps = [each for each in self.jumps if each != name]
        return self.on_list_chains([], table)

    def on_list_chains(self, programs, table):
        return [*self._table(table)]

    def on_count_packets(self, chains):
        return [
            [
                count
                for source in self._table(table).get(name, ())
                for count in (self.counts.get((name, source), 0), self.traffic.get(source, 0))
            ]
            for _, table, name, *_ in chains
        ]

    def _table(self, table):
        return self.queues if table == "raw" else self.chains

    def on_begin(self, number, impairments, chains):
        self.on_set_chains(chains)
        return self._impair(impairments)

    def on_end(self, number, impairments, chains):
        left = self.on_remove_chains(chains)
        return self._impair(impairments), left

    def on_is_bound(self, number):
        return self.agent is not None

    def _impair(self, ways):
        before = self.agent or {}
        now = {address: before.get(address, LinkModel(self.site.rng)) for address in ways}
        for address, fields in ways.items():
            now[address].impairment = Impairment(**fields)
        self.agent = now or None
        counts = {address: channel.counts.as_dict() for address, channel in {**before, **now}.items()}
        return counts, dict.fromkeys(("tcp_checksum_errors", "icmp_checksum_errors"), self.checksum_errors)

    def arrivals(self, source: Machine, size: int, now_ns: int) -> list[int]:
        """Return the reply times, in nanoseconds, of a ping from an address."""
        queued = any(source.address in addresses for addresses in self.queues.values()) and not self.ineffective_rules
        channel = self.agent.get(source.address) if self.agent is not None and queued else None
        if channel is None:
            return [now_ns]
        copies = channel.deliveries(size, now_ns)
        self.checksum_errors += sum(copy.corrupt for copy in copies)
        return [copy.due_ns for copy in copies if copy.due_ns is not None and not copy.corrupt]

    def hears(self, source: Machine) -> bool:
        """Return True if a packet from an address arrives, and count it otherwise."""
        for chain in self.jumps:
            if source.address in self.chains[chain] and not self.ineffective_rules:
                self.counts[chain, source.address] = self.counts.get((chain, source.address), 0) + 1
                return False
        return True


class Site:
    """Five fake nodes that also act as their `System`."""

    name = "fake"

    def __init__(self, names: Sequence[str] = ("n1", "n2", "n3", "n4", "n5")) -> None:
        self.world = VirtualWorld(0)
        self.machines = {name: Machine(name, f"10.0.0.{number}", self) for number, name in enumerate(names, start=1)}
        self.nodes = [
            Node(name, "127.0.0.1", 8000, f"{machine.address}:7000", machine) for name, machine in self.machines.items()
        ]
        self.refuses_to_start = False
        self.pinging_s = 0.0001
        """The round-trip time without impairments."""
        self.rng = Random(1)
        self.pings_ns = 0

    def __getitem__(self, name: str) -> Machine:
        return self.machines[name]

    def probed(self, source, targets, timeout_s):
        return {name: self._dialled(source, self[name]) for name in targets}

    def pinged(self, source: Machine, address: str, both: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
        """Return the statistics of a hundred pings, 5 ms apart."""
        (target,) = (machine for machine in self.machines.values() if machine.address == address)
        train, responses = Train(*(Impairment(**fields) for fields in both)), []
        reached = target.hears(source) and source.hears(target)
        size = 28 + (LARGE_BYTES if train.large else SMALL_BYTES)
        self.pings_ns += 20_000_000_000
        for number in range(100):
            sent_ns = self.pings_ns + number * 5_000_000
            train.send(sent_ns / 1e9)
            times = target.arrivals(source, size, sent_ns) if reached else []
            responses += [(answered_ns, number) for answered_ns in times]
        for answered_ns, number in sorted(responses):
            train.record_reply(number, answered_ns / 1e9 + self.pinging_s)
        return train.as_dict(self.pings_ns / 1e9 + 10)

    def _dialled(self, source: Machine, target: Machine) -> str:
        if not (target.hears(source) and source.hears(target)):
            return "silent"
        return "refused" if target.pid is None else "open"

    def cut_links(self) -> set[Link]:
        return {
            Link(source, target)
            for source in self.machines
            for target in self.machines
            if any(self[source].address in self[target].chains[chain] for chain in self[target].jumps)
        }

    # The `System` protocol.

    async def install(self, nodes: Sequence[Node], options: Mapping[str, Any]) -> None:
        raise AssertionError("no capability installs")

    async def start(self, node: Node) -> int:
        machine = self[node.name]
        assert machine.pid is None, "started twice"
        machine.pid, machine.state = 200, "S"
        if self.refuses_to_start:
            machine.pid = None
        return 200

    async def pid(self, node: Node) -> int | None:
        return self[node.name].pid

    def connect(self, world: World, node: Node, *, timeout_s: float, session: str) -> Any:
        raise AssertionError("no capability is a client")

    async def status(self, world: World, node: Node, *, timeout_s: float) -> Status | None:
        machine = self[node.name]
        if machine.pid is None or machine.state == "T" or self.world.now() < machine.recovers_until_s * 1e9:
            await self.world.sleep(timeout_s)
            return None
        offset_s = 0.0 if machine.stuck_clock else float(machine.offset_file)
        late_s = machine.preempted_s.pop(0) if machine.preempted_s else 0.0
        mono = self.world.now()
        wall = mono + EPOCH_NS + round((offset_s + late_s) * 1e9)
        return Status(id=node.name, term=1, role="leader", leader=None, commit=0, applied=0, wall=wall, mono=mono)

    def log_files(self, node: Node) -> Mapping[str, str]:
        return {}

    def bugs(self, options: Mapping[str, Any]) -> Mapping[str, Bug]:
        return {}
