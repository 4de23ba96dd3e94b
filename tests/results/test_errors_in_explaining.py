"""An error in any step that explains a violation costs neither the verdict nor the exit code, nor another output."""

import json
from pathlib import Path
from xml.etree import ElementTree

import pytest

from tests.command import command_output
from tests.harness.systems.custom.fake_file import QUIET, SYSTEM, write_fake

ROWS = "client,op,value,status,start_ms,end_ms\n0,write,1,ok,0,1\n0,write,2,ok,2,3\n1,read,1,ok,4,5\n"
STEPS = [
    "checkers.linearizability.register.explain",
    "results.analysis.cause.verdict_json.what_clients_saw",
    "results.views.summary.headlines",
    "results.views.report.anomalies.draw",
    "results.views.report.page.order_view",
    "results.views.report.page.excerpt_of",
]


@pytest.fixture(autouse=True)
def expect_errors(contained_errors):
    yield
    assert {str(error) for error in contained_errors} == {"planted"}
    contained_errors.clear()


def break_step(step, monkeypatch):
    def fail(*arguments, **keywords):
        raise TypeError("planted")

    monkeypatch.setattr(f"raftstorm.{step}", fail)


@pytest.mark.parametrize("step", [*STEPS, "results.views.anomaly_text.label"])
def test_check_of_a_file(step, monkeypatch, tmp_path):
    history, report = tmp_path / "history.csv", tmp_path / "report.html"
    history.write_text(ROWS)
    break_step(step, monkeypatch)
    code, out, terminal = command_output("check", str(history), "--json", "--explain", f"--out={report}")
    verdict, page = json.loads(out), report.read_text()
    assert (code, verdict["verdict"]) == (1, "invalid")
    assert 4 in verdict["anomalies"][0]["operations"]
    assert "INVALID" in terminal
    assert "<title>invalid" in page.lower()
    assert "TypeError: planted" in out + terminal + page
    if not step.startswith("checkers"):
        assert all("process 1 read 1" in " ".join(output.split()) for output in (out, terminal, page))


@pytest.mark.virtual_time
def test_a_run_in_which_every_view_fails(monkeypatch):
    write_fake(on_write="machine.memory[key] = -1")
    for step in [*STEPS, "results.views.junit.titles", "results.views.junit.limit_of"]:
        break_step(step, monkeypatch)
    code, out, terminal = command_output("run", *SYSTEM, *QUIET, "--concurrency=4", "--rate=100", "--json")
    verdict = json.loads(out)
    folder = Path(verdict["run"])
    assert (code, verdict["verdict"]) == (1, "invalid")
    assert json.loads((folder / "verdict.json").read_text())["verdict"] == "invalid"
    assert "INVALID" in terminal
    assert ElementTree.parse(folder / "junit.xml").findall("*/*/failure")
    assert "<h1>INVALID" in (folder / "report.html").read_text()
    assert "could not show the causes" in verdict["remark"]
