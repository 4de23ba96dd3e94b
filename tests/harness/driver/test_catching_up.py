"""The wait for nodes to catch up, by itself and on correct textbook servers."""

import json
from math import inf
from pathlib import Path
from string import ascii_letters

import pytest

from benchmarks.raft_invariants.textbook import Raft
from raftstorm.client import Definite
from raftstorm.harness.nemesis.catch_up import Lag, wait_caught_up
from raftstorm.harness.scenarios.requests import FIRST_KEY
from raftstorm.harness.systems.custom.program_client import _on_harness_loop
from raftstorm.harness.world.virtual import VirtualWorld
from tests.command import command_output
from tests.harness.scenarios import virtual_textbook

CLUSTER = ("--system=system.py", "--cluster=local", "--nodes=3")


@pytest.mark.parametrize(
    ("position", "goal", "backs_off_s", "expected"),
    [
        (lambda s: s, lambda s: 40, 0, (40, None)),
        (lambda s: min(s, 15), lambda s: 40, 0, (26, "stalled")),
        (lambda s: s % 3, lambda s: 40, 0, (13, "stalled")),  # it starts again and again
        (lambda s: s, lambda s: s + 2, 0, (13, "stalled")),  # its leader keeps writing by itself
        (lambda s: 40 * (s > 55), lambda s: 40, 50, (56, None)),
        (lambda s: 0, lambda s: 40, 50, (59, "stalled")),
        (lambda s: 0, lambda s: 40, inf, (121, "slow")),
        (lambda s: s, lambda s: 4000, 0, (121, "slow")),
    ],
)
def test_the_limit_counts_the_time_without_an_advance(position, goal, backs_off_s, expected):
    world = VirtualWorld()

    def lagging():
        at, wanted = (each(world.now() // 10**9) for each in (position, goal))
        return [Lag("n2", "n2 is behind", at, wanted)] if at < wanted else []

    async def is_backing_off():
        return world.now() < backs_off_s * 1e9

    behind = world.run(wait_caught_up(world, lagging, lambda: world.sleep(1), 10, is_backing_off=is_backing_off))
    assert (world.now() // 10**9, behind and ("stalled" if behind.is_stalled else "slow")) == expected


@pytest.mark.parametrize(
    ("position", "expected"),
    [(lambda s: 1000 * (s > 90), (91, None)), (lambda s: 0, (101, "stalled")), (lambda s: s // 5, (221, "slow"))],
)
def test_the_time_for_a_first_advance_is_granted_once(position, expected):
    world = VirtualWorld()

    def lagging():
        return [Lag("n2", "n2 is behind", at, 1000)] if (at := position(world.now() // 10**9)) < 1000 else []

    behind = world.run(wait_caught_up(world, lagging, lambda: world.sleep(1), 10, first_advance_s=100))
    assert (world.now() // 10**9, behind and ("stalled" if behind.is_stalled else "slow")) == expected


def test_each_term_gets_one_write():
    world, terms = VirtualWorld(), []

    def lagging():
        return [Lag("n2", "n2 is behind", 0, 5, unwritten_term=world.now() // (6 * 10**9))]

    async def write():
        terms.append(lagging()[0].unwritten_term)
        return True

    behind = world.run(wait_caught_up(world, lagging, lambda: world.sleep(1), 10, write=write))
    assert (terms, str(behind)) == ([0, 1], "n2 is behind")


@pytest.mark.virtual_time
class TestTextbookServers:
    @pytest.fixture(autouse=True)
    def textbook(self, monkeypatch):
        virtual_textbook.use_textbook_backend(monkeypatch)
        Path("system.py").write_text("from tests.harness.scenarios.virtual_textbook import SYSTEM")

    def run(self, *arguments):
        _, out, err = command_output("run", *CLUSTER, "--seed=1", "--runs=1", *arguments, "--json")
        return json.loads(out), err

    def test_a_follower_that_keeps_advancing_is_not_accused(self, monkeypatch):
        monkeypatch.setattr("benchmarks.raft_invariants.textbook.BATCH", 1)
        verdict, _ = self.run("--scenario=short-stale-log-gets-snapshot", "--param=snapshot_every=100000")
        [play] = verdict["scenarios"]
        assert (play["outcome"], verdict["anomalies"]) == ("not reached", [])
        assert play["text"].startswith("needs smaller snapshot settings")

    @pytest.mark.parametrize("left_out", ["nothing", "last_index+last_term"])
    def test_a_leader_without_an_entry_of_its_own_gets_a_write(self, left_out):
        options = "--nemesis=none", "--time-limit=2", "--final-restart", f"--param=left_out={left_out}"
        verdict, err = self.run(*options)
        assert (verdict["verdict"], "catching up" in err) == ("valid", False), err

    def test_a_run_says_who_is_behind(self, monkeypatch):
        monkeypatch.setattr(Raft, "apply", lambda raft, apply=Raft.apply: raft.name == "n3" or apply(raft))
        monkeypatch.setattr(Raft, "count_votes", lambda raft, count=Raft.count_votes: raft.name == "n3" or count(raft))
        verdict, _ = self.run("--nemesis=none", "--time-limit=2")
        assert "n3 has applied 0 of " in next(gap["text"] for gap in verdict["gaps"] if "catching up" in gap["text"])

    def test_indexes_may_begin_at_zero(self, monkeypatch):
        def status(raft, status=Raft.status):
            own = status(raft)
            return own | {name: own[name] - 1 for name in ("commit", "applied", "last_index", "snapshot_index")}

        @_on_harness_loop
        async def log_entries(client, first, last):
            entries = (await client.call("log", first=first + 1, last=last + 1))["entries"]
            return [[index - 1, *rest] for index, *rest in entries]

        monkeypatch.setattr(Raft, "status", status)
        monkeypatch.setattr(virtual_textbook.Textbook, "log_entries", log_entries)
        verdict, err = self.run("--nemesis=none", "--time-limit=2", "--final-restart")
        assert (verdict["verdict"], "has applied" in err) == ("valid", False), err

    def test_a_stall_quotes_the_error_of_the_leader(self, monkeypatch):
        @_on_harness_loop
        async def write(client, key, value):
            raft = client.node.control.memory["server"].raft
            if raft.role == "leader" and raft.term > 1 and int(key.lstrip(ascii_letters)) >= FIRST_KEY:
                raise Definite("transfer in progress")
            await client.call("write", key=key, value=value)

        monkeypatch.setattr(virtual_textbook.Textbook, "write", write)
        verdict, _ = self.run("--scenario=short-stale-log")
        text = verdict["anomalies"][0]["text"]
        assert text.startswith("no write was acknowledged for 10 s")
        assert text.endswith("then led (its last error: transfer in progress)")
