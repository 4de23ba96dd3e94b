"""No batch command reports a pass when its runs could not be fully checked."""

from __future__ import annotations

import json
from pathlib import Path
from xml.etree import ElementTree

import pytest

from tests.command import command

pytestmark = pytest.mark.usefixtures("in_tmp_path")

# At this rate too few operations complete for a verdict.
OPTIONS = {
    "nemesis": "none",
    "rate": 1,
    "time-limit": 1,
    "nodes": 3,
    "workload": "register",
    "seed": 1,
}
FLAGS = [word for name, value in OPTIONS.items() for word in (f"--{name}", str(value))]


@pytest.mark.heavy
def test_explore(capsys: pytest.CaptureFixture[str]) -> None:
    assert command("explore", *FLAGS, "--runs", "4", "--jobs", "1", "--json") == 2
    out, err = capsys.readouterr()
    assert "UNKNOWN: 4 of 4 runs could not be fully checked (" in err
    assert json.loads(out)["verdict"] == "unknown"


@pytest.mark.heavy
def test_hunt(capsys: pytest.CaptureFixture[str]) -> None:
    assert command("bugs", "hunt", "never-sync", *FLAGS, "--runs-per-bug", "2", "--jobs", "1", "--json") == 2
    bug, control = json.loads(capsys.readouterr().out)["bugs"]
    assert bug["found"]
    assert control["inconclusive"].startswith("2 of 2 runs could not be fully checked")


@pytest.mark.heavy
def test_series_shrink_and_pinpoint(capsys: pytest.CaptureFixture[str]) -> None:
    assert command("run", "--cluster", "sim", *FLAGS, "--runs", "2") == 2
    assert command("shrink", "--jobs", "1") == 3
    assert "this one is inconclusive" in capsys.readouterr().err
    assert command("pinpoint") == 3
    assert "is unknown" in capsys.readouterr().err


@pytest.mark.processes
@pytest.mark.parametrize("shard", ["1/1", "2/2"], ids=["unknown runs", "empty shard"])
def test_nightly(shard: str, capsys: pytest.CaptureFixture[str]) -> None:
    options = OPTIONS | {"name": "a", "cluster": "sim", "runs": 1}
    Path("night.toml").write_text("[[cell]]\n" + "\n".join(f"{name} = {value!r}" for name, value in options.items()))
    assert command("nightly", "night.toml", "--shard", shard) == 2
    assert capsys.readouterr().out.startswith("Inconclusive.")
    folder = Path("results/nights/latest")
    assert "<h1>Inconclusive</h1>" in (folder / "index.html").read_text()
    assert "Not fully checked" in (folder / "summary.md").read_text()
    assert len(ElementTree.parse(folder / "junit.xml").findall(".//error")) == 1
