"""A list of scenarios in a night keeps what each of its runs has found."""

from pathlib import Path

import pytest

from raftstorm.harness.batch.executors import InlineExecutor, ProcessExecutor
from raftstorm.harness.errors import OutOfCapacity
from raftstorm.harness.nightly import session
from raftstorm.harness.nightly.runners import KEPT_RUNS_FROM
from raftstorm.harness.run import execute
from raftstorm.results.nightly.reader import ENTRY_LINES, read_entries
from raftstorm.results.storage import masking
from raftstorm.results.storage.masking import Secrets
from tests.command import command_output

pytestmark = [pytest.mark.heavy, pytest.mark.usefixtures("in_tmp_path")]
CELL = """
[[cell]]
name = "it"
cluster = "sim"
nodes = 3
seed = 1
workload = "register"
scenario = "short-log-campaigns,two-candidates"
bug = "vote-without-log-check"
"""


@pytest.fixture(autouse=True)
def in_this_process(monkeypatch):
    monkeypatch.setattr(ProcessExecutor, "submit", InlineExecutor.submit)
    monkeypatch.setattr(session._Session, "_investigate", lambda _: None)
    monkeypatch.setattr(session._Session, "_investigate_certain_failures", lambda _: None)
    monkeypatch.setattr(session._Session, "_measure_rates", lambda _: None)


def night(runs):
    Path("night.toml").write_text(f"{CELL}runs = {runs}\n")
    command_output("nightly", "night.toml")
    return read_entries(Path("results/nights/latest/journal.jsonl"), ENTRY_LINES)


def test_removing_a_run_whose_failure_is_stored_already_spares_its_further_runs():
    entries = night(runs=2)
    assert sum(entry.number > KEPT_RUNS_FROM for entry in entries) >= 2
    assert [entry.reason for entry in entries if "not stored" in (entry.reason or "")] == []


def test_a_violation_counts_although_there_is_no_room_for_the_next_cluster(monkeypatch):
    execute_run = execute.execute_run

    def refuse(*_, **__):
        raise OutOfCapacity("There is no subnet left.")

    def execute_once(*arguments, **options):
        monkeypatch.setattr(execute, "execute_run", refuse)
        return execute_run(*arguments, **options)

    monkeypatch.setattr(execute, "execute_run", execute_once)
    assert night(runs=1)[0].outcome == "invalid"


def test_a_secret_that_only_the_worker_knows_does_not_leave_it(monkeypatch):
    """A client may `conceal` a value, which the night's own process then cannot mask."""
    execute_run, secrets = execute.execute_run, Secrets()
    secrets.add_variables({"DB_PASSWORD": "opensesame77"})

    def quote_secret(*arguments, **options):
        record = execute_run(*arguments, **options)
        record.content["scenarios"][0]["text"] = "opensesame77"
        return record

    def in_worker(executor, function, task):
        with monkeypatch.context() as worker:
            worker.setattr(masking, "known_secrets", lambda: secrets)
            return InlineExecutor.submit(executor, function, task)

    monkeypatch.setattr(execute, "execute_run", quote_secret)
    monkeypatch.setattr(ProcessExecutor, "submit", in_worker)
    assert night(runs=1)[0].scenarios[0].text == "[masked DB_PASSWORD]"
