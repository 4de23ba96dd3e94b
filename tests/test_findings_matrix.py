"""The matrix of findings loads, gives every finding a control, and agrees with the table of findings."""

from __future__ import annotations

import re
import shutil
import tomllib
from pathlib import Path

import pytest

from raftstorm.harness.nightly.config import CELL_SETTINGS, Requirements, read_config
from tests.paths import ROOT

MATRIX = ROOT / "docs/findings/matrix.toml"
CELLS = {cell["name"]: cell for cell in tomllib.loads(MATRIX.read_text("utf-8"))["cell"]}
FINDINGS = [name for name in CELLS if not name.endswith(".control")]


def table_rows(position: int) -> list[list[str]]:
    page = (ROOT / "docs/findings/README.md").read_text("utf-8")
    table = re.findall(r"(?:^\|.*\n)+", page, re.MULTILINE)[position]
    return [[column.strip() for column in line.strip("|").split("|")] for line in table.splitlines()[2:]]


def test_every_cell_is_skipped_without_its_programs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Requirements, "unmet", lambda _, requires: "missing" if requires else None)
    assert [*read_config(str(MATRIX)).skipped] == [*CELLS]


def test_cells_load_if_their_servers_are_present(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Cells that also need Docker, root, a library or an adapter stay skipped."""
    folder = tmp_path / "findings"
    shutil.copytree(MATRIX.parent, folder, ignore=shutil.ignore_patterns("programs"))
    (folder / "programs").mkdir()
    for program in set(re.findall(r"programs/[\w.-]+", MATRIX.read_text("utf-8"))):
        shutil.copy("/bin/true", folder / program)
    monkeypatch.setattr(Requirements, "unmet", lambda _, requires: None if _only_servers(requires) else "missing")
    cells = read_config(str(folder / MATRIX.name)).cells
    assert [cell.name for cell in cells] == [name for name in CELLS if _only_servers(CELLS[name]["requires"])]
    assert len(cells) > 10


def _only_servers(requires: dict[str, str]) -> bool:
    return all(re.fullmatch(r"programs/\S+ --version", command) for command in requires)


def test_files_exist() -> None:
    options = ("schedule", "compose", "system", "checker", "experiment")
    values = {cell[option].partition(":")[0] for cell in CELLS.values() for option in options if option in cell}
    assert [value for value in values if "." in value and not (MATRIX.parent / value).is_file()] == []


@pytest.mark.parametrize("name", FINDINGS)
def test_finding_has_a_control_that_differs_and_must_pass(name: str) -> None:
    assert [other for other in CELLS if other.startswith(name)] == [name, f"{name}.control"]  # what --cell selects
    finding, control = CELLS[name], CELLS[f"{name}.control"]
    assert "expected" in finding
    assert "expected" not in control
    differing = {key for key in {*finding, *control} if finding.get(key) != control.get(key)}
    assert differing - {"name", "runs", "seed", *CELL_SETTINGS}


def test_table_lists_each_finding_with_the_version_that_it_requires() -> None:
    rows = table_rows(0)
    assert sorted(row[-1] for row in rows) == sorted(f"`--cell {name}`" for name in FINDINGS)
    for _, version, *_, command in rows:
        assert version in CELLS[command.strip("`").split()[1]]["requires"].values(), command


def test_the_counts_are_those_of_the_tables() -> None:
    page = (ROOT / "docs/findings/README.md").read_text("utf-8")
    known = [row[-2] for row in table_rows(0)] + [row[-1] for row in table_rows(1)]
    new, by_design = sum("No report found" in each for each in known), known.count("By design")
    others = len(known) - new - by_design - known.count("Not searched")
    for text in (f"have {len(known)} findings", f"{new} are new", f"{others} were known", f"{by_design} are by design"):
        assert text in page
