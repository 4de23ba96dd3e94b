"""`raftstorm docs`: the pages of docs/, by name."""

from __future__ import annotations

import pytest
from click.testing import CliRunner

from raftstorm.harness.cli.manual import docs
from raftstorm.harness.errors import BadInput
from tests.paths import ROOT

PAGES = ROOT / "docs"


def test_every_page_is_listed_with_its_title() -> None:
    lines = CliRunner().invoke(docs).output.splitlines()
    assert [line.split()[0] for line in lines] == sorted(page.stem for page in PAGES.rglob("*.md"))
    assert "faults Faults" in [" ".join(line.split()) for line in lines]


@pytest.mark.parametrize("name", ["faults", "faults.md"])
def test_a_page_is_printed_as_it_is_where_nobody_looks(name: str) -> None:
    assert CliRunner().invoke(docs, [name]).output == (PAGES / "reference/faults.md").read_text("utf-8")


def test_the_nearest_page_is_told() -> None:
    with pytest.raises(BadInput, match=r"no page named 'fault': did you mean 'faults'\?"):
        CliRunner().invoke(docs, ["fault"], catch_exceptions=False)
