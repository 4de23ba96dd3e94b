"""Answers who led each replication group, and when. Checkers, causes and reports all ask here.

Node traces record every change and are preferred. Otherwise the status polls are used, which are samples: a node led
*by* the time of a poll. A system that declares no groups is one group without a name. If several of its nodes lead
without any fault, it has shards that we know nothing about, and no node is called its leader.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import pairwise
from operator import attrgetter
from typing import Any, Final, Protocol

from raftstorm.checkers.cluster.node_timelines import (
    LEADER,
    Leadership,
    NodeState,
    NodeTimeline,
    timelines_from_statuses,
)
from raftstorm.checkers.cluster.replication_groups import first_fault_ns, polls_by_group
from raftstorm.checkers.events import Event

MAX_POLL_AGE_NS: Final = 2_000_000_000
ELECTION_OVERLAP_NS: Final = 1_000_000_000
"""For this long, the latest polls may show both a leader and its successor."""


@dataclass(frozen=True)
class ReplicationGroup:
    """The nodes that elect one leader."""

    timelines: Mapping[str, NodeTimeline]
    name: str = ""
    first_fault_ns: float = 0

    @cached_property
    def usual_leaders(self) -> list[str]:
        """The nodes that led just before the first fault. More than one means that this is the healthy state."""
        polled = (timeline.at(self.first_fault_ns) for timeline in self.timelines.values() if not timeline.is_traced)
        now = max((state.time for state in polled if state is not None), default=0)
        claims = self.claims_at(now)
        earlier = self.claims_at(now - ELECTION_OVERLAP_NS)
        if len(tied := _newest(earlier)) > 1:  # a missed poll does not make the others the only leaders
            claims += [state for state in tied if self.timelines[state.node].is_silent(now)]
        lasting = {state.node for state in earlier}
        settled = all(state.node in lasting for state in claims)
        leaders = claims if settled else _newest(claims)
        if len(leaders) > 1 and not self._lead_together(leaders):
            leaders = [max(leaders, key=attrgetter("time"))]
        return sorted(state.node for state in leaders)

    def _lead_together(self, leaders: Sequence[NodeState]) -> bool:
        """One round of polls can show both a leader and its successor, so the round before or after must agree."""
        before = [self.timelines[state.node].at(state.time - 1) or state for state in leaders]
        after = [self.timelines[state.node].after(state.time) for state in leaders]
        return any(sum(state is not None and state.role == LEADER for state in polls) > 1 for polls in (before, after))

    @cached_property
    def leaderships(self) -> Sequence[Leadership]:
        """All periods of leadership, in order of their start. It is empty if several leaders are the healthy state."""
        found = [leadership for timeline in self.timelines.values() for leadership in timeline.leaderships]
        return [] if len(self.usual_leaders) > 1 else sorted(found, key=lambda leadership: leadership.begin)

    @cached_property
    def elections(self) -> Sequence[Leadership]:
        """The leaderships that replaced another one."""
        return [new for old, new in pairwise(self.leaderships) if (new.node, new.term) != (old.node, old.term)]

    @cached_property
    def states(self) -> Sequence[NodeState]:
        """The records of all members, in time order."""
        return sorted((state for each in self.timelines.values() for state in each.states), key=attrgetter("time"))

    def leading_after(self, time: int = -1) -> Iterator[NodeState]:
        """Yields the records after a time in which a member reported being the leader."""
        later = range(bisect_right(self.states, time, key=attrgetter("time")), len(self.states))
        return (state for state in map(self.states.__getitem__, later) if state.role == LEADER)

    def claims_at(self, time: int) -> list[NodeState]:
        """Returns the latest poll of each node that reported being the leader in it, unless that poll is too old."""
        latest = (timeline.at(time) for timeline in self.timelines.values() if not timeline.is_silent(time))
        return [state for state in latest if state and state.role == LEADER and time - state.time <= MAX_POLL_AGE_NS]

    def leader_at(self, time: int) -> NodeState | None:
        """Returns the latest poll of the leader with the highest term. A tie shows no leader."""
        newest = _newest(self.claims_at(time))
        return newest[0] if len(newest) == 1 and self.leaderships else None


class RoleInTerm(Protocol):
    """What a node has last reported, such as a status or a poll."""

    @property
    def role(self) -> str | None: ...
    @property
    def term(self) -> int: ...


def leader_of(statuses: Mapping[str, RoleInTerm | None], *, min_term: int = 0) -> str | None:
    """Returns who leads now: of the nodes that claim to, the first one with the highest term.

    A follower's higher term deposes nobody, since it may reach nobody. A caller that knows better passes `min_term`."""
    terms = {name: term for name, term in claimed_terms(statuses).items() if term >= min_term}
    return next(iter(of_highest_term(terms)), None)


def claimed_terms(statuses: Mapping[str, RoleInTerm | None]) -> dict[str, int]:
    """Returns the term of each node that claims to lead, even if it has been deposed."""
    return {name: status.term for name, status in statuses.items() if status is not None and status.role == LEADER}


def of_highest_term(terms: Mapping[str, int]) -> list[str]:
    """Given the terms of the nodes that claim to lead, returns those that no higher term has deposed."""
    return [name for name, term in terms.items() if term == max(terms.values())]


def _newest(claims: Sequence[NodeState]) -> list[NodeState]:
    highest = max((state.term for state in claims), default=0)
    return [state for state in claims if state.term == highest]


def polled_groups(polls: Sequence[Mapping[str, Any]], nemesis: Iterable[Event]) -> dict[str, ReplicationGroup]:
    """Returns the groups that the polls declare, or else one group named ""."""
    first_fault = first_fault_ns(nemesis)
    by_group = polls_by_group(polls) or {"": [*polls]}
    return {name: ReplicationGroup(timelines_from_statuses(own), name, first_fault) for name, own in by_group.items()}
