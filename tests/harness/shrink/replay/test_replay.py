"""Tests `raftstorm replay`: exactness, overrides, roles, warnings and untrusted recordings."""

from __future__ import annotations

import json
import shlex
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import msgspec
import pytest

import raftstorm
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.run import simulated_run
from raftstorm.harness.run.execute import execute_run
from raftstorm.harness.run.naming import create_run
from raftstorm.harness.run.planning import read_plan
from raftstorm.harness.shrink.replay import variant_search
from raftstorm.harness.shrink.replay.planning import plan_replay
from raftstorm.harness.shrink.replay.variant_search import MIN_FAILURES
from raftstorm.harness.simulation.record import record
from raftstorm.results.storage.replay_command import explicit_options, replay_command
from raftstorm.results.storage.store import RunFolder, create
from tests.command import command
from tests.paths import ROOT
from tests.released.archives import RELEASED

OPTIONS = {"cluster": "sim", "nodes": 3, "seed": 1, "workload": "register", "rate": 40}
Replay = Callable[..., dict[str, Any]]


@pytest.fixture(autouse=True)
def working_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def replay(capsys: pytest.CaptureFixture[str]) -> Replay:
    """Replays a run and returns the comparison, with the exit code and the new run's folder."""

    def run(folder: RunFolder, *flags: str) -> dict[str, Any]:
        code = command("replay", str(folder.path), "--json", *flags)
        out, err = capsys.readouterr()
        assert out, err
        verdict = json.loads(out.splitlines()[-1])
        return {**verdict["replay"], "code": code, "folder": RunFolder(Path(verdict["run"]))}

    return run


@pytest.fixture
def failing() -> RunFolder:
    Path("kill.toml").write_text('[[fault]]\nat = 2\nfor = 0.5\nkind = "kill"\nvariant = "all"\n')
    folder = raftstorm.run(**OPTIONS, bug="forget-vote", schedule="kill.toml", time_limit=5)
    Path("kill.toml").unlink()
    return folder


def live(commands: str, *flags: str) -> RunFolder:
    options = [f"--{name}={value}" for name, value in OPTIONS.items()]
    words = [sys.executable, "-m", "raftstorm", "live", *options, *flags]
    subprocess.run(words, input=commands.replace("; ", "\n").encode(), capture_output=True, check=False, timeout=300)
    return raftstorm.read_run()


@pytest.mark.heavy
def test_runs_counts_recurrences(failing: RunFolder, replay: Replay) -> None:
    result = replay(failing, "--runs", "2")
    assert (result["code"], result["identical"], result["warnings"]) == (1, True, [])
    assert {failure["runs"] for failure in result["failures"]} == {2}


@pytest.mark.heavy
def test_an_override_verifies_a_fix(failing: RunFolder, replay: Replay) -> None:
    result = replay(failing, "--bug", "none")
    assert (result["code"], result["reproduced"], result["identical"]) == (0, False, False)
    answer = result["failures"][0]["answer"]
    assert (answer["conclusion"], answer["after"]["failed"]) == ("gone", 0)
    assert answer["before"]["failed"] >= MIN_FAILURES


def edit(path: str, old: str, new: str) -> None:
    text = Path(path).read_text()
    assert old in text
    Path(path).write_text(text.replace(old, new))


@pytest.fixture
def with_own_node() -> RunFolder:
    """A failure that does not occur at every timing."""
    shutil.copytree(ROOT / "node_image", "node", ignore=shutil.ignore_patterns("__pycache__"))
    options = {"cluster": "sim", "nodes": 3, "workload": "all", "rate": 20, "time_limit": 8, "swarm": True}
    return raftstorm.run(**options, seed=5, node_source="node", bug="vote-twice")


@pytest.mark.heavy
def test_a_change_of_timing_is_no_fix(with_own_node: RunFolder, replay: Replay) -> None:
    edit("node/raft/state.py", "(1 + self.rng.random())", "(2 - self.rng.random())")
    result = replay(with_own_node, "--jobs", "1")
    assert (result["code"], result["failures"][0]["answer"]["conclusion"]) == (1, "still-fails")
    assert result["folder"].info().options["fork"], "the replay itself must have passed"


@pytest.mark.heavy
@pytest.mark.parametrize(("has_copy", "code", "conclusion"), [(True, 0, "gone"), (False, 2, "nothing-shown")])
def test_a_fix_in_place_needs_the_rate_of_the_node_that_failed(
    has_copy: bool, code: int, conclusion: str, replay: Replay, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(variant_search, "MAX_UNCONTROLLED", 2)
    shutil.copytree(ROOT / "node_image", "node", ignore=shutil.ignore_patterns("__pycache__"))
    Path("kill.toml").write_text('[[fault]]\nat = 2\nfor = 0.5\nkind = "kill"\nvariant = "all"\n')
    folder = raftstorm.run(**OPTIONS, node_source="node", bug="forget-vote", schedule="kill.toml", time_limit=3)
    with Path("node/injected_bugs/variants.py").open("a") as file:
        file.write("\ndef variant(right, bugs):\n    return right\n")
    if not has_copy:
        monkeypatch.setenv("XDG_CACHE_HOME", str(Path("another machine").absolute()))
    result = replay(folder, "--jobs", "1")
    assert (result["code"], result["failures"][0]["answer"]["conclusion"]) == (code, conclusion)


CRASH = "\n            raise RuntimeError('deposed')"
STEP_DOWN = (
    "        if self._leadership is not None:{}\n            self._leadership.reads.fail()\n        if state.role"
)


@pytest.mark.heavy
@pytest.mark.parametrize("knows_origin", [True, False], ids=["shrunk", "only a schedule"])
def test_a_node_too_slow_for_the_schedule_is_not_fixed(knows_origin: bool, replay: Replay) -> None:
    shutil.copytree(ROOT / "node_image", "node", ignore=shutil.ignore_patterns("__pycache__"))
    edit("node/raft/raft.py", STEP_DOWN.format(""), STEP_DOWN.format(CRASH))
    options = OPTIONS | {"rate": 10, "nemesis": "partition", "time_limit": 20, "final_restart": False}
    raftstorm.run(**options, node_source="node", name="long")
    assert command("shrink", "long", "--jobs", "1") == 0
    folder = raftstorm.read_run("long-small")
    assert folder.info().unshrunk["time-limit"] == 20
    if not knows_origin:
        folder.save_run(folder.run() | {"unshrunk": {}})

    def answer() -> tuple[int, str]:
        result = replay(folder, "--jobs", "1")
        return result["code"], result["failures"][0]["answer"]["conclusion"]

    edit("node/driver/config.py", "election_timeout_s: float = 0.5", "election_timeout_s: float = 2.0")
    assert answer() == (1, "still-fails")
    edit("node/raft/raft.py", CRASH, "")
    assert answer() == (0, "gone")


@pytest.mark.heavy
def test_a_replay_without_the_faults_shows_nothing(failing: RunFolder, replay: Replay) -> None:
    result = replay(failing, "--time-limit", "1", "--no-final-restart")
    assert (result["code"], result["failures"][0]["answer"]["conclusion"]) == (2, "nothing-shown")


@pytest.mark.heavy
def test_another_failure_is_not_a_reproduction(failing: RunFolder, replay: Replay) -> None:
    result = replay(failing, "--bug", "none", "--max-outage", "0.1")
    assert (result["code"], result["reproduced"], len(result["new_failures"])) == (1, False, 1)


@pytest.mark.heavy
def test_version_and_commit_warnings(failing: RunFolder, replay: Replay) -> None:
    failing.save_run(failing.run() | {"version": "0.0.1", "tested": {"commit": "abc"}})
    version, commit = replay(failing)["warnings"]
    assert version.startswith("the raftstorm version differs: recorded 0.0.1, now ")
    assert commit.startswith("the tested commit differs: recorded abc, now ")


@pytest.mark.heavy
def test_a_swarm_run_is_exact(replay: Replay) -> None:
    assert replay(raftstorm.run(cluster="sim", seed=3, nodes=3, workload="all", rate=20, time_limit=4))["identical"]


@pytest.mark.heavy
def test_an_interrupted_simulation_stops_at_the_same_time(replay: Replay) -> None:
    folder = create(Path("runs"), "interrupted")
    record(read_plan(OPTIONS), folder, tick=lambda phase, now_ns: now_ns > 2e9)
    assert replay(folder)["folder"].run()["interrupted"] == folder.run()["interrupted"]


@pytest.mark.processes
def test_a_live_session_is_exact(replay: Replay) -> None:
    folder = live("run 1s; step; ask n1 write x 1; cut leader; run 1s; pause n2; back; load 5; heal; run 1s")
    assert [each["do"][0] for each in folder.run()["simulation"]["by_hand"]] == ["ask", "cut", "load", "heal", "stop"]
    result = replay(folder)
    assert result["identical"]
    assert replay(result["folder"])["identical"]

    run = folder.run()
    run["simulation"]["by_hand"][0]["do"] = ["drop", "999999"]
    folder.save_run(run)
    incomplete = replay(folder)
    assert incomplete["code"] == 2
    assert "`drop 999999` could not be replayed" in incomplete["folder"].run()["trouble"]


@pytest.mark.processes
def test_a_reopened_session_keeps_its_commands(replay: Replay) -> None:
    Path("pause.toml").write_text('[[fault]]\nat = 0.2\nfor = 0.2\nkind = "pause"\nnodes = ["n1"]\n')
    raftstorm.run(**OPTIONS, schedule="pause.toml", time_limit=4, name="first")
    words = [sys.executable, "-m", "raftstorm", "live", "first", "--name", "reopened"]
    subprocess.run(words, input=b"run 1s\nkill leader\nrun 1s\nstop\n", capture_output=True, check=False, timeout=300)
    folder = raftstorm.read_run("reopened")
    assert replay(folder)["identical"]
    plan, _ = plan_replay(folder, {"cluster": "local"}, Path())
    assert [fault.kind for fault in plan.script.faults] == ["pause", "kill"]


@pytest.mark.heavy
def test_a_running_simulation_is_listed_and_a_killed_one_is_checked(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    plan, running = create_run(read_plan(OPTIONS | {"time-limit": 3, "nemesis": "none", "name": "running"}))
    killed = RunFolder(running.path.with_name("killed"))
    seen = {}

    def copy_as_if_killed(progress: str) -> None:
        if not killed.path.exists() and running.run()["simulation"]["stood_ns"] > 1.5e9:
            shutil.copytree(running.path, killed.path)
            command("runs", "--json")
            seen.update({row["run"]: row["verdict"] for row in json.loads(capsys.readouterr().out)})
            seen["check"] = command("check", "running"), "is still running" in capsys.readouterr().err

    monkeypatch.setattr(simulated_run, "REFRESH_S", 0)
    execute_run(plan, running, Mock(progress=Mock(note=copy_as_if_killed, warnings=[])))
    assert seen == {"running": "running", "killed": "not checked (raftstorm check)", "check": (3, True)}

    run = killed.run()
    killed.save_run(run | {"options": run["options"] | {"node-source": "theirs"}})
    assert command("check", "killed") == 3
    assert "raftstorm replay results/runs/killed --node-source theirs" in capsys.readouterr().err

    killed.save_run(run)
    assert command("check", "killed") == 2
    assert 0.9 < killed.verdict()["interrupted"]["seconds"] < 1.6
    assert killed.history().operations[:30] == running.history().operations[:30]

    session = create(Path("results/runs"), "session")
    kill = {"event": 0, "at_ns": 10**9, "do": ["kill", "n2"]}
    session.save_run(run | {"simulation": run["simulation"] | {"by_hand": [kill]}})
    assert command("check", "session") == 0
    assert "kill" in {event.f for event in session.history().nemesis}


def test_a_missing_node_source_names_the_commit(failing: RunFolder, capsys: pytest.CaptureFixture[str]) -> None:
    run = failing.run()
    failing.save_run(run | {"options": run["options"] | {"node-source": "node"}, "tested": {"commit": "ab12" * 10}})
    assert command(*shlex.split(replay_command(failing.path))[1:]) == 3
    assert "`git checkout ab12ab12ab12`" in capsys.readouterr().err


@pytest.mark.heavy
def test_a_crash_replays_identically_in_another_checkout(replay: Replay) -> None:
    shutil.copytree(ROOT / "node_image", "here", ignore=shutil.ignore_patterns("__pycache__"))
    with Path("here/storage/recovery.py").open("a") as file:
        file.write("\n_recover = recover\ndef recover(files):\n    assert not files\n    return _recover(files)\n")
    folder = raftstorm.run(**OPTIONS, node_source="here", nemesis="none", time_limit=1)
    Path("here").rename("there")
    result = replay(folder, "--node-source", "there")
    assert (result["identical"], [each["failure"] for each in result["failures"]]) == (
        True,
        ["crash: AssertionError at storage/recovery.py in recover"],
    )


@pytest.mark.processes
def test_a_failed_session_is_replayed_with_the_named_node(replay: Replay) -> None:
    folder = live("run 2s; kill all --for 1s; run 3s", "--bug", "forget-vote")
    assert replay(folder)["reproduced"]
    shutil.copytree(ROOT / "node_image", "fixed", ignore=shutil.ignore_patterns("__pycache__"))
    with Path("fixed/injected_bugs/variants.py").open("a") as file:
        file.write("\ndef variant(right, bugs):\n    return right\n")
    result = replay(folder, "--node-source", "fixed")
    assert (result["code"], result["reproduced"]) == (0, False)
    assert shlex.split(replay_command(result["folder"].path))[-2:] == ["--node-source", "fixed"]


@pytest.mark.slow
@pytest.mark.processes
def test_real_faults_keep_the_roles_and_names_that_the_user_gave(tmp_path: Path) -> None:
    from raftstorm.testing import Cluster

    cluster = Cluster(tmp_path / "real", {**OPTIONS, "cluster": "local"}, tmp_path, print)
    try:
        cluster.wait_until_up()
        for words in (("pause", "n2"), ("cut", "leader"), ("kill", "leader")):
            cluster.wait_leader()
            cluster.do(*words)
            cluster.do("undo")
        cluster.stop()
    finally:
        cluster.close()
    plan, _ = plan_replay(RunFolder(tmp_path / "real"), {}, tmp_path)
    assert plan.script is not None
    details = [fault.exact for fault in plan.script.faults]
    assert details == [{"nodes": ["n2"]}, {"groups": [["leader"]]}, {"nodes": ["leader"]}]
    assert not plan.experiment.interactive
    assert plan.experiment.time_limit < 600


@pytest.mark.heavy
@pytest.mark.parametrize("option", ["node-source", "server", "image", "inventory", "system", "checker"])
def test_recorded_code_is_not_run(option: str, failing: RunFolder, capsys: pytest.CaptureFixture[str]) -> None:
    code = failing.path / "__init__.py"
    code.write_text("open('executed', 'w').close()")
    run = failing.run()
    run["simulation"]["asked"][option] = {"checker": [str(code)], "node-source": str(code.parent)}.get(
        option, str(code)
    )
    failing.save_run(run)
    assert command("replay", str(failing.path)) == 3
    assert f"replay {failing.path} --{option} " in capsys.readouterr().err
    assert not Path("executed").exists()


def test_only_options_that_name_code_or_hosts_must_be_named() -> None:
    text_options = [field.encode_name for field in msgspec.structs.fields(Experiment) if "str" in str(field.type)]
    assert explicit_options(dict.fromkeys(text_options, "plain-name")).keys() == {
        *("compose", "inventory", "plugin", "node-source", "node-command", "server", "upgrade-to", "image"),
        "compose-override",
    }


def test_unknown_text_options_must_be_named() -> None:
    code = {"compose": "up.yml", "node-command": "adapter", "system": "module:SYSTEM", "future-option": "x"}
    assert explicit_options({**OPTIONS, **code, "bug": "forget-vote", "server": None}) == code


@pytest.mark.heavy
@pytest.mark.parametrize("run", ["0_1_0/runs/local", "0_1_0_07b4c14/runs/local", "0_1_0_07b4c14/runs/live"])
def test_released_runs_can_be_replayed(run: str, replay: Replay) -> None:
    folder = RunFolder(RELEASED / f"version_{run}")
    replayed = replay(folder, "--cluster", "sim")["folder"]
    recorded_kinds, replayed_kinds = (
        {kind["kind"] for kind in each.verdict()["faults"] if kind["effective"]} for each in (folder, replayed)
    )
    assert recorded_kinds == replayed_kinds != set()


@pytest.mark.parametrize(("version", "any_byte"), [("0.7.0", True), ("0.8.0", False)])
def test_a_power_failure_is_replayed_with_the_torn_writes_of_its_release(tmp_path, version, any_byte):
    source = shutil.copytree(RELEASED / "version_0_7_0/runs/local", tmp_path / "run")
    run = json.loads((source / "run.json").read_text())
    run["options"] |= {"cluster": "docker", "schedule": "schedule.toml", "nemesis": ["power"]}
    (source / "run.json").write_text(json.dumps(run | {"version": version}))
    fault = '[[fault]]\nat = 0.1\nfor = 0.2\nkind = "power"\nvariant = "all"\nsemantics = "linux"\n'
    (source / "schedule.toml").write_text(fault)
    events = [json.loads(line) for line in (source / "history.jsonl").read_text().splitlines()]
    healed = next(event for event in events if event["process"] == "nemesis" and event["type"] == "ok")
    healed |= {"value": {"action": "end"}, "evidence": {"n1": {"semantics": "linux"}}}
    (source / "history.jsonl").write_text("".join(json.dumps(event) + "\n" for event in events))
    plan, _ = plan_replay(RunFolder(source), {}, tmp_path)
    assert [(each.strict, each.any_byte) for each in plan.script.faults] == [(False, any_byte)]
