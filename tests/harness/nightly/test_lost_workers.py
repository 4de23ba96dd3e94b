"""A night keeps what a worker had recorded before it timed out, was killed, or got a signal of its own."""

import shutil
from pathlib import Path

import pytest

from raftstorm.harness.batch.executors import InlineExecutor, ProcessExecutor, WorkerDied
from raftstorm.harness.nightly import cell_run
from raftstorm.harness.run.real import real_run
from raftstorm.harness.search.real import run_search
from raftstorm.results.bugs.finished_run import RUN_LINES, FinishedRun, Outcome
from raftstorm.results.nightly.reader import ENTRY_LINES, read_entries
from tests.command import command_output
from tests.harness.search.real import fake_sets
from tests.results.bugs.findings import finding_of

pytestmark = pytest.mark.virtual_time
LATEST = Path("results/nights/latest")
CELL = """
[[cell]]
name = "it"
system = "system.py"
cluster = "local"
nodes = 1
rate = 20
workload = "set"
nemesis = "none"
time-limit = 1
"""


class Killed(BaseException):
    """Nothing in the worker handles it."""


@pytest.fixture(autouse=True)
def workers_can_die(monkeypatch, _virtual_time):
    submit = ProcessExecutor.submit

    def die(task):
        raise WorkerDied("A worker process died.")

    def submit_or_die(executor, function, task):
        try:
            return submit(executor, function, task)
        except Killed:
            return InlineExecutor().submit(die, task)

    monkeypatch.setattr(ProcessExecutor, "submit", submit_or_die)


def night(setting):
    shutil.copy(fake_sets.__file__, "system.py")
    Path("night.toml").write_text(f"{CELL}{setting}\n")
    command_output("nightly", "night.toml")
    return read_entries(LATEST / "journal.jsonl", ENTRY_LINES)


@pytest.mark.parametrize("ending", [KeyboardInterrupt, Killed], ids=["timed out", "killed"])
def test_the_next_night_continues_a_search_that_did_not_end(monkeypatch, ending):
    def search(space, store, *_, **__):
        with store.journal as journal:
            number = len([*journal.read()])
            journal.append(FinishedRun(number=number, seed=number, outcome=Outcome.VALID))
        raise ending

    monkeypatch.setattr(run_search, "run_search", search)
    [entry] = night('explore = "1m"')
    assert (entry.outcome, entry.tries) == (Outcome.HARNESS, 2)
    assert [len(read_entries(path, RUN_LINES)) for path in LATEST.glob("search-*.jsonl")] == [2]
    assert (LATEST / entry.search_page).exists()
    assert not [*LATEST.glob("runs/*-search")]


def test_a_search_that_did_not_end_says_what_it_had_found(monkeypatch):
    def search(space, store, *_, **__):
        lost = finding_of("set: set-full", "lost", "7 is gone")
        with store.journal as journal:
            journal.append(FinishedRun(seed=1, outcome=Outcome.INVALID, failures=(lost,)))
        raise Killed

    monkeypatch.setattr(run_search, "run_search", search)
    [entry] = night('explore = "1m"')
    assert entry.reason.endswith("Until then, it had found: lost")


@pytest.mark.parametrize("ending", [KeyboardInterrupt, Killed], ids=["timed out", "killed"])
def test_the_directory_of_a_run_that_did_not_end_is_kept(monkeypatch, ending):
    def end(*_):
        raise ending

    monkeypatch.setattr(real_run, "check_new_run", end)
    [entry] = night("runs = 1")
    assert (entry.outcome, entry.run is not None) == (Outcome.HARNESS, True)
    assert (LATEST / entry.run / "history.jsonl").exists()


def test_a_run_that_was_stopped_without_the_night_has_an_entry(monkeypatch):
    execute_stored = cell_run._execute_stored
    monkeypatch.setattr(cell_run, "_execute_stored", lambda *each: execute_stored(*each)._replace(was_interrupted=True))
    [entry] = night("runs = 1")
    assert (entry.outcome, entry.tries) == (Outcome.HARNESS, 2)
