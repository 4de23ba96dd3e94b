"""Determines from the active partitions whether a node was isolated from a quorum, and since when."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from raftstorm.checkers.cluster.fault_intervals import Moment
from raftstorm.checkers.cluster.quorum import reaches_majority
from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.faults.effects import Effect
from raftstorm.results.model.fault_intervals import Fault


class Isolation(NamedTuple):
    fault: str
    """The id of the partition that completed the isolation."""
    onset: Moment
    majority: str = "the majority"
    """Names the nodes that it could not reach."""

    @property
    def since(self) -> int:
        return self.onset.earliest


def find_isolation(
    node: str, time: int, faults: Sequence[Fault], nodes: Sequence[str], roles: Mapping[str, str] = {}
) -> Isolation | None:
    """Returns the node's isolation at the given time, or None if it could reach a majority of every role.

    Its own role is considered first. Another one matters if it elects the leader, as a lock service does."""
    by_role: dict[str | None, list[str]] = {roles.get(node): []}
    for name in nodes:
        by_role.setdefault(roles.get(name), []).append(name)
    for role, members in by_role.items():
        if isolation := _isolation_from(members, node, time, faults):
            links = cut_links(faults, time)
            one_way = any((f"{node}->{other}" in links) != (f"{other}->{node}" in links) for other in members)
            majority = f"the {role} majority" if len(by_role) > 1 else isolation.majority
            if len(members) < 3:  # so few have no majority that survives a failure
                unreachable = [other for other in members if {f"{node}->{other}", f"{other}->{node}"} & links]
                majority = join_and(unreachable)
            return isolation._replace(majority=f"{majority} in one direction" if one_way else majority)
    return None


def _isolation_from(nodes: Sequence[str], node: str, time: int, faults: Sequence[Fault]) -> Isolation | None:
    """If a node could not reach a majority of `nodes`, goes back through the partitions to when that began."""
    partitions = [fault for fault in faults if Effect.CUTS_LINKS in fault.effects and fault.effective]
    if not _is_isolated(node, time, partitions, nodes):
        return None
    by_begin = {fault.from_ns: fault for fault in partitions}
    ends = {fault.held_until_ns for fault in partitions}
    since = time
    for change in sorted((moment for moment in {*by_begin, *ends} if moment <= time), reverse=True):
        if not _is_isolated(node, change, partitions, nodes):
            break
        since = change
    partition = by_begin.get(since)
    return Isolation(partition.id, partition.onset()) if partition else Isolation("", Moment(since, since))


def in_force(fault: Fault, time: int) -> bool:
    """Returns True if the time lies between a fault's earliest effect and the start of its removal."""
    return fault.effective and fault.from_ns <= time < fault.held_until_ns


def cut_links(faults: Sequence[Fault], time: int) -> set[str]:
    """Returns the links that were cut at a time, in the form "n1->n2"."""
    partitions = (fault for fault in faults if in_force(fault, time) and Effect.CUTS_LINKS in fault.effects)
    return {link for fault in partitions for link in fault.names("cut")}


def _is_isolated(node: str, time: int, partitions: Sequence[Fault], nodes: Sequence[str]) -> bool:
    has_peers = any(other != node for other in nodes)
    return has_peers and not reaches_majority(node, nodes, cut_links(partitions, time))
