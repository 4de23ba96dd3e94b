"""Trigger steps fire at their events, have their effects, and are undone."""

from __future__ import annotations

from collections import Counter
from typing import Any

import msgspec
import pytest

from raftstorm.checkers.units import NS
from raftstorm.harness.nemesis.program import Span
from raftstorm.harness.plugins.node.trigger_steps import ACTIONS, NODE_EVENTS
from raftstorm.harness.simulation.in_flight import MessageLog
from raftstorm.harness.simulation.simulate import Simulation, simulate
from tests.harness.simulation.triggers.helpers import fired_steps, plan, step, trigger
from tests.sampling import sizes
from tests.spans import span

pytestmark = pytest.mark.heavy


def run_logged(*faults: Span, **options: Any) -> tuple[list[dict[str, Any]], list[dict[str, Any]]]:
    """Returns the fired steps and the message log of a run that must have no finding."""
    log = MessageLog()
    simulated = simulate(plan(*faults, **options), observer=log)
    assert simulated.findings == []
    return fired_steps(simulated), [msgspec.json.decode(line) for line in log.encoded().splitlines()]


def test_every_node_event_is_detected() -> None:
    faults = (
        trigger(step("commit", "isolate", 2.0, node="leader"), step("applied", "remove", 0.1, target="n2")),
        trigger(step("elected", "pause"), step("resume", "kill", 0.5)),
        trigger(step("commit", "isolate", 1.5, node="leader"), at_s=4.0, until_s=6.0),
    )
    seen = set()
    for settings in ("trailing_entries=1000", "trailing_entries=0"):
        simulation = Simulation(plan(*faults, time_limit=6.0, node_settings=f"snapshot_every_entries=4,{settings}"))
        for event in NODE_EVENTS:
            simulation.cluster.events.subscribe(event, lambda occurrence, event=event: seen.add(event))
        assert simulation.run().findings == []
    assert seen == set(NODE_EVENTS)


def test_each_step_acts_at_the_instant_of_its_event() -> None:
    steps = (
        step("commit", "isolate", 2.0, node="leader"),
        step("send vote_response", "power", 0.2),
        step("start", "pause", 0.3, node="same", after=0.05),
    )
    (isolation, power, pause), log = run_logged(trigger(*steps))
    [voter] = power["targets"]
    assert [voter] == pause["targets"] != isolation["targets"]
    own = [line for line in log if line["node"] == voter and isolation["time"] < line["time"]]
    response = next(line for line in own if line.get("text", "").startswith("VoteResponse"))
    crash, start, paused, resumed = (
        next(line["time"] for line in own if line["event"] == event) for event in ("crash", "start", "pause", "resume")
    )
    assert response["time"] == crash == power["time"]
    assert (paused - start, resumed - paused) == (0.05 * NS, 0.3 * NS)


def test_skip_lets_events_pass() -> None:
    [first], _ = run_logged(trigger(step("send append", "duplicate", node="leader")))
    [later], _ = run_logged(trigger(step("send append", "duplicate", node="leader", skip=4)))
    assert first["time"] < later["time"]


@pytest.mark.parametrize(("action", "deliveries"), [("drop", 0), ("hold", 1), ("duplicate", 2)])
def test_message_actions_affect_the_triggering_message(action: str, deliveries: int) -> None:
    [fired], log = run_logged(trigger(step("send append", action, 0.2, target="peer", only="append")))
    sent = next(line for line in log if line["time"] == fired["time"] and [line.get("peer")] == fired["targets"])
    arrivals = [line["time"] for line in log if line["event"] == "deliver" and line["message"] == sent["message"]]
    assert len(arrivals) == deliveries
    assert arrivals[-1:] in ([], [fired["healed"]])
    during = [line for line in log if line["event"] == "deliver" and fired["time"] < line["time"] < fired["healed"]]
    assert any([line["node"]] == fired["targets"] for line in during), "other kinds must still arrive"


def test_replay_delivers_messages_from_before_the_step_except_forwarded_requests() -> None:
    [fired], log = run_logged(trigger(step("commit", "replay", 0.5, target="all", age=1.5), at_s=2.0))
    sent = {line["message"]: line for line in log if line["event"] == "send"}
    deliveries = Counter(line["message"] for line in log if line["event"] == "deliver")
    repeated = [sent[number] for number, count in deliveries.items() if count > 1]
    assert len(repeated) == fired["messages"] > 20
    assert all(0.99 * NS < fired["time"] - line["time"] < 1.51 * NS for line in repeated)
    assert any(line["text"].startswith("Forward") for line in sent.values())
    assert not any(line["text"].startswith("Forward") for line in repeated)


def test_isolated_node_receives_replayed_messages_from_before_the_cut_only() -> None:
    steps = (step("commit", "isolate", 1.5, node="leader"), step("applied", "replay", 1.4, age=0.5))
    (isolation, _), log = run_logged(trigger(*steps, at_s=1.0))
    sent = {line["message"]: line["time"] for line in log if line["event"] == "send"}
    received = [
        sent[line["message"]]
        for line in log
        if line["event"] == "deliver"
        and [line["node"]] == isolation["targets"]
        and isolation["time"] < line["time"] < isolation["healed"]
    ]
    assert len(received) > 10
    assert max(received) < isolation["time"]


@pytest.mark.parametrize("action", ACTIONS)
@sizes("rate", 10, slow=40)
def test_every_action_takes_effect_and_the_cluster_recovers(rate: int, action: str) -> None:
    fields = {"voters": ["n1"], "learners": ["n2"]} if action == "reconfigure" else {}
    [fired], _ = run_logged(trigger(step("receive append", action, 0.5, **fields)), rate=rate)
    assert "no_effect" not in fired
    assert fired["healed"] >= fired["time"] + 0.5 * NS


def test_nodes_that_another_fault_holds_are_skipped() -> None:
    paused = span(0.2, 3.0, "pause", exact={"nodes": ["n1"]})
    [fired], _ = run_logged(paused, trigger(step("commit", "kill", target="all"), at_s=1.5))
    assert fired["targets"] == ["n2", "n3"]


def test_end_of_the_fault_undoes_active_steps_and_disarms_the_rest() -> None:
    [fired], _ = run_logged(trigger(step("commit", "pause", 100.0), step("resume", "kill"), until_s=1.0))
    assert fired["healed"] - fired["time"] < 0.5 * NS


def test_trigger_whose_event_never_occurs_has_no_effect() -> None:
    simulated = simulate(plan(trigger(step("send timeout_now", "kill"))))
    assert fired_steps(simulated) == []
    assert b"no-effect: no `send timeout_now` event" in b"".join(simulated.history)
