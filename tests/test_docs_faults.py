"""The manual lists exactly the variants of each fault, and every key of an exact fault."""

from __future__ import annotations

import re
from collections import defaultdict

import pytest

from raftstorm.harness import plugins
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.targets import MINORITY_WEIGHTS, WEIGHTS
from raftstorm.harness.plugins.fault import ClusterView
from tests.paths import manual_page

KINDS = plugins.names("fault")
VIEW = ClusterView(("n1", "n2", "n3"), "n1")
PLACEHOLDERS = {
    "TARGET": tuple(WEIGHTS),
    "MINOR": tuple(MINORITY_WEIGHTS),
    "SCOPE": ("everywhere", "node", "link", "groups"),
}


def second_column(page: str, header: str) -> dict[str, str]:
    """Join a table's second column by kind of fault. A row without a kind continues the one above."""
    table = manual_page(page).read_text().split(f"| {header} |", 1)[1].split("\n\n", 1)[0]
    cells: dict[str, str] = defaultdict(str)
    kinds: list[str] = []
    for row in table.splitlines()[2:]:
        _, first, second, *_ = row.split("|")
        kinds = [kind for kind in re.findall(r"[\w-]+", first) if kind in KINDS] or kinds
        for kind in kinds:
            cells[kind] += second
    return cells


def expand(name: str) -> list[str]:
    for placeholder, values in PLACEHOLDERS.items():
        if placeholder in name:
            return [name.replace(placeholder, value) for value in values]
    return [name]


def accepted_values(kind: str, invalid_details: dict[str, object], pattern: str) -> list[str]:
    """Read the accepted values from the error message for an invalid one."""
    with pytest.raises(BadInput) as error:
        plugins.load("fault", kind).from_schedule(invalid_details, VIEW)
    match = re.search(pattern, str(error.value))
    assert match is not None, error.value
    return re.split(r", | or ", match[1])


@pytest.mark.parametrize("kind", KINDS)
def test_variants(kind: str) -> None:
    names = re.findall(r"`([^`]+)`", second_column("faults.md", "Kind | Variant | Effect")[kind])
    assert {variant for name in names for variant in expand(name)} == set(plugins.load("fault", kind).variants)


@pytest.mark.parametrize("kind", KINDS)
def test_keys_and_shapes_of_exact_faults(kind: str) -> None:
    row = second_column("schedules.md", "Kind | Details")[kind]
    keys = accepted_values(kind, {"zzz": 1}, r"there are: (.*)$")
    assert {key for key in keys if not re.search(rf"`{key}\b", row)} == set()
    if "shape" in keys:
        shapes = accepted_values(kind, {"nodes": ["n1"], "shape": "zzz"}, r"'shape' takes (.*), not 'zzz'$")
        assert {shape for shape in shapes if f'"{shape}"' not in row} == set()
