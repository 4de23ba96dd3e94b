"""What episodes are built from: shorthands for faults, and the `RunContext`, which describes the run being planned."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import permutations, product
from math import inf
from random import Random
from typing import Any, Final, NamedTuple

from raftstorm.checkers.cluster.roles import Has, Role, describe_roles
from raftstorm.checkers.coverage.fault_coverage import Impossible
from raftstorm.checkers.faults.effects import CRASHES
from raftstorm.checkers.faults.outcomes import Obstacle
from raftstorm.harness.episodes.labels import labels_of, labels_of_fault
from raftstorm.harness.episodes.space import SearchSpace, effects_of_kind, role_of_variant
from raftstorm.harness.episodes.timing import CALIBRATION_S, MAX_WRITING_S, Timing
from raftstorm.harness.nemesis.commands import Heal, Inject, Load
from raftstorm.harness.nemesis.fault_arguments import STEPS
from raftstorm.harness.nemesis.program import Episode, Sleep, Steps
from raftstorm.harness.nemesis.targets import ALL, FOLLOWERS, LEADER, MAJORITY, MINORITY, majority, without_leader
from raftstorm.harness.plugins.fault import IN_ROLE

UNLIMITED_RATE: Final = 1000.0
LIGHT_RATE: Final = 30.0
"""Requests cost most of a search's CPU time, and most episodes need only a few."""
TRICKLE_RATE: Final = 15.0
"""At this rate, damage lasts long enough to show. More requests would soon make a compaction replace a damaged file."""
WRITE_SHARE: Final = 0.2
"""About this share of the requests are writes that succeed."""
LATENCY_S: Final = (0.01, 0.05)
FAILOVER_IN_LATENCIES: Final = 15
"""The links' latency is the failover time divided by this, within LATENCY_S, so that it causes no election."""

ARMING_S: Final = 0.2
"""A trigger needs about this long until it watches every node."""
BRIEF_S: Final = 0.05
_QUORUM_WORDS: Final = re.compile("majorit|minority")


ISOLATE_LEADER: Final = Inject("partition", "isolate-leader")


def exact(kind: str, **details: Any) -> Inject:
    """Returns a fault that is given by the keys of a schedule file, rather than by the name of a variant."""
    return Inject(kind, exact=details)


def isolate(*nodes: str) -> Inject:
    return exact("partition", groups=[list(nodes)])


def outage(kind: str, node: str) -> Inject:
    return isolate(node) if kind == ISOLATE_LEADER.kind else exact(kind, nodes=[node])


def trigger(*steps: dict[str, Any]) -> Inject:
    return Inject("trigger", exact={STEPS: list(steps), "optional": True})


def trigger_step(on: str, action: str, seconds: float = BRIEF_S, **keys: Any) -> dict[str, Any]:
    """Returns one step of a trigger: at the event `on`, perform `action` for `seconds`."""
    return {"on": on, "do": action, "for": round(seconds, 3), **keys}


class Background(NamedTuple):
    """The conditions under which all episodes of a run take place."""

    max_rate: float = inf
    """The load is limited to this, except where an episode needs more."""
    is_idle: bool = False
    """The load pauses around each fault of compositions.py."""
    has_latency: bool = False
    """On slow links, a fault can fall between a request and its reply."""
    full_rate: float = 0.0
    """The rate that saturates the cluster. It is 0 if the user has chosen a rate."""
    latency_share: float = 1.0
    """The links get this share of the usual latency."""

    @property
    def rate(self) -> float:
        return min(self.max_rate, self.full_rate)

    @property
    def is_limited(self) -> bool:
        return self.max_rate < self.full_rate

    @property
    def name(self) -> str:
        """Words such as "light load, latency". The name is empty for a saturated cluster on fast links."""
        words = []
        if self.is_limited:
            words.append("trickle" if self.max_rate <= TRICKLE_RATE else "light load")
        if self.is_idle:
            words.append("idle")
        if self.has_latency:
            words.append("latency")
        return ", ".join(words)


@dataclass(frozen=True)
class RunContext:
    """What is known about a run while its episodes are built, from the point of view of one `role`."""

    space: SearchSpace
    timing: Timing
    replicas: Sequence[str]
    """The nodes of the roles with clients."""
    rng: Random
    background: Background = Background()  # noqa: RUF009 - it is immutable
    avoided: frozenset[str] = frozenset()
    """The run has no episode with one of these labels (labels.py)."""
    connections: frozenset[tuple[str, str]] = frozenset()
    """The pairs of roles in which the first has been seen to call the second."""
    impossible: frozenset[Impossible] = frozenset()
    focus: Role | None = None
    waited_in_vain_s: Mapping[str, float] = field(default_factory=dict)
    """For each `place` in which the survey has seen no failover, the longest wait for one."""
    passed_scenarios: frozenset[str] = frozenset()

    @cached_property
    def roles(self) -> dict[str, Role]:
        topology = self.space.stored_topology
        if not self.space.roles:  # the search may have chosen another number of nodes
            topology = [topology[0] | {"name": name, "clients": True} for name in self.replicas]
        childless = {each.target for each in self.impossible if each.obstacle is Obstacle.NO_CHILD}
        return describe_roles(
            topology,
            self.connections,
            has_polled_leader=self.timing.followers > 0 and len(self.replicas) > 1,
            childless={node["role"] for node in topology if node["name"] in childless},
        )

    @property
    def role(self) -> Role:
        """The role that an episode is built for. By default, it is the one with clients."""
        return self.focus or next(role for role in self.roles.values() if role.has(Has.CLIENTS))

    def in_role(self, role: Role | None) -> RunContext:
        return replace(self, focus=role)

    @property
    def nodes(self) -> Sequence[str]:
        """The role's nodes. Roles with clients that share a leader count as one."""
        return self.replicas if self.role.has(Has.CLIENTS | Has.LEADER) else self.role.nodes

    @property
    def place(self) -> str:
        """The name of the role's row in the survey."""
        return " and ".join(name for name, role in self.roles.items() if role.nodes[0] in self.nodes)

    def _scoped(self, name: str) -> str:
        return name if self.role.has(Has.CLIENTS) else f"{name}{IN_ROLE}{self.role.name}"

    @property
    def leader(self) -> str:
        """The name by which a fault targets the role's leader."""
        return self._scoped(LEADER)

    @property
    def followers(self) -> list[str]:
        """The names "follower-1" and so on, by which a fault targets followers. A role without a leader has none."""
        count = len(self.nodes) - 1 if self.role.has(Has.LEADER) else 0
        if self.role.has(Has.CLIENTS) and not self.space.resizable:  # a replication group may be smaller than the role
            count = min(count, self.timing.followers)
        return [self._scoped(f"follower-{number}") for number in range(1, count + 1)]

    def variant(self, kind: str, name: str) -> Inject:
        """Returns a variant of a kind of fault, limited to the role."""
        in_role = f"{name}{IN_ROLE}{self.role.name}"  # the pool has this if `--nemesis` names the role
        is_named = kind in self.space.kinds and in_role in self.space.kinds[kind].variants
        return Inject(kind, in_role if is_named else self._scoped(name))

    def leader_outage(self, kind: str = ISOLATE_LEADER.kind) -> Inject:
        return self.variant(kind, "isolate-leader" if kind == ISOLATE_LEADER.kind else LEADER)

    def failover(self, timeout_s: float = CALIBRATION_S[0]) -> Steps:
        """Returns the steps that wait until the role's leader has been replaced.

        No poll sees the leader of a role without clients, so the fault then lasts until writes are served again."""
        if self.role.has(Has.CLIENTS):
            return [self.timing.failed_over]
        if self.waited_in_vain_s.get(self.place, 0) >= timeout_s / 2:
            return [Sleep(self.timing.outage_s)]
        return [Sleep(self.timing.outage_s), replace(self.timing.served, timeout_s=timeout_s)]

    @property
    def rate(self) -> float:
        """The usual rate of requests in this run."""
        if self.background.full_rate:  # the search has chosen the rate
            return self.background.rate
        return self.space.plan.experiment.rate or UNLIMITED_RATE

    def with_background(self, background: Background) -> RunContext:
        """Returns this context with another background. Under a limited load, the episodes wait for fewer writes."""
        writes_per_s = self.timing.writes_per_s
        if background.is_limited:
            writes_per_s = min(writes_per_s, WRITE_SHARE * background.rate)
        return replace(self, timing=replace(self.timing, writes_per_s=writes_per_s), background=background)

    def any_follower(self) -> str:
        """Returns a random follower, or any node of a role that has no leader."""
        return self.rng.choice(self.followers or self.nodes)

    def any_outage(self, node: str, kinds: Sequence[str] = ("partition", "pause", "kill", "power")) -> Inject:
        """Returns a fault that takes a node away, of one of the first two `kinds` that the search may use."""
        faults = [outage(kind, node) for kind in kinds if kind in self.space.kinds]
        usable = [fault for fault in faults if self.avoided.isdisjoint(labels_of_fault(fault))]
        if not usable:
            usable = [outage(kinds[0], node)]  # `allows` will reject the episode
        return self.rng.choice(usable[:2])

    def missed_writes(self) -> Steps:
        """Returns steps in which an absent node falls behind. A limited load is raised for that time."""
        background = self.background
        if background.is_limited:
            return [Load(background.full_rate), Sleep(MAX_WRITING_S), Load(background.rate)]
        return [Sleep(MAX_WRITING_S)] if background.is_idle else [self.timing.fell_behind]

    @property
    def latency(self) -> Inject:
        """The fault that slows the links between the replicas of each role."""
        shortest_s, longest_s = LATENCY_S
        delay_s = min(max(shortest_s, self.timing.failover_s / FAILOVER_IN_LATENCIES), longest_s)
        groups = dict.fromkeys(tuple(self.in_role(r).nodes) for r in self.roles.values() if r.has(Has.REPLICAS))
        links = [list(pair) for nodes in groups for pair in permutations(nodes, 2)]
        return exact("packets", links=links, delay_s=round(delay_s * self.background.latency_share, 3))

    def allows(self, episode: Episode) -> bool:
        if self.impossible and any(map(self._cannot_work, episode.faults)):
            return False
        is_allowed = self.space.allows(episode, self.replicas) and self.avoided.isdisjoint(labels_of(episode))
        volatile = (role for role in self.roles.values() if role.nodes[0] in self.space.volatile_nodes)
        return is_allowed and not any(self._may_crash_all(episode, role) for role in volatile)

    def _may_crash_all(self, episode: Episode, role: Role) -> bool:
        down: dict[str, int] = {}
        for step in episode.steps:
            if isinstance(step, Inject):
                down[step.id] = down.get(step.id, 0) + self._most_crashes(step, role)
            elif isinstance(step, Heal):
                down.pop(step.id, None)
            if sum(down.values()) >= len(role.nodes):
                return True
        return False

    def _most_crashes(self, fault: Inject, role: Role) -> int:
        """Returns how many nodes of a role a fault may crash."""
        size, details = len(role.nodes), fault.exact or {}

        def crashes(kind: str) -> bool:
            return bool(effects_of_kind(self.space.kinds[kind]) & CRASHES)

        def count(target: str) -> int:
            name, _, scope = target.partition(IN_ROLE)
            if name in self.roles or any(name in each.nodes for each in self.roles.values()):
                return size if name == role.name else int(name in role.nodes)
            if scope != role.name and (scope or not role.has(Has.CLIENTS)):
                return 0
            sizes = {ALL: size, "rolling": size, MAJORITY: max(majority(size), size - 1), MINORITY: (size - 1) // 2}
            return max(1, (sizes | dict.fromkeys((FOLLOWERS, "others"), size - 1)).get(name.rpartition("-")[2], 1))

        if fault.actions:  # each step hits its target, or else one of the nodes that the first one watches
            watched = 1 if (node := details[STEPS][0].get("node", "any")) in ("any", "absent") else min(1, count(node))
            targets = [step.get("target", "node") for step in details[STEPS] if crashes(self.space.actions[step["do"]])]
            return sum(watched if target == "node" else count(target) for target in targets)
        return sum(map(count, details.get("nodes") or [fault.variant or ALL])) if crashes(fault.kind) else 0

    def _cannot_work(self, fault: Inject) -> bool:
        """Returns True if earlier runs have found this kind of fault impossible on all its targets."""

        def nodes_of(name: str) -> Sequence[str]:
            return self.space.nodes_of(role_of_variant(name) or name) or [name]

        details = fault.exact or {}
        targets = [node for name in details.get("nodes", ()) for node in nodes_of(name)]
        if fault.variant:
            targets += self.space.nodes_of(role_of_variant(fault.variant)) or self.replicas
        for caller, called in details.get("links", ()):
            if (caller, called) not in self.connections:  # otherwise there are connections at other times
                targets += map("->".join, product(nodes_of(caller), nodes_of(called)))
        of_kind = [each for each in self.impossible if each.kind == fault.kind]
        blocked = {each.target for each in of_kind if each.obstacle is not Obstacle.NO_CHILD}  # see `roles` for that
        return bool(targets) and blocked.issuperset(targets)


def single_fault(kind: str, context: RunContext, role: str | None = None) -> Steps:
    """Returns the steps for a random variant of a kind of fault: the fault, and then its duration.

    If a `role` is given, which may be NO_ROLE, only the variants for that role are used."""
    name = _choose_variant(kind, context, role)
    variant = context.space.kinds[kind].variants[name]
    seconds = context.timing.outage_s
    if variant.brief:
        seconds *= context.rng.random()
    elif variant.long:
        seconds *= 2
    return [Inject(kind, name), Sleep(max(seconds, variant.min_duration_s))]


def _choose_variant(kind: str, context: RunContext, role: str | None) -> str:
    variants = context.space.kinds[kind].variants
    names = [name for name in variants if role is None or role_of_variant(name) == role]
    names = [name for name in names if _suits_its_role(name, variants[name].min_nodes, context)] or names
    return context.rng.choices(names, weights=[variants[name].weight for name in names])[0]


def _suits_its_role(variant: str, min_nodes: int, context: RunContext) -> bool:
    name, _, role_name = variant.partition(IN_ROLE)
    role = context.roles[role_name] if role_name else context.role
    if without_leader(name) != name and not role.has(Has.LEADER):
        return False
    if _QUORUM_WORDS.search(name) and not role.has(Has.REPLICAS):
        return False
    return min_nodes <= len(role.nodes if role_name else context.replicas)
