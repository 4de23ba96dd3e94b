"""Tests the comparison of members' final states."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import pytest

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.driver.recovery.replica_comparison import (
    CONVERGENCE_TIMEOUT_S,
    collect_final_states,
    compare_states,
)
from raftstorm.harness.plugins.system import ReplicaSummary
from raftstorm.harness.world.virtual import VirtualWorld
from tests.workloads.memory_system import make_nodes

NODES = make_nodes(3)


def held(applied: int, revision: int) -> dict[str, ReplicaSummary]:
    return {"the store": ReplicaSummary(applied, {"revision": revision})}


@pytest.mark.parametrize(
    ("states", "verdict", "expected"),
    [
        ([held(9, 5), held(9, 5), held(9, 5)], Verdict.VALID, ""),
        (
            [held(9, 5), held(9, 4), held(9, 5)],
            Verdict.INVALID,
            "up to 9, held different things: n1, n3 have revision 5; n2 has revision 4",
        ),
        ([held(9, 5), held(8, 4), held(9, 5)], Verdict.UNKNOWN, "the store within 10 s: n1 9, n2 8, n3 9"),
        ([held(9, 5), held(8, 4), held(9, 4)], Verdict.INVALID, "n1 has revision 5; n3 has revision 4"),
        ([held(9, 5), None, held(9, 5)], Verdict.UNKNOWN, "n2 did not report its state"),
        ([held(9, 5), None, held(9, 4)], Verdict.INVALID, "n1 has revision 5; n3 has revision 4"),
        ([held(9, 5), {}, held(9, 5)], Verdict.UNKNOWN, "n1 9, n2 nothing, n3 9"),
    ],
    ids=["equal", "different", "behind", "different, and one behind", "silent", "different, and one silent", "without"],
)
def test_only_the_same_index_can_be_compared(
    states: list[Mapping[str, ReplicaSummary] | None], verdict: Verdict, expected: str
) -> None:
    result = compare_states({node.name: state for node, state in zip(NODES, states, strict=True)})
    assert result.verdict is verdict
    assert expected in " ".join([result.reason or "", *(anomaly.text for anomaly in result.anomalies)])


def test_equal_fields_are_not_reported() -> None:
    summaries = [{"the log": ReplicaSummary(9, {"values": "5f", "objects": objects})} for objects in ("08", "77", "08")]
    [anomaly] = compare_states({node.name: state for node, state in zip(NODES, summaries, strict=True)}).anomalies
    assert anomaly.text.endswith("held different things: n1, n3 have objects 08; n2 has objects 77")


class Settling:
    """A system whose last node catches up after a delay."""

    def __init__(self, after_s: float) -> None:
        self._after_ns = int(after_s * 1e9)

    async def state(self, world: Any, node: Any, *, timeout_s: float) -> Mapping[str, ReplicaSummary]:
        late = node is NODES[-1] and world.now() < self._after_ns
        return held(8, 4) if late else held(9, 5)


@pytest.mark.parametrize(("after_s", "verdict"), [(1.0, Verdict.VALID), (2 * CONVERGENCE_TIMEOUT_S, Verdict.UNKNOWN)])
def test_members_get_time_to_converge(after_s: float, verdict: Verdict) -> None:
    world = VirtualWorld()
    states = world.run(collect_final_states(world, Settling(after_s), NODES))
    assert compare_states(states).verdict is verdict
    assert min(after_s, CONVERGENCE_TIMEOUT_S) <= world.now() / 1e9 < min(after_s, CONVERGENCE_TIMEOUT_S) + 1


class Silent:
    """A system whose nodes return an empty state or do not respond."""

    def __init__(self, *answers: Mapping[str, ReplicaSummary] | None) -> None:
        self._answers = dict(zip((node.name for node in NODES), answers, strict=True))

    async def state(self, world: Any, node: Any, *, timeout_s: float) -> Mapping[str, ReplicaSummary] | None:
        return self._answers[node.name]


@pytest.mark.parametrize(
    ("answers", "compared"),
    [(({}, {}, {}), False), (({}, None, {}), False), ((None, None, None), True), (({}, held(9, 5), {}), True)],
)
def test_empty_responses_are_not_compared(answers: Any, compared: bool) -> None:
    world = VirtualWorld()
    states = world.run(collect_final_states(world, Silent(*answers), NODES))
    assert (states is not None) is compared
    assert states is None or compare_states(states).verdict is Verdict.UNKNOWN
