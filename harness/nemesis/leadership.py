"""Follows who leads during a run on real nodes: one node, one in each replication group, several, or none.

A system may declare its groups in `Status.groups`, and locate keys with `group_of`. Keys are located in the background,
so that no operation waits for it. Without groups, several leaders count as healthy if they led before the first fault.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

from raftstorm.checkers.cluster.leadership import claimed_terms, of_highest_term, polled_groups
from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.harness.errors import RaftstormError
from raftstorm.harness.plugins.client import keys_of
from raftstorm.harness.plugins.fault import ClusterView, Group
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import READY, SUPPORTING, UNAVAILABLE, LocatesKeys, Status, System, traits
from raftstorm.harness.shell.server import run_beside_server
from raftstorm.harness.world import World
from raftstorm.harness.world.sync import gather

log = logging.getLogger("raftstorm")

LEADER: Final = "leader"
LOOKUP_TIMEOUT_S: Final = 1.0
COMMAND_TIMEOUT_S: Final = 10.0
RECENT_USE_NS: Final = 1_000_000_000
"""A group is in use if one of its keys was used within this time of the latest operation."""
POLLS_KEPT_PER_NODE: Final = 30


class Leadership:
    """`statuses` returns each node's latest status. Until a poll is recorded, the system has one leader."""

    def __init__(
        self, world: World, system: System, nodes: Sequence[Node], statuses: Callable[[], Mapping[str, Status | None]]
    ) -> None:
        self._world = world
        self._system, self._group_of = system, traits(system).group_of
        self._nodes, self._is_raft = nodes, traits(system).implements_raft
        self._statuses = statuses
        self._healthy_polls: deque[Mapping[str, Any]] = deque(maxlen=POLLS_KEPT_PER_NODE * len(nodes))
        """The last polls before the first fault."""
        self._had_several_leaders: bool | None = None
        """What those polls showed. It is None until the first fault."""
        self._reported_roles: set[str] = set()
        self._groups_of_node: dict[str, tuple[str, ...]] = {}
        """The groups that each node reported last. It stays a member while it is down."""
        self._leader_history: dict[str, list[str]] = {}
        """The nodes that have led each group, the most recently elected first."""
        self._groups_led_by: dict[str, set[str]] = {}
        self._key_used_ns: dict[str, int] = {}
        self._unrecorded_key_groups: dict[str, str] = {}
        self.key_groups: dict[str, str] = {}
        self._role_leaders: dict[str, str] = {}
        """The leader of each tier that has no clients, such as a lock service."""

    def record(self, node: str, status: Status | None, line: dict[str, Any]) -> None:
        """Takes note of a poll, and adds the groups and the newly located keys to its line of status.jsonl."""
        if self._unrecorded_key_groups:
            line["keys"], self._unrecorded_key_groups = self._unrecorded_key_groups, {}
        if self._had_several_leaders is None:
            self._healthy_polls.append(line)
        if status is None or status.role == UNAVAILABLE:
            return
        self._reported_roles.add(status.role)
        if status.groups is None:
            return
        line["groups"] = {name: _recorded(in_group) for name, in_group in status.groups.items()}
        self._groups_of_node[node] = tuple(status.groups)
        led_groups = {name for name, in_group in status.groups.items() if in_group.role == LEADER}
        for newly_led in led_groups - self._groups_led_by.get(node, set()):
            earlier_leaders = [other for other in self._leader_history.get(newly_led, ()) if other != node]
            self._leader_history[newly_led] = [node, *earlier_leaders]
        self._groups_led_by[node] = led_groups

    def observe(self, event: Event) -> None:
        if event.process == NEMESIS:
            if event.fault is not None:
                self.expect_faults()
        elif self._groups_of_node and event.type is EventType.INVOKE:
            self._key_used_ns.update(dict.fromkeys(keys_of(event.f, event.key, event.value), event.time))

    def expect_faults(self) -> None:
        """Stops learning what is healthy from the polls."""
        self._had_several_leaders = self.several_leaders

    @property
    def several_leaders(self) -> bool:
        """True if several nodes lead in the healthy state, although the system declares no groups."""
        if self._had_several_leaders is not None:
            return self._had_several_leaders
        if self._groups_of_node or self._is_raft:
            return False
        whole_cluster = polled_groups(self._healthy_polls, nemesis=())[""]
        return len(whole_cluster.usual_leaders) > 1

    @property
    def leaderless(self) -> bool:
        return READY in self._reported_roles and LEADER not in self._reported_roles

    @property
    def reports_roles(self) -> bool:
        """False if no node has said more than whether it is ready, so that the system may have no leader."""
        return not self._reported_roles <= {READY, SUPPORTING}

    def leaders(self) -> list[str]:
        """Returns the nodes that claim to lead, apart from those that a higher term has visibly deposed."""
        terms = claimed_terms(self._statuses())
        if len(terms) > 1 and self.several_leaders:
            return list(terms)
        return of_highest_term(terms)

    def group_statuses(self) -> dict[str, dict[str, Status | None]]:
        """Returns the status of each member in each group. It is None for a member that does not respond."""
        groups: dict[str, dict[str, Status | None]] = {}
        if self._groups_of_node:
            for node, status in self._statuses().items():
                for name in self._groups_of_node.get(node, ()):
                    groups.setdefault(name, {})[node] = (status.groups or {}).get(name) if status else None
        return dict(sorted(groups.items()))

    def groups(self) -> dict[str, Group]:
        horizon = max(self._key_used_ns.values(), default=0) - RECENT_USE_NS
        used = {self.key_groups.get(key) for key, time_ns in self._key_used_ns.items() if time_ns >= horizon}
        for key, time_ns in [*self._key_used_ns.items()]:
            if time_ns < horizon and (key in self.key_groups or self._group_of is None):
                del self._key_used_ns[key]
        return {name: self._group(name, members, name in used) for name, members in self.group_statuses().items()}

    def _group(self, name: str, members: Mapping[str, Status | None], in_use: bool) -> Group:
        terms = claimed_terms(members)
        newest_first = [node for node in self._leader_history.get(name, ()) if node in members]
        leaders = sorted((node for node in newest_first if node in terms), key=lambda node: -terms[node])
        current_leader = leaders[0] if leaders else None
        deposed = next((node for node in newest_first if node != current_leader), None)
        return Group(tuple(members), tuple(leaders), deposed, in_use)

    def refine(self, view: ClusterView) -> ClusterView:
        """Adds all that is known here to a view that assumes one leader."""
        if not self._reported_roles:
            return view
        return replace(
            view,
            leaders=tuple(self.leaders()),
            several_leaders=self.several_leaders,
            leaderless=self.leaderless,
            groups=self.groups(),
            key_groups=self.key_groups,
            role_leaders=dict(self._role_leaders),
        )

    async def find_role_leaders(self, roles: Collection[str | None], view: ClusterView) -> None:
        """Runs the system's `leader_commands` of these roles. A command costs too much to be polled."""
        for role, command in traits(self._system).leader_commands.items():
            if role in roles and role in view.tiers:
                nodes = [node for node in self._nodes if node.name in view.in_role(role).free]
                claims = await gather(self._world, {n.name: _succeeds(n, command) for n in nodes}, name="leader")
                previous = self._role_leaders.pop(role, None)
                if leaders := [name for name, claim in claims.items() if claim]:
                    # If two nodes claim to lead, the one that led before has probably been deposed.
                    self._role_leaders[role] = min(leaders, key=lambda name: name == previous)

    async def locate_used_keys(self) -> None:
        await self.locate([key for key in self._key_used_ns if key not in self.key_groups])

    async def locate(self, keys: Iterable[str]) -> None:
        """Updates `key_groups` for these keys, asking the nodes in turn. A key that none can locate stays as it is."""
        if not self._groups_of_node or not isinstance(self._system, LocatesKeys):
            return
        statuses = self._statuses()
        nodes = [node for node in self._nodes if (status := statuses[node.name]) and status.groups is not None]
        for key in keys:
            for node in tuple(nodes):
                group = await self._system.group_of(self._world, node, key, timeout_s=LOOKUP_TIMEOUT_S)
                if group is not None:
                    self.key_groups[key] = self._unrecorded_key_groups[key] = group
                    break
                nodes.append(nodes.pop(0))  # ask this node last for the next key


async def _succeeds(node: Node, command: str | Sequence[str]) -> bool:
    """Logs each result, since a wrong command looks like a role without a leader."""
    try:
        result = await run_beside_server(node, command, timeout_s=COMMAND_TIMEOUT_S)
    except RaftstormError as error:
        log.info("the leader command failed on %s: %s", node.name, error)
        return False
    log.info("the leader command exited with code %d on %s: %s", result.exit_code, node.name, result.stderr[-300:])
    return result.exit_code == 0


def _recorded(status: Status) -> dict[str, Any]:
    numbers = {"term": status.term, "commit": status.commit, "applied": status.applied}
    return {"role": status.role} | {name: number for name, number in numbers.items() if name not in status.omitted}
