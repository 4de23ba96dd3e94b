"""Cells that expect a failure or require a program, from the configuration to every output."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from xml.etree import ElementTree

import msgspec
import pytest

from raftstorm.harness.nightly import session
from raftstorm.harness.nightly.config import Requirements, read_config
from raftstorm.harness.nightly.journal_entries import verdict_entry
from raftstorm.harness.nightly.plan import PlannedRun, Shard, plan_runs
from raftstorm.results.analysis.failure_signature import Failure, ObservedFailure
from raftstorm.results.bugs.finished_run import Outcome
from raftstorm.results.nightly.journal_entry import CellRun, Revision
from raftstorm.results.nightly.outputs import write_outputs
from raftstorm.results.nightly.reader import read_result
from raftstorm.results.storage.stored_verdict import decode_verdict
from tests.command import command

pytestmark = pytest.mark.usefixtures("in_tmp_path")
LATEST = Path("results/nights/latest")


class ScriptedRunners:
    """Gives each run the anomalies that are listed for its cell and number."""

    def __init__(self) -> None:
        self.kinds: dict[tuple[str, int], list[str]] = {}
        self.started: list[tuple[str, int]] = []

    def run(self, runs: Iterable[PlannedRun], *, simulated: bool) -> Iterator[tuple[PlannedRun, CellRun]]:
        for run in runs:
            self.started.append((run.cell, run.number))
            anomalies = [
                {"checker": "register: linearizable", "kind": kind, "text": kind}
                for kind in self.kinds.get((run.cell, run.number), [])
            ]
            verdict = {"verdict": "invalid" if anomalies else "valid", "checkers": [], "anomalies": anomalies}
            yield run, verdict_entry(replace(run, tested=Revision()), decode_verdict(verdict))


@pytest.fixture
def runners(monkeypatch: pytest.MonkeyPatch) -> ScriptedRunners:
    runners = ScriptedRunners()
    monkeypatch.setattr(session, "open_runners", lambda *_: nullcontext(runners))
    return runners


def cell(name: str, extra: str = "", runs: int = 1) -> str:
    return f'[[cell]]\nname = "{name}"\ncluster = "sim"\nruns = {runs}\n{extra}\n'


def nightly(text: str, *options: str) -> int:
    Path("night.toml").write_text(text, "utf-8")
    return command("nightly", "night.toml", *options)


def junit_case(cell: str, name: str) -> ElementTree.Element:
    (case,) = ElementTree.parse(LATEST / "junit.xml").findall(f".//*[@classname='raftstorm.{cell}'][@name='{name}']")
    return case


PAIR = cell("bug", 'expected = "stale read"\ntolerated = ["lost write"]', runs=3) + cell("bug.control")


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("kinds", "exit_code"),
    [
        ({("bug", 0): ["stale-read"]}, 0),
        ({("bug", 0): ["stale-read", "lost-write"]}, 0),
        ({("bug", 0): ["stale-read", "wrong-value"]}, 1),
        ({("bug", 0): ["stale-read"], ("bug.control", 0): ["stale-read"]}, 1),
        ({("bug", 0): ["stale-read"], ("bug.control", 0): ["lost-write"]}, 1),
        ({("bug", 0): ["lost-write"]}, 2),
        ({}, 2),
    ],
)
def test_expected_failure_must_occur_and_excuses_only_its_cell(runners, kinds, exit_code) -> None:
    runners.kinds = kinds
    assert nightly(PAIR) == exit_code


def test_cell_ends_with_its_first_reproduction(runners, capsys) -> None:
    runners.kinds = {("bug", 1): ["stale-read"]}
    assert nightly(PAIR) == 0
    assert "EXPECTED  stale read, bug   in run 2" in capsys.readouterr().out
    assert command("nightly", "night.toml", "--resume") == 0
    assert runners.started == [("bug", 0), ("bug.control", 0), ("bug", 1)]
    (reproduction,) = json.loads((LATEST / "night.json").read_bytes())["reproductions"]
    assert (reproduction["runs"], reproduction["failure"]["kind"]) == (2, "stale-read")
    assert junit_case("bug", "shows the expected failure").find("error") is None


def test_outputs_lead_to_the_report_of_an_expected_failure() -> None:
    failure = Failure("raft", "", "election-safety", "two-leaders", "one-leader-a-term")
    entry = CellRun(
        cell="bug",
        number=0,
        seed=1,
        backend="sim",
        simulated=True,
        outcome=Outcome.INVALID,
        tested=Revision(adapter="raft-rs"),
        expected=(ObservedFailure(failure, "n1 and n2 both led"),),
        run="runs/bug-0",
    )
    Path("night/runs/bug-0").mkdir(parents=True)
    Path("night/runs/bug-0/report.html").write_text("the report")
    Path("night/journal.jsonl").write_bytes(msgspec.json.encode(entry) + b"\n")
    result = replace(read_result(Path("night")), expectations={"bug": "one-leader-a-term"})
    summary = write_outputs(result, [], [])
    assert 'EXPECTED  "Election safety" violated, bug' in summary
    assert summary.endswith("night/index.html")
    page = Path("night/index.html").read_text()
    (link,) = re.findall('<a href="(.*?)"', page)
    assert link.startswith("failures/"), "CI does not upload runs/"
    assert Path("night", link).read_text() == "the report"
    assert "Tested: raft-rs (" in page, "an adapter's library is not the bundled node"


def test_failure_that_a_cell_now_expects_is_not_gone(runners) -> None:
    runners.kinds = {("bug", 0): ["stale-read"]}
    assert nightly(cell("bug"), "--seed", "1") == 1
    assert nightly(cell("bug", 'expected = "stale read"'), "--seed", "2") == 0
    assert json.loads((LATEST / "night.json").read_bytes())["missing"] == []


def test_missed_failure_is_in_every_output(runners, capsys) -> None:
    assert nightly(PAIR) == 2
    for text in (capsys.readouterr().out, *((LATEST / name).read_text() for name in ("summary.md", "index.html"))):
        assert "the expected failure did not occur in cell bug" in text
        assert "not in 3 runs" in text
    assert json.loads((LATEST / "night.json").read_bytes())["reproductions"][0]["failure"] is None
    assert junit_case("bug", "shows the expected failure").find("error").get("type") == "missed"


OLD = cell("old", """requires = { "echo '<b>v3.5.16'" = "3.5.1" }\nnode-command = "./missing\"""")


@pytest.mark.processes
def test_skipped_cell_is_in_every_output(runners, capsys) -> None:
    assert nightly(OLD + cell("here", 'requires = { "echo v3.5.16" = "3.5" }'), "--json") == 0
    assert runners.started == [("here", 0)]
    reason = "needs 3.5.1, but `echo '<b>v3.5.16'` printed: <b>v3.5.16"
    output = capsys.readouterr()
    assert "No failures, 1 cell skipped." in output.err
    assert f"SKIPPED  old: {reason}" in output.err
    assert json.loads(output.out.splitlines()[-1])["skipped"] == {"old": reason}
    assert json.loads((LATEST / "night.json").read_bytes())["skipped"] == {"old": reason}
    assert junit_case("old", "runs").find("skipped").get("message") == reason
    assert "printed: &lt;b&gt;v3.5.16" in (LATEST / "index.html").read_text()
    assert "printed: `<b>v3.5.16" in (LATEST / "summary.md").read_text()


@pytest.mark.processes
def test_result_is_inconclusive_if_every_cell_is_skipped(runners) -> None:
    assert nightly(OLD) == 2


def test_missing_program_is_an_error_unless_the_cell_requires_it(runners) -> None:
    missing = '[[cell]]\nname = "a"\nsystem = "etcd"\ncluster = "local"\nserver = "missing"\n'
    assert nightly(missing + cell("b")) == 3


@pytest.mark.processes
@pytest.mark.parametrize(
    ("command", "version", "reason"),
    [
        ("echo v2.12.1", "2.12", None),
        ("python3 -c 'import msgspec'", "", None),
        ("echo 2.12.10", "2.12.1", "needs 2.12.1, but `echo 2.12.10` printed: 2.12.10"),
        ("echo 1.2.12", "2.12", "needs 2.12, but `echo 1.2.12` printed: 1.2.12"),
        ("echo 2.12; false", "2.12", "`echo 2.12; false` failed: 2.12"),
        ("echo Error; echo hint; false", "", "`echo Error; echo hint; false` failed: Error"),
    ],
)
def test_requirement(command, version, reason) -> None:
    assert Requirements(Path()).unmet({command: version}) == reason


@pytest.mark.processes
def test_missing_program_is_reported_with_its_directory() -> None:
    Path("findings").mkdir()
    reason = Requirements(Path("findings")).unmet({"programs/etcd --version": "3.5"})
    assert reason.startswith("`programs/etcd --version` failed in findings: programs/etcd: ")


@pytest.mark.heavy
def test_selected_cells_are_remembered_and_others_are_not_loaded(runners, capsys) -> None:
    text = cell("a") + cell("a.control") + cell("b", 'system = "missing.py"')
    assert nightly(text, "--cell", "a") == 0
    assert command("nightly", "night.toml", "--resume") == 0
    assert runners.started == [("a", 0), ("a.control", 0)]
    assert nightly(text, "--cell", "c") == 3
    assert "no cell whose name begins with 'c'" in " ".join(capsys.readouterr().err.split())
    assert nightly(text, "--cell", "a.contorl") == 3
    assert "did you mean 'a.control'?" in " ".join(capsys.readouterr().err.split())


@pytest.mark.parametrize("line", ['expected = ""', 'tolerated = ["lost"]', 'requires = "etcd"', 'expectd = "lost"'])
def test_invalid_cell_settings_are_refused(runners, line) -> None:
    assert nightly(cell("a", line)) == 3


def test_runs_of_a_cell_that_expects_a_failure_stay_in_one_shard() -> None:
    Path("night.toml").write_text(PAIR + cell("other", runs=2))
    cells = read_config("night.toml").cells
    shards = [[(run.cell, run.number) for run in plan_runs(cells, 1, Shard(part, 2), Path())] for part in (1, 2)]
    assert shards == [[("bug", 0), ("other", 0), ("bug", 1), ("bug", 2)], [("bug.control", 0), ("other", 1)]]
