"""Checks that the bundled node's trace keeps up with it (docs/internals/trace-format.md).

On real nodes the invariants are checked from traces alone, so a gap in them would hide other bugs.
"""

from __future__ import annotations

from typing import Any, Final

import msgspec

from raftstorm.harness.simulation.cluster import SimulatedCluster
from raftstorm.harness.simulation.interface import Problem
from raftstorm.harness.simulation.machine import Machine

RULE: Final = "traces-are-current"
WAIT_S: Final = 0.5
"""Twice the longest interval between two lines, which allows for a slow clock."""


async def check_traces(cluster: SimulatedCluster) -> Problem | None:
    """Waits for a new line from every node, which must show at least the progress that it had made before."""
    if RULE in cluster.safety.not_applicable:
        return None
    before = [(machine, len(machine.traces), _progress(machine)) for machine in cluster.running]
    await cluster.world.sleep(WAIT_S)
    for machine, lines, (applied, snapshot_index, voters) in before:
        name, last = machine.name, msgspec.json.decode(machine.traces[-1]) if machine.traces[lines:] else None
        if last is None:
            return Problem(RULE, name, f"{name} has written no trace line for {WAIT_S:g} s")
        if last["applied"] < applied:
            return Problem(RULE, name, f"{name} has applied entry {applied}, but its trace says {last['applied']}")
        if last["snapshot"]["index"] < snapshot_index:
            return Problem(RULE, name, f"the trace of {name} lacks its snapshot of entry {snapshot_index}")
        if last.get("voters") != voters:
            return Problem(RULE, name, f"the voters are {voters}, but the trace of {name} has {last.get('voters')}")
        reads = last.get("reads", {})
        if name in voters and not _has_both_modes(reads):
            return Problem(RULE, name, f"{name} has served stale and linearizable reads, but its trace has {reads}")
        first = next(line for line in machine.traces if line.endswith(b'"pid":%d}' % machine.pid))
        if (event := msgspec.json.decode(first)["event"]) != "start":
            return Problem(RULE, name, f"the trace of {name}'s process begins with `{event}` instead of `start`")
    return None


def _has_both_modes(reads: dict[str, int]) -> bool:
    """The protocol probe has just read from every voter in both modes."""
    return bool(reads.get("stale") and (reads.get("round") or reads.get("leader")))


def _progress(machine: Machine) -> tuple[int, int, list[str]]:
    """Returns the indexes of the last applied entry and of the latest snapshot, and the voters."""
    node: Any = machine.node
    raft = node.raft
    return node.replica.applied, raft.snapshot.index if raft.snapshot else 0, sorted(raft.configuration.voters)
