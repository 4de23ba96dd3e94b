"""What episodes are built from: shorthands for faults, and the `RunContext`, which describes the run being planned."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import permutations
from math import inf
from random import Random
from typing import Any, Final, NamedTuple

from raftstorm.harness.exploring.real_search.avoidance import labels_of, labels_of_fault
from raftstorm.harness.exploring.real_search.schedule import Episode, Fault, Steps
from raftstorm.harness.exploring.real_search.space import SearchSpace, role_of_variant
from raftstorm.harness.exploring.real_search.timing import MAX_WRITING_S, Timing
from raftstorm.harness.nemesis.commands import Load
from raftstorm.harness.nemesis.fault_arguments import STEPS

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


ISOLATE_LEADER: Final = Fault("partition", "isolate-leader")


def exact(kind: str, **details: Any) -> Fault:
    """Returns a fault that is given by the keys of a schedule file, rather than by the name of a variant."""
    return Fault(kind, details=details)


def isolate(*nodes: str) -> Fault:
    return exact("partition", groups=[list(nodes)])


def outage(kind: str, node: str) -> Fault:
    return isolate(node) if kind == ISOLATE_LEADER.kind else exact(kind, nodes=[node])


def trigger(*steps: dict[str, Any]) -> Fault:
    return Fault("trigger", details={STEPS: list(steps), "optional": True})


def strike(on: str, action: str, seconds: float = BRIEF_S, **keys: Any) -> dict[str, Any]:
    """Returns one step of a trigger: at the event `on`, perform `action` for `seconds`."""
    return {"on": on, "do": action, "for": round(seconds, 3), **keys}


class Background(NamedTuple):
    """The conditions under which all episodes of a run take place."""

    max_rate: float = inf
    """The load is limited to this, except where an episode needs more."""
    is_idle: bool = False
    """The load pauses around each strike of compositions.py."""
    has_latency: bool = False
    """On slow links, a fault can fall between a request and its reply."""
    full_rate: float = 0.0
    """The rate that saturates the cluster. It is 0 if the user has chosen a rate."""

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
    """What is known about a run while its episodes are built."""

    space: SearchSpace
    timing: Timing
    replicas: Sequence[str]
    rng: Random
    background: Background = Background()  # noqa: RUF009 - it is immutable
    avoided: frozenset[str] = frozenset()
    """The run has no episode with one of these labels (avoidance.py)."""

    @property
    def followers(self) -> list[str]:
        """The names "follower-1" and so on, by which a fault targets followers. A system without a leader has none."""
        count = min(self.timing.followers, len(self.replicas) - 1)
        if count and self.space.resizable:  # the measured runs may have had fewer nodes
            count = len(self.replicas) - 1
        return [f"follower-{number}" for number in range(1, count + 1)]

    @property
    def is_application(self) -> bool:
        """True if the replicas are front ends that keep their data in other services, and have no leader."""
        return self.space.keeps_data_elsewhere and not self.followers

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
        """Returns a random follower, or any replica of a system that has no leader."""
        return self.rng.choice(self.followers or self.replicas)

    def any_outage(self, node: str, kinds: Sequence[str] = ("partition", "pause", "kill", "power")) -> Fault:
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
            return [Load(background.full_rate), MAX_WRITING_S, Load(background.rate)]
        return [MAX_WRITING_S] if background.is_idle else [self.timing.fell_behind]

    @property
    def latency(self) -> Fault:
        """The fault that slows all links between the replicas."""
        shortest_s, longest_s = LATENCY_S
        delay_s = min(max(shortest_s, self.timing.failover_s / FAILOVER_IN_LATENCIES), longest_s)
        links = [list(pair) for pair in permutations(self.replicas, 2)]
        return exact("packets", links=links, delay_s=round(delay_s, 3))

    def allows(self, episode: Episode) -> bool:
        return self.space.allows(episode, self.replicas) and self.avoided.isdisjoint(labels_of(episode))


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
    return [Fault(kind, name), max(seconds, variant.min_duration_s)]


def _choose_variant(kind: str, context: RunContext, role: str | None) -> str:
    variants = context.space.kinds[kind].variants
    names = [name for name in variants if role is None or role_of_variant(name) == role]
    nodes = context.space.nodes_of(role) if role else context.replicas
    if with_enough_nodes := [name for name in names if variants[name].min_nodes <= len(nodes)]:
        names = with_enough_nodes
    return context.rng.choices(names, weights=[variants[name].weight for name in names])[0]
