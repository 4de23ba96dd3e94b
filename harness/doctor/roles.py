"""Shows in `raftstorm doctor` the properties of each role, by which a search chooses its faults."""

from __future__ import annotations

from collections.abc import AsyncIterator

import msgspec

from raftstorm.checkers.cluster.roles import Has, describe_roles
from raftstorm.checkers.formatting.plural import plural
from raftstorm.harness.doctor import Check
from raftstorm.harness.nemesis.leadership import Leadership
from raftstorm.harness.plugins.fault import ClusterView


async def check_roles(view: ClusterView, leadership: Leadership) -> AsyncIterator[Check]:
    """Describes each role of a system that has several, and tries its `leader_commands`."""
    if not view.tiers:
        return
    await leadership.find_role_leaders(view.tiers, view)
    view = leadership.refine(view)
    topology = [msgspec.structs.asdict(node) for node in view.topology or ()]
    for role in describe_roles(topology, has_polled_leader=bool(view.leaders) and len(view.replicas) > 1).values():
        leader = ", ".join(view.leaders) if role.has(Has.CLIENTS) else view.role_leaders.get(role.name)
        phrases = {
            Has.NOTHING: plural(len(role.nodes), "node"),
            Has.CLIENTS: "serves clients",
            Has.DATA: "keeps data",
            Has.LEADER: f"led by {leader}" if leader else "its leader command succeeded on no node",
            Has.DEPENDENCIES: f"calls {' and '.join(role.calls)}",
        }
        found = "; ".join(text for needs, text in phrases.items() if role.has(needs))
        hint = "its entry in leader_commands must exit with 0 in the leader's container"
        yield Check(f"role {role.name}", bool(leader) or not role.has(Has.LEADER), found, hint)
