"""`raftstorm docs`: the pages of docs/, by name."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from click.testing import CliRunner

from raftstorm.harness.cli.app import cli
from raftstorm.harness.cli.manual import docs
from raftstorm.harness.errors import BadInput
from tests.paths import ROOT

PAGES = ROOT / "docs"


def test_every_page_is_listed_with_its_title() -> None:
    lines = CliRunner().invoke(docs).stdout.splitlines()
    names = [page.parent.name if page.stem == "README" else page.stem for page in PAGES.rglob("*.md")]
    assert [line.split()[0] for line in lines] == sorted(names)
    assert "faults Faults" in [" ".join(line.split()) for line in lines]


@pytest.mark.parametrize("name", ["replay", "replay.md"])
def test_a_page_is_plain_markdown_without_a_terminal(name: str) -> None:
    assert CliRunner().invoke(docs, [name]).output == (PAGES / "reference/replay.md").read_text("utf-8")


@pytest.mark.parametrize(
    ("name", "title"),
    [
        ("findings", "# Findings"),
        ("findings.md", "# Findings"),
        ("cowsql", "# Bugs in cowsql's Raft library"),
        ("findings/etcd/README.md", "# Findings in etcd"),
    ],
)
def test_the_page_of_a_directory_has_its_name(name: str, title: str) -> None:
    assert CliRunner().invoke(docs, [name]).output.splitlines()[0] == title


def test_an_unknown_page_gets_a_suggestion() -> None:
    with pytest.raises(BadInput, match=r"no page named 'fault': did you mean 'faults'\?"):
        CliRunner().invoke(docs, ["fault"], catch_exceptions=False)


@pytest.mark.parametrize("name", ["client", "findings", "nats"])
def test_the_list_and_the_links_lead_to_the_examples(name: str) -> None:
    assert f"The examples are in {PAGES / 'examples'}\n" in CliRunner().invoke(docs).stderr
    links = re.findall(r"\]\(([^)]*examples/[^)]*)\)", CliRunner().invoke(docs, [name]).output)
    assert links
    assert all(Path(link).is_absolute() and Path(link).exists() for link in links)


def test_the_api_page_has_signatures_and_docstrings_but_no_bodies() -> None:
    page = CliRunner().invoke(docs, ["api"], catch_exceptions=False).output
    assert ":::" not in page
    assert 'def read_run(name: str = "latest"' in page
    assert "Opens a stored run, given its name or directory." in page
    assert "class Client" in page
    assert "    definite_errors" in page
    assert "return find(" not in page
    assert not re.search(r"def _[a-z]", page)


def test_the_cli_page_has_the_help_of_every_command() -> None:
    page = CliRunner().invoke(cli, ["docs", "cli"], catch_exceptions=False).output
    assert {"run", "explore", "image build"} <= set(re.findall(r"^## raftstorm (.*)", page, re.MULTILINE))
    assert "--time-limit" in page
