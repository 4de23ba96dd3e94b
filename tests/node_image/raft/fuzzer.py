"""A seeded fuzzer for the Raft core.

It loses, duplicates and reorders messages, cuts links, crashes nodes, slows disks and skews clocks within the drift
bound. Optionally it changes membership and transfers leadership. Throughout, it checks the five properties of the
paper's figure 3, and that no read gets an index below what was committed when it was requested.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from itertools import combinations
from typing import Any

from raftstorm.node_image.raft import ChangeRefused, Configuration, Entry, NotLeader, Ready, Role
from tests.node_image.raft.manual_cluster import Disk, ManualCluster, Packet

STEP_S = 0.01
ACTIONS = ["cut", "one-way", "heal", "heal", "loss", "clear", "crash", "crash", "disk", "compact", "compact"]
CHANGES = ["reconfigure", "reconfigure", "transfer"]
"""The additional actions when `changes` is set."""


class Violation(AssertionError):
    pass


def require(holds: bool, message: str) -> None:
    if not holds:
        raise Violation(message)


class History:
    """Everything observed on any node, against which the safety properties are checked."""

    def __init__(self) -> None:
        self.leaders: dict[int, str] = {}
        self.leader_logs: dict[int, dict[int, int]] = {}
        self.entries: dict[tuple[int, int], Entry] = {}
        self.committed: dict[int, tuple[Entry, int]] = {}
        """Each committed entry by index, with the lowest term in which it was known to be committed."""
        self.highest_committed = 0

    def stored(self, entries: Iterable[Entry]) -> None:
        """Checks the first half of log matching: an index and term identify one entry."""
        for entry in entries:
            same = self.entries.setdefault((entry.term, entry.index), entry)
            if same != entry:
                raise Violation(f"log matching: {same} and {entry}")

    def applied(self, entries: Iterable[Entry], term: int) -> None:
        for entry in entries:
            same, known_in = self.committed.setdefault(entry.index, (entry, term))
            if same != entry:
                raise Violation(f"state machine safety: {same} and {entry}")
            self.committed[entry.index] = (entry, min(known_in, term))
            self.highest_committed = max(self.highest_committed, entry.index)

    def check_leader(self, name: str, term: int, log: dict[int, int], first_index: int) -> None:
        leader = self.leaders.setdefault(term, name)
        require(leader == name, f"election safety: {leader} and {name} lead term {term}")
        if term not in self.leader_logs:
            self._check_completeness(term, log, first_index)
        before = self.leader_logs.get(term, {})
        lost = [index for index in before if index >= first_index and log.get(index) != before[index]]
        require(not lost, f"leader append-only: {name} changed {lost} in term {term}")
        self.leader_logs[term] = log

    def _check_completeness(self, term: int, log: dict[int, int], first_index: int) -> None:
        missing = [
            index
            for index, (entry, known_in) in self.committed.items()
            if known_in < term and index >= first_index and log.get(index) != entry.term
        ]
        require(not missing, f"leader completeness: term {term} begins without {missing}")


class FuzzedCluster(ManualCluster):
    def __init__(
        self, size: int, seed: int, *, lying_disks: bool = False, changes: bool = False, **options: Any
    ) -> None:
        """`lying_disks` lose synced data, to test the checks. `changes` enables membership changes and transfers."""
        self.history = History()
        self.rates: dict[str, float] = {}
        self.read_floors: dict[int, int] = {}
        """The highest committed index when each read was requested, by context."""
        self.loss = self.duplication = 0.0
        self.clients_are_quiet = False
        self.lying_disks = lying_disks
        self.actions = ACTIONS + (CHANGES * 3 if changes else [])
        self.changes_begun = 0
        self.transfers_begun = 0
        self.true_disks: dict[str, Disk] = {}
        super().__init__(size, seed=seed, **options)
        self.rates = {name: self.rng.uniform(0.95, 1.05) for name in self.names}
        self._command = 0

    def clock(self, name: str) -> float:
        return self.now * self.rates.get(name, 1.0)

    def post(self, packet: Packet) -> None:
        if (packet.sender, packet.to) in self.cut or self.rng.random() < self.loss:
            return
        for _ in range(2 if self.rng.random() < self.duplication else 1):
            due = self.now + self.rng.expovariate(1 / 0.004)
            self.packets.append(Packet(packet.sender, packet.to, packet.message, due))

    def deliver(self, packet: Packet) -> None:
        super().deliver(packet)
        if packet.to in self.nodes:
            self._check_leader(packet.to)

    def perform(self, name: str, ready: Ready) -> None:
        self.history.stored(ready.entries)
        self.history.applied(ready.committed, self.nodes[name].term)
        for read in ready.reads:
            floor = self.read_floors.pop(read.context)
            is_fresh = read.index is None or read.index >= floor
            require(is_fresh, f"{name} serves a read at {read.index}, requested when {floor} was committed")
        super().perform(name, ready)

    # One step

    def step(self) -> None:
        self.now += self.rng.uniform(0, 2 * STEP_S)
        due = [packet for packet in self.packets if packet.due <= self.now]
        self.packets = type(self.packets)(packet for packet in self.packets if packet.due > self.now)
        self.rng.shuffle(due)
        for packet in due:
            self.deliver(packet)
        for name, node in self.nodes.items():
            if node.deadline() <= self.clock(name):
                node.tick(self.clock(name), self.wall(name))
                self._check_leader(name)
        if not self.clients_are_quiet:
            self._clients()
        for name in list(self.nodes):
            self.collect(name)
            if name in self.held and self.rng.random() < 0.3:
                self.sync(name, self.rng.randint(1, 3))
            self._check_leader(name)

    def _clients(self) -> None:
        for name, node in self.nodes.items():
            if self.rng.random() < 0.2:
                self._propose(name)
            if self.rng.random() < 0.2:
                self._command += 1
                self.read_floors[self._command] = self.history.highest_committed
                node.read_index(self._command, self.clock(name))
            index = node.lease_read(self.clock(name), self.wall(name))
            require(
                index is None or index >= self.history.highest_committed,
                f"{name} reads at {index} by its lease, but {self.history.highest_committed} is committed",
            )

    def _propose(self, name: str) -> None:
        commands = [b"%s-%d-%d" % (name.encode(), self._command, item) for item in range(self.rng.randint(1, 3))]
        self._command += 1
        try:
            self.propose(name, *commands)
        except (NotLeader, ChangeRefused):
            return

    def inject_fault(self) -> None:
        """Applies one random fault or recovery."""
        name = self.rng.choice(self.names)
        change = self.rng.choice(self.actions)
        if change == "cut":
            digits = "".join(name[1:] for name in self.rng.sample(self.names, len(self.names)))
            split = self.rng.randint(1, len(digits) - 1)
            self.partition(digits[:split], digits[split:])
        elif change == "one-way":
            self.cut |= {(name, other) for other in self.names if self.rng.random() < 0.5}
        elif change == "heal":
            self.heal()
        elif change == "loss":
            self.loss, self.duplication = self.rng.choice([0.05, 0.3]), 0.1
        elif change == "clear":
            self.loss = self.duplication = 0.0
        elif change == "crash":
            self._crash_or_restart(name)
        elif change == "disk":
            self.held ^= {name}
            self.sync_all(name)
        elif change == "reconfigure":
            self._reconfigure()
        elif change == "transfer":
            self._transfer(name)
        elif name in self.nodes and self.machines[name].index >= self.nodes[name].first_index:
            self.compact(name)

    def _crash_or_restart(self, name: str) -> None:
        down = [other for other in self.names if other not in self.nodes]
        if self.lying_disks:
            self._power_cut()
        elif down:
            self.restart(down[0])
        else:
            self.crash(name)

    def _reconfigure(self) -> None:
        """Requests a random configuration with at least one voter."""
        names = self.rng.sample(self.names, len(self.names))
        voters = self.rng.randint(1, len(names))
        learners = self.rng.randint(voters, len(names))
        for leader in self.leaders():
            try:
                self.nodes[leader].reconfigure(names[:voters], names[voters:learners], self.clock(leader))
            except ChangeRefused:
                continue
            self.changes_begun += 1

    def _transfer(self, to: str) -> None:
        for leader in self.leaders():
            try:
                self.nodes[leader].transfer_leadership(to, self.clock(leader))
            except (ChangeRefused, ValueError):
                continue
            self.transfers_begun += 1

    def _power_cut(self) -> None:
        """Crashes all nodes at once and rolls their disks back to the last honest sync."""
        for name in self.names:
            self.crash(name)
            self.disks[name] = self.true_disks.get(name, Disk())
            self.restart(name)

    def sync_all(self, name: str) -> None:
        if name in self.nodes and name not in self.held:
            self.sync(name)
        if self.lying_disks:
            disk = self.disks[name]
            self.true_disks[name] = Disk(disk.hard_state, disk.snapshot, list(disk.entries))

    def run(self, steps: int) -> None:
        for number in range(steps):
            if self.rng.random() < 0.02:
                self.inject_fault()
            self.step()
            if number % 50 == 0:
                self._check_log_matching()

    def check_liveness(self) -> None:
        """Heals all faults, then checks that a leader is elected and a new command reaches every node."""
        self.heal()
        self.loss = self.duplication = 0.0
        self.held.clear()
        for name in self.names:
            if name not in self.nodes:
                self.restart(name)
            self.sync_all(name)
        self.clients_are_quiet = True
        self._until(self._all_are_voters, "no leader, or two of them, or a change that does not end", steps=8000)
        self.propose(self.leaders()[0], b"the end")
        self._until(self._all_applied_last_command, "the last command did not arrive everywhere")
        self._check_log_matching()

    def _all_are_voters(self) -> bool:
        """Returns True if there is one leader and every node is a voter. Otherwise requests that configuration."""
        wanted = Configuration(frozenset(self.names))
        if len(self.leaders()) != 1:
            return False
        leader = self.nodes[self.leaders()[0]]
        if leader.configuration != wanted:
            with suppress(ChangeRefused):
                leader.reconfigure(wanted.voters, (), self.clock(leader.id))
        return leader.configuration == wanted and not leader.is_changing

    def _all_applied_last_command(self) -> bool:
        return all(machine.commands[-1:] == [b"the end"] for machine in self.machines.values())

    def _until(self, done: Callable[[], bool], failure: str, steps: int = 2000) -> None:
        for _ in range(steps):
            if done():
                return
            self.step()
        raise Violation(failure)

    # Figure 3

    def _log(self, name: str) -> dict[int, int]:
        node = self.nodes[name]
        return {index: node.term_at(index) or 0 for index in range(node.first_index, node.last_index + 1)}

    def _check_leader(self, name: str) -> None:
        node = self.nodes[name]
        if node.role is not Role.LEADER:
            return
        known = self.history.leader_logs.get(node.term)
        if known is None or self.history.leaders[node.term] != name or self.rng.random() < 0.02:
            self.history.check_leader(name, node.term, self._log(name), node.first_index)

    def _check_log_matching(self) -> None:
        """Checks the second half of log matching: two logs are equal up to any entry that they share."""
        logs = {name: self._log(name) for name in self.nodes}
        for (one, ours), (other, theirs) in combinations(logs.items(), 2):
            shared = sorted(ours.keys() & theirs.keys())
            last = max((index for index in shared if ours[index] == theirs[index]), default=0)
            differ = [index for index in shared if index <= last and ours[index] != theirs[index]]
            require(not differ, f"log matching: {one} and {other} agree at {last} but not at {differ}")
