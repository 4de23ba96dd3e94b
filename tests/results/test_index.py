"""Queries of the run index, and its recovery from damage."""

from __future__ import annotations

import json
import multiprocessing
import os
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from raftstorm.checkers.events import NEMESIS, NOTE, Event, EventType
from raftstorm.checkers.history import encode
from raftstorm.results.analysis.failure_signature import Failure
from raftstorm.results.analysis.rates import Rate
from raftstorm.results.index import Filters, Index, database
from raftstorm.results.index.bugs import bug_histories
from raftstorm.results.index.database import FORMAT
from raftstorm.results.nightly.reader import read_results
from raftstorm.results.storage.errors import StoreError
from tests.results.nightly import fake_results

STALE = {"checker": "register: linearizable", "kind": "stale-read", "text": 'read "41" of r8 after 42 was written'}
TWICE = {"checker": "lock: exclusion", "kind": "held-twice", "text": "p3 and p7 hold Ämter at once"}
VOTE = {"checker": "simulation", "kind": "safety", "text": "vote forgotten", "details": {"rule": "votes-are-kept"}}


def write(root: Path, name: str, day: int, found: list[dict[str, Any]], **options: Any) -> Path:
    """Writes a checked run of the register workload, which is invalid if `found` has anomalies."""
    folder = root / name
    folder.mkdir(parents=True, exist_ok=True)
    verdict = {
        "verdict": "invalid" if found else "valid",
        "operations": {"total": 100, "ok": 90},
        "phases": [{"name": "main", "begin": 0, "end": 30_000_000_000}],
        "anomalies": found,
    }
    run = {
        "created": f"2026-12-{day:02}T03:00:00Z",
        "seed": 500 + day,
        "tested": {"commit": f"{day:02}aabbcc", "branch": "main"},
        "options": {"workload": ["register"], "system": "raft", "cluster": "sim"} | options,
    }
    for file, content in (("run.json", run), ("verdict.json", verdict)):
        (folder / "part").write_text(json.dumps(content))
        (folder / "part").rename(folder / file)
    return folder


@pytest.fixture
def root(tmp_path: Path) -> Path:
    root = tmp_path / "runs"
    write(root, "a", 1, [])
    write(root, "b", 2, [STALE, STALE | {"text": "and 17 again"}, VOTE])
    write(root, "c", 3, [STALE], cluster="docker")
    write(root, "d", 4, [TWICE], system="etcd", workload=["lock", "register"])
    write(root, "e", 5, [])
    return root


@pytest.fixture(params=["trigram", "unavailable"])
def tokenizer(request: pytest.FixtureRequest, root: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """An unknown tokenizer fails as `trigram` does before SQLite 3.34. A newer SQLite has indexed the runs first."""
    names(root)
    monkeypatch.setattr(database, "TRIGRAM_TABLE", database.TRIGRAM_TABLE.replace("trigram", request.param))
    database.supports_trigrams.cache_clear()
    yield
    database.supports_trigrams.cache_clear()


def names(root: Path, **filters: Any) -> str:
    with Index(root) as index:
        index.update()
        return "".join(run.name for run in index.runs(Filters(**filters)))


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("filters", "found"),
    [
        ({}, "abcde"),
        ({"system": "etcd"}, "d"),
        ({"workload": "register"}, "abcde"),
        ({"workload": "lock"}, "d"),
        ({"workload": "loc"}, ""),
        ({"backend": "docker"}, "c"),
        ({"verdict": "invalid"}, "bcd"),
        ({"commit": "02aa"}, "b"),
        ({"seed": 503}, "c"),
        ({"since": "2026-12-03"}, "cde"),
        ({"until": "2026-12-03"}, "abc"),
        ({"since": "2026-12-02", "until": "2026-12-04T03", "verdict": "invalid", "system": "raft"}, "bc"),
        ({"rule": "votes-are-kept"}, "b"),
        ({"rule": "stale-read"}, "bc"),
        ({"text": '"41" OF'}, "bc"),
        ({"text": "17 again"}, "b"),
        ({"text": "17"}, "b"),
        ({"text": "ämter"}, "d"),
        ({"text": "r8 after 17"}, "b"),
        ({"text": '"r8 after 17"'}, ""),
        ({"text": "stale read r8"}, "bc"),
        ({"text": "stale-re"}, "bc"),
        ({"text": "stale nobody"}, ""),
        ({"text": "%"}, ""),
        ({"text": "' OR 1 --"}, ""),
        ({"text": "a\0b"}, ""),
        ({"text": "again", "rule": "votes-are-kept"}, ""),
    ],
)
@pytest.mark.usefixtures("tokenizer")
def test_runs_are_found(root: Path, filters: dict[str, Any], found: str) -> None:
    assert names(root, **filters) == found


def test_the_newest_runs(root: Path) -> None:
    with Index(root) as index:
        index.update()
        assert [run.name for run in index.runs(newest=2)] == ["d", "e"]


def test_the_histories_of_bugs(root: Path) -> None:
    with Index(root) as index:
        twice, stale, vote = bug_histories(index, [])
    assert stale.group.primary == Failure("raft", "register", "linearizable", "stale-read")
    assert (stale.first_seen, stale.last_seen) == ("2026-12-02T03:00:00Z", "2026-12-03T03:00:00Z")
    assert [run.location for run in stale.failed_runs] == ["b", "c"]
    assert (stale.seeds, stale.versions) == ([502, 503], ["02aabbc", "03aabbc"])
    assert [bug.by_hand for bug in (twice, stale, vote)] == [Rate(1, 1), Rate(2, 4), Rate(1, 4)]


def test_a_bug_is_counted_in_all_nights_of_its_cells(tmp_path: Path) -> None:
    nights = [
        fake_results.write_nightly(tmp_path, 1, {fake_results.STALE: 1.0}, cells=["reads"], runs=3),
        fake_results.write_nightly(tmp_path, 2, {fake_results.LOST: 1.0}, cells=["deep"], runs=2),
        fake_results.write_nightly(tmp_path, 3, cells=["reads"], runs=5, sources=2),
    ]
    with Index(tmp_path / "runs", kept=False) as index:
        lost, stale = bug_histories(index, read_results(nights))
    assert (lost.group.primary, stale.group.primary) == (fake_results.LOST, fake_results.STALE)
    assert (stale.in_nights, stale.cells, stale.versions) == (Rate(3, 8), ["reads"], ["0000001"])
    assert (stale.first_seen, stale.last_seen) == ("2026-12-01T03:00:00Z", "2026-12-01T03:02:00Z")


@pytest.mark.usefixtures("tokenizer")
def test_updates_follow_the_directories(root: Path) -> None:
    names(root)
    shutil.rmtree(root / "a")
    write(root, "b", 2, [])
    (root / "c" / "run.json").unlink()
    (root / "c" / "verdict.json").unlink()
    write(root, "f", 1, [VOTE])
    (root / "latest").symlink_to("f")
    assert names(root) == "fbde"
    assert names(root, verdict="invalid") == "fd"
    assert names(root, text="17 again") == ""


def test_a_file_that_is_being_copied(root: Path) -> None:
    """A growing file does not change its directory's timestamp."""
    verdict = root / "b" / "verdict.json"
    whole = verdict.read_bytes()
    verdict.write_bytes(whole[:50])
    long_ago = os.stat(root / "b").st_ctime_ns + 10**10
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("raftstorm.results.index.update.time.time_ns", lambda: long_ago)
        assert names(root, verdict="invalid") == "cd"
        verdict.write_bytes(whole)
        assert names(root, verdict="invalid") == "bcd"


def test_causes_are_attached_to_their_failures(root: Path) -> None:
    folder = write(root, "f", 6, [STALE, VOTE])
    verdict = json.loads((folder / "verdict.json").read_text())
    verdict["cause"] = {"rule": "reads-are-confirmed", "text": "n1 was too quick", "claims": [], "anomalies": [0, 7]}
    verdict["other_causes"] = [{"rule": "", "text": "nobody knows", "claims": [], "anomalies": [1]}]
    (folder / "new").write_text(json.dumps(verdict))
    (folder / "new").rename(folder / "verdict.json")
    assert names(root, rule="reads-are-confirmed") == names(root, text="too quick") == "f"
    assert names(root, text="leadership check") == "f"
    with Index(root) as index:
        whys = {str(bug.group.primary): bug.example.cause for bug in bug_histories(index, [])}
    assert whys["Leadership check before reads (stale-read), register"] == "n1 was too quick"
    assert whys["Vote persistence (safety), simulation"] == ""


def content(root: Path) -> Any:
    with Index(root) as index:
        index.update()
        return index.runs(), bug_histories(index, [])


def damage_the_middle(file: Path) -> None:
    size = file.stat().st_size
    with file.open("r+b") as stream:
        stream.seek(4096)
        stream.write(os.urandom(size - 4096))


@pytest.mark.parametrize(
    "damage",
    [
        lambda file: shutil.rmtree(file.parent),
        lambda file: file.write_bytes(b""),
        lambda file: file.write_bytes(b"no database" * 1000),
        lambda file: os.truncate(file, 5000),
        damage_the_middle,
    ],
)
def test_it_is_rebuilt_from_the_folders_with_the_same_content(root: Path, damage: Any) -> None:
    before = content(root)
    damage(root / ".index" / "runs.sqlite")
    with Index(root) as index:
        assert (index.runs(), bug_histories(index, [])) == before
    assert content(root) == before


@pytest.mark.parametrize("left", [b"", b"no database" * 1000], ids=["emptied", "overwritten"])
def test_damage_while_it_is_rebuilt(root: Path, left: bytes) -> None:
    damages = [left]

    def damage_once(done: int, of: int) -> None:
        if damages:
            (root / ".index" / "runs.sqlite").write_bytes(damages.pop())

    with Index(root) as index:
        index.update(damage_once)
        assert not damages
        assert len(index.runs()) == 5


def test_persistent_corruption_is_reported(root: Path) -> None:
    def damage(done: int, of: int) -> None:
        (root / ".index" / "runs.sqlite").write_bytes(b"no database" * 1000)

    with Index(root) as index, pytest.raises(StoreError, match="is still corrupt"):
        index.update(damage)


def test_an_open_index_sees_one_that_another_has_rebuilt(root: Path) -> None:
    with Index(root) as index:
        index.update()
        assert [run.name for run in index.runs()] == [*"abcde"]
        (root / ".index" / "runs.sqlite").write_bytes(b"")
        (root / "e").rename(root / "f")
        assert names(root) == "abcdf"
        assert [run.name for run in index.runs()] == [*"abcdf"]


def test_an_index_of_another_version_is_rebuilt(root: Path) -> None:
    import sqlite3

    before = content(root)
    other = sqlite3.connect(root / ".index" / "runs.sqlite")
    other.executescript(f"DROP TABLE failures; PRAGMA user_version = {FORMAT + 1}")
    other.close()
    assert content(root) == before


def test_read_only_results_use_the_user_cache(root: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setattr(os, "access", lambda path, mode: False)  # tests may run as root, who can write everywhere
    assert names(root) == "abcde"
    assert not (root / ".index").exists()
    assert names(tmp_path / "nothing") == ""
    assert not (tmp_path / "nothing").exists()


def use_it(root: Path, number: int) -> list[bool]:
    """Returns, for each round, whether the process saw its own runs."""
    seen = []
    for turn in range(6):
        write(root, f"{number}x{turn}", 6, [STALE])
        with Index(root) as index:
            index.update()
            seen.append(len(index.runs(Filters(text="r8 after"))) > turn)
        if turn == 2 and number == 0:
            (root / ".index" / "runs.sqlite").write_bytes(b"no database" * 1000)
    return seen


@pytest.mark.processes
def test_concurrent_use_during_corruption(root: Path) -> None:
    with multiprocessing.get_context("fork").Pool(3) as pool:
        seen = pool.starmap(use_it, [(root, number) for number in range(3)], chunksize=1)
    assert seen == [[True] * 6] * 3
    assert len(content(root)[0]) == 5 + 18


def test_whatever_the_summary_shows_is_found(tmp_path: Path) -> None:
    write(tmp_path, "b", 2, [])
    run = write(tmp_path, "a", 1, [])
    shown = {"faults": [{"kind": "partition", "asked": 1, "effective": 1}], "tested": ["No key was stale when read."]}
    (run / "verdict.json").write_text(json.dumps(json.loads((run / "verdict.json").read_text()) | shown))
    note = {"time": 0, "process": NEMESIS, "type": EventType.INFO, "f": NOTE}
    notes = [Event(index=index, value={"text": text}, **note) for index, text in enumerate(["cable", "Überlast"])]
    (run / "history.jsonl").write_bytes(b"".join(map(encode, notes)))
    for text in ("partition", "501", "01aabbc", "cable überlast", "key was stale", 'partition "was stale"'):
        assert names(tmp_path, text=text) == "a", text
    assert names(tmp_path, text="stale read") == ""
