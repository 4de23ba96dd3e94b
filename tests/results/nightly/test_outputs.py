"""What is told of a night: on a terminal, to CI systems, to programs and on a page."""

from __future__ import annotations

import json
import re
import subprocess
from pathlib import Path
from xml.etree import ElementTree

import msgspec
import pytest

from raftstorm.results.errors import StoreError
from raftstorm.results.nightly import artifacts
from raftstorm.results.nightly.comparison import AbsentFailure, CurrentFailure
from raftstorm.results.nightly.journal_entry import JournalEntry, ObservedFailure, Outcome, decode_entries, encode_entry
from raftstorm.results.nightly.outputs import write_outputs
from raftstorm.results.nightly.reader import JOURNAL
from raftstorm.results.nightly.regressions import Regression
from tests.paths import manual_page
from tests.results.nightly.fake_results import LOST, STALE, TWICE, VOTE, night

HOSTILE = "</script><script>alert(1)</script> ``` \x1b[31m ]]>\n&"


def change(folder: Path, place: int, **fields: object) -> None:
    """One line of its journal."""
    runs = decode_entries((folder / JOURNAL).read_bytes())
    runs[place] = msgspec.structs.replace(runs[place], **fields)
    (folder / JOURNAL).write_bytes(b"".join(map(encode_entry, runs)))


def keep_runs(folder: Path, report_bytes: int = 100) -> None:
    """Folders for those runs that say they have one."""
    for run in decode_entries((folder / JOURNAL).read_bytes()):
        if run.run:
            (folder / run.run / "nodes" / "n1").mkdir(parents=True)
            (folder / run.run / "run.json").write_text("{}")
            (folder / run.run / "nodes" / "n1" / "trace.jsonl").write_text("{}\n")
            (folder / run.run / "messages.jsonl").write_bytes(b"." * 1000)
            (folder / run.run / "report.html").write_bytes(b"." * report_bytes)


@pytest.fixture
def nights(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> tuple[Path, Path]:
    """The second has a bug more and one less."""
    monkeypatch.delenv("GITHUB_STEP_SUMMARY", raising=False)
    first = night(tmp_path, 1, {LOST: 0.05, TWICE: 0.1})
    second = night(tmp_path, 2, {STALE: 0.1, TWICE: 0.1}, sources=2)
    keep_runs(second)
    change(second, 0, came=Outcome.STARVED, reason="processes woke 250 ms late", failures=(), run=None)
    return first, second


def test_the_morning_text(nights: tuple[Path, Path]) -> None:
    first, second = nights
    text = write_outputs(second, [first], ["etcd: held twice"])
    assert text.splitlines() == [
        "NEW      stale read, 3 cells     10 of 119   since 0000002",
        "KNOWN    held twice, 3 cells     16 of 119   since 1 December, expected",
        "GONE?    lost write              3 of 120 before, 0 of 119 now: 42 more runs",
        "UNKNOWN  runs that say nothing   1 of 120    1 starved machine",
        "replay: raftstorm run --nemesis partition,kill --seed 21",
    ]
    assert (second / "summary.md").read_text() == f"```text\n{text}\n```\n"


def test_a_night_without_failures(tmp_path: Path) -> None:
    assert write_outputs(night(tmp_path, 1, runs=2), [], []) == "Nothing failed in 6 runs."
    assert write_outputs(night(tmp_path, 2, runs=0), [], []) == "No run was made."
    folder = night(tmp_path, 3, runs=2)
    change(folder, 0, canary=True)
    assert write_outputs(folder, [], []).startswith(
        "The canary was not found in 1 run: this night could not have found much."
    )
    change(folder, 0, came=Outcome.INVALID)
    assert write_outputs(folder, [], []) == "Nothing failed in 5 runs."


def test_many_failures_still_fit_on_a_screen(tmp_path: Path) -> None:
    folder = night(tmp_path, 1, runs=20)
    for place in range(20):
        found = ObservedFailure(msgspec.structs.replace(STALE, kind=f"kind-{place}"), "told")
        change(folder, place, came=Outcome.INVALID, failures=(found,))
    text = write_outputs(folder, [], [])
    assert "and 11 more, in index.html" in text
    assert len(text.splitlines()) <= 24


def test_commits_are_counted_where_git_knows_them(tmp_path: Path) -> None:
    def git(*arguments: str) -> str:
        command = ["git", "-C", str(tmp_path), "-c", "user.name=a", "-c", "user.email=a@example.org", *arguments]
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()

    git("init", "-q")
    commits = [git("commit", "-q", "--allow-empty", "-m", "x") or git("rev-parse", "HEAD") for _ in range(5)]
    nights = [night(tmp_path, day, {STALE: 1} if day == 2 else {}, runs=1, cells=["a"]) for day in (1, 2)]
    for folder, commit in zip(nights, (commits[0], commits[-1]), strict=True):
        (tested,) = (run.tested for run in decode_entries((folder / JOURNAL).read_bytes()))
        change(folder, 0, tested=msgspec.structs.replace(tested, commit=commit))
    text = write_outputs(nights[1], nights[:1], [], [tmp_path / "nothing", tmp_path])
    assert f"since {commits[-1][:7]} (4 commits)" in text


def cases(folder: Path) -> dict[tuple[str | None, str | None], str]:
    """What became of each test."""
    found = {}
    for case in ElementTree.parse(folder / "junit.xml").iter("testcase"):
        kinds = [child.tag for child in case if child.tag != "system-out"]
        found[case.get("classname"), case.get("name")] = kinds[0] if kinds else "passed"
    return found


def test_tests_keep_their_names_and_fail_only_while_their_failure_is_seen(nights: tuple[Path, Path]) -> None:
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
    assert after["raftstorm.deep", "runs"] == "passed"


def test_a_cell_that_says_nothing_is_an_error(tmp_path: Path) -> None:
    folder = night(tmp_path, 1, runs=1)
    change(folder, 0, came=Outcome.HARNESS, reason=HOSTILE)
    write_outputs(folder, [], [])
    assert [*cases(folder).values()] == ["error", "passed", "passed"]
    for place in (1, 2):
        change(folder, place, came=Outcome.UNKNOWN)
    assert write_outputs(folder, [], []).splitlines() == [
        "No run says anything.",
        "UNKNOWN  runs that say nothing   3 of 3   1 harness failure",
    ]


def test_a_program_reads_the_same(nights: tuple[Path, Path]) -> None:
    first, second = nights
    write_outputs(second, [first], [])
    told = json.loads((second / "night.json").read_text())
    assert [(one["word"], one["failure"]["kind"]) for one in told["found"]] == [
        ("NEW", "stale-read"),
        ("KNOWN", "held-twice"),
    ]
    assert told["runs"]["starved machine"] == 1
    assert told["missing"][0]["failure"]["kind"] == "lost-write"


@pytest.mark.parametrize("kind", [JournalEntry, CurrentFailure, AbsentFailure, Regression])
def test_the_manual_names_every_key(kind: type[msgspec.Struct]) -> None:
    formats = (manual_page("nightly.md")).read_text("utf-8").partition("## Formats")[2]
    assert [field.name for field in msgspec.structs.fields(kind) if f"`{field.name}`" not in formats] == []


def test_the_summary_is_added_to_that_of_the_job(nights: tuple[Path, Path], monkeypatch: pytest.MonkeyPatch) -> None:
    summary = nights[0].parent / "step.md"
    summary.write_text("before\n")
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", str(summary))
    write_outputs(nights[1], nights[:1], [])
    assert summary.read_text() == "before\n" + (nights[1] / "summary.md").read_text()


def test_failing_runs_are_kept_small(nights: tuple[Path, Path], monkeypatch: pytest.MonkeyPatch) -> None:
    """A run of each failure comes first, then their reports, then other runs."""
    folder = nights[1]
    monkeypatch.setattr(artifacts, "MAX_BYTES", 2 * 5 + 100 + 3 * 5)
    for _ in range(2):  # telling again changes nothing
        write_outputs(folder, [], [])
        files = [path for path in (folder / "failures").rglob("*") if path.is_file()]
        assert sum(path.stat().st_size for path in files) == 2 * 5 + 100 + 3 * 5
        assert {path.name for path in files} == {"run.json", "trace.jsonl", "report.html"}
        assert len([*(folder / "failures").iterdir()]) == 5
    links = re.findall(r'href="([^"]+)"', (folder / "index.html").read_text())
    assert len(links) >= 5
    assert all((folder / link.replace("%2B", "+")).exists() for link in links)


def test_a_run_that_shows_several_failures_is_kept_once(nights: tuple[Path, Path]) -> None:
    folder = nights[1]
    (folder / JOURNAL).write_bytes(
        b"".join(map(encode_entry, _with_all_failures(decode_entries((folder / JOURNAL).read_bytes()))))
    )
    write_outputs(folder, [], [])
    assert [*(folder / "failures").glob("*/report.html")]


def _with_all_failures(runs: list[JournalEntry]) -> list[JournalEntry]:
    every = tuple({seen.failure: seen for run in runs for seen in run.failures}.values())
    assert len(every) > 1
    return [msgspec.structs.replace(run, failures=every) if run.failures else run for run in runs]


def test_what_others_wrote_stays_text(tmp_path: Path) -> None:
    folder = night(tmp_path, 1, {STALE: 1}, runs=1)
    hostile = ObservedFailure(msgspec.structs.replace(STALE, kind=HOSTILE), HOSTILE)
    change(folder, 0, failures=(hostile,), command=f"raftstorm {HOSTILE}", run="../../etc", cell="<b>/``")
    text = write_outputs(folder, [], [])
    assert "\x1b" not in text
    page = (folder / "index.html").read_text()
    assert "<script" not in page
    assert "<b>/" not in page
    assert "http" not in page.replace("http-equiv", "")
    assert (folder / "summary.md").read_text().startswith("````text\n")
    assert ElementTree.parse(folder / "junit.xml")
    assert not (folder / "failures").exists()


def test_a_night_that_cannot_be_read(tmp_path: Path) -> None:
    with pytest.raises(StoreError, match=r"journal.jsonl cannot be read: No such file"):
        write_outputs(tmp_path, [], [])
    good, bad = night(tmp_path, 1, runs=1), night(tmp_path, 2, runs=1)
    (bad / JOURNAL).write_text("[]\n")
    assert write_outputs(good, [bad, tmp_path / "none"], []) == "Nothing failed in 3 runs."
    with pytest.raises(StoreError, match="is not what raftstorm wrote"):
        write_outputs(bad, [], [])


def test_of_a_run_that_was_tried_again_the_last_try_counts(tmp_path: Path) -> None:
    folder = night(tmp_path, 1, {VOTE: 1}, runs=1)
    again: JournalEntry = decode_entries((folder / JOURNAL).read_bytes())[0]
    with (folder / JOURNAL).open("ab") as file:
        file.write(
            encode_entry(msgspec.structs.replace(again, came=Outcome.VALID, failures=(), tries=2)) + b'{"cut off'
        )
    assert '"votes are kept" broken, 2 cells   2 of 2' in write_outputs(folder, [], [])
