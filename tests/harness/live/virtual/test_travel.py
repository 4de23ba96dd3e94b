"""Time stands still, goes on as far as it is told, and goes back to the very same state."""

from __future__ import annotations

import os
import signal
import time
from pathlib import Path

import pytest

from raftstorm.harness.live.virtual import past
from tests.harness.live.virtual.simulation import player

SAID = (
    "run 1s",
    "kill leader --for 2s",
    "run until leader changes",
    "ask n2 counter-add likes 1",
    "step",
    "step",
    "load 20",
    "run until answer",
    "partition n1 n2 / n3 n4 n5 --for 2s",
    "run 3s",
    "undo",
    "note it is calm",
    "run 500ms",
)


def test_back_returns_to_the_same_state_and_what_is_said_again_does_the_same(tmp_path: Path) -> None:
    with player(tmp_path) as simulation:
        seen = [simulation.digest()]
        answers = []
        for words in SAID:
            answers.append(simulation.say(words))
            seen.append(simulation.digest())
        assert answers[-3] == "No fault is in force."
        for before in reversed([digest for digest, words in zip(seen, SAID, strict=False) if words != "undo"]):
            assert simulation.say("back").startswith("it is ")
            assert simulation.digest() == before
        assert [simulation.say(words) for words in SAID] == answers
        assert simulation.digest() == seen[-1]


def test_back_by_a_time_keeps_what_was_said_before(tmp_path: Path) -> None:
    with player(tmp_path) as simulation:
        simulation.say("run 2s")
        simulation.say("kill leader --hold")
        simulation.say("run 1s")
        killed = simulation.digest()
        simulation.say("run 30s")
        simulation.say("heal")
        simulation.say("run 10s")
        now_s = simulation.send(["status"])["at_s"]
        simulation.say(f"back {now_s - 3.55}s")
        assert simulation.send(["status"])["at_s"] == pytest.approx(3.55, abs=0.001)
        assert "down" in simulation.say("look")
        simulation.say("back")
        simulation.say("run 1s")
        assert simulation.digest() == killed
        simulation.say(f"back {simulation.send(['status'])['at_s']}s")
        assert simulation.say("status") == "0.000 s: waiting for a leader"
        assert (
            simulation.say("kill leader")
            == "'kill' means nothing here: faults and more can be had once somebody leads."
        )
        simulation.say("run until leader changes")
        assert simulation.say("status").endswith(" s: waiting for a leader")


def test_what_cannot_be_done_leaves_no_trace(tmp_path: Path) -> None:
    with player(tmp_path) as simulation:
        simulation.say("run 1s")
        before = simulation.digest()
        wrong = {
            "undo": "No fault is in force.",
            "undo 3": "No fault is in force.",
            "kill ledaer": "'ledaer' means nothing here: did you mean 'leader'?",
            "rnu 5s": "'rnu' means nothing here: did you mean 'run'?",
            "run": "run takes a time, or what to wait for: run 5s; run until leader changes, answer, commit, message, "
            "finding.",
            "run 1y": "'1y' is no time: write 5s, 100ms or 2m.",
            "run 2h": "run takes up to 600 s at once.",
            "run until leadr changes": "'leadr changes' means nothing here: did you mean 'leader changes'?",
            "back 1m": "back takes up to 2.05 s, or nothing: to just before the last command.",
            "hold 999999": "No message 999999 is on its way: `messages` lists those that are.",
            "drop it": "drop takes the number of a message, or several: `messages` lists them.",
            "look n9": "'n9' means nothing here: did you mean 'n5'?",
            "": "What is to happen? There are: run, step, back",
        }
        for words, sentence in wrong.items():
            assert simulation.say(words).startswith(sentence), words
            assert simulation.digest() == before


def test_a_run_that_has_ended_can_be_looked_at_and_gone_back_from(tmp_path: Path) -> None:
    with player(tmp_path, time_limit=5) as simulation:
        assert simulation.say("run 60s") == "the run has ended: go back, or stop"
        assert simulation.say("run 1s") == "Time has come to its end here: go back, or stop."
        assert "n5" in simulation.say("look")
        simulation.say("back")
        assert simulation.send(["status"])["at_s"] < 2


def descendants(pid: int) -> list[int]:
    """One below the other."""
    found = []
    while children := Path(f"/proc/{pid}/task/{pid}/children").read_text().split():
        assert len(children) == 1
        pid = int(children[0])
        found.append(pid)
    return found


def gone(pid: int) -> bool:
    """Nobody may have waited for it yet."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "Z"
    except OSError:
        return True


def wait_gone(pids: list[int]) -> None:
    ends = time.monotonic() + 60
    while not all(map(gone, pids)):
        assert time.monotonic() < ends, f"left behind: {[pid for pid in pids if not gone(pid)]}"
        time.sleep(0.01)


def test_there_are_never_more_copies_than_stated(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(past, "fork", lambda: 0)  # so that each is the child, which goes on
    monkeypatch.setattr(past.gc, "collect", lambda: None)
    monkeypatch.setattr(past.gc, "freeze", lambda: None)
    remembered, made = past.Past(), []
    while remembered.due < past.NEVER:
        made.append(remembered.due)
        assert remembered.remember((), remembered.due, 0) is None
    remembered._file.close()
    assert len(made) == past.MOST_COPIES
    assert made[1] == past.EVENTS
    assert made[-1] > 500_000  # ten minutes and more


def test_a_copy_that_is_killed_takes_the_later_ones_with_it(tmp_path: Path) -> None:
    """And the simulation goes on from an earlier one; with the first process, nothing is left."""
    with player(tmp_path, rate=60) as simulation:
        for which in (1, 0):
            simulation.say("run 8s")
            copies = descendants(simulation.pid)
            os.kill(copies[which], signal.SIGKILL)
            wait_gone(copies[which:])
            assert "ended (-9): it is " in simulation.heard()["error"]  # an earlier copy has taken over
            assert "n5" in simulation.say("look")
        simulation.say("run 8s")
        copies = descendants(simulation.pid)
        assert copies
        os.kill(simulation.pid, signal.SIGKILL)
        wait_gone(copies)
