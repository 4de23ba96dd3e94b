"""Pausing, advancing and rewinding a simulation to exactly the same state."""

from __future__ import annotations

import os
import signal
import time
from pathlib import Path

import pytest

from raftstorm.harness.time_travel import checkpoints
from tests.harness.time_travel.simulator_driver import player

COMMANDS = (
    "run 1s",
    "kill leader --for 2s",
    "run until leader changes",
    "ask n2 counter-add likes 1",
    "step",
    "step",
    "load 20",
    "run until response",
    "partition n1 n2 / n3 n4 n5 --for 2s",
    "run 3s",
    "undo",
    "note it is calm",
    "run 500ms",
)


@pytest.mark.processes
def test_rewinding_and_repeating_is_deterministic(tmp_path: Path) -> None:
    with player(tmp_path) as simulation:
        seen = [simulation.digest()]
        responses = []
        for words in COMMANDS:
            responses.append(simulation.execute(words))
            seen.append(simulation.digest())
        assert responses[-3] == "No fault is active."
        assert [each["text"] for each in simulation.events if each["event"] == "back"] == [f"refused: {responses[-3]}"]
        for before in reversed([digest for digest, words in zip(seen, COMMANDS, strict=False) if words != "undo"]):
            assert simulation.execute("back").startswith("rewound to ")
            assert simulation.digest() == before
        assert [simulation.execute(words) for words in COMMANDS] == responses
        assert simulation.digest() == seen[-1]


@pytest.mark.processes
def test_rewinding_by_time_keeps_earlier_commands(tmp_path: Path) -> None:
    with player(tmp_path) as simulation:
        simulation.execute("run 2s")
        simulation.execute("kill leader --hold")
        simulation.execute("run 1s")
        killed = simulation.digest()
        simulation.execute("run 30s")
        simulation.execute("heal")
        simulation.execute("run 10s")
        now_s = simulation.send(["status"])["at_s"]
        simulation.execute(f"back {now_s - 3.55}s")
        assert simulation.send(["status"])["at_s"] == pytest.approx(3.55, abs=0.001)
        assert "down" in simulation.execute("look")
        simulation.execute("back")
        simulation.execute("run 1s")
        assert simulation.digest() == killed
        simulation.execute(f"back {simulation.send(['status'])['at_s']}s")
        assert simulation.execute("status") == "0.000 s: waiting for the cluster"
        assert simulation.execute("kill leader") == "'kill' is not available before the first leader is elected."
        simulation.execute("run until leader changes")
        assert simulation.execute("status").endswith(" s: waiting for the cluster")


@pytest.mark.processes
def test_refused_commands_change_nothing(tmp_path: Path) -> None:
    with player(tmp_path) as simulation:
        simulation.execute("run 1s")
        before = simulation.digest()
        wrong = {
            "undo": "No fault is active.",
            "undo 3": "No fault is active.",
            "kill ledaer": "Unknown argument 'ledaer': did you mean 'leader'? Try `kill leader`.",
            "wait 5s": "Unknown command 'wait': `help` lists the commands. Try `run 5s`.",
            "rnu 5s": "Unknown command 'rnu': `help` lists the commands. Try `run 5s`.",
            "run": "run takes a duration or a condition: run 5s; run until leader changes, response, commit, message, "
            "violation.",
            "run 1y": "'1y' is not a duration such as 5s, 100ms or 2m.",
            "run 2h": "run takes up to 600 s at once.",
            "run until leadr changes": "Unknown argument 'leadr changes': did you mean 'leader changes'?",
            "back 1m": "back takes up to 1.75 s, or no argument to take back the last command.",
            "hold 999999": "No message 999999 is in flight: `messages` lists the messages that are.",
            "drop it": "drop takes one or more message numbers: `messages` lists them.",
            "look n9": "Unknown argument 'n9': expected one of n1, n2, n3, n4, n5",
            "": "No command was given",
        }
        for words, sentence in wrong.items():
            assert simulation.execute(words).startswith(sentence), words
            assert simulation.digest() == before


@pytest.mark.processes
def test_an_ended_run_can_be_inspected_and_rewound(tmp_path: Path) -> None:
    with player(tmp_path, time_limit=5) as simulation:
        assert simulation.execute("run 60s") == "the run has ended: use back or stop"
        assert simulation.execute("run 1s") == "The run has ended: use back or stop."
        assert "n5" in simulation.execute("look")
        simulation.execute("back")
        assert simulation.send(["status"])["at_s"] < 2


def descendants(pid: int) -> list[int]:
    """Returns the chain of child processes."""
    found = []
    while children := Path(f"/proc/{pid}/task/{pid}/children").read_text().split():
        assert len(children) == 1
        pid = int(children[0])
        found.append(pid)
    return found


def gone(pid: int) -> bool:
    """Counts zombies as gone."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "Z"
    except OSError:
        return True


def wait_gone(pids: list[int]) -> None:
    ends = time.monotonic() + 60
    while not all(map(gone, pids)):
        assert time.monotonic() < ends, f"left behind: {[pid for pid in pids if not gone(pid)]}"
        time.sleep(0.01)


def test_the_number_of_checkpoints_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(checkpoints, "fork", lambda: 0)  # so that each is the child, which goes on
    monkeypatch.setattr(checkpoints.gc, "collect", lambda: None)
    monkeypatch.setattr(checkpoints.gc, "freeze", lambda: None)
    remembered, made = checkpoints.Checkpoints(), []
    while remembered.due < checkpoints.NEVER:
        made.append(remembered.due)
        assert remembered.take((), remembered.due, 0) is None
    remembered._file.close()
    assert len(made) == checkpoints.MAX_CHECKPOINTS
    assert made[1] == checkpoints.INITIAL_INTERVAL
    assert made[-1] > 500_000  # ten minutes and more


@pytest.mark.processes
def test_killing_a_checkpoint_ends_the_later_ones(tmp_path: Path) -> None:
    """An earlier checkpoint takes over. Killing the first process leaves nothing behind."""
    with player(tmp_path, rate=60) as simulation:
        for which in (1, 0):
            simulation.execute("run 8s")
            copies = descendants(simulation.pid)
            os.kill(copies[which], signal.SIGKILL)
            wait_gone(copies[which:])
            assert "exited (-9); rewound to " in simulation.receive()["error"]  # an earlier copy has taken over
            assert "n5" in simulation.execute("look")
        simulation.execute("run 8s")
        copies = descendants(simulation.pid)
        assert copies
        os.kill(simulation.pid, signal.SIGKILL)
        wait_gone(copies)
