"""Creating, finding, listing and reading runs, including the incomplete directories of killed runs."""

from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest

from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.migration.runs import FORMAT
from raftstorm.results.storage.store import RunFolder, create, find, list_runs, write_atomically

LINE = b'{"index":0,"time":1,"process":0,"type":"invoke","f":"read","key":"x","value":null}\n'


def test_a_run_is_found_by_name_by_folder_and_as_latest(tmp_path: Path) -> None:
    made = create(tmp_path, "one")
    made.save_run({"seed": 7})
    for way in ("one", str(made.path), "latest"):
        assert find(tmp_path, way).run() == {"format": FORMAT, "seed": 7}
    assert [folder.name for folder in list_runs(tmp_path)] == ["one"]


@pytest.mark.parametrize("name", ["", "..", "a/b", "latest", "-x", "x" * 81])
def test_invalid_names(tmp_path: Path, name: str) -> None:
    with pytest.raises(StoreError, match="is not a valid run name"):
        create(tmp_path, name)


def test_a_name_in_use(tmp_path: Path) -> None:
    create(tmp_path, "one")
    with pytest.raises(StoreError, match="already exists in"):
        create(tmp_path, "one")


@pytest.mark.parametrize("kind", ["file", "folder", "link"])
def test_a_user_file_named_latest_is_kept(tmp_path: Path, kind: str) -> None:
    latest, elsewhere = tmp_path / "latest", tmp_path.parent / "notes"
    if kind == "file":
        latest.write_text("mine")
    elif kind == "folder":
        latest.mkdir()
        (latest / "notes").write_text("mine")
    else:
        latest.symlink_to(elsewhere)
    for name in ("one", "two"):
        create(tmp_path, name).save_run({"seed": name})
        os.utime(tmp_path / name / "nodes")
    assert find(tmp_path, "latest").run()["seed"] == "two"
    assert {"file": latest.is_file(), "folder": (latest / "notes").is_file(), "link": latest.is_symlink()}[kind]
    assert kind != "link" or Path(os.readlink(latest)) == elsewhere
    assert sorted(path.name for path in tmp_path.iterdir()) == ["latest", "one", "two"]


def test_a_failed_creation_frees_the_name(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    real = Path.mkdir

    def full(path: Path, *arguments: object, **options: object) -> None:
        if path.name == "nodes":
            raise OSError(errno.ENOSPC, "No space left on device")
        real(path, *arguments, **options)  # type: ignore[arg-type]

    with monkeypatch.context() as patched:
        patched.setattr(Path, "mkdir", full)
        with pytest.raises(StoreError, match="No space left"):
            create(tmp_path, "one")
    create(tmp_path, "one")


def test_an_unwritable_directory(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    with pytest.raises(StoreError, match="cannot be written"):
        create(tmp_path / "file" / "runs", "one")


def test_a_results_folder_that_is_a_file(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    with pytest.raises(StoreError, match="it is a file"):
        create(tmp_path / "file", "one")


def test_write_errors_are_reported(tmp_path: Path) -> None:
    with pytest.raises(StoreError, match=r"run\.json cannot be written"):
        RunFolder(tmp_path / "gone").save_run({})


def test_runs_without_their_empty_directories_are_listed(tmp_path: Path) -> None:
    folder = create(tmp_path, "one")
    folder.save_run({})
    (folder.path / "nodes").rmdir()
    assert [run.name for run in list_runs(tmp_path)] == ["one"]


def test_a_run_that_is_not_there(tmp_path: Path) -> None:
    with pytest.raises(StoreError, match=r"there are no runs yet\.$"):
        find(tmp_path, "two")
    create(tmp_path, "one").save_run({})
    with pytest.raises(StoreError, match="the newest there is 'one'"):
        find(tmp_path, "two")


def test_a_killed_run_has_its_history_and_no_verdict(tmp_path: Path) -> None:
    folder = create(tmp_path, "killed")
    folder.history_path.write_bytes(LINE + LINE[:20])
    history = folder.history()
    assert (len(history.operations), history.cut, folder.verdict()) == (1, True, None)


def test_truncated_trace_lines_are_skipped(tmp_path: Path) -> None:
    folder = create(tmp_path, "killed")
    folder.node_folder("n1").mkdir()
    (folder.node_folder("n1") / "trace.jsonl").write_bytes(b'{"term":1}\n{"te')
    assert folder.traces() == {"n1": [{"term": 1}]}


def test_a_malformed_run_json(tmp_path: Path) -> None:
    folder = create(tmp_path, "odd")
    (folder.path / "run.json").write_text("[]")
    with pytest.raises(StoreError, match="is malformed"):
        folder.run()


def test_a_run_that_recorded_nothing_leaves_its_name_free(tmp_path: Path) -> None:
    create(tmp_path, "one").discard_if_empty()
    kept = create(tmp_path, "one")
    kept.history_path.write_bytes(LINE)
    kept.discard_if_empty()
    assert [path.name for path in sorted(tmp_path.iterdir())] == ["latest", "one"]


def test_writing_follows_symbolic_links(tmp_path: Path) -> None:
    target, link = tmp_path / "target", tmp_path / "link"
    target.write_bytes(b"old")
    link.symlink_to(target)
    write_atomically(link, b"new")
    assert link.is_symlink()
    assert target.read_bytes() == b"new"


def test_special_files_are_written_in_place(tmp_path: Path) -> None:
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    reading = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)
    write_atomically(pipe, b"through")
    assert os.read(reading, 100) == b"through"
    os.close(reading)
    assert pipe.is_fifo()
