"""Compares the replicas of a client that offers reads from them beside its linearizable ones.

Linearizable final reads show only the leader's data. So each key is also read from every node, until all agree or the
time to converge has passed. These reads may rightly be stale at first, so they stay out of the history, whose reads the
workloads take to be linearizable. run.json has the last round of each key on which the nodes differed.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

import msgspec

from raftstorm.checkers.cluster.replica_values import ReplicaReads, ReplicaValues
from raftstorm.checkers.cluster.responses import CLIENT_BUG, error_code
from raftstorm.checkers.events import NOT_LEADER, EventType
from raftstorm.checkers.promises import CONVERGENCE, NODE_RECOVERY, is_promised
from raftstorm.checkers.units import NS
from raftstorm.harness import plugins
from raftstorm.harness.driver.recovery.convergence import ROUND_PAUSE_S, convergent_mode
from raftstorm.harness.driver.recovery.recovery_wait import FINAL_CALL_TIMEOUT_S
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.options.stated_promises import withdrawals
from raftstorm.harness.plugins.client import NULL, READ_MODES, Completion, Invocation
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import traits
from raftstorm.harness.world import World
from raftstorm.harness.world.sync import gather
from raftstorm.results.storage.masking import mask

MAX_STORED_KEYS: Final = 20
MAX_ERRORS: Final = 3
"""After this many errors, a node is asked for nothing more in that round. Each may have been a timeout."""


def replica_mode(plan: Plan) -> str | None:
    """Returns the mode in which a client's replicas are to be compared, unless its final reads do that already."""
    if traits(plan.system).client is None or convergent_mode(plan) is not None:
        return None
    weak = READ_MODES[READ_MODES.index("sequential") :]
    return next((mode for mode in reversed(weak) if mode in plan.system.read_modes), None)


async def compare_replicas(
    plan: Plan, world: World, nodes: Sequence[Node], reads: Mapping[int, Sequence[Invocation]]
) -> ReplicaReads | None:
    """`reads` has a read of each key, by the index of its workload. Returns None if there is nothing to compare."""
    withdrawn, limit_s = withdrawals(plan), traits(plan.system).convergence_timeout_s
    nodes = [node for node in nodes if is_promised(withdrawn, CONVERGENCE, node.name)]
    due = {str(read.key): (index, read) for index, own in reads.items() for read in own if read.read}
    if len(nodes) < 2 or not due:
        return None
    began_ns, compared, agreed = world.now(), set[str](), dict[str, ReplicaValues]()
    while True:
        waited_s = (world.now() - began_ns) / NS
        values, errors = await _read_round(plan, world, nodes, due)
        compared.update(key for key in due if len(values[key].by_node) > 1)
        differing = [key for key in due if len(values[key].groups()) > 1]
        # Replicas that have never received anything would agree on an empty result too.
        with_data = (key for key in due if sum(map(bool, values[key].by_node.values())) > 1)
        agreed = next(({key: values[key]} for key in with_data if len(values[key].groups()) == 1), agreed)
        if waited_s >= limit_s or not (differing or errors):
            examples = {key: values[key] for key in differing[:MAX_STORED_KEYS]}
            return ReplicaReads(len(compared), len(differing), examples, errors, waited_s, limit_s, agreed)
        if not errors:
            due = {key: due[key] for key in differing}
        await world.sleep(ROUND_PAUSE_S)


async def _read_round(
    plan: Plan, world: World, nodes: Sequence[Node], due: Mapping[str, tuple[int, Invocation]]
) -> tuple[dict[str, ReplicaValues], dict[str, str]]:
    """Returns the results by key, and an error of each node that should have answered."""
    values, withdrawn = {key: ReplicaValues() for key in due}, withdrawals(plan)
    found = await gather(world, {node.name: _read(plan, world, node, due, values) for node in nodes}, name="read")
    return values, {
        node: error for node, error in found.items() if error and is_promised(withdrawn, NODE_RECOVERY, node)
    }


async def _read(
    plan: Plan, world: World, node: Node, due: Mapping[str, tuple[int, Invocation]], values: Mapping[str, ReplicaValues]
) -> str | None:
    """Adds one node's results to `values`, and returns its last error. A node that rejects a key does not hold it."""
    experiment = msgspec.structs.replace(
        plan.experiment, call_timeout=max(plan.experiment.call_timeout, FINAL_CALL_TIMEOUT_S)
    )
    options, mode = experiment.workload_options(traits(plan.system)), replica_mode(plan)
    clients = [workload.client(plan.system, [node], options)(world, 0) for workload in plan.workloads]
    errors = []
    try:
        for key, (index, read) in due.items():
            try:
                result = await clients[index].invoke(msgspec.structs.replace(read, read=mode, node=node.name))
            except Exception as error:  # the client is the user's, and no earlier read may have used this mode
                result = Completion(type=EventType.FAIL, error=f"{CLIENT_BUG}: {plugins.describe(error)}")
            if result.type is EventType.OK:
                values[key].by_node[node.name] = None if result.value is NULL else result.value
            elif error_code(result.error) != NOT_LEADER and not result.refused:
                errors.append(mask(result.error or "failed", foreign=True))
            if len(errors) >= MAX_ERRORS:
                break
    finally:
        for client in clients:
            await client.close()
    return errors[-1] if errors else None
