"""An experiment means the same through `run`, `raftstorm.run()`, a night and a replay."""

import json
import shutil
import warnings
from pathlib import Path
from typing import NamedTuple

import pytest

import raftstorm
from raftstorm.checkers.raft.scenario_log import best_known
from raftstorm.harness.batch.executors import InlineExecutor, ProcessExecutor
from raftstorm.harness.driver.coordinator import Coordinator
from raftstorm.harness.nightly import session
from raftstorm.harness.options.experiment import BOOKKEEPING_OPTIONS
from raftstorm.harness.plugins.node.bundle import shipped_source
from raftstorm.harness.schedules.writing import toml
from raftstorm.results.analysis.same_failure import failure_groups
from raftstorm.results.nightly.reader import ENTRY_LINES, read_entries
from raftstorm.results.storage.store import list_runs
from raftstorm.testing import Cluster
from tests.command import command_output
from tests.harness.scenarios import virtual_textbook
from tests.harness.systems.custom.fake_file import one_kill, write_fake
from tests.virtual_time import use_virtual_time

pytestmark = [pytest.mark.heavy, pytest.mark.usefixtures("in_tmp_path")]

SIMULATOR = {"cluster": "sim", "nodes": 3, "seed": 1, "workload": "register", "rate": 100, "time-limit": 2}
FAKE_NODE = {"cluster": "local", "nodes": 1, "seed": 1, "system": "system.py", "rate": 100, "time-limit": 1}
TEXTBOOK = {"cluster": "local", "nodes": 3, "seed": 1, "system": virtual_textbook.__file__}
NO_VALUE = '[[operation]]\nat = 0.5\nprocess = 0\nf = "write"\nkey = "r0"\n'


class Case(NamedTuple):
    options: dict
    verdict: str
    scenarios: dict = {}  # noqa: RUF012
    warns: bool = False


CASES = {
    "simulated, valid": Case(SIMULATOR | {"nemesis": "none"}, "valid"),
    "simulated, with a bug": Case(
        SIMULATOR | {"nemesis": "kill", "nemesis-interval": 1, "time-limit": 3, "bug": "forget-vote"}, "invalid"
    ),
    "simulated, with a warning": Case(SIMULATOR | {"schedule": "no-value.toml"}, "unknown", warns=True),
    "simulated scenarios": Case(
        SIMULATOR
        | {"scenario": "healthy-cluster-commits,short-log-campaigns,two-candidates"}
        | {"bug": "vote-without-log-check"},
        "invalid",
        {"healthy-cluster-commits": "passed", "short-log-campaigns": "violated", "two-candidates": "violated"},
    ),
    "fake nodes, valid": Case(FAKE_NODE | {"nemesis": "none", "final-restart": False}, "valid"),
    "fake nodes, with a lost write": Case(FAKE_NODE | {"schedule": "kill.toml"}, "invalid"),
    "scenarios on fake nodes": Case(
        TEXTBOOK | {"scenario": "figure-8,short-stale-log", "param": ["mistake=commit-old-terms"]},
        "invalid",
        {"figure-8": "violated", "short-stale-log": "passed"},
    ),
}


class Observed(NamedTuple):
    plan: dict
    verdict: str
    failures: set
    scenarios: dict
    warnings: list


@pytest.fixture
def plans(monkeypatch):
    """Has the options with which each run has reached its main phase."""
    seen, create = [], Coordinator.__init__

    def note(coordinator, plan, *arguments):
        options = plan.experiment.stored_options()
        seen.append({name: value for name, value in options.items() if name not in (*BOOKKEEPING_OPTIONS, "schedule")})
        seen[-1]["script"] = plan.script
        create(coordinator, plan, *arguments)

    monkeypatch.setattr(Coordinator, "__init__", note)
    monkeypatch.setattr(ProcessExecutor, "submit", InlineExecutor.submit)
    monkeypatch.setattr(raftstorm, "_observers", [])  # the pytest plug-in would fail the test for an invalid run
    monkeypatch.setattr(session._Session, "_investigate", lambda _: None)
    monkeypatch.setattr(session._Session, "_investigate_certain_failures", lambda _: None)
    monkeypatch.setattr(session._Session, "_measure_rates", lambda _: None)
    return seen


def flags(options):
    for name, value in options.items():
        if value is False:
            yield f"--no-{name}"
        else:
            yield from (f"--{name}={each}" for each in (value if isinstance(value, list) else [value]))


def warnings_in(output):
    return [line.removeprefix("warning: ") for line in output.splitlines() if line.startswith("warning: ")]


def played(plays):
    return {play.name: play.outcome.value for play in plays if play.outcome.value != "not played"}


def stored(results):
    """Returns the failures and the scenarios of all runs in a directory."""
    verdicts = [(run.info(), run.stored_verdict()) for run in list_runs(Path(results))]
    failures = {group.primary.id for info, verdict in verdicts for group in failure_groups(info, verdict)}
    return failures, played(play for _, verdict in verdicts for play in verdict.scenarios)


def through_run(options):
    _, out, err = command_output("run", *flags(options), "--runs=1", "--name=it", "--results=run", "--json")
    return json.loads(out)["verdict"], *stored("run"), warnings_in(err)


def through_python(options):
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        result = raftstorm.run(**options, results="python")
    return result.verdict()["verdict"], *stored("python"), [str(each.message) for each in caught]


def through_night(options):
    cell = "".join(f"{name} = {toml(value)}\n" for name, value in options.items())
    Path("night.toml").write_text(f'[[cell]]\nname = "it"\nruns = 1\n{cell}')
    _, _, err = command_output("nightly", "night.toml")
    entries = read_entries(Path("results/nights/latest/journal.jsonl"), ENTRY_LINES)
    failures = {group.primary.id for entry in entries for group in entry.groups}
    plays = [play for entry in entries for play in entry.scenarios]
    verdict = "invalid" if failures else entries[0].outcome.value
    return verdict, failures, played(best_known(plays)), warnings_in(err)


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_all_entry_points_agree(case, plans, monkeypatch):
    Path("no-value.toml").write_text(NO_VALUE)
    one_kill()
    write_fake()
    if case.options["cluster"] == "local":
        use_virtual_time(monkeypatch)
    if case.options.get("system") == TEXTBOOK["system"]:
        virtual_textbook.use_textbook_backend(monkeypatch)

    def observe(entry_point):
        plans.clear()
        results = entry_point(case.options)
        return Observed(plans[0], *results)

    by_command = observe(through_run)
    assert (by_command.verdict, by_command.scenarios) == (case.verdict, case.scenarios)
    assert (bool(by_command.warnings), bool(by_command.failures)) == (case.warns, case.verdict == "invalid")
    assert observe(through_python) == by_command
    assert observe(through_night) == by_command

    _, out, _ = command_output("replay", "run/it", "--runs=1", "--results=replay", "--json")
    failures, scenarios = stored("replay")
    assert (json.loads(out)["verdict"], failures) == (case.verdict, by_command.failures)
    assert scenarios.items() <= case.scenarios.items()


@pytest.fixture
def checkout():
    """The working directory has a copy of the node."""
    return shutil.copytree(shipped_source(), "node_image", ignore=shutil.ignore_patterns("__pycache__"))


def test_every_entry_point_tests_the_node_of_the_checkout(checkout, plans):
    options = SIMULATOR | {"nemesis": "none", "time-limit": 1}
    for entry_point in (through_run, through_python, through_night):
        plans.clear()
        entry_point(options)
        assert Path(plans[-1]["node-source"]).resolve() == Path(checkout).resolve(), entry_point
    command_output("explore", "--runs=1", "--time-limit=1", "--jobs=1", "--name=it")
    assert json.loads(Path("results/explore/it/explore.json").read_text())["options"]["node-source"] == checkout


@pytest.mark.processes
def test_so_does_the_pytest_fixture(checkout, tmp_path):
    cluster = Cluster(tmp_path / "runs/it", {"cluster": "sim", "nodes": 3}, tmp_path, print)
    try:
        cluster.wait_until_up()
    finally:
        cluster.close()
    assert raftstorm.read_run("it", tmp_path / "runs").info().options["node-source"] == checkout


def test_a_simulated_night_reports_each_scenario():
    through_night(SIMULATOR | {"scenario": "late-acknowledgement,healthy-cluster-commits"})
    junit = Path("results/nights/latest/junit.xml").read_text()
    assert "late-acknowledgement" in junit
    assert "healthy-cluster-commits" in junit


@pytest.mark.processes
def test_runs_execute_side_by_side():
    options = flags(SIMULATOR | {"nemesis": "none"})
    code, out, _ = command_output("run", *options, "--runs=3", "--jobs=2", "--json")
    assert (code, sorted(run["seed"] for run in json.loads(out)["runs"])) == (0, [1, 2, 3])


def test_the_replay_of_a_simulated_list_repeats_each_cluster_and_shrink_says_what_to_do():
    through_run(CASES["simulated scenarios"].options)
    command_output("replay", "run/it", "--name=again", "--results=run")
    recorded, replayed = (raftstorm.read_run(name, "run").parts() for name in ("it", "again"))
    assert len(recorded) > 1
    assert [part.history_path.read_bytes() for part in replayed] == [
        part.history_path.read_bytes() for part in recorded
    ]
    code, _, err = command_output("shrink", "run/it")
    assert (code, "it played scenarios" in err) == (3, True)
