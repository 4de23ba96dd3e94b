"""Executes script commands on a cluster and describes what happens.

    add-nodes COUNT [voters=COUNT] [setting=NUMBER ...]   creates n1, n2, ... with RaftConfig settings
    boot NODE TERM [TERM ...]        restarts the node in the first term, with entries of the other terms
    elect NODE                       elects the node silently
    timeout NODE ...                 advances time and fires these nodes' election timers
    tick TIMEOUTS                    runs the cluster for this many election timeouts
    deliver [NODE ...] [from=NODE]   delivers in-flight messages, but not the responses to them
    drop [NODE ...] [from=NODE]      drops in-flight messages
    stabilise                        delivers messages until none is left
    partition NODE,NODE ...          splits the nodes into groups; a node in no group is isolated
    heal
    crash NODE                       stops the node and discards its unsynced data
    restart NODE
    hold NODE, sync NODE             suspends and resumes the node's syncs
    propose NODE COMMAND ...
    read NODE                        requests a linearizable read
    lease NODE                       attempts a lease read
    compact NODE                     takes a snapshot of all applied entries
    reconfigure NODE voters=NODE,... [learners=NODE,...]
    transfer NODE TO
    log NODE ..., status [NODE ...]
    hide heartbeats                  omits heartbeats from the output from here on

A message's effects on its receiver are indented below it. Log positions are written index/term.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Any, Final

from raftstorm.node_image.raft import ChangeRefused, Configuration, NotLeader, Ready, Role
from raftstorm.node_image.raft.messages import Heartbeat, HeartbeatResponse
from tests.node_image.interaction import formatting
from tests.node_image.raft.manual_cluster import ManualCluster, Packet, T

Arguments = list[str]


class NarratedCluster(ManualCluster):
    """A cluster that describes each event in a line passed to `emit`."""

    def __init__(self, emit: Callable[[str], None], size: int, *, voters: int | None, **config: Any) -> None:
        self._emit = emit
        self._known: dict[str, Configuration] = {}
        self.hides_heartbeats = False
        super().__init__(size, voters=voters, **config)
        self._known = {name: node.configuration for name, node in self.nodes.items()}

    def restart(self, name: str) -> None:
        super().restart(name)
        self._known[name] = self.nodes[name].configuration

    def deliver(self, packet: Packet) -> None:
        if packet.to not in self.nodes:
            return
        if not (self.hides_heartbeats and isinstance(packet.message, Heartbeat | HeartbeatResponse)):
            self._emit(f"{packet.sender} -> {packet.to}  {formatting.message(packet.message)}")
        super().deliver(packet)
        self.collect(packet.to)

    def perform(self, name: str, ready: Ready) -> None:
        node = self.nodes[name]
        if node.configuration != self._known[name]:
            self._known[name] = node.configuration
            self._emit(f"  {name} uses {formatting.configuration(node.configuration)}")
        if ready.changed:
            follows = "" if node.role is not Role.FOLLOWER else f" of {node.leader or 'nobody'}"
            self._emit(f"  {name} is {node.role.value}{follows} in term {node.term}")
        if ready.snapshot is not None:
            self._emit(f"  {name} installs a snapshot up to {ready.snapshot.index}/{ready.snapshot.term}")
        if ready.committed:
            self._emit(f"  {name} applies {formatting.entries(ready.committed)}")
        for read in ready.reads:
            at = "is not confirmed" if read.index is None else f"is confirmed at {read.index}"
            self._emit(f"  {name}: read {read.context} {at}")
        for notice in ready.notices:
            self._emit(f"  {name} aborts: {notice.value}")
        super().perform(name, ready)


class Interpreter:
    def __init__(self) -> None:
        self._lines: list[str] = []
        self._cluster: NarratedCluster | None = None
        self._reads = 0

    @property
    def cluster(self) -> NarratedCluster:
        assert self._cluster is not None, "add-nodes comes first"
        return self._cluster

    def run(self, line: str) -> str:
        """Executes one command and returns its output."""
        self._lines = []
        name, *arguments = line.split()
        try:
            COMMANDS[name](self, arguments)
        except NotLeader as error:
            self._lines.append(f"refused: {error}")
        except (ChangeRefused, ValueError) as error:
            self._lines.append(f"refused: {error}")
        if self._cluster is not None:
            for node in list(self._cluster.nodes):
                self._cluster.collect(node)
        return "".join(f"{output}\n" for output in self._lines or ["ok"])

    # Commands

    def add_nodes(self, arguments: Arguments) -> None:
        count, *settings = arguments
        config: dict[str, int] = {key: int(value) for key, value in (setting.split("=") for setting in settings)}
        voters = config.pop("voters", None)
        self._cluster = NarratedCluster(self._lines_append, int(count), voters=voters, **config)

    def _lines_append(self, line: str) -> None:
        self._lines.append(line)

    def boot(self, arguments: Arguments) -> None:
        name, *terms = arguments
        self.cluster.boot(name, *map(int, terms))

    def elect(self, arguments: Arguments) -> None:
        [name] = arguments
        self.cluster.elect(name)
        self._lines = [f"{name} leads term {self.cluster.nodes[name].term}"]

    def timeout(self, arguments: Arguments) -> None:
        self.cluster.now += 2 * T
        for name in arguments:
            self.cluster.nodes[name].tick(self.cluster.now)
            self.cluster.collect(name)

    def tick(self, arguments: Arguments) -> None:
        self.cluster.wait(float(arguments[0]) * T)

    def deliver(self, arguments: Arguments) -> None:
        for packet in self._take(arguments):
            self.cluster.deliver(packet)

    def drop(self, arguments: Arguments) -> None:
        for packet in self._take(arguments):
            self._lines.append(f"{packet.sender} -x {packet.to}  {formatting.message(packet.message)}")

    def _take(self, arguments: Arguments) -> list[Packet]:
        """Removes and returns the in-flight packets that match the receivers and senders."""
        senders = {name.removeprefix("from=") for name in arguments if name.startswith("from=")}
        receivers = {name for name in arguments if not name.startswith("from=")}
        taken, left = [], []
        for packet in self.cluster.packets:
            wanted = (not senders or packet.sender in senders) and (not receivers or packet.to in receivers)
            (taken if wanted else left).append(packet)
        self.cluster.packets = deque(left)
        return taken

    def stabilise(self, arguments: Arguments) -> None:
        self.cluster.settle()

    def partition(self, arguments: Arguments) -> None:
        self.cluster.partition(*("".join(name[1:] for name in group.split(",")) for group in arguments))

    def heal(self, arguments: Arguments) -> None:
        self.cluster.heal()

    def crash(self, arguments: Arguments) -> None:
        for name in arguments:
            self.cluster.crash(name)

    def restart(self, arguments: Arguments) -> None:
        for name in arguments:
            self.cluster.restart(name)

    def hold(self, arguments: Arguments) -> None:
        self.cluster.held |= set(arguments)

    def sync(self, arguments: Arguments) -> None:
        self.cluster.held -= set(arguments)
        for name in arguments:
            self.cluster.sync(name)

    def propose(self, arguments: Arguments) -> None:
        name, *commands = arguments
        positions = self.cluster.propose(name, *(command.encode() for command in commands))
        self._lines.append("at " + ", ".join(f"{index}/{term}" for term, index in positions))

    def read(self, arguments: Arguments) -> None:
        self._reads += 1
        self._lines.append(f"read {self._reads}")
        [name] = arguments
        self.cluster.nodes[name].read_index(self._reads, self.cluster.clock(name))
        self.cluster.collect(name)

    def lease(self, arguments: Arguments) -> None:
        for name in arguments:
            index = self.cluster.nodes[name].lease_read(self.cluster.clock(name))
            self._lines.append(f"{name} has no lease" if index is None else f"{name} can read at {index}")

    def compact(self, arguments: Arguments) -> None:
        for name in arguments:
            snapshot = self.cluster.compact(name)
            members = formatting.configuration(snapshot.configuration)
            self._lines.append(f"{name} has a snapshot up to {snapshot.index}/{snapshot.term}, {members}")

    def reconfigure(self, arguments: Arguments) -> None:
        name, *sets = arguments
        given = {key: value.split(",") for key, value in (one.split("=") for one in sets)}
        node = self.cluster.nodes[name]
        node.reconfigure(given["voters"], given.get("learners", []), self.cluster.clock(name))
        self.cluster.collect(name)

    def transfer(self, arguments: Arguments) -> None:
        name, to = arguments
        self.cluster.transfer(name, to)

    def log(self, arguments: Arguments) -> None:
        for name in arguments:
            node, disk = self.cluster.nodes[name], self.cluster.disks[name]
            known = {entry.index: entry for entry in disk.entries}
            held = [
                formatting.entry(known[index]) if index in known else f"{index}/{node.term_at(index)}"
                for index in range(node.first_index, node.last_index + 1)
            ]
            before = f"after {node.first_index - 1}: " if node.first_index > 1 else ""
            self._lines.append(f"{name}: {before}{', '.join(held) or 'empty'}; commit {node.commit}")

    def status(self, arguments: Arguments) -> None:
        for name in arguments or self.cluster.names:
            node = self.cluster.nodes.get(name)
            if node is None:
                self._lines.append(f"{name}: down")
                continue
            state = f"term {node.term}, vote {node.vote}, leader {node.leader}"
            log = f"last {node.last_index}, commit {node.commit}"
            self._lines.append(
                f"{name}: {node.role.value}, {state}, {log}, {formatting.configuration(node.configuration)}"
            )

    def hide(self, arguments: Arguments) -> None:
        assert arguments == ["heartbeats"]
        self.cluster.hides_heartbeats = True


COMMANDS: Final[dict[str, Callable[[Interpreter, Arguments], None]]] = {
    "add-nodes": Interpreter.add_nodes,
    "boot": Interpreter.boot,
    "elect": Interpreter.elect,
    "timeout": Interpreter.timeout,
    "tick": Interpreter.tick,
    "deliver": Interpreter.deliver,
    "drop": Interpreter.drop,
    "stabilise": Interpreter.stabilise,
    "partition": Interpreter.partition,
    "heal": Interpreter.heal,
    "crash": Interpreter.crash,
    "restart": Interpreter.restart,
    "hold": Interpreter.hold,
    "sync": Interpreter.sync,
    "propose": Interpreter.propose,
    "read": Interpreter.read,
    "lease": Interpreter.lease,
    "compact": Interpreter.compact,
    "reconfigure": Interpreter.reconfigure,
    "transfer": Interpreter.transfer,
    "log": Interpreter.log,
    "status": Interpreter.status,
    "hide": Interpreter.hide,
}
