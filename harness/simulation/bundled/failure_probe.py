"""Cuts one node off from a cluster at rest, and checks how the requests that need it fail.

Under random faults, almost any error or silence can be excused, and clients give up before the node does. With a single
known fault, each request has a documented error and a deadline, and whatever it started must be abandoned.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from math import inf
from typing import Any, Final

from raftstorm.harness.nemesis.partition_shapes import both_ways
from raftstorm.harness.on_nodes.link_impairment import NO_IMPAIRMENT, Impairment
from raftstorm.harness.plugins.node.capabilities import Link
from raftstorm.harness.simulation.bundled.application_checker import RELEASED, RESPONDS
from raftstorm.harness.simulation.bundled.protocol_model import Request
from raftstorm.harness.simulation.bundled.protocol_probe import CONFORMS, ProbeFailed, show
from raftstorm.harness.simulation.cluster import SimulatedCluster
from raftstorm.harness.systems.raft.connection import BAD_REQUEST

Response = Mapping[str, Any]

KEY: Final = "failure-probe"
"""Outside the prefix of the protocol probe, whose model must know every key under it."""
WRITE: Final = {"op": "write", "key": KEY, "value": 1}
READ: Final = {"op": "read", "key": KEY, "timeout_s": 60}
SHORT_TIMEOUT_S: Final = 0.02
OK: Final = {"ok": True}
NOTICE_TIMEOUTS: Final = 7
"""A node notices within two election timeouts that it is cut off. The rest lets the liveness monitor name the cause."""
ABANDON_TIMEOUTS: Final = 13
"""A membership change is abandoned after ten election timeouts without progress."""
RECOVERY_S: Final = 30.0
"""The limit for anything that may need an election, or a large snapshot in tiny chunks."""
MISSED_WRITES: Final = 5
"""Enough for a node with a short log to need a snapshot."""
LOSS: Final = Impairment(loss=0.3)
LOSSY_READS: Final = 8
MARGIN_S: Final = 0.002
POLL_INTERVAL_S: Final = 0.01


def _error(code: str, *, definite: bool = True, **fields: Any) -> Response:
    return {"ok": False, "error": code, "definite": definite, **fields}


@dataclass
class _Call:
    """A request in flight. Its times are on the node's clock."""

    node: str
    request: Request
    sent_s: float
    timeout_s: float
    """When the node must give up and respond with `unavailable`."""
    response: Response | None = None
    took_s: float = inf


class FailureProbe:
    """Its checks raise ProbeFailed. `note` describes each fault in the history."""

    def __init__(self, cluster: SimulatedCluster, note: Callable[[str], None]) -> None:
        self._cluster = cluster
        self._world = cluster.world
        self._note = note
        self._rng = cluster.world.random("failure-probe")
        self._config: Any = cluster.machines[cluster.names[0]].config
        self._election_timeout_s: float = self._config.election_timeout_s
        self._everyone = {"op": "reconfigure", "voters": cluster.names}
        self._situation = ""

    def _leader(self) -> str | None:
        """Returns None if the checks do not apply: the other nodes must be a quorum."""
        leader, names = self._cluster.leader, self._cluster.names
        if leader is None or leader.node is None:
            return None
        return leader.name if len(names) > 2 and leader.node.raft.configuration.voters == set(names) else None

    async def check_lost_follower(self) -> None:
        if (leader := self._leader()) is None:
            return
        lost, other = self._rng.sample([name for name in self._cluster.names if name != leader], 2)
        await self._check_refusals(leader, other)
        with self._isolated(lost, "follower") as links:
            await self._check_forwarding(lost)
            await self._check_transfer(leader, lost)
            await self._check_membership(leader, lost)
            for _ in range(MISSED_WRITES):
                await self._expect(self._send(leader, WRITE), OK)
        await self._check_lossy_links(lost, links)
        await self._expect(self._send(leader, self._everyone), OK)

    async def check_lost_leader(self) -> None:
        if (leader := self._leader()) is None:
            return
        committed = self._cluster.safety.committed
        with self._isolated(leader, "leader"):
            before = len(committed)
            write, change = self._send(leader, WRITE), self._send(leader, self._everyone)
            await self._check_reads(leader)
            await self._expect(change, _error("leader-changed", definite=False), timeouts=NOTICE_TIMEOUTS)
            await self._check_leaderless(leader)
            await self._world.until(lambda: len(committed) > before, RECOVERY_S, every_s=POLL_INTERVAL_S)
            if len(committed) == before:
                raise ProbeFailed("a-majority-is-enough", leader, f"{self._situation}, the others commit nothing")
        covered_by_a_snapshot = _error("unavailable", definite=False)
        await self._expect(write, _error("overwritten"), covered_by_a_snapshot)

    async def _check_refusals(self, leader: str, follower: str) -> None:
        for request in (self._everyone, {"op": "transfer", "to": follower}):
            await self._expect(self._send(follower, request), _error("not-leader", leader=leader))
        invalid: tuple[Request, ...] = (
            {**self._everyone, "voters": []},
            {**self._everyone, "learners": [follower]},
            *({"op": "transfer", "to": name} for name in (leader, "unknown")),
        )
        for request in invalid:
            await self._expect(self._send(leader, request), _error(BAD_REQUEST))

    async def _check_lossy_links(self, follower: str, links: list[Link]) -> None:
        """Lets a follower catch up and serve reads while messages are lost. Nothing may stay stuck afterwards."""
        network, timeout_s = self._cluster.network, self._election_timeout_s
        for link in links:
            network.impair(link, LOSS)
        reads = []
        for _ in range(LOSSY_READS):
            reads.append(self._send(follower, {**READ, "timeout_s": timeout_s}, timeout_s))
            await self._world.sleep(2 * timeout_s / LOSSY_READS)
        for link in links:
            network.impair(link, NO_IMPAIRMENT)
        for read in reads:
            await self._expect(read, OK, _error("no-leader"), _error("read-not-confirmed"))

    async def _check_forwarding(self, follower: str) -> None:
        write = self._send(follower, WRITE, self._config.replica.forward_timeout_s)
        lease_read = self._send(follower, {**READ, "mode": "lease"})
        await self._check_reads(follower)
        await self._expect(lease_read, _error("leader-changed"), timeouts=NOTICE_TIMEOUTS)
        await self._expect(write, _error("leader-changed", definite=False), timeouts=NOTICE_TIMEOUTS)
        await self._check_leaderless(follower)

    async def _check_reads(self, node: str) -> None:
        impatient = self._send(node, {**READ, "timeout_s": SHORT_TIMEOUT_S}, SHORT_TIMEOUT_S)
        for call in (impatient, self._send(node, READ)):
            await self._expect(call, _error("read-not-confirmed"), timeouts=NOTICE_TIMEOUTS)

    async def _check_leaderless(self, node: str) -> None:
        await self._expect(self._send(node, {"op": "status"}), {"ok": True, "leader": None})
        for request in (WRITE, READ, {**READ, "mode": "lease"}, self._everyone):
            await self._expect(self._send(node, request), _error("no-leader"))

    async def _check_transfer(self, leader: str, lost: str) -> None:
        self._note(f"final checks: {leader} is asked to transfer its leadership to {lost}")
        request = {"op": "transfer", "to": lost}
        transfer = self._send(leader, request, self._config.replica.read_timeout_s)
        for call in [self._send(leader, each) for each in (request, self._everyone, WRITE)]:
            await self._expect(call, _error("transferring"))
        await self._expect(transfer, _error("not-transferred", definite=False))
        if transfer.took_s >= transfer.timeout_s - MARGIN_S:  # the transfer outlasts its request
            await self._world.sleep(2 * self._election_timeout_s)

    async def _check_membership(self, leader: str, lost: str) -> None:
        self._note(f"final checks: {leader} is asked to remove {lost} and to add it again")
        others = [name for name in self._cluster.names if name != lost]
        await self._expect(self._send(leader, {"op": "reconfigure", "voters": others}), OK)
        sent = []
        for _ in range(2):
            await self._world.sleep(2 * self._config.heartbeat_interval_s)
            sent.append(self._cluster.network.dropped.get(Link(leader, lost)))
        if sent[0] != sent[1]:
            raise ProbeFailed(RELEASED, leader, f"{leader} keeps sending messages to {lost}, which it has removed")
        change, second = self._send(leader, self._everyone), self._send(leader, self._everyone)
        await self._expect(second, _error("change-under-way"), rule="one-change-at-a-time")
        await self._expect(change, _error("not-caught-up", definite=False), timeouts=ABANDON_TIMEOUTS)

    @contextmanager
    def _isolated(self, node: str, role: str) -> Iterator[list[Link]]:
        links = sorted(both_ways([node], [name for name in self._cluster.names if name != node]))
        self._situation = f"with the {role} {node} cut off"
        self._note(f"final checks: the {role} {node} is cut off")
        self._cluster.network.cut(links)
        try:
            yield links
        finally:
            self._cluster.network.reconnect(links)
            self._situation = f"after the {role} {node} was cut off and reconnected"
        self._note(f"final checks: {node} is reconnected")

    def _send(self, node: str, request: Request, timeout_s: float = inf) -> _Call:
        machine = self._cluster.machines[node]
        call = _Call(node, request, machine.clocks().monotonic, timeout_s)

        def on_response(response: Response) -> None:
            call.response, call.took_s = response, machine.clocks().monotonic - call.sent_s

        self._cluster.ports[node].submit(request, on_response)  # it stays connected, so that a second response shows
        return call

    async def _expect(
        self, call: _Call, *allowed: Response, timeouts: float | None = None, rule: str = CONFORMS
    ) -> None:
        """Waits for one of the responses, for at most this many election timeouts, or for the call's own timeout."""
        limit_s = min(RECOVERY_S if timeouts is None else timeouts * self._election_timeout_s, call.timeout_s)
        clocks = self._cluster.machines[call.node].clocks
        deadline_s = call.sent_s + limit_s + MARGIN_S
        await self._world.until(
            lambda: call.response is not None or clocks().monotonic > deadline_s, every_s=POLL_INTERVAL_S
        )
        what = f"{self._situation}, {call.node}".removeprefix(", ")
        if call.response is None or call.took_s > limit_s + MARGIN_S:
            raise ProbeFailed(RESPONDS, call.node, f"{what} does not respond to {show(call.request)} in {limit_s:g} s")
        if call.took_s >= call.timeout_s - MARGIN_S:
            allowed += (_error("unavailable", definite=call.request["op"] == "read"),)
        response = call.response
        if not any(all(response.get(name) == value for name, value in each.items()) for each in allowed):
            actual = {name: response.get(name) for name in (*allowed[0], "error") if name in response}
            what += f" responds to {show(call.request)} with {show(actual)} instead of {show(allowed[0])}"
            raise ProbeFailed(rule, call.node, what)
