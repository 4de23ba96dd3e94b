"""Compares the members' state machines at the end of a run.

Clients see one member at a time, so a divergence can stay hidden until the wrong member leads. After the last write,
every node's state is therefore polled until all agree. States that still differ at the same applied index are an
anomaly.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

import msgspec

from raftstorm.checkers.promises import CONVERGENCE
from raftstorm.checkers.verdict import Anomaly, Result, Verdict
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import ReplicaSummary, ReportsState
from raftstorm.harness.world import World
from raftstorm.harness.world.sync import gather

CONVERGENCE_TIMEOUT_S: Final = 10.0
"""How long members get to reach the same state."""
REQUEST_TIMEOUT_S: Final = 3.0
POLL_INTERVAL_S: Final = 0.2

States = Mapping[str, Mapping[str, ReplicaSummary] | None]
"""Each node's state by part, or None for a node that did not respond."""


async def collect_final_states(world: World, system: ReportsState, nodes: Sequence[Node]) -> States | None:
    """Polls the nodes until their states agree or time runs out, and returns the last states.

    Returns None if a plug-in's nodes report no log at all, since comparing nothing is no pass."""
    end = world.now() + int(CONVERGENCE_TIMEOUT_S * 1e9)
    while True:
        requests = {node.name: system.state(world, node, timeout_s=REQUEST_TIMEOUT_S) for node in nodes}
        states = keep_first_conflict(await gather(world, requests, name="state"))
        if compare_states(states).verdict is Verdict.VALID or world.now() > end:
            return None if {} in states.values() and not any(states.values()) else states
        await world.sleep(POLL_INTERVAL_S)


def compare_states(states: States) -> Result:
    """Compares the nodes' final states.

    The result is invalid if they differ at the same index, and unknown if the indexes differ or a node did not
    respond."""
    silent = [node for node, parts in states.items() if parts is None]
    parts = sorted({part for reported in states.values() if reported is not None for part in reported})
    anomalies = [
        anomaly for part in parts for anomaly in _conflicting_entry(part, states) or _divergences(part, states)
    ]
    gaps = [f"{', '.join(silent)} did not report its state"] if silent else [*_index_mismatches(parts, states)]
    verdict = Verdict.INVALID if anomalies else Verdict.UNKNOWN if gaps else Verdict.VALID
    return Result(
        checker="member-states",
        verdict=verdict,
        anomalies=anomalies,
        reason="; ".join(gaps) if verdict is Verdict.UNKNOWN else None,
        operations=len(parts),
        details={
            "promise": "Members that have applied the same entries have the same state.",
            "members": sorted(states),
        },
        promises=(CONVERGENCE,),
    )


def _divergences(part: str, states: States) -> Iterator[Anomaly]:
    """Yields one anomaly for each applied index at which states differ."""
    by_index: dict[int, dict[str, ReplicaSummary]] = {}
    for node, reported in states.items():
        if reported is not None and part in reported:
            by_index.setdefault(reported[part].applied, {})[node] = reported[part]
    for applied, held in sorted(by_index.items()):
        if fields := _differing_fields([state.content for state in held.values()]):
            groups: dict[str, list[str]] = {}
            for node, state in held.items():
                groups.setdefault(_describe(state, fields), []).append(node)
            text = "; ".join(f"{', '.join(same)} {_has(same)} {what}" for what, same in groups.items())
            yield Anomaly(
                kind="members-differ",
                text=f"after all faults were lifted, members that had applied the same entries of {part}, up to "
                f"{applied}, held different things: {text}",
                details={
                    "part": part,
                    "applied": applied,
                    "held": {node: state.content for node, state in held.items()},
                },
            )


def _index_mismatches(parts: Sequence[str], states: States) -> Iterator[str]:
    for part in parts:
        applied = {
            node: reported[part].applied if part in reported else None
            for node, reported in states.items()
            if reported is not None
        }
        if len(set(applied.values())) > 1:
            text = ", ".join(f"{node} {'nothing' if index is None else index}" for node, index in applied.items())
            yield f"members did not get to the same entry of {part} within {CONVERGENCE_TIMEOUT_S:g} s: {text}"


def _differing_fields(contents: Sequence[Mapping[str, int | str]]) -> list[str]:
    """Returns the names of the fields whose values differ."""
    names = dict.fromkeys(name for content in contents for name in content)
    return [name for name in names if len({content.get(name) for content in contents}) > 1]


def _has(nodes: Sequence[str]) -> str:
    return "has" if len(nodes) == 1 else "have"


def _describe(held: ReplicaSummary, names: Sequence[str]) -> str:
    return ", ".join(f"{name} {held.content[name]}" if name in held.content else f"no {name}" for name in names)


def keep_first_conflict(states: States) -> States:
    """Drops the nodes' log entries except the first one on which they disagree, so that run.json stays small."""

    def trim(part: str, held: ReplicaSummary) -> ReplicaSummary:
        name = _first_conflict(part, states)
        return msgspec.structs.replace(held, entries={key: value for key, value in held.entries.items() if key == name})

    return {node: parts and {part: trim(part, held) for part, held in parts.items()} for node, parts in states.items()}


def _entries(part: str, states: States) -> dict[str, dict[str, str]]:
    return {node: parts[part].entries for node, parts in states.items() if parts and part in parts}


def _first_conflict(part: str, states: States) -> str | None:
    seen: dict[str, str] = {}
    items = (item for entries in _entries(part, states).values() for item in entries.items())
    return next((name for name, value in items if seen.setdefault(name, value) != value), None)


def _conflicting_entry(part: str, states: States) -> list[Anomaly]:
    if (name := _first_conflict(part, states)) is None:
        return []
    values = {node: entries[name] for node, entries in _entries(part, states).items() if name in entries}
    listing = ", ".join(f"{node} has {value!r}" for node, value in values.items())
    text = f"after all faults were healed, members disagreed on {name} of {part}: {listing}"
    held = {node: {name: value} for node, value in values.items()}
    return [Anomaly(kind="members-differ", text=text, details={"part": part, "held": held})]
