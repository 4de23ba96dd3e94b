"""Holding, dropping and delivering messages, and sending requests with `ask`."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.harness.time_travel.simulator_driver import Player, player

pytestmark = pytest.mark.processes


def in_flight(simulation: Player, words: str) -> list[str]:
    """Returns the ids of the in-flight messages that contain the text."""
    return [str(each["id"]) for each in simulation.send(["messages"])["messages"] if words in each["text"]]


def test_an_entry_commits_despite_one_dropped_message(tmp_path: Path) -> None:
    with player(tmp_path, nodes=3) as simulation:
        simulation.execute("load 0")
        simulation.execute("run 1s")
        simulation.execute("ask leader write x 1")
        while not (sent := in_flight(simulation, "AppendEntries: 1 from")):
            simulation.execute("run 0.1ms")
        dropped = simulation.execute(f"drop {sent[0]}")
        assert dropped.startswith(f"dropped: {sent[0]}  ")
        assert "ok, entry" in simulation.execute("run until response")
        logs = sorted(node["last"] for node in simulation.send(["look"])["nodes"])
        assert logs[0] + 1 == logs[1] == logs[2]


def test_a_held_message_arrives_when_it_is_delivered(tmp_path: Path) -> None:
    with player(tmp_path, nodes=3, seed=4) as simulation:
        simulation.execute("load 0")
        simulation.execute("run 1s")
        simulation.execute("ask leader write x 1")
        while len(sent := in_flight(simulation, "AppendEntries: 1 from")) < 2:
            simulation.execute("run 0.1ms")
        simulation.execute(f"hold {' '.join(sent)}")
        simulation.execute("run 50ms")
        assert in_flight(simulation, "AppendEntries: 1 from")[:2] == sent
        assert simulation.execute(f"deliver {sent[0]}").startswith(f"delivered: {sent[0]}  ")
        assert sent[0] not in in_flight(simulation, "")
        assert "ok, entry" in simulation.execute("run until response")
        assert sent[1] in in_flight(simulation, "")
        simulation.execute("heal")
        assert sent[1] not in in_flight(simulation, "")


def test_invalid_requests_are_refused(tmp_path: Path) -> None:
    with player(tmp_path, nodes=3) as simulation:
        wrong = {
            "ask": "ask takes a node and a request: ask n2 write x 5; ask leader read x.",
            "ask n7 read x": "Unknown argument 'n7': expected one of n1, n2, n3",
            "ask n1 again": "There is no earlier command to send again.",
            "ask n1 write r1 5": "r1 belongs to a checked workload: use another key.",
            "ask n1 write x": "Invalid request: the following arguments are required: value.",
            "ask n1 write --help": "Invalid request: usage: raftctl write ",
        }
        for words, sentence in wrong.items():
            assert simulation.execute(words).startswith(sentence)
        simulation.execute("ask n1 read r1")  # reading is free
        assert "n1 -> you: ok" in simulation.execute("run until response")


def test_random_faults_are_switched_under_either_name(tmp_path: Path) -> None:
    with player(tmp_path, nodes=3) as simulation:
        assert (
            simulation.execute("random-faults on")
            == simulation.execute("random-faults on")
            == "random faults are on: partition, kill, pause, clock, power"
        )
