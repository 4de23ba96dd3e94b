"""The night file: a matrix of cells, and every mistake told with its line before anything runs."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftstorm.harness.errors import BadInput
from raftstorm.harness.nightly.config import read_config
from tests.command import command
from tests.paths import ROOT

GOOD = """\
budget = "6h"
seeds = 4

[[cell]]
name = "reads"
cluster = "sim"
workload = ["register", ["bank", "set"]]
nemesis = [["partition", "kill"], "pause"]

[[cell]]
name = "deep"
cluster = "local"
runs = 2000
nodes = 3

[canary]
bug = "short-majority"
"""
MATRIX = '["register", ["bank", "set"]]'
READS, DEEP, CANARY = "[[cell]] 1 (line", "[[cell]] 2 (line", "[canary] (line 17)"


@pytest.mark.parametrize("file", sorted((ROOT / ".ci").glob("*.toml")), ids=lambda file: file.name)
def test_our_own_nights_can_begin(file: Path) -> None:
    cells = read_config(str(file)).cells
    assert [cell.canary for cell in cells].count(True) == 1


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    return tmp_path


def written(text: str) -> str:
    Path("night.toml").write_text(text, "utf-8")
    return "night.toml"


def test_lists_are_a_matrix_with_names_that_last(folder: Path) -> None:
    cells = read_config(written(GOOD)).cells
    assert [(cell.name, cell.runs) for cell in cells] == [
        ("canary", 50),
        ("reads/register/partition+kill", 4),
        ("reads/register/pause", 4),
        ("reads/bank+set/partition+kill", 4),
        ("reads/bank+set/pause", 4),
        ("deep", 2000),
    ]
    assert cells[3].experiment.workload == ("bank", "set")
    assert cells[3].experiment.nemesis == ("partition", "kill")


def test_a_list_of_one_has_no_part_in_the_name(folder: Path) -> None:
    text = '[[cell]]\nname = "a"\ncluster = "sim"\nworkload = ["bank"]\nnemesis = [["kill", "pause"]]'
    assert [cell.name for cell in read_config(written(text)).cells] == ["a"]


def test_paths_are_relative_to_the_file(folder: Path) -> None:
    (folder / "plans").mkdir()
    (folder / "plans" / "faults.toml").write_text('[[fault]]\nkind = "kill"\nat = 1.0\nfor = 1.0\nnodes = ["n1"]\n')
    text = '[[cell]]\nname = "a"\ncluster = "sim"\nschedule = "faults.toml"\n'
    (folder / "plans" / "night.toml").write_text(text)
    (cell,) = read_config("plans/night.toml").cells
    assert cell.experiment.schedule == "plans/faults.toml"
    assert cell.script is not None


@pytest.mark.parametrize(
    ("old", "new", "place", "why"),
    [
        ("seeds", "sedes", "line 2", "a night has no 'sedes': did you mean 'seeds'?"),
        ('"6h"', '"6x"', "line 1", "'6x' is no length of time: write 90s, 30m, 6h, 1h30m or 90d."),
        ('"6h"', '"20s"', "line 1", "a 'budget' of 20s is too short for one run of deep, which takes 30s and more."),
        ("seeds = 4", 'seeds = "4"', "line 2", "'seeds' takes a whole number, and was given text in quotes."),
        ("nodes", "nodez", f"{DEEP} 14)", "a cell has no 'nodez': did you mean 'nodes'?"),
        ("nodes = 3", "nodes = 90", f"{DEEP} 14)", "a cluster of 90 nodes is not supported: --nodes takes 1 to 15."),
        ('"kill"', '"kil"', f"{READS} 8)", "there is no fault named 'kil': did you mean 'kill'?"),
        (MATRIX, "[]", f"{READS} 7)", "'workload' is an empty list, so that there is nothing to run."),
        ('"pause"]', '["partition", "kill"]]', f"{READS} 8)", "'nemesis' has 'partition+kill' twice."),
        ("runs = 2000", "runs = 0", f"{DEEP} 13)", "'runs' takes a whole number from 1 on, not 0."),
        ('name = "deep"', "", f"{DEEP} 10)", "it has no 'name', by which its failures are known again."),
        ('"deep"', '"reads"', f"{DEEP} 11)", "the 'name' 'reads' is another one's already."),
        ("nodes = 3", "opens = 'a'", f"{DEEP} 14)", "'opens' cannot be chosen: it is for runs that somebody steers."),
        ("short-m", "shrt-m", CANARY, "there is no bug named 'shrt-majority': did you mean 'short-majority'?"),
    ],
)
def test_a_mistake_is_told_with_its_line(folder: Path, old: str, new: str, place: str, why: str) -> None:
    assert old in GOOD
    with pytest.raises(BadInput) as error:
        read_config(written(GOOD.replace(old, new, 1)))
    assert str(error.value) == f"The night file night.toml is invalid at {place}: {why}"


def test_nothing_is_begun_where_there_is_a_mistake(folder: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert command("nightly", written("seeds = 3")) == 3
    assert capsys.readouterr().err == (
        "raftstorm: The night file night.toml has no cells: it takes a [[cell]] table for each experiment, "
        "with a 'name'.\n"
    )
    assert [path.name for path in folder.iterdir()] == ["night.toml"]


@pytest.mark.parametrize(
    ("arguments", "why"),
    [
        (("--budget", "soon"), "--budget: 'soon' is no length of time: write 90s, 30m, 6h, 1h30m or 90d."),
        (("--budget", "5s"), "--budget: a 'budget' of 5s is too short for one run of deep, which takes 30s and more."),
        (("--shard", "3/2"), "--shard takes a part of several, such as 2/4, not '3/2'."),
        (("--resume",), "There is no night of night.toml in results/nights that could go on: leave --resume out."),
        (("--resume", "--seed", "1"), "--resume goes on with a night as it was begun: leave --seed out."),
    ],
)
def test_options_that_cannot_work(
    folder: Path, capsys: pytest.CaptureFixture[str], arguments: tuple[str, ...], why: str
) -> None:
    assert command("nightly", written(GOOD), *arguments) == 3
    assert capsys.readouterr().err == f"raftstorm: {why}\n"
    assert [path.name for path in folder.iterdir()] == ["night.toml"]
