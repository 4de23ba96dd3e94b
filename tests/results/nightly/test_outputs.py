"""The text, Markdown, JUnit, JSON and HTML outputs of a nightly run."""

from __future__ import annotations

import json
import re
import subprocess
from pathlib import Path
from xml.etree import ElementTree

import msgspec
import pytest
from markdown_it import MarkdownIt

from raftstorm.harness.cli.manual import with_tables
from raftstorm.results.analysis.failure_signature import ObservedFailure
from raftstorm.results.bugs.finished_run import Outcome
from raftstorm.results.bugs.short_schedule import ShortSchedule
from raftstorm.results.nightly import artifacts
from raftstorm.results.nightly.comparison import AbsentFailure, CurrentFailure, UntestedFailure
from raftstorm.results.nightly.journal_entry import CellRun, Revision
from raftstorm.results.nightly.outputs import write_outputs
from raftstorm.results.nightly.reader import ENTRY_LINES, JOURNAL, read_entries
from raftstorm.results.nightly.regressions import Regression
from raftstorm.results.storage.claims import Claim
from raftstorm.results.storage.errors import StoreError
from tests.paths import manual_page
from tests.results.nightly.fake_results import LOST, STALE, TWICE, VOTE, encode_entry, write_nightly

HOSTILE = "</script><script>alert(1)</script> ``` \x1b[31m ]]>\n&"


def change(folder: Path, index: int, **fields: object) -> None:
    """Modify one journal entry."""
    runs = read_entries(folder / JOURNAL, ENTRY_LINES)
    runs[index] = msgspec.structs.replace(runs[index], **fields)
    (folder / JOURNAL).write_bytes(b"".join(map(encode_entry, runs)))


def keep_runs(folder: Path, report_bytes: int = 100) -> None:
    """Create the run directories that the journal refers to."""
    for run in read_entries(folder / JOURNAL, ENTRY_LINES):
        if run.run:
            (folder / run.run / "nodes" / "n1").mkdir(parents=True)
            (folder / run.run / "run.json").write_text("{}")
            (folder / run.run / "nodes" / "n1" / "trace.jsonl").write_text("{}\n")
            (folder / run.run / "messages.jsonl").write_bytes(b"." * 1000)
            (folder / run.run / "report.html").write_bytes(b"." * report_bytes)


@pytest.fixture
def nights(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> tuple[Path, Path]:
    """Two results; the second adds one bug and fixes another."""
    monkeypatch.delenv("GITHUB_STEP_SUMMARY", raising=False)
    first = write_nightly(tmp_path, 1, {LOST: 0.05, TWICE: 0.1})
    second = write_nightly(tmp_path, 2, {STALE: 0.1, TWICE: 0.1}, sources=2)
    keep_runs(second)
    change(second, 0, outcome=Outcome.STARVED, reason="processes woke 250 ms late", failures=(), run=None)
    return first, second


def test_assertions_that_held_in_no_run(nights: tuple[Path, Path]) -> None:
    folder = nights[1]
    change(folder, 1, assertions={'sometimes "once"': True, 'sometimes "<never>"': False})
    change(folder, 2, assertions={'sometimes "once"': False})
    assert 'Coverage: 1 of 2 assertions never held: sometimes "<never>".' in write_outputs(folder, [], [])
    assert 'never held: sometimes `"<never>"`.' in (folder / "summary.md").read_text()
    assert "&lt;never&gt;" in (folder / "index.html").read_text()
    assert list(json.loads((folder / "night.json").read_text())["assertions"].values()) == [True, False]


def test_summaries(nights: tuple[Path, Path]) -> None:
    first, second = nights
    text = write_outputs(second, [first], ["etcd: held twice"])
    artifact = second / "failures" / "reads-partition+kill-21"
    assert text.splitlines() == [
        "1 unexpected failure, 1 expected failure. 120 runs: 95 valid, 24 invalid, 1 starved machine.",
        "NEW    stale read, 3 cells   10 of 119   0000001..0000002",
        "KNOWN  held twice, 3 cells   16 of 119   since 1 December, expected",
        "GONE?  lost write            3 of 40 before, 0 of 39 now; 14 more runs to confirm",
        "Tested: raft (commit 0000002).",
        "stale read: stale-read, details",
        f"  replay: raftstorm replay {artifact}",
    ]
    markdown = (second / "summary.md").read_text()
    assert "| NEW | stale read, 3 cells | 10 of 119 | 0000001..0000002 |" in markdown
    assert f"```sh\nraftstorm replay {artifact}\n```" in markdown
    assert f"- **Artifact:** {artifact}" in markdown.replace("`", "")
    for name in ("junit.xml", "index.html"):  # every output uses the same denominator
        assert set(re.findall(r"(\d+ of \d+) conclusive", (second / name).read_text())) == {"10 of 119", "16 of 119"}


def test_result_without_failures(tmp_path: Path) -> None:
    assert (
        write_outputs(write_nightly(tmp_path, 1, runs=2), [], [])
        == "No failures. 6 runs: 6 valid.\nTested: raft (commit 0000001)."
    )
    assert (
        write_outputs(write_nightly(tmp_path, 2, runs=0), [], [])
        == "Inconclusive. 0 runs.\nNot fully checked: no runs were executed."
    )
    folder = write_nightly(tmp_path, 3, runs=2)
    change(folder, 0, canary=True)
    assert write_outputs(folder, [], []).startswith(
        "Inconclusive. 5 runs: 5 valid.\nNot fully checked: the canary was not found."
    )
    change(folder, 0, outcome=Outcome.INVALID)
    assert (
        write_outputs(folder, [], [])
        == "No failures. 5 runs: 5 valid. The canary was found.\nTested: raft (commit 0000001)."
    )


def test_many_failures_fit_on_one_screen(tmp_path: Path) -> None:
    folder = write_nightly(tmp_path, 1, runs=20)
    for index in range(20):
        found = ObservedFailure(msgspec.structs.replace(STALE, kind=f"kind-{index}"), "details")
        change(folder, index, outcome=Outcome.INVALID, failures=(found,))
    text = write_outputs(folder, [], [])
    assert "and 13 more in index.html" in text
    assert len(text.splitlines()) <= 24


def test_the_summary_lists_the_events_between_the_cause_and_the_command(tmp_path: Path) -> None:
    folder = write_nightly(tmp_path, 1, runs=1)
    events = (Claim(text="lost power", node="n1", time=2_000_000_000),)
    change(folder, 0, outcome=Outcome.INVALID, failures=(ObservedFailure(STALE, "it", cause="why", events=events),))
    assert "stale read: it\n  context: why\n    2.00 s n1 lost power\n  replay" in write_outputs(folder, [], [])


def test_commit_range_is_counted(tmp_path: Path) -> None:
    def git(*arguments: str) -> str:
        command = ["git", "-C", str(tmp_path), "-c", "user.name=a", "-c", "user.email=a@example.org", *arguments]
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()

    git("init", "-q")
    commits = [git("commit", "-q", "--allow-empty", "-m", "x") or git("rev-parse", "HEAD") for _ in range(5)]
    nights = [write_nightly(tmp_path, day, {STALE: 1} if day == 2 else {}, runs=1, cells=["a"]) for day in (1, 2)]
    for folder, commit in zip(nights, (commits[0], commits[-1]), strict=True):
        (tested,) = (run.tested for run in read_entries(folder / JOURNAL, ENTRY_LINES))
        change(folder, 0, tested=msgspec.structs.replace(tested, commit=commit))
    text = write_outputs(nights[1], nights[:1], [], [tmp_path / "nothing", tmp_path])
    assert f"{commits[0][:7]}..{commits[-1][:7]} (4 commits)" in text


def cases(folder: Path) -> dict[tuple[str | None, str | None], str]:
    """Map each JUnit test to its result."""
    found = {}
    for case in ElementTree.parse(folder / "junit.xml").iter("testcase"):
        kinds = [child.tag for child in case if child.tag != "system-out"]
        found[case.get("classname"), case.get("name")] = kinds[0] if kinds else "passed"
    return found


def test_junit_names_are_stable(nights: tuple[Path, Path]) -> None:
    first, second = nights
    write_outputs(first, [], ["etcd: held twice"])
    write_outputs(second, [first], ["etcd: held twice"])
    before, after = cases(first), cases(second)
    assert before.keys() < after.keys()
    lost = [name for name in before if name[1] == "register: linearizable: lost-write"]
    assert {before[name] for name in lost} == {"failure"}
    assert {after[name] for name in lost} == {"passed"}
    assert after["raftstorm.deep", "register: linearizable: stale-read"] == "failure"
    assert after["raftstorm.deep", "lock: exclusion: held-twice"] == "skipped"
    assert after["raftstorm.deep", "runs"] == "failure"


def test_inconclusive_cell_is_a_junit_error(tmp_path: Path) -> None:
    folder = write_nightly(tmp_path, 1, runs=1)
    change(folder, 0, outcome=Outcome.HARNESS, reason=HOSTILE)
    write_outputs(folder, [], [])
    assert [*cases(folder).values()] == ["error", "passed", "passed"]
    for index in (1, 2):
        change(folder, index, outcome=Outcome.UNKNOWN)
    assert write_outputs(folder, [], []).startswith("Inconclusive. 3 runs: 2 unknown, 1 harness failure.")


def test_json_output(nights: tuple[Path, Path]) -> None:
    first, second = nights
    write_outputs(second, [first], [])
    content = json.loads((second / "night.json").read_text())
    assert [(one["word"], one["failure"]["kind"]) for one in content["found"]] == [
        ("NEW", "stale-read"),
        ("KNOWN", "held-twice"),
    ]
    assert content["runs"]["starved machine"] == 1
    assert content["missing"][0]["failure"]["kind"] == "lost-write"


@pytest.mark.parametrize("kind", [CellRun, CurrentFailure, AbsentFailure, UntestedFailure, Regression])
def test_manual_documents_every_key(kind: type[msgspec.Struct]) -> None:
    formats = with_tables(manual_page("nightly-reference.md").read_text("utf-8")).partition("## Formats")[2]
    assert [field.name for field in msgspec.structs.fields(kind) if f"`{field.encode_name}`" not in formats] == []


def test_summary_is_appended_to_the_github_job(nights: tuple[Path, Path], monkeypatch: pytest.MonkeyPatch) -> None:
    summary = nights[0].parent / "step.md"
    summary.write_text("before\n")
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", str(summary))
    write_outputs(nights[1], nights[:1], [])
    assert summary.read_text() == "before\n" + (nights[1] / "summary.md").read_text()


def test_artifacts_respect_the_size_limit(nights: tuple[Path, Path], monkeypatch: pytest.MonkeyPatch) -> None:
    """A run of each failure comes first, then their reports, then other runs."""
    folder = nights[1]
    monkeypatch.setattr(artifacts, "MAX_BYTES", 2 * 5 + 100 + 3 * 5)
    for _ in range(2):  # writing the outputs is idempotent
        write_outputs(folder, [], [])
        files = [path for path in (folder / "failures").rglob("*") if path.is_file()]
        assert sum(path.stat().st_size for path in files) == 2 * 5 + 100 + 3 * 5
        assert {path.name for path in files} == {"run.json", "trace.jsonl", "report.html"}
        assert len([*(folder / "failures").iterdir()]) == 5
    links = re.findall(r'href="([^"]+)"', (folder / "index.html").read_text())
    assert len(links) == 1, "only one report fits"
    assert all((folder / link.replace("%2B", "+")).is_file() for link in links)


def test_run_with_several_failures_is_copied_once(nights: tuple[Path, Path]) -> None:
    folder = nights[1]
    (folder / JOURNAL).write_bytes(
        b"".join(map(encode_entry, _with_all_failures(read_entries(folder / JOURNAL, ENTRY_LINES))))
    )
    write_outputs(folder, [], [])
    assert [*(folder / "failures").glob("*/report.html")]


def _with_all_failures(runs: list[CellRun]) -> list[CellRun]:
    every = tuple({seen.failure: seen for run in runs for seen in run.failures}.values())
    assert len(every) > 1
    return [msgspec.structs.replace(run, failures=every) if run.failures else run for run in runs]


def test_untrusted_text_is_escaped(tmp_path: Path) -> None:
    folder = write_nightly(tmp_path, 1, {STALE: 1}, runs=1)
    hostile = ObservedFailure(msgspec.structs.replace(STALE, kind=HOSTILE), HOSTILE)
    change(folder, 0, failures=(hostile,), command=f"raftstorm {HOSTILE}", run="../../etc", cell="<b>/``")
    text = write_outputs(folder, [], [])
    assert "\x1b" not in text
    page = (folder / "index.html").read_text()
    assert "<script" not in page
    assert "<b>/" not in page
    assert "http" not in page.replace("http-equiv", "")
    assert not re.search("<script|<b>", MarkdownIt().enable("table").render((folder / "summary.md").read_text()))
    assert ElementTree.parse(folder / "junit.xml")
    assert not (folder / "failures").exists()


def test_unreadable_journal(tmp_path: Path) -> None:
    with pytest.raises(StoreError, match=r"journal.jsonl cannot be read: No such file"):
        write_outputs(tmp_path, [], [])
    good, bad = write_nightly(tmp_path, 1, runs=1), write_nightly(tmp_path, 2, runs=1)
    (bad / JOURNAL).write_text("[]\n")
    assert (
        write_outputs(good, [bad, tmp_path / "none"], [])
        == "No failures. 3 runs: 3 valid.\nTested: raft (commit 0000001)."
    )
    with pytest.raises(StoreError, match="is corrupt"):
        write_outputs(bad, [], [])


def test_last_attempt_counts(tmp_path: Path) -> None:
    folder = write_nightly(tmp_path, 1, {VOTE: 1}, runs=1)
    again: CellRun = read_entries(folder / JOURNAL, ENTRY_LINES)[0]
    with (folder / JOURNAL).open("ab") as file:
        file.write(
            encode_entry(msgspec.structs.replace(again, outcome=Outcome.VALID, failures=(), tries=2)) + b'{"cut off'
        )
    assert '"Vote persistence" violated, 2 cells   2 of 2' in write_outputs(folder, [], [])


def write_entries(folder: Path, *changes) -> Path:
    """Writes a result with one invalid run for each set of changed fields."""
    write_nightly(folder.parent, int(folder.name[-2:]), {STALE: 1}, cells=["a"], runs=len(changes))
    for index, fields in enumerate(changes):
        change(folder, index, **fields)
    return folder


@pytest.mark.processes
def test_junit_gives_each_cell_its_own_cause(tmp_path: Path) -> None:
    causes = {"partition": "n1 was cut off", "pause": "n1 was paused"}
    runs = [{"cell": cell, "failures": (ObservedFailure(STALE, "stale", cause=text),)} for cell, text in causes.items()]
    write_outputs(folder := write_entries(tmp_path / "night-01", *runs), [], [])
    for cell, cause in causes.items():
        failure = ElementTree.parse(folder / "junit.xml").find(
            f".//*[@classname='raftstorm.{cell}'][@name!='runs']/failure"
        )
        assert re.findall("Context: (.*)", failure.text) == [cause]


@pytest.mark.processes
def test_expected_failures_get_no_cross_and_no_issue(tmp_path: Path) -> None:
    known = (ObservedFailure(msgspec.structs.replace(LOST, pattern="lost write"), "lost"),)
    runs = [{"cell": "own", "failures": (), "expected": known}, {"cell": "known", "failures": known}, {"cell": "bad"}]
    write_outputs(folder := write_entries(tmp_path / "night-01", *runs), [], ["lost write"])
    assert re.findall(r'class="mark (\w+)"', (folder / "index.html").read_text()) == ["expected", "expected", "invalid"]
    assert [path.read_text().split(" [")[0] for path in folder.glob("issues/*/*")] == ["# stale read"]


@pytest.mark.processes
def test_a_changed_image_with_the_same_commit_is_a_new_version(tmp_path: Path) -> None:
    def tested(digest: str, built: str) -> Revision:
        return Revision(commit="a" * 40, sources="b" * 40, clean=True, digest=f"sha256:{digest * 64}", built=built)

    first = write_entries(tmp_path / "night-01", {"tested": tested("1", "x"), "failures": (), "outcome": Outcome.VALID})
    rebuilt = write_entries(tmp_path / "night-02", {"tested": tested("1", "y")})
    pulled = write_entries(tmp_path / "night-03", {"tested": tested("2", "x")})
    assert re.search("RARE .* aaaaaaa passed before", write_outputs(rebuilt, [first], []))
    assert re.search(f"NEW .* {'1' * 12}..{'2' * 12}", write_outputs(pulled, [first], []))


@pytest.mark.processes
def test_a_schedule_that_no_longer_runs_leaves_the_cell_checked(tmp_path: Path) -> None:
    schedule = ShortSchedule(
        failure=STALE, observation=ObservedFailure(STALE), text="", options={}, size="", failed=5, runs=5
    )
    replay = {"failures": (), "outcome": Outcome.HARNESS, "schedule": schedule}
    folder = write_entries(tmp_path / "night-01", {"failures": (), "outcome": Outcome.VALID}, replay, replay)
    assert write_outputs(folder, [], []).startswith("No failures.")


def test_each_run_of_a_search_counts(tmp_path: Path) -> None:
    folder = write_entries(
        tmp_path / "night-01", {"searched": {Outcome.VALID: 30, Outcome.UNKNOWN: 2}}, {"searched": {}}
    )
    assert "32 runs: 30 valid, 2 unknown." in write_outputs(folder, [], [])
