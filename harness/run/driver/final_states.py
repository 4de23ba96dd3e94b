"""Members side by side: at the end of a run, what do nodes hold that have applied the same entries?

Clients see one member's state at a time, and a difference between two may stay hidden until the wrong one leads. So
once nothing is written any more, every node is asked for its state (`harness.system.TellsState`), again and again until
all agree. If they still differ when time is up, although they have applied the same index, one of them is wrong.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from raftstorm.checkers.verdict import Anomaly, Result, Verdict
from raftstorm.harness.node import Node
from raftstorm.harness.system import Held, TellsState
from raftstorm.harness.world import World
from raftstorm.harness.world.gather import gather

CONVERGENCE_TIMEOUT_S: Final = 10.0
"""Members that differ for good do so as soon as they have applied the same index."""
REQUEST_TIMEOUT_S: Final = 3.0
POLL_INTERVAL_S: Final = 0.2

States = Mapping[str, Mapping[str, Held] | None]
"""By node, what it holds of each part of the state. None: it did not answer."""


async def collect_final_states(world: World, system: TellsState, nodes: Sequence[Node]) -> States | None:
    """As soon as they agree, or those of the last look. None if nodes answered, and none of them had anything to tell:
    a node of another version may not know the question."""
    end = world.now() + int(CONVERGENCE_TIMEOUT_S * 1e9)
    while True:
        asked = {node.name: system.state(world, node, timeout_s=REQUEST_TIMEOUT_S) for node in nodes}
        states = await gather(world, asked, name="state")
        if compare_states(states).verdict is Verdict.VALID or world.now() > end:
            return None if {} in states.values() and not any(states.values()) else states
        await world.sleep(POLL_INTERVAL_S)


def compare_states(states: States) -> Result:
    """Invalid if nodes differ that have applied the same index; unknown if they have not, or did not answer."""
    silent = [node for node, parts in states.items() if parts is None]
    parts = sorted({part for told in states.values() if told is not None for part in told})
    anomalies = [anomaly for part in parts for anomaly in _differing(part, states)]
    gaps = [f"{', '.join(silent)} did not tell its state"] if silent else [*_apart(parts, states)]
    verdict = Verdict.INVALID if anomalies else Verdict.UNKNOWN if gaps else Verdict.VALID
    return Result(
        checker="member-states",
        verdict=verdict,
        anomalies=anomalies,
        reason="; ".join(gaps) if verdict is Verdict.UNKNOWN else None,
        operations=len(parts),
        details={"promise": "Members that have applied the same entries hold the same."},
    )


def _differing(part: str, states: States) -> Iterator[Anomaly]:
    """One anomaly for each index at which nodes hold different things."""
    by_index: dict[int, dict[str, Held]] = {}
    for node, told in states.items():
        if told is not None and part in told:
            by_index.setdefault(told[part].applied, {})[node] = told[part]
    for applied, held in sorted(by_index.items()):
        if unlike := _unlike([one.content for one in held.values()]):
            alike: dict[str, list[str]] = {}
            for node, one in held.items():
                alike.setdefault(_words(one, unlike), []).append(node)
            words = "; ".join(f"{', '.join(same)} {_has(same)} {what}" for what, same in alike.items())
            yield Anomaly(
                kind="members-differ",
                text=f"after all faults were lifted, members that had applied the same entries of {part}, up to "
                f"{applied}, held different things: {words}",
                details={"part": part, "applied": applied, "held": {node: one.content for node, one in held.items()}},
            )


def _apart(parts: Sequence[str], states: States) -> Iterator[str]:
    for part in parts:
        applied = {
            node: told[part].applied if part in told else None for node, told in states.items() if told is not None
        }
        if len(set(applied.values())) > 1:
            words = ", ".join(f"{node} {'nothing' if index is None else index}" for node, index in applied.items())
            yield f"members did not get to the same entry of {part} within {CONVERGENCE_TIMEOUT_S:g} s: {words}"


def _unlike(contents: Sequence[Mapping[str, int | str]]) -> list[str]:
    """The names of what is not the same in all of them."""
    names = dict.fromkeys(name for content in contents for name in content)
    return [name for name in names if len({content.get(name) for content in contents}) > 1]


def _has(nodes: Sequence[str]) -> str:
    return "has" if len(nodes) == 1 else "have"


def _words(held: Held, names: Sequence[str]) -> str:
    return ", ".join(f"{name} {held.content[name]}" if name in held.content else f"no {name}" for name in names)
