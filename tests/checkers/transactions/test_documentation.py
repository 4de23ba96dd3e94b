"""Checks the examples, the table of levels and the command output in docs/reference/transactions.md.

Set RAFTSTORM_WRITE_DOCS=1 to regenerate the page.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from raftstorm.checkers.isolation_levels import FORBIDS, IMPLIES, WEAKER_LEVELS, ruled_out
from tests.checkers.transactions.histories import Txn, check_lists, check_registers
from tests.command import command
from tests.paths import manual_page

PAGE = manual_page("transactions.md")
TEXT = PAGE.read_text("utf-8")
FILE = re.compile(r"^```edn file=(\S+)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
COMMAND = re.compile(r"^```console exit=(\d)\n\$ raftstorm (.*?)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
LINE = re.compile(r"p(\d+) (\d+)-(\d+)( failed)?: (.*)")


def examples() -> Iterator[tuple[str, str]]:
    for kind, cell in re.findall(r"^\| (\S+) \| [^|]+ \| (`p\d.*) \|$", TEXT, re.MULTILINE):
        yield kind, cell.replace("`", "").replace("<br>", "\n")


def parsed(line: str) -> Txn:
    match = LINE.fullmatch(line)
    assert match is not None, line
    process, begin, end, failed, steps = match.groups()
    found = [step(*each.split(" ", 2)) for each in re.split(", ", steps)]
    return Txn(int(process), int(begin) * 10, None if end is None else int(end) * 10, found, bool(failed))


def step(f: str, key: str, what: str) -> list[Any]:
    if what.startswith("["):
        return [f, key, [int(each) for each in what.strip("[]").split()]]
    return [f, key, int(what)]


@pytest.mark.parametrize(("kind", "block"), [*examples()])
def test_example(kind: str, block: str) -> None:
    txns = [parsed(line) for line in block.strip().splitlines()]
    check = check_registers if re.search(r"\bw ", block) else check_lists
    level = next((model for model, kinds in FORBIDS.items() if kind in kinds), "strict-serializable")
    assert kind in check(txns, level).details["anomalies"]


def test_every_anomaly_that_is_found_has_an_example() -> None:
    shown = {kind for kind, _ in examples()}
    by_form = {re.sub("-(process|realtime)$", "", kind) for kind in IMPLIES} - {"G1", "G2"}
    assert by_form <= shown


def test_table_matches_the_lattice() -> None:
    rows = re.findall(r"^\| ([a-z, -]+) \| (.+) \|$", TEXT.partition("## What is ruled out")[2], re.MULTILINE)
    for models, anomalies in rows:
        if models == "model":
            continue
        for model, kinds in pairs(models.split(", "), anomalies.split("; ")):
            for kind in kinds.split(", "):
                assert model in ruled_out([kind]), (model, kind)


def pairs(models: list[str], anomalies: list[str]) -> list[tuple[str, str]]:
    assert set(models) <= set(WEAKER_LEVELS)
    return list(zip(models, anomalies if len(anomalies) == len(models) else anomalies * len(models), strict=True))


def test_commands(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("COLUMNS", "100")
    for name, text in FILE.findall(TEXT):
        Path(name).write_text(text)

    def replayed(block: re.Match[str]) -> str:
        assert command(*block[2].split()) == int(block[1])
        out = "\n".join(line.rstrip() for line in capsys.readouterr().out.rstrip().split("\n"))
        return f"```console exit={block[1]}\n$ raftstorm {block[2]}\n{out}\n```"

    found, commands = COMMAND.subn(replayed, TEXT)
    assert commands == TEXT.count("$ raftstorm")
    if "RAFTSTORM_WRITE_DOCS" in os.environ:
        PAGE.write_text(found)
    else:
        assert found == TEXT, "the output changed; set RAFTSTORM_WRITE_DOCS=1 to update the page"
    expecting = re.findall(r"`--guarantee ([a-z-]+)`, and without", TEXT)
    assert [command("check", "on-call.edn", "--model", "rw-register", "--guarantee", each) for each in expecting] == [1]
    assert command("check", "on-call.edn", "--model", "rw-register") == 1
