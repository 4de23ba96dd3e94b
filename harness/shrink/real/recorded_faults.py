"""Reads the faults of a stored run, in a form that another run can repeat.

Another node will lead in that run, so a fault's targets are converted to *roles*, such as "leader" or "follower-1".
To keep them apart from those roles, this module calls the roles of the topology, such as "api" and "db", *tiers*.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, NamedTuple

from raftstorm.checkers.cluster.leadership import polled_groups
from raftstorm.checkers.history import History
from raftstorm.harness.checking.missing_files import require_intact
from raftstorm.harness.nemesis.commands import Inject, Load
from raftstorm.harness.schedules import Script, from_timetable, script_from_history
from raftstorm.harness.schedules.from_history import Roles
from raftstorm.harness.schedules.observed_conditions import with_observed_conditions
from raftstorm.harness.shrink.replay.recorded_timing import roles_in
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.store import RunFolder

Tiers = Mapping[str, Sequence[str]]


class Timeline(NamedTuple):
    """The faults that took effect, under their ids in the history, and the changes of the request rate."""

    by_role: Script
    """It has conditions, and targets nodes by role. A fault that came while no node led has their names."""
    by_name: Script
    """It keeps the names and the fixed times, for a failure that depends on them."""
    roles_without_leader: Mapping[str, Mapping[str, Any]] = {}
    """For the faults that came while no node led, the details with the roles under the last leader."""


def read_timeline(folder: RunFolder, history: History, script: Script | None, begins_ns: int, ends_ns: int) -> Timeline:
    """Reads a part of a run. `script` is its schedule, if any."""
    metadata = require_intact(folder.info())
    statuses = folder.statuses()
    roles = roles_in(statuses, [node.name for node in metadata.nodes], history.nemesis)
    tiers = _tiers(metadata)
    read_script = partial(script_from_history, history, begins_ns=begins_ns, ends_ns=ends_ns, start_at_request=True)

    operations = script.operations if script else ()

    def faults_with(roles_at: Roles) -> Script:
        recorded = read_script(roles=roles_at)
        loads = [(at_s, change) for at_s, change in recorded.timetable.changes if isinstance(change, Load)]
        return from_timetable(recorded.spans, loads, operations)

    as_seen = faults_with(roles).map_faults(partial(_with_tiers, tiers=tiers))
    last_known = faults_with(_last_known(roles, statuses)).map_faults(partial(_with_tiers, tiers=tiers))
    return Timeline(
        by_role=with_observed_conditions(as_seen, history, begins_ns, script),
        by_name=faults_with(lambda time_ns: {}),
        roles_without_leader={
            fault.id: fault.exact or {} for fault in last_known.faults if fault not in as_seen.faults
        },
    )


def _last_known(roles: Roles, statuses: Sequence[Mapping[str, Any]]) -> Roles:
    """Returns a function like `roles` that, at a time without a leader, gives the roles under the previous one."""
    groups = polled_groups(statuses, ()).values()
    leader_seen_ns = sorted(state.time for group in groups for state in group.leading_after())

    def roles_at(time_ns: int) -> Mapping[str, str]:
        if current := roles(time_ns):
            return current
        earlier = bisect_right(leader_seen_ns, time_ns)
        return roles(leader_seen_ns[earlier - 1]) if earlier else {}

    return roles_at


def _tiers(metadata: RunInfo) -> dict[str, list[str]]:
    """Returns the nodes of each tier, such as "api" and "db", for a cluster that has several."""
    tiers: dict[str, list[str]] = {}
    for node in metadata.topology:
        tiers.setdefault(node.role, []).append(node.name)
    return tiers if len(tiers) > 1 else {}


def _with_tiers(fault: Inject, tiers: Tiers) -> Inject:
    """Returns the fault with the name of a tier wherever it lists all nodes of that tier."""
    exact = dict(fault.exact or {})
    groups, links = lists_of_names(exact.get("groups")), lists_of_names(exact.get("links"))
    if _is_names(exact.get("nodes")):
        exact["nodes"] = _collapse(exact["nodes"], tiers)
    elif groups:
        exact["groups"] = [_collapse(group, tiers) for group in groups]
    elif tiers and links and all(len(link) == 2 for link in links):
        exact["links"] = _collapse_links(links, tiers)
    return replace(fault, exact=exact)


def _collapse(nodes: Sequence[str], tiers: Tiers) -> list[str]:
    """Replaces the nodes of each tier by its name, if all of them are listed."""
    tier_of: dict[str, str] = {}
    for tier, members in tiers.items():
        if set(members) <= set(nodes):
            tier_of |= dict.fromkeys(members, tier)
    return list(dict.fromkeys(tier_of.get(node, node) for node in nodes))


def _collapse_links(links: Sequence[Sequence[str]], tiers: Tiers) -> list[list[str]]:
    """Collapses the receivers of each sender, and then the senders of each receiver."""
    receivers_of: dict[str, list[str]] = {}
    for sender, receiver in links:
        receivers_of.setdefault(sender, []).append(receiver)
    senders_of: dict[str, list[str]] = {}
    for sender, receivers in receivers_of.items():
        for receiver in _collapse(receivers, tiers):
            senders_of.setdefault(receiver, []).append(sender)
    return [[sender, receiver] for receiver, senders in senders_of.items() for sender in _collapse(senders, tiers)]


def _is_names(value: Any) -> bool:
    """Returns whether a detail is a list of names. A plug-in's fault may give the usual keys another meaning."""
    return isinstance(value, list) and all(isinstance(name, str) for name in value)


def lists_of_names(value: Any) -> list[list[str]]:
    return value if isinstance(value, list) and all(map(_is_names, value)) else []
