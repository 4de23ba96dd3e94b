"""`raftstorm docs`: the pages of docs/, by name."""

from __future__ import annotations

import pytest
from click.testing import CliRunner

from raftstorm.harness.cli.manual import docs
from raftstorm.harness.errors import BadInput
from tests.paths import ROOT

PAGES = ROOT / "docs"
RELEASED_PAGES = """
adding-a-checker adding-a-fault adding-a-system adding-a-workload architecture bugs causes checkers checking
client-protocol compatibility dependencies door-protocol etcd exploring faults findings history-format
how-faults-work live messages-format nats nightly places rabbitmq read-modes running schedules serve simulation
storage-format testing trace-format transactions workloads
"""


def test_every_page_is_listed_with_its_title() -> None:
    lines = CliRunner().invoke(docs).output.splitlines()
    assert [line.split()[0] for line in lines] == sorted(page.stem for page in PAGES.rglob("*.md"))
    assert "faults Faults" in [" ".join(line.split()) for line in lines]


@pytest.mark.parametrize("name", ["faults", "faults.md"])
def test_a_page_is_plain_markdown_without_a_terminal(name: str) -> None:
    assert CliRunner().invoke(docs, [name]).output == (PAGES / "reference/faults.md").read_text("utf-8")


@pytest.mark.parametrize("name", RELEASED_PAGES.split())
def test_released_page_names_are_accepted(name: str) -> None:
    assert CliRunner().invoke(docs, [name], catch_exceptions=False).output.startswith("# ")


def test_an_unknown_page_gets_a_suggestion() -> None:
    with pytest.raises(BadInput, match=r"no page named 'fault': did you mean 'faults'\?"):
        CliRunner().invoke(docs, ["fault"], catch_exceptions=False)
