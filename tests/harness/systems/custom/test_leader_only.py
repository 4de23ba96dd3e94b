"""A complete run of a system whose followers reject every request."""

from __future__ import annotations

import pytest

import raftstorm
from raftstorm.checkers.coverage.unread_writes import unread_writes
from raftstorm.checkers.history import History, decode
from tests.virtual_time import FakeSystem, Registers


class Secondary(Exception):
    pass


class LeaderOnly(Registers):
    not_leader_errors = (Secondary,)

    def connect(self):
        if self.node.name != "n2":
            raise Secondary


@pytest.mark.virtual_time
def test_followers_are_no_outage_and_retired_keys_are_read_before_and_after_the_restart(tmp_path):
    options = {"nodes": 3, "time_limit": 1.5, "nemesis": "none", "keys": 1, "ops_per_key": 10, "final_restart": True}
    folder = raftstorm.run(system=FakeSystem(LeaderOnly), cluster="local", results=str(tmp_path), **options)
    history = decode(folder.history_path.read_bytes())
    heal, restart = (next(e.index for e in history.nemesis if e.f == f) for f in ("heal", "final-restart"))
    assert len({op.key for op in history.operations}) > 2, "the workload reads only the two newest keys by itself"
    assert unread_writes(History(history.events[:restart]), since=heal) == {}
    assert unread_writes(history, since=restart) == {}
    [availability] = [each for each in folder.verdict()["checkers"] if each["checker"] == "availability"]
    assert availability["details"]["workloads"][0]["share"] == 1
    assert folder.verdict()["verdict"] == "invalid", "the dictionary keeps nothing on disk"
