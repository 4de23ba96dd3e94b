"""Reading and validating nightly configurations."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from raftstorm.harness.errors import BadInput
from raftstorm.harness.nightly.config import read_config
from raftstorm.harness.plugins.node.bundle import shipped_source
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


@pytest.mark.heavy
@pytest.mark.parametrize("file", sorted((ROOT / ".ci").glob("*.toml")), ids=lambda file: file.name)
def test_project_configurations_are_valid(file: Path) -> None:
    cells = read_config(str(file)).cells
    assert [cell.canary for cell in cells].count(True) == 1


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    return tmp_path


def write_config(text: str) -> str:
    Path("night.toml").write_text(text, "utf-8")
    return "night.toml"


@pytest.mark.processes
@pytest.mark.parametrize(
    ("prefix", "selected"),
    [
        ("kv/kill", ["kv/kill"]),
        ("kv/kill+pause", ["kv/kill+pause"]),
        ("kv/k", ["kv/kill", "kv/kill+pause"]),
        ("kv", ["kv/kill", "kv/kill+pause", "kv/pause", "kv2"]),
    ],
)
def test_every_printed_name_selects_its_cell(folder: Path, prefix: str, selected: list[str]) -> None:
    cell = '[[cell]]\nname = "{}"\ncluster = "sim"\n'
    path = write_config(cell.format("kv") + 'nemesis = ["kill", ["kill", "pause"], "pause"]\n' + cell.format("kv2"))
    assert [cell.name for cell in read_config(path, prefixes=[prefix]).cells] == selected
    with pytest.raises(BadInput, match="did you mean 'kv/kill'"):
        read_config(path, prefixes=["kv/kil1"])


CELL = '[[cell]]\nname = "c{}"\ncluster = "sim"\n'


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        (
            CELL.format(0) + f"param = {{a = {[*range(250)]}, b = {[*range(100)]}}}",
            "25,000 cells",
        ),
        (CELL.format(0) + CELL.format(1) + f"param = {{a = {[*range(1000)]}}}", "1,001 cells, and the limit is 1,000"),
        ("".join(map(CELL.format, range(1001))), "a night may have 1,000 cells"),
        (CELL.format(0) + f'[canary]\nbug = "x"\nparam = {{a = {[*range(1001)]}}}', "the limit is 1,000"),
        ("seeds = 1_000_000_000\n" + CELL.format(0), "limit of 200,000 runs"),
    ],
    ids=["matrix", "together", "tables", "canary", "runs"],
)
def test_a_night_of_too_many_cells_or_runs_is_refused(folder: Path, text: str, reason: str) -> None:
    with pytest.raises(BadInput, match=reason):
        read_config(write_config(text))


def test_lists_expand_to_a_matrix(folder: Path) -> None:
    cells = read_config(write_config(GOOD)).cells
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


def test_single_choice_is_not_part_of_the_name(folder: Path) -> None:
    text = '[[cell]]\nname = "a"\ncluster = "sim"\nworkload = ["bank"]\nnemesis = [["kill", "pause"]]'
    assert [cell.name for cell in read_config(write_config(text)).cells] == ["a"]


def test_paths_are_relative_to_the_file(folder: Path) -> None:
    (folder / "plans").mkdir()
    (folder / "plans" / "faults.toml").write_text('[[fault]]\nkind = "kill"\nat = 1.0\nfor = 1.0\nnodes = ["n1"]\n')
    text = '[[cell]]\nname = "a"\ncluster = "sim"\nschedule = "faults.toml"\n'
    (folder / "plans" / "night.toml").write_text(text)
    (cell,) = read_config("plans/night.toml").cells
    assert cell.experiment.schedule == "plans/faults.toml"
    assert cell.script is not None


@pytest.mark.parametrize(
    ("old", "new", "location", "message"),
    [
        ("seeds", "sedes", "line 2", "the top level has no 'sedes': did you mean 'seeds'?"),
        ('"6h"', '"6x"', "line 1", "'6x' is not a duration such as 90s, 30m, 6h, 1h30m or 90d."),
        ('"6h"', '"20s"', "line 1", "a 'budget' of 20s is too short for one run of deep, which takes at least 30s."),
        ("seeds = 4", 'seeds = "4"', "line 2", "'seeds' must be an integer, not a string."),
        ("nodes", "nodez", f"{DEEP} 14)", "a cell has no 'nodez': did you mean 'nodes'?"),
        ("nodes = 3", "nodes = 90", f"{DEEP} 14)", "--nodes takes 1 to 15, not 90."),
        ('"kill"', '"kil"', f"{READS} 8)", "there is no fault named 'kil': did you mean 'kill'?"),
        (MATRIX, "[]", f"{READS} 7)", "'workload' must not be an empty list."),
        ('"pause"]', '["partition", "kill"]]', f"{READS} 8)", "'nemesis' lists 'partition+kill' twice."),
        ("runs = 2000", "runs = 0", f"{DEEP} 13)", "'runs' must be an integer of at least 1, not 0."),
        ('name = "deep"', "", f"{DEEP} 10)", "a cell needs a 'name', which identifies it across nightly runs."),
        ('"deep"', '"reads"', f"{DEEP} 11)", "the 'name' 'reads' is already in use."),
        (
            "nodes = 3",
            "opens = 'a'",
            f"{DEEP} 14)",
            "'opens' is not allowed in a cell: it only applies to interactive runs.",
        ),
        ("short-m", "shrt-m", CANARY, "there is no bug named 'shrt-majority': did you mean 'short-majority'?"),
    ],
)
def test_errors_name_their_line(folder: Path, old: str, new: str, location: str, message: str) -> None:
    assert old in GOOD
    with pytest.raises(BadInput) as error:
        read_config(write_config(GOOD.replace(old, new, 1)))
    assert str(error.value) == f"The nightly configuration night.toml is invalid at {location}: {message}"


def test_invalid_configuration_creates_nothing(folder: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert command("nightly", write_config("seeds = 3")) == 3
    assert capsys.readouterr().err == (
        "raftstorm: The nightly configuration night.toml has no cells: add a [[cell]] table "
        "with a 'name' for each experiment.\n"
    )
    assert [path.name for path in folder.iterdir()] == ["night.toml"]


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("--budget", "soon"), "--budget: 'soon' is not a duration such as 90s, 30m, 6h, 1h30m or 90d."),
        (("--budget", "5s"), "--budget: a 'budget' of 5s is too short for one run of deep, which takes at least 30s."),
        (("--shard", "3/2"), "--shard takes PART/TOTAL, such as 2/4, not '3/2'."),
        (("--resume",), "There is no nightly run of night.toml in results/nights to resume."),
        (("--resume", "--seed", "1"), "--seed cannot be combined with --resume, which keeps the original seed."),
    ],
)
def test_invalid_options(
    folder: Path, capsys: pytest.CaptureFixture[str], arguments: tuple[str, ...], message: str
) -> None:
    assert command("nightly", write_config(GOOD), *arguments) == 3
    assert capsys.readouterr().err == f"raftstorm: {message}\n"
    assert [path.name for path in folder.iterdir()] == ["night.toml"]


@pytest.mark.processes
def test_a_checkout_tests_its_own_node(tmp_path: Path) -> None:
    file = tmp_path / "night.toml"
    cell = '[[cell]]\ncluster = "sim"\nname = '
    file.write_text(f'{cell}"own"\n{cell}"other"\nnode-source = "{shipped_source()}"')
    assert read_config(str(file)).cells[0].experiment.node_source is None
    own = shutil.copytree(shipped_source(), tmp_path / "node_image")
    assert [cell.experiment.node_source for cell in read_config(str(file)).cells] == [str(own), str(shipped_source())]


@pytest.mark.parametrize(
    ("settings", "rate"),
    [
        ('nemesis = "clock"', 280),
        ('nemesis = "clock"\nrate = 60', 60),
        ('nemesis = "clock"\nworkload = "set"', 60),
        ("", 60),
    ],
)
def test_workloads_that_share_a_default_simulation_each_get_their_load(folder: Path, settings: str, rate: int) -> None:
    [cell] = read_config(write_config(f'[[cell]]\nname = "faults"\ncluster = "sim"\n{settings}\n')).cells
    assert cell.experiment.rate == rate
