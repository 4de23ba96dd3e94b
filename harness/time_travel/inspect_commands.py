"""The `look`, `messages` and `digest` commands, which inspect a paused simulation."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from hashlib import blake2b
from typing import Any, Final

from tabulate import tabulate

from raftstorm.checkers.units import NS
from raftstorm.harness.simulation.cluster import SimulatedCluster
from raftstorm.harness.simulation.in_flight import InFlightMessages
from raftstorm.harness.simulation.inspection import inspect_node, resolve_node
from raftstorm.harness.simulation.machine import Machine
from raftstorm.harness.simulation.simulate import WALL_BASE_NS, Simulation

NODE_COLUMNS: Final = ("", "role", "term", "vote", "log", "committed", "applied", "votes")
NUMERIC_COLUMNS: Final = ("entry", "term", "log", "committed", "applied")


def nodes(cluster: SimulatedCluster, network: InFlightMessages, names: Sequence[str]) -> dict[str, Any]:
    """Describes the named nodes, or all of them. A single node is shown with its log. Raises BadInput."""
    state = [
        inspect_node(cluster, network, name)
        for name in [resolve_node(cluster, word) for word in names] or cluster.names
    ]
    text = _table([_row(each) for each in state], NODE_COLUMNS)
    if len(names) == 1 and state[0]["role"] is not None:
        entries = [[entry["index"], entry["term"], entry["text"]] for entry in state[0]["log"]]
        text += f"\n\n{_table(entries, ['entry', 'term', ''])}"
    return {"text": text, "nodes": state}


def _table(rows: Sequence[Sequence[Any]], headers: Sequence[str]) -> str:
    """Formats a compact table for small terminals."""
    sides = ["right" if name in NUMERIC_COLUMNS else "left" for name in headers]
    table: str = tabulate([headers, *rows], tablefmt="plain", colalign=sides)
    return "\n".join(line.rstrip() for line in table.splitlines())


def _row(state: Mapping[str, Any]) -> list[Any]:
    if state["role"] is None:
        return [state["name"], "down", *[""] * (len(NODE_COLUMNS) - 2)]
    role = f"{state['role']}, paused" if state["paused"] else state["role"]
    numbers = [state["last"], state["commit"], state["applied"]]
    return [state["name"], role, state["term"], state["vote"] or "-", *numbers, " ".join(state["votes"])]


def node_statuses(cluster: SimulatedCluster) -> list[dict[str, Any]]:
    """Returns the nodes' exact current state, without the delay of status polling."""
    return [_node_status(machine, cluster.world.now()) for machine in cluster.machines.values()]


def _node_status(machine: Machine, now_ns: int) -> dict[str, Any]:
    if machine.node is None or machine.paused:
        return {"name": machine.name, "role": None}
    raft = machine.node.raft
    return {
        "name": machine.name,
        "role": raft.role.value,
        "term": raft.term,
        "commit": raft.commit,
        "applied": machine.node.replica.applied,
        "offset_s": round(machine.clocks().wall - (WALL_BASE_NS + now_ns) / NS, 3),
    }


def messages(network: InFlightMessages) -> dict[str, Any]:
    """Lists the messages in flight."""
    pending = list(network.pending.values())
    return {
        "text": "\n".join(map(str, pending)) or "no messages are in flight",
        "messages": [
            {"id": each.number, "from": each.sender, "to": each.to, "text": each.words, "held": each.held}
            for each in pending
        ],
    }


def digest(simulation: Simulation, network: InFlightMessages) -> str:
    """Hashes everything that has happened, so that two simulations can be compared."""
    hasher = blake2b(f"{simulation.cluster.world.now()}".encode(), digest_size=8)
    for machine in simulation.cluster.machines.values():
        hasher.update(b"".join(machine.traces) + "\n".join(machine.log).encode() + b"\0")
    hasher.update(b"".join(simulation.recorder.lines) + b"\0" + network.encoded())
    return hasher.hexdigest()
