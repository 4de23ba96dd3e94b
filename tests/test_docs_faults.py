"""The tables of faults: docs/reference/faults.md names every variant and no other, docs/guides/schedules.md every key
of a fault."""

from __future__ import annotations

import re
from collections import defaultdict

import pytest

from raftstorm.harness import plugins
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.fault import ClusterView, FaultKind
from raftstorm.harness.nemesis.targets import WEIGHTS
from tests.paths import manual_page

KINDS = plugins.names("fault")
VIEW = ClusterView(("n1", "n2", "n3"), "n1")
STANDS_FOR = {"TARGET": tuple(WEIGHTS), "PLACE": ("everywhere", "node", "link", "groups")}


def rows(page: str, header: str) -> dict[str, str]:
    """Kind -> the second cells of its rows. A row without a kind belongs to the one above."""
    table = (manual_page(page)).read_text().split(f"| {header} |", 1)[1].split("\n\n", 1)[0]
    cells: dict[str, str] = defaultdict(str)
    kinds: list[str] = []
    for row in table.splitlines()[2:]:
        _, first, second, *_ = row.split("|")
        kinds = [kind for kind in re.findall(r"[\w-]+", first) if kind in KINDS] or kinds
        for kind in kinds:
            cells[kind] += second
    return cells


def spelled_out(names: list[str]) -> set[str]:
    """`storm-TARGET` as every target has it."""
    return {
        name.replace(word, each)
        for name in names
        for word, many in [next(((w, m) for w, m in STANDS_FOR.items() if w in name), ("", ("",)))]
        for each in many
    }


@pytest.mark.parametrize("kind", KINDS)
def test_variants(kind: str) -> None:
    named = re.findall(r"`([^`]+)`", rows("faults.md", "kind | variant | what happens")[kind])
    assert spelled_out(named) == set(plugins.load("fault", kind).variants)


@pytest.mark.parametrize("kind", KINDS)
def test_keys_and_shapes_of_exact_faults(kind: str) -> None:
    """What there is, the sentence says that refuses what there is not."""
    row = rows("schedules.md", "kind | details")[kind]
    keys = offered(kind, {"zzz": 1}, r"there are: (.*)$")
    assert {key for key in keys if not re.search(rf"`{key}\b", row)} == set()
    if "shape" in keys:
        shapes = offered(kind, {"nodes": ["n1"], "shape": "zzz"}, r"'shape' takes (.*), not 'zzz'$")
        assert {shape for shape in shapes if f'"{shape}"' not in row} == set()


def offered(name: str, details: dict[str, object], told: str) -> list[str]:
    kind: FaultKind = plugins.load("fault", name)
    with pytest.raises(BadInput) as refused:
        kind.exact(details, VIEW)
    found = re.search(told, str(refused.value))
    assert found is not None, refused.value
    return re.split(r", | or ", found[1])
