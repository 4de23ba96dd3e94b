"""Which runs a night has, with which seeds."""

from __future__ import annotations

from pathlib import Path

from raftstorm.harness.nightly.matrix import Cell
from raftstorm.harness.nightly.plan import PlannedRun, Shard, plan_runs
from raftstorm.harness.run.config.experiment import Experiment

ALL = Shard()


def cell(name: str, count: int, **facts: object) -> Cell:
    return Cell(name, Experiment(cluster="sim"), None, count, **facts)  # type: ignore[arg-type]


def planned(cells: list[Cell], seed: int = 1, shard: Shard = ALL) -> list[PlannedRun]:
    return plan_runs(cells, seed, shard, Path("runs"))


def seeds(runs: list[PlannedRun]) -> dict[tuple[str, int], int]:
    return {(run.cell, run.number): run.seed for run in runs}


def test_every_cell_has_its_first_run_before_any_has_its_second() -> None:
    order = [(run.cell, run.number) for run in planned([cell("a", 3), cell("b", 1), cell("c", 2)])]
    assert order == [("a", 0), ("b", 0), ("c", 0), ("a", 1), ("c", 1), ("a", 2)]


def test_half_of_the_seeds_are_the_same_every_night() -> None:
    one, other = seeds(planned([cell("a", 8)], 1)), seeds(planned([cell("a", 8)], 2))
    assert [one[at] == other[at] for at in one] == [False, True] * 4
    assert len({*one.values(), *other.values()}) == 12


def test_a_seed_does_not_depend_on_other_cells() -> None:
    alone, beside = seeds(planned([cell("b", 4)])), seeds(planned([cell("a", 9), cell("b", 4)]))
    assert alone.items() <= beside.items()


def test_seeds_that_somebody_chose_are_counted_up() -> None:
    assert [run.seed for run in planned([cell("a", 3, first_seed=7)])] == [7, 8, 9]


def test_shards_are_together_the_whole_night() -> None:
    cells = [cell("canary", 2, canary=True), cell("a", 5), cell("b", 4)]
    parts = [seeds(planned(cells, shard=Shard(part, 3))) for part in (1, 2, 3)]
    whole = seeds(planned(cells))
    canary = {at: seed for at, seed in whole.items() if at[0] == "canary"}
    assert all(canary.items() <= part.items() for part in parts)
    assert sorted(at for part in parts for at in part.keys() - canary.keys()) == sorted(whole.keys() - canary.keys())
    assert all(part.items() <= whole.items() for part in parts)


def test_a_run_that_comes_again_has_a_name_of_its_own() -> None:
    (run,) = planned([cell("a/b+c", 1)])
    again = run.again("harness failure: the engine was gone")
    assert run.experiment.name is not None
    assert run.experiment.name.startswith("a-b-c-0-")
    assert (again.seed, again.tries, again.folder) == (run.seed, 2, run.folder.with_name(f"{run.folder.name}-again"))
