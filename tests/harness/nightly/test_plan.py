"""The order, seeds and sharding of planned runs."""

from __future__ import annotations

from pathlib import Path

from raftstorm.harness.nightly.matrix import Cell
from raftstorm.harness.nightly.plan import PlannedRun, Shard, plan_runs
from raftstorm.harness.options.experiment import Experiment

ALL = Shard()


def cell(name: str, count: int, **facts: object) -> Cell:
    return Cell(name, Experiment(cluster="sim"), None, count, **facts)  # type: ignore[arg-type]


def planned(cells: list[Cell], seed: int = 1, shard: Shard = ALL) -> list[PlannedRun]:
    return plan_runs(cells, seed, shard, Path("runs"))


def seeds(runs: list[PlannedRun]) -> dict[tuple[str, int], int]:
    return {(run.cell, run.number): run.seed for run in runs}


def test_cells_are_interleaved() -> None:
    order = [(run.cell, run.number) for run in planned([cell("a", 3), cell("b", 1), cell("c", 2)])]
    assert order == [("a", 0), ("b", 0), ("c", 0), ("a", 1), ("c", 1), ("a", 2)]


def test_half_of_the_seeds_repeat_every_night() -> None:
    one, other = seeds(planned([cell("a", 8)], 1)), seeds(planned([cell("a", 8)], 2))
    assert [one[at] == other[at] for at in one] == [False, True] * 4
    assert len({*one.values(), *other.values()}) == 12


def test_seeds_do_not_depend_on_other_cells() -> None:
    alone, beside = seeds(planned([cell("b", 4)])), seeds(planned([cell("a", 9), cell("b", 4)]))
    assert alone.items() <= beside.items()


def test_explicit_seeds_are_consecutive() -> None:
    assert [run.seed for run in planned([cell("a", 3, first_seed=7)])] == [7, 8, 9]


def test_shards_partition_the_plan() -> None:
    cells = [cell("canary", 2, canary=True), cell("a", 5), cell("b", 4)]
    parts = [seeds(planned(cells, shard=Shard(part, 3))) for part in (1, 2, 3)]
    whole = seeds(planned(cells))
    canary = {at: seed for at, seed in whole.items() if at[0] == "canary"}
    assert all(canary.items() <= part.items() for part in parts)
    assert sorted(at for part in parts for at in part.keys() - canary.keys()) == sorted(whole.keys() - canary.keys())
    assert all(part.items() <= whole.items() for part in parts)


def test_retry_has_its_own_name() -> None:
    (run,) = planned([cell("a/b+c", 1)])
    again = run.retry("harness failure: the engine was gone")
    assert run.experiment.name is not None
    assert run.experiment.name.startswith("a-b-c-0-")
    assert (again.seed, again.folder) == (run.seed, run.folder.with_name(f"{run.folder.name}-again"))
