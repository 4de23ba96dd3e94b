"""Polls every node's status during a run.

Each response or timeout becomes a line of status.jsonl. The nemesis and the progress display use the latest samples to
find the leader. The samples affect the verdict only if the cluster does not recover, or if the system states that it
implements Raft (raft_polls.py).
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from typing import Any

import msgspec

from raftstorm.checkers.cluster.leadership import claimed_terms, leader_of
from raftstorm.checkers.cluster.node_timelines import COLD_STANDBY, REPLICA
from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.checkers.faults.effects import CRASHES, effects_of
from raftstorm.checkers.faults.fault_event import Action, FaultEvent
from raftstorm.checkers.raft.polls import RAFT
from raftstorm.harness import plugins
from raftstorm.harness.driver.raft_polls import RaftPoller, UnusableResult, by_group
from raftstorm.harness.errors import PluginError
from raftstorm.harness.nemesis.catch_up import Lag
from raftstorm.harness.nemesis.leadership import Leadership
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import (
    READY,
    SUPPORTING,
    UNAVAILABLE,
    KeepsPollsOpen,
    LocatesKeys,
    Status,
    System,
    traits,
)
from raftstorm.harness.plugins.topology import Topology
from raftstorm.harness.shell.node_status import node_status, protocol_servers
from raftstorm.harness.world import Task, World

INTERVAL_S = 0.5
FAST_INTERVAL_S = 0.05
OBSERVED_INTERVAL_S = 0.03
ELECTION_S = 0.2
"""Raft's nodes are polled faster for this long after a change of role."""
RESTART_NS = 10_000_000_000
"""So is one that is to start again after a crash, until it responds, but at most for this long."""
SHORT_WAIT_NS = 3_000_000_000
TIMEOUT_S = 1.0
MAX_SAMPLE_AGE_NS = 2_000_000_000
"""Older samples are considered stale."""
DISCOVERY_NS = 10_000_000_000
"""After the first group is reported, nodes that are still starting get this long to report further ones."""


class StatusSample(msgspec.Struct, frozen=True, kw_only=True):
    """One status response (None if the node did not respond), with its run time in nanoseconds."""

    status: Status | None
    time: int
    sent: int = 0
    offset_s: float | None = None
    """How far the node's wall clock is ahead of the harness's."""
    replica: tuple[str | None, int | None] = (None, None)
    """Its role and position in replication. If the servers behind a proxy are polled, they have one and it has none."""


class Monitor:
    """Polls the nodes and passes each line of status.jsonl to `write`.

    `wall_base_ns` is the harness's wall clock at run time 0. Clock offsets are measured at the midpoint of a request.
    The supporting nodes of a `topology` only have to respond: they neither lead nor lag behind.
    """

    def __init__(
        self,
        world: World,
        system: System,
        nodes: Sequence[Node],
        write: Callable[[bytes], object],
        *,
        wall_base_ns: int,
        topology: Topology | None = None,
        is_simulated: bool = False,
    ) -> None:
        self._world, self._is_simulated = world, is_simulated
        self._system = system
        self._nodes = nodes
        supporting = [] if topology is None else topology.supporting_nodes
        self._supporting = {node.name: node.role for node in topology or () if node.name in supporting}
        is_proxied = traits(system).protocol_ports and any(node.proxy and node.clients for node in topology or ())
        servers = {node.name: node for node in protocol_servers(system, nodes if is_proxied else ()) if not node.proxy}
        self._behind_proxy = servers if len(servers) > 1 else {}
        self.unawaited: set[str] = set()
        """The nodes that do not promise to catch up."""
        self.before_sample: Callable[[], object] = bool
        """Is called before `samples` changes, so that the events before a poll can be observed before it."""
        self._write = write
        self._wall_base_ns = wall_base_ns
        self._running = ExitStack()
        self._tasks = world.background()
        self._samples: dict[str, StatusSample] = {}
        self._fast_until = 0
        self._fast_tasks: dict[str, Task[None]] = {}
        self._discovery_until: int | None = None
        self._error: Exception | None = None
        self.leadership = Leadership(world, system, nodes, self.view)
        self.raft: RaftPoller | None = None
        self._extended_polls: set[str] = set()
        """The nodes with such a poll in progress. Two that overlap would not show which came first."""
        self._restarting_until = 0
        self.has_one_leader = traits(system).simulated
        """The simulator runs one Raft group, in which a second leader is a bug."""

    def start(self) -> None:
        if isinstance(self._system, KeepsPollsOpen) and not self._is_simulated:  # there, a connection costs nothing
            self._running.enter_context(self._system.keeping_polls_open(self._world))
        self._running.enter_context(self._tasks)
        for node in self._nodes:
            self._tasks.spawn(self._watch(node), name=f"monitor-{node.name}")
        if isinstance(self._system, LocatesKeys):
            self._tasks.spawn(self._locate_keys(), name="monitor-keys")

    def watch_raft(self, *, even_if_undeclared: bool = False) -> None:
        """Call it once the cluster has formed. Until then, each server may lead a cluster of its own."""
        if self.raft is None and (even_if_undeclared or traits(self._system).implements_raft):
            self.raft = RaftPoller(self._world, self._system)

    def stop(self) -> None:
        self._running.close()

    @property
    def samples(self) -> Mapping[str, StatusSample]:
        return self._samples

    def view(self) -> dict[str, Status | None]:
        """Returns the newest status of each node, or None for a node without a recent status."""
        horizon = self._world.now() - MAX_SAMPLE_AGE_NS
        latest = {name: sample.status for name, sample in self._samples.items() if sample.time >= horizon}
        return {node.name: latest.get(node.name) for node in self._nodes}

    def view_by_group(self) -> dict[str, dict[str, Status | None]]:
        """Returns the view of each replication group. A system that declares none has one, without a name."""
        return self.leadership.group_statuses() or {"": self.view()}

    def leader(self) -> Status | None:
        """Returns the status of the node that leads now."""
        view = self.view()
        leader = leader_of(view)
        return None if leader is None else view[leader]

    def claims(self) -> dict[tuple[str, str], int]:
        """Returns the term of each claim to lead, by group and node, even if that node has been deposed."""
        return {
            (group, node): term
            for group, members in self.view_by_group().items()
            for node, term in claimed_terms(members).items()
        }

    def is_ready(self) -> bool:
        """Returns whether each group has a leader or, if the system reports none, a node that serves requests."""
        if self._world.now() < (self._discovery_until or 0) and any(
            status is None or status.role == UNAVAILABLE for status in self.view().values()
        ):
            return False
        return all(
            any(status is not None and status.role in ("leader", READY) for status in members.values())
            for members in self.view_by_group().values()
        )

    def raise_error(self) -> None:
        """Raises PluginError if the system's `status` has raised an exception or returned something unusable."""
        if isinstance(self._error, UnusableResult):
            raise self._error
        if self._error is not None:
            message = f"Polling the status of {self._system.name} raised {plugins.describe(self._error)}."
            raise PluginError(message) from self._error

    def forget(self) -> None:
        """Discards all samples, because the processes that they describe have ended."""
        self._samples.clear()
        self._discovery_until = None

    def lagging(self, since_ns: int, at_least: int = 0) -> list[Lag]:
        """Returns the nodes that have not responded since this time, or else those that have not applied all committed
        entries and the index `at_least`."""
        known, lags = {}, []
        for name in (node.name for node in self._nodes if node.name not in self.unawaited):
            sample = self._samples.get(name)
            if sample is None or sample.time < since_ns or sample.status is None:
                lags.append(Lag(name, f"{name} does not respond"))
            elif sample.status.role == UNAVAILABLE:
                lags.append(Lag(name, f"{name} does not serve requests ({sample.status.detail or UNAVAILABLE})"))
            else:
                known[name] = sample.status
        groups = self.leadership.group_statuses()
        for group, members in () if lags else groups.items():
            own = _disagreement({node: status for node, status in members.items() if status and node in known}, 0)
            if own:
                return [Lag(node, f"in the group {group}, {text}", at, goal) for node, text, at, goal, _ in own]
        if lags or groups or self.leadership.several_leaders:  # the indexes of different groups cannot be compared
            return lags
        return _disagreement(
            {name: status for name, status in known.items() if status.role not in (SUPPORTING, COLD_STANDBY)}, at_least
        )

    def why_not_one_cluster(self) -> str | None:
        """Some Raft libraries start each server as a cluster of its own, which it leads until it is added."""
        if not traits(self._system).implements_raft:
            return None
        for group, members in self.view_by_group().items():
            where = f"in the group {group}, " if group else ""
            known = {name: status for name, status in members.items() if status is not None}
            leaders = list(claimed_terms(members))
            if len(leaders) > 1:
                return f"{where}{' and '.join(leaders)} claim to lead"
            for name, status in known.items():
                is_awaited = name not in self.unawaited and "term" not in status.omitted
                if leaders and is_awaited and status.term < known[leaders[0]].term:
                    return f"{where}{name} has not reached the term of {leaders[0]}"
        return None

    async def wait_for_polls(self, waiting_since_ns: int) -> None:
        """Pauses a loop that waits for a status. A short wait would mostly consist of the usual interval, so polls are
        faster at first."""
        if self._world.now() < waiting_since_ns + SHORT_WAIT_NS:
            self.poll_faster(2 * FAST_INTERVAL_S)
        await self._world.sleep(FAST_INTERVAL_S)

    def poll_faster(self, seconds: float) -> None:
        """Polls the replicas at a higher rate for the next `seconds`."""
        now = self._world.now()
        already_fast, self._fast_until = self._fast_until > now, now + int(seconds * 1e9)
        for node in () if already_fast else self._nodes:
            # A task may outlast its period in a slow poll.
            is_watched = node.name in self._fast_tasks and not self._fast_tasks[node.name].done()
            if node.name not in self._supporting and not is_watched:
                self._fast_tasks[node.name] = self._tasks.spawn(self._watch_fast(node), name=f"closely-{node.name}")

    def observe(self, event: Event) -> None:
        """Polls Raft's nodes just before a crash, and after it, before a leader can tell them what they forgot."""
        if self.raft is not None and event.process == NEMESIS:
            self.raft.nemesis.append(event)
            if event.type is EventType.INVOKE and effects_of(event) & CRASHES:
                self.raft.polled_ns.clear()
                is_injection = FaultEvent.of(event).action is Action.BEGIN
                self._poll_faster_at_least(FAST_INTERVAL_S if is_injection else INTERVAL_S)
                if not is_injection:
                    self._restarting_until = event.time + RESTART_NS

    def _poll_faster_at_least(self, seconds: float) -> None:
        if self.raft is not None and not self.raft.observer:
            self.poll_faster(max(seconds, (self._fast_until - self._world.now()) / 1e9))

    async def _watch_fast(self, node: Node) -> None:
        while self._world.now() < self._fast_until:
            await self._poll(node)
            await self._world.sleep(FAST_INTERVAL_S)

    async def _watch(self, node: Node) -> None:
        while True:
            await self._poll(node)
            if self.raft is not None and self.raft.observer and node.name not in self._supporting:
                await self._pause_while_observed(self.raft, node)
                continue
            is_starting = self._world.now() < self._restarting_until and node.name not in self._supporting
            is_starting = is_starting and not (
                (status := self.view()[node.name]) and any(own.term for own in by_group(status).values())
            )
            # Raft's nodes are polled at the same instants, so that they are often at the same index.
            interval_s = INTERVAL_S - (0 if self.raft is None else self._world.now() / 1e9 % INTERVAL_S)
            await self._world.sleep(FAST_INTERVAL_S if is_starting else interval_s)

    async def _pause_while_observed(self, raft: RaftPoller, node: Node) -> None:
        """A node that does not respond may be starting, and its first status shows what it had on its disk."""
        polled_ns = self._world.now()
        await self._world.sleep(OBSERVED_INTERVAL_S)
        await self._world.until(
            lambda: not raft.can_wait(polled_ns) or self.view()[node.name] is None, every_s=OBSERVED_INTERVAL_S
        )

    async def _locate_keys(self) -> None:
        while self._error is None:
            await self._world.sleep(INTERVAL_S)
            try:
                await self.leadership.locate_used_keys()
            except Exception as error:
                logging.getLogger("raftstorm").exception("the group of a key could not be read")
                self._error = error

    async def _poll(self, node: Node) -> None:
        sent = self._world.now()
        # A simulated node that is down uses up the timeout, and an observer would miss its first moments.
        timeout_s = FAST_INTERVAL_S if self._is_simulated and self.raft is not None else TIMEOUT_S
        try:
            status = await node_status(self._world, self._system, node, timeout_s=timeout_s)
            is_free = node.name not in self._extended_polls and node.name not in self._supporting
            if self.raft is not None and status is not None and is_free and self.raft.is_due(node.name, status):
                await self._extend_poll(self.raft, node, sent, status)
            elif status is not None and (server := self._behind_proxy.get(node.name)):
                self._record(
                    node, sent, status, own=await self._system.status(self._world, server, timeout_s=timeout_s)
                )
                if (is_denied := traits(self._system).denies_login) and is_denied(self._world, server):
                    self._behind_proxy = {}  # only the proxy has access
            else:
                self._record(node, sent, status)
        except Exception as error:
            if self._error is None:
                logging.getLogger("raftstorm").exception("the status of %s could not be read", node.name)
            self._error = self._error or error
            self._record(node, sent, None)

    async def _extend_poll(self, raft: RaftPoller, node: Node, began: int, first: Status) -> None:
        self._extended_polls.add(node.name)
        try:
            logs = await raft.read_logs(node, first)
            sent = self._world.now()
            second = await node_status(self._world, self._system, node, timeout_s=TIMEOUT_S)
        finally:
            self._extended_polls.remove(node.name)
        before = self.view()[node.name]
        if before is not None and before.role != first.role:
            self._poll_faster_at_least(ELECTION_S)
        now_ns = self._world.now()
        polls = second and raft.confirm(node.name, first, logs, second, (began, now_ns))
        self._record(node, sent, second, {"time": now_ns, "sent": began, RAFT: polls} if polls else None)

    def _record(
        self,
        node: Node,
        sent: int,
        status: Status | None,
        more: Mapping[str, Any] | None = None,
        own: Status | None = None,
    ) -> None:
        if status is not None and node.name in self._supporting and status.role != UNAVAILABLE:
            status = Status(id=status.id, role=SUPPORTING, wall=status.wall, mono=status.mono)
        received = self._world.now()
        line: dict[str, Any] = {"time": received, "node": node.name}
        if node.name in self._supporting:
            line["tier"] = self._supporting[node.name]
        offset_s = None
        if status is None:
            line["error"] = "no answer"
        else:
            line |= {
                "term": status.term,
                "role": status.role,
                "leader": status.leader,
                "commit": status.commit,
                "applied": status.applied,
            }
            if status.omitted:
                line["omitted"] = status.omitted
            if status.wall is not None:
                middle = self._wall_base_ns + (sent + received) // 2
                line |= {"offset_ns": status.wall - middle, "mono": status.mono}
                offset_s = round((status.wall - middle) / 1e9, 3)
        own = own if self._behind_proxy else status
        replica = (own.role, own.position) if own else (None, None)
        if self._behind_proxy:
            line[REPLICA] = replica
        self.before_sample()
        before = self._samples.get(node.name)
        if before is None or before.sent <= sent:  # otherwise a later request completed first
            self._samples[node.name] = StatusSample(
                status=status, time=received, sent=sent, offset_s=offset_s, replica=replica
            )
        if status is not None and status.groups and self._discovery_until is None:
            self._discovery_until = received + DISCOVERY_NS
        if not self.has_one_leader:
            self.leadership.record(node.name, status, line)
        if self.raft is not None:
            line |= more or {}
            self.raft.lines.append(line)
        self._write(msgspec.json.encode(line) + b"\n")


def _disagreement(replicas: Mapping[str, Status], at_least: int) -> list[Lag]:
    committed = max([at_least, *(status.commit for status in replicas.values())])
    leaders = list(claimed_terms(replicas))
    if not committed and len(leaders) > 1:  # without indexes, a deposed leader is the only sign of disagreement
        return [Lag(leaders[0], f"{' and '.join(leaders)} claim to lead")]
    lags = []
    for name, status in replicas.items():
        if status.position is not None and status.position < committed:
            verb = "committed" if "applied" in status.omitted else "applied"
            text = f"{name} has {verb} {status.position} of {committed} entries"
            term = status.term if _may_need_write(status, committed) else None
            lags.append(Lag(name, text, status.position, committed, term))
    return lags


def _may_need_write(status: Status, committed: int) -> bool:
    """Returns True for a leader that may have the committed entries, but no entry of its own term to commit them by."""
    is_unaware = status.role == "leader" and bool(status.term) and status.commit < committed
    return is_unaware and status.last_term != status.term and (status.last_index or committed) >= committed
