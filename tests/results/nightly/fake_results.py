"""Nights made up from a seed: journals of runs that fail at given rates, on machines that are slower one night than the
other."""

from __future__ import annotations

import random
from collections.abc import Mapping, Sequence
from pathlib import Path

import msgspec

from raftstorm.results.failure import Failure
from raftstorm.results.nightly.journal_entry import JournalEntry, ObservedFailure, Outcome, Revision, encode_entry
from raftstorm.results.nightly.reader import JOURNAL

STALE = Failure("raft", "register", "linearizable", "stale-read")
LOST = Failure("raft", "register", "linearizable", "lost-write")
TWICE = Failure("etcd", "lock", "exclusion", "held-twice")
VOTE = Failure("raft", "", "simulation", "safety", "votes-are-kept")
CELLS = ("reads/partition+kill", "reads/clock", "deep")


def commit(number: int) -> str:
    return f"{number:07x}" + "0" * 33


def ended(chance: random.Random, day: int, tested: Revision, cell: str, number: int, slow: float = 1.0) -> JournalEntry:
    """A valid run. Half of the seeds are the same every night."""
    return JournalEntry(
        cell=cell,
        number=number,
        seed=number if number % 2 else chance.randrange(2**31),
        place="sim" if cell == "deep" else "docker",
        came=Outcome.VALID,
        tested=tested,
        command=f"raftstorm run --nemesis partition,kill --seed {number}",
        ended=f"2026-12-{day:02}T03:{number % 60:02}:00Z",
        figures={
            "throughput": chance.gauss(200, 10) / slow,
            "p99 ms": chance.lognormvariate(3, 0.3) * slow,
            "first write after kill": (0.3 + chance.expovariate(5)) * slow,
        },
    )


def night(
    root: Path,
    day: int,
    rates: Mapping[Failure, float] | None = None,
    *,
    sources: int = 1,
    cells: Sequence[str] = CELLS,
    runs: int = 40,
    system: str = "raft",
    slow: float = 1.0,
) -> Path:
    """The folder. `sources`: number of the commit. What a simulated run comes to, its seed and commit decide."""
    folder = root / f"night-{day:02}"
    folder.mkdir(parents=True)
    chance = random.Random(day)
    tested = Revision(system=system, commit=commit(sources), clean=True, raftstorm="0.1.0")
    machine = slow * chance.lognormvariate(0, 0.3)
    lines = []
    for cell in cells:
        for number in range(runs):
            run = ended(chance, day, tested, cell, number, machine)
            luck = random.Random(f"{run.seed} {sources}") if run.place == "sim" else chance
            found = tuple(
                ObservedFailure(failure, f"{failure.kind}, told")
                for failure, rate in (rates or {}).items()
                if luck.random() < rate
            )
            lines.append(encode_entry(with_failures(run, found)))
    (folder / JOURNAL).write_bytes(b"".join(lines))
    return folder


def with_failures(run: JournalEntry, found: tuple[ObservedFailure, ...]) -> JournalEntry:
    folder = f"runs/{run.cell.replace('/', '-')}-{run.number}" if found else None
    return msgspec.structs.replace(run, failures=found, came=Outcome.INVALID if found else Outcome.VALID, run=folder)
