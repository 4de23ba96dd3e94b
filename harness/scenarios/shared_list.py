"""A list of scenarios from which several clusters take, each in a process of its own.

Every cluster goes through the list in its own order, and plays what no other has taken. So the list balances itself, a
cluster can join or leave at any time, and a scenario that must be the last on its cluster still is.
"""

from __future__ import annotations

import fcntl
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

import msgspec

from raftstorm.harness.scenarios.sweep import Sweep


class Learnt(msgspec.Struct):
    """What the clusters of a command have found out about their set-up, so that a later one need not do so again."""

    election_s: float = 0.0
    """It is 0 until elections have been measured."""
    has_pre_vote: bool = False
    has_step_down: bool = True
    starts_alone: bool | None = None
    no_snapshots: str = ""
    """What the set-up lacks for snapshots."""
    snapshot_trial: str | None = None
    """The scenario that is finding that out. It is None before that, and empty afterwards."""
    listed: dict[str, str] = {}
    """By the id of each violated invariant, the first scenario that showed it."""
    sweeps: dict[str, Sweep] = {}
    """The scenarios that are being played, and whose steps other clusters may take."""


class ListState(msgspec.Struct):
    """Clusters are known by the names of their runs."""

    learnt: Learnt = msgspec.field(default_factory=Learnt)
    owners: dict[str, str] = {}
    """The run that has taken each scenario."""
    playing: set[str] = set()
    """The runs that have begun to play, and may take further scenarios."""
    dismissed: set[str] = set()
    is_overloaded: bool = False
    """A run sets it when its timers are late or an attempt is spoilt, and the command clears it once it has reacted."""


class SharedList(NamedTuple):
    """One run's access to the file that has the `ListState`."""

    path: Path
    run: str = ""

    @contextmanager
    def edit(self) -> Iterator[ListState]:
        """Locks the state, and stores any change to it."""
        with self.path.open("r+b") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            stored = file.read()
            state = msgspec.json.decode(stored or b"{}", type=ListState)
            yield state
            file.seek(0)
            file.write(msgspec.json.encode(state))
            file.truncate()

    def report_overload(self) -> None:
        with self.edit() as state:
            state.is_overloaded = True

    def take(self, scenario: str) -> bool:
        """Returns True if this run is to play a scenario."""
        with self.edit() as state:
            if self.run not in state.dismissed:
                state.playing.add(self.run)
                state.owners.setdefault(scenario, self.run)
            return state.owners.get(scenario) == self.run
