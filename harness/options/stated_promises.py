"""Reads what a test promises from its options, and from its system's attributes and hooks."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from math import inf
from typing import Final

from raftstorm.checkers.cold_data import COLD_DATA
from raftstorm.checkers.promises import (
    CATALOGUE,
    CONVERGENCE,
    DURABILITY,
    FAILOVER,
    NODE_RECOVERY,
    REPLICATION,
    is_promised,
    own_promise,
)
from raftstorm.checkers.raft.catalog import INVARIANTS
from raftstorm.checkers.raft.polled_invariants import EVEN_COMMITS
from raftstorm.checkers.servers import assertions
from raftstorm.harness import plugins
from raftstorm.harness.errors import BadInput
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.plugins.fault import IN_ROLE
from raftstorm.harness.plugins.system import System, traits

MIN_RECOVERY_S: Final = 5
"""Under a shorter limit, one request that a fault left hanging until its timeout would pass for an outage."""


def check_promises(plan: Plan) -> None:
    """Raises BadInput for an attribute of the wrong type, or a name that does not exist."""
    declared = traits(plan.system)
    entries, seconds = declared.not_promised, declared.failover_timeout_s
    if not isinstance(entries, tuple | list | set) or not all(isinstance(entry, str) for entry in entries):
        raise BadInput(f'not_promised must be a list of names, such as ["replication@n3"], not {entries!r}.')
    if seconds is not None and (type(seconds) not in (int, float) or not 0 < seconds < inf):
        raise BadInput(f"failover_timeout_s must be a positive number of seconds, not {seconds!r}.")
    limit_s = declared.recovery_timeout_s
    if limit_s is not None and (type(limit_s) not in (int, float) or not MIN_RECOVERY_S <= limit_s < inf):
        raise BadInput(f"recovery_timeout_s must be a number of at least {MIN_RECOVERY_S} seconds, not {limit_s!r}.")
    if not isinstance(declared.implements_raft, bool):
        raise BadInput(f"implements_raft must be True or False, not {declared.implements_raft!r}.")
    if plan.backend.simulated and (plan.experiment.not_promised or plan.experiment.failover_timeout is not None):
        raise BadInput("--not-promised and --failover-timeout apply to real nodes: in the simulator, use --expected.")
    withdrawals(plan)


def withdrawals(plan: Plan) -> dict[str, str]:
    """Returns the entries `NAME` and `NAME@NODE` of what is not promised, each with its source."""
    declared, found = traits(plan.system), {}
    if not declared.durable and not plan.experiment.final_restart:
        found[DURABILITY] = "durable = False"
    has_option = bool(plan.experiment.failover_timeout)  # it overrides the class, and what we derive
    if not (has_option or declared.failover_timeout_s) and (source := assistance(plan.system)):
        found[FAILOVER] = source
    sizes = Counter(node.role for node in plan.topology)
    for node in plan.topology:
        if declared.needs_majority and sizes[node.role] == 2 and not has_option:
            found[f"{FAILOVER}@{node.name}"] = "one of two is no majority"
    of_class = [entry for entry in declared.not_promised if not (has_option and entry == FAILOVER)]
    for source, entries in (("not_promised", of_class), ("--not-promised", plan.experiment.not_promised)):
        found |= {each: source for entry in entries for each in _expand(entry, plan)}
    return found


def assistance(system: System) -> str:
    """Names the hook or attribute which says that a system may not recover before the main phase is over."""
    if hasattr(traits(system).client, "before_final_reads"):
        return "before_final_reads()"
    return "expected_exit_codes" if traits(system).expected_exit_codes else ""


def volatile_roles(plan: Plan) -> list[set[str]]:
    """If durability is withdrawn, returns the nodes of each role, which we then do not choose to crash all at once.

    A role of one node is left out if the user has asked for crashes that can hit nothing else."""
    if DURABILITY not in withdrawals(plan) or plan.backend.simulated:
        return []
    roles = {each.role: {node.name for node in plan.topology if node.role == each.role} for each in plan.topology}
    named = {entry.partition(IN_ROLE)[2] for entry in plan.experiment.nemesis}
    has_replicas = len(roles) < len(plan.node_names)
    return [nodes for role, nodes in roles.items() if len(nodes) > 1 or (has_replicas and role not in named)]


def unawaited_nodes(plan: Plan) -> set[str]:
    """Returns the nodes that need not catch up with the others."""
    withdrawn, needed = withdrawals(plan), (NODE_RECOVERY, REPLICATION, CONVERGENCE)
    return {node for node in plan.node_names if not all(is_promised(withdrawn, name, node) for name in needed)}


def _expand(entry: str, plan: Plan) -> Iterator[str]:
    name, has_scope, scope = entry.partition("@")
    own = [each.name for each in plan.system.checkers() if not hasattr(each, "judges")]
    names = [
        *CATALOGUE,
        COLD_DATA,
        *map(own_promise, [*plugins.names("workload"), *own, *plugins.names("checker"), assertions.NAME]),
        *((*INVARIANTS, EVEN_COMMITS) if traits(plan.system).implements_raft else ()),
    ]
    if name not in names:
        raise plugins.unknown("promise", name, list(dict.fromkeys(names)))
    if not has_scope:
        yield name
    elif name not in CATALOGUE or not CATALOGUE[name].is_per_node:
        raise BadInput(f"The promise {name} is about the whole system: write {name!r} instead of {entry!r}.")
    elif nodes := [node.name for node in plan.topology if scope in (node.name, node.role)]:
        yield from (f"{name}@{node}" for node in nodes)
    else:
        raise plugins.unknown("node or role", scope, sorted({*plan.node_names, *(each.role for each in plan.topology)}))
