"""`raftstorm explore` on real nodes, and on fake ones in virtual time."""

import json
import os
import shlex
import shutil
import sys
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from raftstorm.harness.backends.local import run_directories
from raftstorm.harness.backends.local.backend import LocalBackend
from raftstorm.harness.batch.cluster_task import ClusterTask, execute_task
from raftstorm.harness.cli.search_session import RealSession
from raftstorm.harness.nemesis.commands import Inject
from raftstorm.harness.nemesis.program import Episode, Sleep, Until
from raftstorm.harness.options.loading import load_file
from raftstorm.harness.run.progress import Progress, quiet_display
from raftstorm.harness.run.real import deploy
from raftstorm.harness.schedules import write_script
from raftstorm.harness.schedules.episodes import in_a_row
from raftstorm.harness.search.real import reduction
from raftstorm.harness.search.real.space import read_space
from raftstorm.harness.shrink.real import candidate
from tests.command import RUN_NAME, command
from tests.end_to_end.processes import run
from tests.harness.search.real import compacting, fake_sets
from tests.paths import ROOT

pytestmark = [
    pytest.mark.skipif(sys.platform != "linux", reason="the local backend needs Linux"),
    pytest.mark.usefixtures("in_tmp_path"),
]
OPTIONS = """
system = "system.py"
cluster = "local"
nodes = 1
nemesis = "none"
time-limit = 1
rate = 100
keys = 1
concurrency = "2"
call-timeout = 10
"""
EXTEND_IN_WORKERS = f"""
import multiprocessing, sys
if multiprocessing.parent_process():
    sys.path.append({str(ROOT)!r})
    from tests.main_phase import extend_main_phase
    extend_main_phase()
"""


@pytest.fixture(autouse=True)
def _files(in_tmp_path):
    Path("system.py").write_text(Path(compacting.__file__).read_text() + EXTEND_IN_WORKERS)
    Path("raftstorm.toml").write_text(OPTIONS)


def invoke(capsys, *arguments):
    return command(*arguments), *capsys.readouterr()


def printed(output, verb):
    [text] = {line[line.index("raftstorm ") :] for line in output.splitlines() if f"raftstorm {verb} " in line}
    return shlex.split(text)[1:]


@pytest.mark.processes
def test_a_bug_behind_a_threshold_is_found_after_resuming_and_replays(capsys):
    system = Path("system.py").read_text()
    Path("system.py").write_text(system.replace("safe=(2,)", "safe=()"))
    code, out, err = run(Path.cwd(), "explore", "raftstorm.toml", "--runs=1", f"--name={RUN_NAME}", "--json")
    first = json.loads(out)
    assert code != 1, err
    assert first["reached"]["writes"] > 0
    assert (first["warnings"], first["survey"]) == ([], None)

    Path("system.py").write_text(system)
    code, out, err = invoke(capsys, *printed(err, "explore"), "--runs=1")
    assert code == 1, out + err
    assert "run 1: set, no faults, threshold=2\n" in err
    assert "2 runs (1 invalid" in out
    assert "Wrong data without any fault\n  1. lost element (set" in out.replace(" (these may be one bug)", "")
    assert "cause: not known" not in out
    assert printed(out, "shrink")[1] == printed(out, "run")[1]
    assert "shrink or run its reproducer before you change anything" in out
    assert invoke(capsys, *printed(out, "run"))[0] == 1


@pytest.mark.virtual_time
@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--jobs=0"], "--jobs must be greater than 0"),
        (["--schedule-shape=swizzled"], "cannot use the option 'schedule-shape'"),
        (["--param=nothing=1"], "nothing"),
        (["--workload=register"], "needs registers"),
        (["--expected=crash containing"], "lacks the text"),
    ],
)
def test_bad_input_creates_no_search(capsys, arguments, message):
    code, _, err = invoke(capsys, "explore", "raftstorm.toml", *arguments)
    assert code == 3
    assert message in err
    assert not Path("results/explore").exists()


PLUGINS = """
from dataclasses import replace
from raftstorm.harness import plugins

FAULT = replace(plugins.load("fault", "pause"), name="nap")
WORKLOAD = replace(plugins.load("workload", "set"), name="bag")
"""


@pytest.mark.processes
def test_a_fault_and_a_workload_from_a_file_reach_the_worker_also_after_resuming(capsys):
    Path("own.py").write_text(PLUGINS)
    options = ["--nemesis=own.py:FAULT", "--workload=own.py:WORKLOAD", "--param=threshold=99999", "--time-limit=6"]
    code, out, err = invoke(capsys, "explore", "raftstorm.toml", *options, "--runs=1", "--seed=1")
    assert code == 0, out + err
    code, out, err = invoke(capsys, *printed(out, "explore"), "--runs=1", "--json")
    assert "run 1: bag, " in err
    assert (code, json.loads(out)["faults"]["nap"] >= 2) == (0, True)


@pytest.mark.processes
def test_a_run_does_without_the_clock_faults_that_its_server_cannot_get(monkeypatch):
    monkeypatch.setattr(deploy, "why_clock_is_fixed", AsyncMock(return_value="it was adopted"))
    space, _ = read_space(load_file("raftstorm.toml") | {"nemesis": ["all"], "time-limit": 120})
    if "clock" not in space.kinds:
        pytest.skip("this machine has no clock faults")
    faults = [Inject(kind, next(iter(space.kinds[kind].variants))) for kind in ("clock", "pause")]
    episodes = [Episode(fault.kind, (fault, Sleep(0.2))) for fault in faults]
    script = in_a_row(episodes, Until(), 120)
    Path("schedule.toml").write_text(write_script(script))
    experiment = replace(space.plan.experiment, seed=1, name=RUN_NAME, schedule="schedule.toml")
    result = execute_task(ClusterTask(experiment, space.options, 0, {}, script), quiet_display(Progress()))
    assert result.outcome.faults == {"pause": 1}


@pytest.mark.virtual_time
def test_final_reads_may_take_longer_than_the_timeout(capsys):
    slow = Path(fake_sets.__file__).read_text().replace("return list", "return __import__('time').sleep(0.5) or list")
    Path("system.py").write_text(slow)
    invoke(capsys, "run", "raftstorm.toml", "--call-timeout=0.3", f"--name={RUN_NAME}")
    events = map(json.loads, Path("results/runs/latest/history.jsonl").read_text().splitlines())
    reads = [event["type"] for event in events if event["f"] == "read" and event["type"] != "invoke"]
    assert (reads[0], reads[-1]) == ("fail", "ok")


@pytest.mark.processes
def test_a_cluster_that_does_not_start_is_no_finding(capsys):
    system = Path("system.py")
    system.write_text(system.read_text().replace("import os, sys,", "raise SystemExit('bad setting')\nimport os, sys,"))
    code, _, err = invoke(capsys, "explore", "raftstorm.toml")
    assert code == 3
    assert "bad setting" in err


@pytest.mark.processes
def test_a_search_runs_beside_another_with_the_same_seed(capsys):
    seed = os.getpid()
    other = run_directories.claim(f"trial-0-seed-{seed}", keep=False)
    try:
        code, _, err = invoke(capsys, "explore", "raftstorm.toml", "--runs=1", f"--seed={seed}")
    finally:
        run_directories.remove(other)
    assert code != 3, err
    assert "run 0: " in err


@pytest.mark.virtual_time
def test_clusters_with_fixed_addresses_run_one_at_a_time(capsys, monkeypatch):
    jobs = []
    monkeypatch.setattr(RealSession, "_explore", lambda session, *_: jobs.append(session.clusters.limit.jobs))
    for is_fixed in (False, True):
        monkeypatch.setattr(LocalBackend, "has_fixed_addresses", is_fixed)
        invoke(capsys, "explore", "raftstorm.toml", "--jobs=2", f"--name={is_fixed}")
    assert jobs == [2, 1]


@pytest.mark.processes
@pytest.mark.slow
def test_two_jobs_run_at_the_same_time(capsys):
    arguments = ["--runs=3", "--jobs=2", "--keep-going", "--time-limit=8", "--param=threshold=2", f"--name={RUN_NAME}"]
    assert invoke(capsys, "explore", "raftstorm.toml", *arguments)[0] == 1
    runs = [json.loads(path.read_text()) for path in sorted(Path("results/explore").glob("*/runs/trial-*/run.json"))]
    first, second, _ = sorted(runs, key=lambda run: run["wall_base_ns"])
    assert (second["wall_base_ns"] - first["wall_base_ns"]) / 1e9 < first["run_seconds"]


@pytest.mark.virtual_time
def test_a_bug_is_reduced_within_the_search_and_its_pattern_covers_it(capsys, monkeypatch):
    monkeypatch.setattr(reduction, "WRONG_DATA_ATTEMPT_S", 1.0)
    monkeypatch.setattr(candidate, "GAP_S", 0.4)
    shutil.copy(fake_sets.__file__, "system.py")
    options = ["raftstorm.toml", "--param=bug=true", "--nemesis=compact,idle", "--time-limit=5", "--runs=1", "--seed=1"]
    code, out, err = invoke(capsys, "explore", *options, "--keep-going", "--minutes=10", "--json")
    [bug] = json.loads(out)["bugs"]
    assert (code, bug["trigger"].partition(",")[0]) == (1, "inject compact"), err
    assert bug["rate"]["failed"] == bug["rate"]["runs"] >= 2, err
    assert all(pattern.startswith("set: ") and pattern.endswith(" after compact") for pattern in bug["patterns"])
    assert bug["command"] == f"raftstorm run {bug['experiment']}"
    assert bug["trigger"] in Path(bug["experiment"]).read_text().partition("\n")[0]
    assert invoke(capsys, *shlex.split(bug["command"])[1:])[0] == 1
    code, out, err = invoke(capsys, "explore", *options, "--name=again", "--json")
    again = json.loads(out)
    assert again["bugs"][0]["rate"]["runs"] > bug["rate"]["runs"]
    assert (code, again["runs"], again["bugs"][0]["status"], again["not_seen_again"]) == (1, 1, "still failing", []), (
        err
    )
    assert Path(again["bugs"][0]["experiment"]).is_relative_to(again["search"])
    options.append("--name=expected")
    code, out, err = invoke(capsys, "explore", *options, "--expected=set after compact", "--expected=stale read")
    assert code == 0, out + err
    assert "expected 'set after compact': after compact in 1 run (results/" in out
    assert "expected 'stale read': matched nothing" in out


@pytest.mark.processes
def test_a_run_that_would_outlast_the_search_ends_its_main_phase_and_is_checked(capsys):
    options = ["--param=threshold=99999", "--nemesis=pause", "--time-limit=600", "--minutes=1s", "--json"]
    code, out, err = invoke(capsys, "explore", "raftstorm.toml", *options)
    result = json.loads(out)
    assert (code, result["runs"], result["unknown"], result["reached"]["seconds"] < 600) == (0, 1, 0, True), err
    assert [(cell["fault"], cell["tried"]) for cell in result["survey"]["cells"]] == [("pause", True)]
