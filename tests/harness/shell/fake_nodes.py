"""Fake nodes whose shell understands exactly the commands that the fault capabilities send."""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Any

from raftstorm.harness.errors import ControlError
from raftstorm.harness.on_nodes.link_impairment import Impairment
from raftstorm.harness.on_nodes.packets.link_model import LinkModel
from raftstorm.harness.on_nodes.packets.nfqueue import DEFAULT_QUEUE_NUMBER
from raftstorm.harness.on_nodes.packets.pings import LARGE_BYTES, SMALL_BYTES, Train
from raftstorm.harness.plugins.node import CommandResult, Node
from raftstorm.harness.plugins.node.capabilities import Link
from raftstorm.harness.plugins.system import Bug, Status
from raftstorm.harness.world import World
from raftstorm.harness.world.virtual import VirtualWorld

EPOCH_NS = 1_700_000_000_000_000_000


PINGING_S = 0.5
"""The duration of a hundred pings."""


@dataclass
class Machine:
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

    async def run(self, command: str, *, input: bytes = b"", timeout_s: float = 10.0) -> CommandResult:
        await self.site.world.sleep(self.slowness_s + (PINGING_S if "measure" in command else 0.0))
        if not self.reachable:
            raise ControlError(f"{self.name}: the connection is gone")
        if "def list_addresses" in command:
            return CommandResult(0, "".join(f"{each} eth0\n" for each in (self.address, *self.other_addresses)), "")
        if "def signal_server" in command:
            action, _, pid = command.split()[-3:]
            command = f"kill -{action} {pid}; /proc/{pid}/"
        elif command.endswith("then echo yes; fi"):  # the server is one process, which node-start has started
            return CommandResult(0, "", "")
        return CommandResult(0, self._respond(command), "")

    async def read_file(self, path: str) -> bytes:
        raise AssertionError("no capability reads files")

    async def write_file(self, path: str, data: bytes, *, mode: int = 0o644) -> None:
        raise AssertionError("no capability writes files")

    def _respond(self, command: str) -> str:
        if "-nvxL" in command:
            chain = command.split()[-1]
            return self._listing(chain, *((self.queues, "NFQUEUE") if "-t raw" in command else (self.chains, "DROP")))
        if "packets" in command:
            return self._packets(command)
        if "-t raw" in command:
            return self._queue_listing()
        if "-I INPUT" in command:
            return self._restore(shlex.split(command)[2], command)
        if "-D INPUT" in command:
            return self._delete(command.split("-X ")[1].split()[0])
        if command.endswith("-S"):
            return "".join(f"-A INPUT -j {chain}\n" for chain in self.jumps)
        if "/proc/net/snmp" in command:
            return f"Icmp: InMsgs InCsumErrors\nIcmp: 1000 {self.checksum_errors}\n"
        if "schedstat" in command:
            return f"5000 {round(self.starved_s * 1e9)} 12\n"
        if "/proc/" in command:
            return self._signalled(command)
        if command.startswith("python3") and "time_ns" in command:
            return str(EPOCH_NS)
        if command.startswith("python3"):
            return self.site.probed(self, shlex.split(command)[5:])
        if command.startswith("echo"):
            self.offset_file = shlex.split(command)[1]
            return ""
        raise AssertionError(f"not understood: {command}")

    def _packets(self, command: str) -> str:
        """Handle a command of the packet agent, or a check for leftovers."""
        words = shlex.split(command)
        if command.startswith("cat > "):
            return ""
        if ".pyz" not in command:
            return self._queue_listing()
        if "measure" in words:
            requested = json.loads(words[words.index("measure") + 1])["links"]
            return json.dumps({address: self.site.pinged(self, address, both) for address, both in requested.items()})
        self._requeue(command)
        return f"{self._impair(json.loads(words[words.index('impair') + 1])['impairments'])}\n{self._queue_listing()}"

    def _requeue(self, command: str) -> None:
        if removed := re.search(r"-D PREROUTING -j (\S+)", command):
            if not self.stuck_rules:
                self.queues.pop(removed[1], None)
        elif added := re.search(r"^:(\S+)", command, re.M):
            self.queues[added[1]] = re.findall(r"-s (\S+) -j NFQUEUE", command)

    def _impair(self, ways: Mapping[str, Any]) -> str:
        before = self.agent or {}
        now = {address: before.get(address, LinkModel(self.site.rng)) for address in ways}
        for address, fields in ways.items():
            now[address].impairment = Impairment(**fields)
        self.agent = now or None
        counts = {address: channel.counts.as_dict() for address, channel in {**before, **now}.items()}
        kernel = dict.fromkeys(("tcp_checksum_errors", "icmp_checksum_errors"), self.checksum_errors)
        return json.dumps({"counts": counts, "kernel": kernel})

    def _queue_listing(self) -> str:
        chains = "".join(f"-A PREROUTING -j {chain}\n" for chain in self.queues)
        return chains + ("" if self.agent is None else f" {DEFAULT_QUEUE_NUMBER}  1  0 2 65531  0  0  0  1\n")

    def _restore(self, table: str, command: str) -> str:
        (chain,) = re.findall(r"^:(\S+)", table, re.M)
        self.chains[chain] = re.findall(rf"^-A {re.escape(chain)} -s (\S+) -j DROP", table, re.M)
        if f"-I INPUT -j {chain}" in command and chain not in self.jumps:
            self.jumps.insert(0, chain)
        return ""

    def _delete(self, chain: str) -> str:
        if not self.stuck_rules and chain in self.jumps:
            self.jumps.remove(chain)
            del self.chains[chain]
        return ""

    def _listing(self, chain: str, chains: Mapping[str, list[str]], target: str) -> str:
        rows = [
            f"{count} 60 {target} all -- * * {source} 0.0.0.0/0"
            for source in chains.get(chain, ())
            for count in (self.counts.get((chain, source), 0), self.traffic.get(source, 0))
        ]
        return "\n".join(
            [f"Chain {chain} (1 references)", "pkts bytes target prot opt in out source destination", *rows]
        )

    def _signalled(self, command: str) -> str:
        if self.pid is None or f"/proc/{self.pid}/" not in command:
            return ""
        if command.startswith("kill -KILL") and not self.unkillable:
            self.pid = None
            return ""
        if command.startswith("kill -STOP"):
            self.state = "T"
        if command.startswith("kill -CONT"):
            self.state = "S"
        return self.state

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

    def probed(self, source: Machine, words: Sequence[str]) -> str:
        names = [word.split(",")[0] for word in words if word.count(",") == 2]
        return "".join(f"{name} {self._dialled(source, self[name])}\n" for name in names)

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
