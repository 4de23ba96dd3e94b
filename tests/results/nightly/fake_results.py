"""Seeded fake nightly results, with given failure rates and a machine speed that varies between nights."""

from __future__ import annotations

import random
from collections.abc import Mapping, Sequence
from pathlib import Path

import msgspec

from raftstorm.results.analysis.failure_signature import Failure, FailureGroup, ObservedFailure
from raftstorm.results.analysis.same_failure import flatten_groups
from raftstorm.results.bugs.finished_run import Outcome
from raftstorm.results.nightly.journal_entry import CellRun, Revision
from raftstorm.results.nightly.reader import ENTRY_LINES, JOURNAL

STALE = Failure("raft", "register", "linearizable", "stale-read")
LOST = Failure("raft", "register", "linearizable", "lost-write")
TWICE = Failure("etcd", "lock", "exclusion", "held-twice")
VOTE = Failure("raft", "", "simulation", "safety", "votes-are-kept")
CELLS = ("reads/partition+kill", "reads/clock", "deep")


def encode_entry(entry: CellRun) -> bytes:
    return ENTRY_LINES.encode(entry)


def commit(number: int) -> str:
    return f"{number:07x}" + "0" * 33


def valid_entry(rng: random.Random, day: int, tested: Revision, cell: str, number: int, slow: float = 1.0) -> CellRun:
    """A valid run. Half of the seeds are the same every night."""
    return CellRun(
        cell=cell,
        number=number,
        seed=number if number % 2 else rng.randrange(2**31),
        backend="sim" if cell == "deep" else "docker",
        simulated=cell == "deep",
        outcome=Outcome.VALID,
        tested=tested,
        command=f"raftstorm run --nemesis partition,kill --seed {number}",
        ended=f"2026-12-{day:02}T03:{number % 60:02}:00Z",
        figures={
            "throughput": rng.gauss(200, 10) / slow,
            "p99 ms": rng.lognormvariate(3, 0.3) * slow,
            "first write after kill": (0.3 + rng.expovariate(5)) * slow,
        },
    )


def write_nightly(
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
    """Write a result for commit number `sources`. Seed and commit determine the outcome of a simulated run."""
    folder = root / f"night-{day:02}"
    folder.mkdir(parents=True)
    rng = random.Random(day)
    tested = Revision(system=system, commit=commit(sources), clean=True, raftstorm="0.1.0")
    machine = slow * rng.lognormvariate(0, 0.3)
    lines = []
    for cell in cells:
        for number in range(runs):
            run = valid_entry(rng, day, tested, cell, number, machine)
            outcome_rng = random.Random(f"{run.seed} {sources}") if run.backend == "sim" else rng
            found = flatten_groups(
                FailureGroup((ObservedFailure(failure, f"{failure.kind}, details"),))
                for failure, rate in (rates or {}).items()
                if outcome_rng.random() < rate
            )
            lines.append(encode_entry(with_failures(run, found)))
    (folder / JOURNAL).write_bytes(b"".join(lines))
    return folder


def with_failures(run: CellRun, found: tuple[ObservedFailure, ...]) -> CellRun:
    folder = f"runs/{run.cell.replace('/', '-')}-{run.number}" if found else None
    return msgspec.structs.replace(run, failures=found, outcome=Outcome.INVALID if found else Outcome.VALID, run=folder)
