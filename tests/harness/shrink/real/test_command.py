"""`raftstorm shrink` on runs of real backends. In most tests, a fake records what a cluster would do."""

from __future__ import annotations

import json
import re
import shlex
import shutil
import signal
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

import raftstorm
from raftstorm.checkers.events import Event, EventType
from raftstorm.harness.backends.search_cache import BUILDS_VARIABLE, once_per_search
from raftstorm.harness.batch import machine_load
from raftstorm.harness.batch.cluster_task import ClusterTask, execute_task
from raftstorm.harness.batch.executors import InlineExecutor, ProcessExecutor
from raftstorm.harness.checking.recorded_system import record_system
from raftstorm.harness.checking.stored_run import check_run
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.nemesis.commands import Inject
from raftstorm.harness.nightly.config import read_config
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.plugins.fault import ClusterView
from raftstorm.harness.provenance.run_description import describe_run
from raftstorm.harness.run.progress import Progress, quiet_display
from raftstorm.harness.run.record import RunRecord
from raftstorm.harness.schedules import Script, write_script
from raftstorm.harness.shrink.real import guesses, shrunk_run
from raftstorm.harness.shrink.real.recorded_faults import _with_tiers
from raftstorm.harness.shrink.real.search import RealShrinker
from raftstorm.harness.shrink.replay import recorded_build
from raftstorm.harness.shrink.replay.recorded_timing import roles_in
from raftstorm.results.analysis.failure_signature import Failure, ObservedFailure
from raftstorm.results.analysis.rates import Rate
from raftstorm.results.storage.store import RunFolder
from tests.command import RUN_NAME, command
from tests.harness.shrink.real import forgetful

pytestmark = [
    pytest.mark.skipif(sys.platform != "linux", reason="the local backend needs Linux"),
    pytest.mark.usefixtures("in_tmp_path"),
]
RUNS = Path("results/runs")
RUN = ["run", "--system=system.py", "--cluster=local", "--param=bug=true", "--schedule=story.toml", "--seed=1"]
SHRINK = ["shrink", "it", "--system=system.py", "--jobs=1"]
CHECKER = """
from raftstorm.checkers.verdict import Anomaly, Result, Verdict

class Mine:
    name = "mine"

    def check(self, recording, budget):
        return Result(checker=self.name, verdict=Verdict.VALID)

MINE = Mine()
"""


@pytest.fixture(autouse=True)
def _files(in_tmp_path):
    shutil.copy(forgetful.__file__, "system.py")
    faults = [(1, "idle", ""), (3, "idle", ""), (5, "compact", "level = 2"), (8, "idle", "")]
    tables = (
        f'[[fault]]\nat = {at}\nfor = 0.5\nkind = "{kind}"\nnodes = ["n1"]\n{more}\n' for at, kind, more in faults
    )
    Path("story.toml").write_text("".join(tables))


class FakeCluster:
    """Loses an element if the schedule compacts the leader, n1, and the bug is on."""

    def __init__(self):
        self.plans = []
        self.before_run = lambda: None

    def execute(self, plan, folder, display, **_):
        self.before_run()
        self.plans.append(plan)
        faults, end = plan.script.spans if plan.script else (), round(plan.experiment.time_limit * 1e9)
        events = [
            event for number, fault in enumerate(faults, 1) for event in self.events_of(plan, f"f{number}", fault)
        ]
        losses = [each.at_s for each in faults if each.fault.kind == "compact" and "bug=true" in plan.experiment.param]
        added = round(min(losses, default=0.2) * 1e9) - 10**8
        for time, f, values in ((added, "add", (7, 7)), (end + 1, "read", (None, [] if losses else [7]))):
            for step, (type, value) in enumerate(zip(("invoke", "ok"), values, strict=True)):
                events.append({"time": time + step, "process": 0, "type": type, "f": f, "key": "set0", "value": value})
        events.sort(key=lambda event: event["time"])
        folder.history_path.write_text("".join(f"{json.dumps(e | {'index': i})}\n" for i, e in enumerate(events)))
        polls = ({"time": time, "node": "n1", "role": "leader"} for time in range(0, end, 10**9))
        folder.status_path.write_text("".join(f"{json.dumps(poll)}\n" for poll in polls))
        if plan.script:
            folder.save_schedule(write_script(plan.script))
        phases = [{"name": "main", "begin": 0, "end": end}, {"name": "final reads", "begin": end, "end": end + 9}]
        nodes = [{"name": name} for name in plan.node_names]
        described = describe_run(plan, folder.name) | {"system": record_system(plan.system)}
        folder.save_run(described | {"phases": phases, "nodes": nodes})
        return RunRecord(check_run(folder, jobs=1))

    def events_of(self, plan, name, entry):
        fault = entry.fault
        injection = plan.kinds[fault.kind].from_schedule(fault.exact, ClusterView(tuple(plan.node_names), leader="n1"))
        for action, time_s in (("begin", entry.at_s), ("end", entry.until_s)):
            value = {"action": action, "targets": injection.targets, **injection.describe()}
            for type in ("invoke", "ok"):
                event = {"time": round(time_s * 1e9), "process": "nemesis", "type": type, "f": fault.kind}
                yield event | {"value": value, "fault": name, "effects": []}


@pytest.fixture
def cluster(monkeypatch, capsys, _files):
    fake = FakeCluster()
    monkeypatch.setattr("raftstorm.harness.run.execute.execute_run", fake.execute)
    monkeypatch.setattr(ProcessExecutor, "submit", InlineExecutor.submit)
    monkeypatch.setattr(machine_load, "affordable_jobs", lambda *_, **__: 1)
    monkeypatch.setenv(BUILDS_VARIABLE, "")
    assert command(*RUN, "--nodes=3", "--time-limit=30", "--name=it") == 1
    fake.plans.clear()
    capsys.readouterr()
    return fake


def stored():
    return sorted(path.name for path in RUNS.iterdir() if not path.is_symlink())


@pytest.mark.heavy
def test_the_result_is_a_run_and_a_schedule_by_roles_with_its_command(cluster, capsys):
    Path("mine.py").write_text(CHECKER)
    assert command(*SHRINK, "--plugin=mine.py:MINE", "--json") == 0
    out, err = capsys.readouterr()
    result, folder = json.loads(out), RunFolder(RUNS / "it-small")
    assert (result["before"]["faults"], result["after"]["faults"], result["runs"]) == (4, 1, len(cluster.plans))
    assert result["after"]["time_limit_s"] < 4
    assert result["rate"] == {"failed": 5, "runs": 5, "inconclusive": 0}
    (fault,) = tomllib.loads(Path(result["schedule"]).read_text())["fault"]
    assert (fault["kind"], fault["nodes"], fault["level"]) == ("compact", ["leader"], 2)
    assert result["command"] == f"raftstorm run {result['experiment']}"
    assert result["command"] in err
    for text in (err, Path(result["experiment"]).read_text().partition("\n")[0]):
        assert "fails in 5 of 5 runs" in text
    assert stored() == ["it", "it-small"]
    assert not (folder.path / "attempts").exists()
    assert folder.verdict()["run"] == result["run"] == str(folder.path)

    assert command(*shlex.split(result["command"])[1:], "--name=again") == 1
    attempt, again = [plan for plan in cluster.plans if plan.script][-2:]
    assert again.script == attempt.script
    assert again.experiment.stored_options() == attempt.experiment.stored_options() | {
        "name": "again",
        "runs": 2,
        "schedule": result["experiment"],
    }
    assert command("replay", "it-small", "--system=system.py", "--plugin=mine.py:MINE") == 1
    assert re.findall(r"It has occurred in (\d of \d)", capsys.readouterr().out) == ["6 of 6", "7 of 7"]
    assert "with --workload set" in err


@pytest.fixture
def conclusive(cluster, monkeypatch):
    def execute(*arguments, **options):  # the fake has too few operations to pass
        verdict = cluster.execute(*arguments, **options).content
        if verdict["verdict"] == "unknown":
            verdict["verdict"] = "valid"
            Path(verdict["run"], "verdict.json").write_text(json.dumps(verdict))
        return RunRecord(verdict | {"checkers": [], "promises": [{"name": "set", "outcome": "held"}]})

    return lambda: monkeypatch.setattr("raftstorm.harness.run.execute.execute_run", execute)


@pytest.mark.heavy
def test_a_fixed_number_of_runs_says_how_many_are_missing(cluster, conclusive, capsys):
    conclusive()
    assert command("replay", "latest", "--param=bug=false", "--runs=1") == 2
    out = capsys.readouterr().out
    assert "1 run without it may be luck: it occurred in 3 of 3 runs before" in out
    assert command(*shlex.split(out.partition("To find out: raftstorm ")[2])) == 0
    assert "Gone: lost" in capsys.readouterr().out
    assert ["bug=true" in plan.experiment.param for plan in cluster.plans] == [False, True, True, True, False, False]


@pytest.mark.heavy
def test_a_weak_reproducer_has_a_control_only_if_its_settings_can_be_restored(cluster, reproducer, conclusive, capsys):
    conclusive()
    weak = Path(reproducer).read_text().replace('"failed" = 5, "runs" = 5', '"failed" = 1, "runs" = 1')
    Path("edited.toml").write_text(weak.replace("bug=true", "bug=false"))
    assert command("run", "edited.toml") == 2
    assert re.search("(?s)as a control: a setting.*not that it is gone.*Nothing was shown", capsys.readouterr().out)
    Path(reproducer).write_text(weak)
    command("run", reproducer, "--param=bug=false")
    assert re.search("(?s)control 2: the recorded build failed.*Gone", capsys.readouterr().out)


@pytest.mark.heavy
def test_the_python_api_passes_a_reproducer_only_if_its_failure_is_gone(cluster, reproducer, conclusive):
    conclusive()
    once = raftstorm.run(reproducer, param={"bug": False}, runs=1).verdict()
    assert (once["verdict"], once["answer"]["conclusion"]) == ("unknown", "nothing-shown")
    answered = raftstorm.run(reproducer, param={"bug": False}).verdict()
    assert (answered["verdict"], answered["answer"]["conclusion"]) == ("valid", "gone")


@pytest.mark.heavy
def test_a_replay_asks_for_the_runs_that_confirming_a_fix_needs(cluster, capsys):
    command("replay", "it", "--system=system.py")
    assert "repeat this with --runs 2 before you change anything" in capsys.readouterr().out
    command("replay", "it", "--system=system.py", "--runs=2")
    assert "It has occurred in 3 of 3 runs so far.\n" in capsys.readouterr().out


@pytest.mark.heavy
def test_one_replay_confirms_a_fix_in_turn_with_the_recorded_settings(cluster, conclusive, capsys, monkeypatch):
    conclusive()
    digests_of = recorded_build.digests_of  # with Compose, they include one that is no part of a fingerprint
    monkeypatch.setattr(recorded_build, "digests_of", lambda plan: digests_of(plan) | {"mounted": "1"})
    command("replay", "latest", "--param=bug=false")
    assert "3 of 3 runs before a change of a setting, and in 0 of 3 runs since" in capsys.readouterr().out
    assert [plan.experiment.param[0] for plan in cluster.plans] == ["bug=false", "bug=true"] * 3
    assert len({plan.experiment.seed for plan in cluster.plans[::2]}) == 3
    assert command("runs", "--json") == 0
    assert ".replays" not in "".join(capsys.readouterr())


@pytest.mark.heavy
def test_another_failure_is_kept_and_named_but_is_no_result(cluster, capsys, monkeypatch):
    monkeypatch.setattr(guesses, "GUESS_ROUNDS", 1)
    monkeypatch.setattr(
        shrunk_run, "main_failure", lambda *_: ObservedFailure(Failure("", "set", "set-full", "duplicated"))
    )
    assert command(*SHRINK) == 2
    assert re.search(r"not shrunk: lost.*\n  raftstorm shrink \S+/it-small-other-1", capsys.readouterr().out)
    assert stored() == ["it", "it-small-other-1"]


def shrink_to_reproducer():
    assert command(*SHRINK) == 0
    return (RUNS / "it-small/reproducer.toml").read_text()


def move_elsewhere(text, monkeypatch):
    """Returns the reproducer's name in another directory, which has only the system besides."""
    Path("other").mkdir()
    Path("other/reproducer.toml").write_text(text)
    shutil.copy("system.py", "other")
    shutil.rmtree("results")
    monkeypatch.chdir("other")
    return "reproducer.toml"


@pytest.fixture(scope="module")
def shrink_cache():
    """Shrinking takes seconds, but needs function-scoped fixtures, so the first test stores its result here."""
    return {}


@pytest.fixture
def reproducer(cluster, monkeypatch, shrink_cache):
    if not shrink_cache:
        shrink_cache.update(text=shrink_to_reproducer(), plans=[plan for plan in cluster.plans if plan.script])
    cluster.plans[:] = shrink_cache["plans"]
    return move_elsewhere(shrink_cache["text"], monkeypatch)


@pytest.mark.heavy
def test_the_experiment_file_alone_is_a_regression_test(cluster, reproducer):
    script = cluster.plans[-1].script
    assert (command("run", reproducer), command("run", reproducer, "--param=bug=false") != 1) == (1, True)
    assert raftstorm.run(reproducer).verdict()["verdict"] == "invalid"
    assert raftstorm.run(Path(reproducer), param={"bug": False}).verdict()["verdict"] != "invalid"
    assert [plan.script for plan in cluster.plans[-4:]] == [script] * 4


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("own", "bug"), [("", "true"), ('param = ["bug=false"]', "false"), ("param.bug = false", "false")]
)
def test_the_experiment_file_is_a_cell_of_a_night(cluster, reproducer, monkeypatch, own, bug):
    attempt = cluster.plans[-1]
    Path("night.toml").write_text(f'[[cell]]\nname = "lost"\nexperiment = "{reproducer}"\n{own}\n')
    monkeypatch.chdir("..")
    [cell] = read_config("other/night.toml").cells
    assert (cell.script, cell.experiment.workload) == (attempt.script, attempt.experiment.workload)
    assert (cell.experiment.system, cell.experiment.param) == ("other/system.py", (f"bug={bug}",))


@pytest.mark.heavy
def test_an_unreliable_reproducer_runs_often_enough_to_fail(cluster, conclusive, monkeypatch):
    monkeypatch.setattr(RealShrinker, "_rate", lambda *_: Rate(failed=4, runs=5))
    reproducer = move_elsewhere(shrink_to_reproducer(), monkeypatch)
    cluster.plans.clear()
    assert raftstorm.run(reproducer).verdict()["verdict"] == "invalid"
    assert len(cluster.plans) == 1
    conclusive()
    raftstorm.run(reproducer, param={"bug": False})
    assert len(cluster.plans) >= 1 + 4
    Path("night.toml").write_text(f'[[cell]]\nname = "lost"\nexperiment = "{reproducer}"\n')
    assert read_config("night.toml").cells[0].runs == 4


def test_an_error_in_the_schedule_of_an_experiment_names_its_line(capsys):
    Path("it.toml").write_text('cluster = "sim"\n\n[[schedule.fault]]\nat = 1\nkind = "kill"\n')
    assert command("run", "it.toml") == 3
    assert "it.toml is invalid at [[fault]] 1 (line 3)" in capsys.readouterr().err


@pytest.mark.heavy
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_signal_keeps_the_best_result(cluster, capsys, number):
    cluster.before_run = lambda: cluster.plans[1:] and signal.raise_signal(number)
    assert command(*SHRINK) == 0
    out = capsys.readouterr().out
    assert "may not be minimal: the search was interrupted" in out
    assert "its rate was not measured" in out
    assert "with --runs 5 before" in out
    assert RunFolder(RUNS / "it-small").verdict()["verdict"] == "invalid"


@pytest.mark.heavy
def test_nothing_is_stored_unless_the_failure_recurs(cluster, capsys, monkeypatch):
    monkeypatch.setattr(guesses, "GUESS_ROUNDS", 1)
    assert command(*SHRINK, "--param=bug=false") == 2
    assert re.search("was not shrunk: .*own schedule", capsys.readouterr().err)
    assert command(*SHRINK, "--minutes=0.001", "--param=bug=false") == 2
    assert re.search("its own schedule was inconclusive.*; the time limit", capsys.readouterr().err)

    def fail():
        raise CannotRun("The engine is gone.")

    cluster.before_run = fail
    assert command(*SHRINK) == 3
    assert capsys.readouterr().err.endswith("raftstorm: The engine is gone.\n")
    assert stored() == ["it"]


def test_refusals(cluster, capsys, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", "another-user")
    assert command("shrink", "it") == 3
    assert "shrink it --system system.py" in capsys.readouterr().err
    assert command(*SHRINK, "--name=it") == 3
    assert "already exists" in capsys.readouterr().err
    RunFolder(RUNS / "it").save_verdict({"verdict": "valid"})
    assert command("shrink", "it") == 3
    assert "Only an invalid run can be shrunk, and it is valid" in capsys.readouterr().err
    (RUNS / "it/verdict.json").unlink()
    assert command(*SHRINK) == 3
    assert "has no verdict" in capsys.readouterr().err
    assert (cluster.plans, stored()) == ([], ["it"])


@pytest.mark.heavy
def test_a_simulated_run_with_a_plug_in(capsys, monkeypatch):
    Path("mine.py").write_text(
        CHECKER.replace("Verdict.VALID", 'Verdict.INVALID, anomalies=[Anomaly(kind="k", text="t")]')
    )
    flags = [
        "--cluster=sim",
        "--nodes=3",
        "--time-limit=1",
        "--rate=5",
        "--nemesis=none",
        "--no-final-restart",
        "--seed=1",
    ]
    assert command("run", *flags, "--checker=mine.py:MINE", "--name=it") == 1
    monkeypatch.setenv("XDG_STATE_HOME", "another-user")
    assert command("shrink", "it") == 3
    assert "shrink it --plugin mine.py:MINE" in capsys.readouterr().err
    assert command("shrink", "it", "--plugin=mine.py:MINE", "--jobs=1") == 0


def test_a_role_replaces_all_of_its_nodes():
    tiers = {"db": ["db1", "db2"], "etcd": ["e1", "e2"]}
    cut = Inject("partition", exact={"groups": [["leader"], ["follower-1", "e1", "e2"]]})
    assert _with_tiers(cut, tiers).exact == {"groups": [["leader"], ["follower-1", "etcd"]]}
    links = [["leader", "e1"], ["leader", "e2"], ["e1", "db2"], ["e2", "db2"], ["e1", "e2"]]
    one_way = _with_tiers(Inject("partition", exact={"links": links}), tiers)
    assert one_way.exact == {"links": [["leader", "etcd"], ["etcd", "db2"], ["e1", "e2"]]}
    for exact in ({"nodes": ["e1"]}, {"groups": 3}):
        assert _with_tiers(Inject("mine", exact=exact), tiers).exact == exact


def test_of_two_leaders_without_terms_the_role_goes_to_the_one_that_faults_target():
    polls = [{"time": 0, "node": "n2", "role": "leader"}, {"time": 2, "node": "n1", "role": "leader"}]
    fault = Event(index=0, time=1, process="nemesis", type=EventType.OK, f="partition", value=None, fault="f1")
    nodes = ["n1", "n2", "n3"]
    assert roles_in(polls, nodes, [fault])(2) == {"n1": "leader", "n3": "follower-1", "n2": "follower-2"}
    assert roles_in(polls, nodes, [])(2) == {}  # both led without a fault, so the system has shards


@pytest.mark.heavy
def test_the_runs_of_one_command_build_once(cluster):
    builds = []
    cluster.before_run = lambda: once_per_search("build", lambda: builds.append(len(cluster.plans)))
    command("replay", "it", "--runs=2")
    raftstorm.run(system="system.py", cluster="local", nemesis="none", runs=2)
    assert builds == [0, 2]


@pytest.mark.processes
def test_pytest_shows_the_summary_of_a_failing_run_instead_of_its_log():
    Path("test_it.py").write_text(
        "import logging, raftstorm\n"
        "def test_it():\n"
        "    logging.error('noise')\n"
        "    run = raftstorm.run(cluster='sim', nodes=3, time_limit=1, rate=1, nemesis='none', seed=1, name='it')\n"
        "    assert run.verdict()['verdict'] == 'valid'\n"
    )
    output = subprocess.run([sys.executable, "-m", "pytest"], capture_output=True, text=True, check=False).stdout
    assert ("Report: results/runs/it/report.html" in output, "Captured log" in output) == (True, False), output


@pytest.mark.processes
def test_a_long_attempt_ends_once_it_has_failed():
    options = {"system": "system.py", "cluster": "local", "nodes": 1, "param": ["bug=true"], "time-limit": 120}
    experiment = Experiment(system="system.py", schedule="story.toml", seed=1, name=RUN_NAME)
    lost = ObservedFailure(Failure("", "set", "set-full", "lost"))
    outcome = execute_task(
        ClusterTask(experiment, options, 1, {}, Script(), path=RUNS / RUN_NAME, ends_at=lost), quiet_display(Progress())
    ).outcome
    [main] = (each for each in RunFolder(RUNS / RUN_NAME).run()["phases"] if each["name"] == "main")
    assert (outcome.verdict, main["end"] - main["begin"] < 100e9) == ("invalid", True)


@pytest.mark.slow
@pytest.mark.processes
def test_on_local_processes(capsys):
    assert command(*RUN, "--nodes=1", "--concurrency=4", "--time-limit=12", f"--name={RUN_NAME}") == 1
    assert command("shrink", RUN_NAME, "--system=system.py", "--jobs=2", "--json") == 0
    result = json.loads(capsys.readouterr().out.splitlines()[-1])
    assert (result["after"]["faults"], result["rate"]["failed"]) == (1, 5)
    assert result["after"]["time_limit_s"] < 6
    assert command(*shlex.split(result["command"])[1:], f"--name={RUN_NAME}-again") == 1
    assert command(*shlex.split(result["command"])[1:], f"--name={RUN_NAME}-fixed", "--param=bug=false") == 0
