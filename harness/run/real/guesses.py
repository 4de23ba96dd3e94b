"""Lets a backend check its guesses with the system's client, and adapts a plan to what it finds."""

from __future__ import annotations

import re
from collections.abc import Sequence
from copy import copy
from dataclasses import replace
from typing import Final

import msgspec

from raftstorm.checkers.cluster.node_timelines import COLD_STANDBY
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.upgrade import UPGRADE
from raftstorm.harness.options.plan import Plan, create_plan, find_limitations
from raftstorm.harness.options.plugin_selection import resolve_faults
from raftstorm.harness.options.validation import check_faults
from raftstorm.harness.plugins.backend import ProbeResult
from raftstorm.harness.plugins.fault import kind_names
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import UNAVAILABLE, System, traits
from raftstorm.harness.run.default_disks import fault_keyword, without_faulty_disks
from raftstorm.harness.schedules import write_script
from raftstorm.harness.world.real import RealWorld

TIMEOUT_S: Final = 1.0
_RESULTS: Final = {UNAVAILABLE: ProbeResult.FAILS, "rejecting": ProbeResult.REJECTS, COLD_STANDBY: ProbeResult.REJECTS}


class ClientProbes:
    """Asks for the status at several ports of a node. A system keeps one client per node, so each port has a copy."""

    def __init__(self, system: System) -> None:
        self._system = system
        self._copies: dict[int, tuple[System, RealWorld]] = {}

    async def probe(self, node: Node) -> ProbeResult:
        system, world = self._copies.setdefault(node.port, (copy(self._system), RealWorld(0)))
        try:
            status = await system.status(world, node, timeout_s=TIMEOUT_S)
        except Exception:  # the reply of another protocol can cause any error; the run reports those that persist
            return ProbeResult.BROKEN
        if (denies_login := traits(system).denies_login) and denies_login(world, node):
            return ProbeResult.WORKS  # the port is right, and the set-up reports the login
        if status is None:
            return ProbeResult.FAILS
        # Behind a proxy, a ready-made client has no way from a replica to its primary.
        is_for_reads = node.proxy and traits(system).protocol_ports and status.role not in ("leader", "ready")
        return _RESULTS.get(status.role, ProbeResult.REJECTS if is_for_reads else ProbeResult.WORKS)

    def close(self) -> None:
        for _, world in self._copies.values():
            world.cancel_all()


def corrected_plan(plan: Plan, services: Sequence[str]) -> Plan:
    """Returns the plan for another `--services`. Raises BadInput if its faults do not fit the new nodes."""
    experiment = msgspec.structs.replace(plan.experiment, services=tuple(services))
    backend = type(plan.backend)(msgspec.to_builtins(experiment) | {"nodes": None}, plan.system)
    scripted = re.findall(r'"([^"]*)"', write_script(plan.script)) if plan.script else []
    if gone := [name for name in plan.node_names if name in scripted and name not in backend.node_names()]:
        raise BadInput(f"The schedule names {gone[0]}, which is no node: remove it there, or add it to --services.")
    limitations, faults = find_limitations(experiment, backend), experiment.nemesis
    if keyword := fault_keyword(plan):  # the plan has only what the keyword stood for
        upgrades = [name for name in faults if name == UPGRADE.name]
        faults = resolve_faults([keyword], backend, limitations, not_promised=experiment.not_promised)
        faults = tuple(dict.fromkeys([*faults, *upgrades]))
    check_faults(kind_names(faults), experiment, backend, limitations)
    experiment = msgspec.structs.replace(experiment, nodes=backend.size, nemesis=faults)
    fresh = create_plan(experiment, plan.script, backend=backend)
    if plan.disk_problem:
        fresh = without_faulty_disks(fresh, plan.disk_problem)
    return replace(fresh, same_seed=plan.same_seed)


def settled_plan(plan: Plan) -> Plan:
    """Returns the plan with a `--services` that selects its nodes without any guess, as a replay needs."""
    return replace(plan, experiment=msgspec.structs.replace(plan.experiment, services=tuple(plan.backend.selection())))
