"""Shrinking with fake failures, and one simulated failure end to end."""

from __future__ import annotations

import json
import shlex
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec
import pytest

from raftstorm.checkers.events import NEMESIS
from raftstorm.checkers.history import decode
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.batch.executors import InlineExecutor
from raftstorm.harness.batch.pool import Pool
from raftstorm.harness.batch.simulation_task import SimulationTask, run_simulation
from raftstorm.harness.nemesis.program import Span
from raftstorm.harness.options.experiment import run_command
from raftstorm.harness.options.plan import create_plan
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.schedules import Script, from_timetable
from raftstorm.harness.shrink.simulated.scripted_run import ScriptedRun, restrict_to_nodes, truncate
from raftstorm.harness.shrink.simulated.search import (
    FailingRun,
    Shrinker,
    capture_failing_run,
    to_scripted_run,
)
from raftstorm.harness.shrink.stored_plan import load_simulation_plan
from raftstorm.harness.simulation.simulate import Simulated, simulate
from raftstorm.harness.systems.raft import RaftSystem
from raftstorm.results.bugs.finished_run import FinishedRun, Outcome
from raftstorm.results.storage.store import RunFolder
from tests.command import command
from tests.harness.search.helpers import BUGGY, FOUND, MAX_SEEDS, experiment, first_finding, outcome
from tests.results.bugs.findings import finding_of
from tests.sampling import slow_after
from tests.spans import span

SECOND = 1_000_000_000
FAILURES = frozenset({FOUND.failure})


def fault(at_s: float, kind: str = "kill", **exact: Any) -> Span:
    return span(at_s, at_s + 2, kind, exact=exact)


def scripted(*, faults: int = 6, operations: int = 40, **options: Any) -> ScriptedRun:
    """Fault number i and four operations are at i + 1 seconds."""
    return ScriptedRun(
        experiment(nemesis="none", **options),
        from_timetable(
            tuple(fault(number + 1, nodes=[f"n{number % 5 + 1}"]) for number in range(faults)),
            operations=tuple(
                Invocation(f="read", key=f"k{number}", time=(number // 4 + 1) * SECOND, process=number % 20)
                for number in range(operations)
            ),
        ),
    )


def shrinker(fails: Callable[[SimulationTask, Script], bool]) -> Shrinker:
    def work(task: SimulationTask) -> FinishedRun:
        assert task.script is not None
        assert task.script.operations
        return outcome(1, found=fails(task, task.script), number=task.number)

    return Shrinker(Pool(InlineExecutor(), work), FAILURES)


def keys(script: Script) -> set[str | None]:
    return {operation.key for operation in script.operations}


def test_only_needed_faults_and_operations_remain() -> None:
    def fails(task: SimulationTask, script: Script) -> bool:
        return {"k3", "k10"} <= keys(script) and any(fault.at_s == 2 for fault in script.spans)

    small = shrinker(fails).shrink(scripted())
    assert [fault.at_s for fault in small.script.spans] == [2] or small.experiment.nodes == 3
    assert keys(small.script) == {"k3", "k10"}
    assert small.experiment.nodes == 3
    assert small.experiment.time_limit < 6


def test_needed_nodes_remain() -> None:
    small = shrinker(lambda task, script: task.experiment.nodes == 5).shrink(scripted())
    assert small.experiment.nodes == 5
    assert (len(small.script.faults), len(small.script.operations)) == (0, 1)


def test_time_after_the_failure_is_removed_first() -> None:
    tried: list[float] = []

    def fails(task: SimulationTask, script: Script) -> bool:
        tried.append(task.experiment.time_limit)
        return task.experiment.time_limit >= 4

    small = shrinker(fails).shrink(scripted(), failed_after_s=4.0)
    assert tried[0] == 4.5
    assert small.experiment.time_limit <= 4.5


def test_time_before_the_needed_fault_is_removed() -> None:
    def fails(task: SimulationTask, script: Script) -> bool:
        faults = [fault for fault in script.spans if fault.fault.exact == {"nodes": ["n4"]}]
        return any(
            op.key == "k36" and op.time == (fault.at_s + 1) * SECOND for op in script.operations for fault in faults
        )

    small = shrinker(fails).shrink(scripted(faults=9), failed_after_s=10.0)
    assert keys(small.script) == {"k36"}
    assert small.experiment.time_limit <= 2


def test_final_checks_do_not_stand_in_for_the_operations() -> None:
    def fails(task: SimulationTask, script: Script) -> bool:
        return task.experiment.final_restart is not False or {"k3", "k10"} <= keys(script)

    assert keys(shrinker(fails).shrink(scripted()).script) == {"k3", "k10"}


def test_final_checks_remain_if_only_they_fail() -> None:
    small = shrinker(lambda task, script: task.experiment.final_restart is not False).shrink(scripted())
    assert small.experiment.final_restart is None


@pytest.mark.heavy
@pytest.mark.parametrize("seed", slow_after(3, [2, 3, 6, 8, 9, 10, 14, 15]))
def test_script_repeats_a_random_run(seed: int) -> None:
    """These seeds have refused membership changes, retries, restart storms and triggers."""

    def outcomes(simulated: Simulated) -> list[tuple[Any, ...]]:
        events = decode(b"".join(simulated.history)).events
        return [
            (round(event.time, -3), event.process, event.type, event.node, event.log_index)
            for event in events
            if event.process != NEMESIS and event.time < 7 * SECOND
        ]

    original = simulate(create_plan(experiment(seed=seed, time_limit=8.0, rate=20.0, final_restart=False)))
    scripted = to_scripted_run(original, decode(b"".join(original.history)))
    assert scripted.script.faults
    assert outcomes(simulate(create_plan(scripted.experiment, scripted.script))) == outcomes(original)


def test_different_failure_does_not_count() -> None:
    other = finding_of("register: linearizable", "stale-read", "text")
    assert not shrinker(lambda task, script: True).is_original(other)
    assert shrinker(lambda task, script: True).is_original(FOUND)


def test_other_timings_are_tried() -> None:
    failure = FailingRun(scripted(), FAILURES, main_start_s=0.6, failed_after_s=None)
    found = shrinker(lambda task, script: "0:2:network+machine" in task.experiment.fork).reproduce(failure)
    assert found == scripted().with_fork("0:2:network+machine")
    assert shrinker(lambda task, script: False).reproduce(failure) is None
    assert shrinker(lambda task, script: True).reproduce(failure) == scripted()


def test_interruption_keeps_the_smallest_so_far() -> None:
    search = shrinker(lambda task, script: True)
    search.progress.interrupted = lambda: search.totals.runs >= 2
    small = search.shrink(scripted())
    assert search.totals.runs == 2
    assert "interrupted" in search.caveat
    assert len(small.script.operations) < 40


def test_truncation_clips_faults() -> None:
    short = truncate(scripted(), 3.5)
    assert short.experiment.time_limit == 3.5
    assert [(fault.at_s, fault.until_s) for fault in short.script.spans] == [(1, 3), (2, 3.5), (3, 3.5)]
    assert len(short.script.operations) == 12
    assert truncate(scripted(), 0.5) == scripted()  # no operation would be left


def test_restriction_to_fewer_nodes() -> None:
    faults = (
        fault(1, nodes=["n2", "n4"]),
        fault(2, nodes=["n1"]),
        fault(3, "partition", groups=[["n1", "n2"], ["n3"], ["n4", "n5"]]),
        fault(4, "partition", groups=[["n1", "n3"], ["n4", "n5"]]),
        fault(5, "packets", links=[["n2", "n4"], ["n1", "n2"]], loss=0.5),
        fault(6, "packets", links=[["n1", "n2"]], loss=0.5),
    )
    whole = ScriptedRun(scripted().experiment, from_timetable(faults, operations=scripted().script.operations))
    few = restrict_to_nodes(whole, ["n2", "n4", "n5"])
    assert few.experiment.nodes == 3
    assert [(each.at_s, each.fault.exact) for each in few.script.spans] == [
        (1, {"nodes": ["n1", "n2"]}),
        (3, {"groups": [["n1"], ["n2", "n3"]]}),
        (5, {"links": [["n1", "n2"]], "loss": 0.5}),
    ]
    nodes = {
        int(o.process) % 5: int(n.process) % 3
        for o, n in zip(whole.script.operations, few.script.operations, strict=True)
    }
    assert nodes == {0: 0, 1: 0, 2: 0, 3: 1, 4: 2}
    assert all(int(operation.process) < 12 for operation in few.script.operations)


def test_scripted_run_fails_in_the_same_way() -> None:
    """This holds for most seeds only, because a script does not record details such as message loss."""
    tried, found = first_finding(**BUGGY)
    failure = capture_failing_run(create_plan(tried))
    assert failure is not None
    assert failure.failures == frozenset(each.failure for each in found.unexpected)
    assert any(map(fails_when_scripted, range(1, MAX_SEEDS)))


def fails_when_scripted(seed: int) -> bool:
    failure = capture_failing_run(create_plan(experiment(seed=seed, **BUGGY)))
    if failure is None:
        return False
    again = run_simulation(SimulationTask(failure.scripted.experiment, script=failure.scripted.script))
    return not failure.failures.isdisjoint(each.failure for each in again.unexpected)


@pytest.mark.heavy
def test_valid_run_is_not_captured() -> None:
    assert capture_failing_run(create_plan(experiment(time_limit=2, nemesis="none"))) is None


@pytest.mark.heavy
@pytest.mark.usefixtures("in_tmp_path")
def test_shrunk_run_is_reproducible(capsys: pytest.CaptureFixture[str]) -> None:
    tried, _ = first_finding(bug="forget-vote", time_limit=3, swarm=False)
    assert command(*shlex.split(run_command(tried))[1:], "--name", "it") == 1
    capsys.readouterr()
    assert command("shrink", "it", "--jobs", "1", "--json") == 0
    output = json.loads(capsys.readouterr().out.splitlines()[-1])
    before, after = output["before"], output["after"]
    assert after["faults"] <= before["faults"]
    assert 1 <= after["operations"] < before["operations"]
    assert after["time_limit_s"] <= before["time_limit_s"]
    folder = RunFolder(Path(output["run"]))
    verdict = folder.verdict()
    assert verdict is not None
    assert verdict["verdict"] == Verdict.INVALID
    words = shlex.split(output["command"])
    assert output["command"] in (folder.path / "schedule.toml").read_text()
    assert command(*words[1:], "--name", "again") == 1
    again = RunFolder(Path("results/runs/again")).run()["simulation"]
    assert again["digest"] == folder.run()["simulation"]["digest"]


@pytest.mark.heavy
@pytest.mark.usefixtures("in_tmp_path")
def test_runs_that_cannot_be_shrunk(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    folder = Path("results/runs/other")
    folder.mkdir(parents=True)
    (folder / "run.json").write_text("{}")
    assert command("shrink", "other") == 3
    assert "does not contain the options" in capsys.readouterr().err
    quiet = experiment(time_limit=2, nemesis="none")
    run = {"simulation": {"asked": msgspec.to_builtins(quiet), "findings": []}}
    (folder / "run.json").write_bytes(msgspec.json.encode(run))
    assert command("shrink", "other", "--jobs", "1") == 3
    assert "does not fail" in capsys.readouterr().err
    monkeypatch.setattr(
        "raftstorm.harness.shrink.simulated.shrunk_run.capture_failing_run",
        lambda plan: FailingRun(scripted(), FAILURES, 0.5, None),
    )
    monkeypatch.setattr("raftstorm.harness.shrink.simulated.search.TIMING_ATTEMPTS", 1)
    assert command("shrink", "other", "--jobs", "1") == 2
    assert "in 2 attempts" in capsys.readouterr().err
    assert command("shrink", "other", "--jobs", "1", "--minutes", "1e-9") == 2
    assert "stopped before its first replay" in capsys.readouterr().err


def test_harness_errors_are_not_taken_as_proof_of_minimality() -> None:
    crashed = FinishedRun(seed=1, outcome=Outcome.UNKNOWN, error="MemoryError")
    search = Shrinker(Pool(InlineExecutor(), lambda task: crashed), FAILURES)
    assert search.shrink(scripted()) == scripted()
    assert "harness error (seed 1: MemoryError)" in search.caveat


@pytest.mark.usefixtures("in_tmp_path")
def test_a_stored_schedule_is_read_with_the_roles_of_the_nodes(monkeypatch: pytest.MonkeyPatch) -> None:
    def assign_roles(self, nodes):
        return [*nodes[:-1], msgspec.structs.replace(nodes[-1], role="witness")]

    monkeypatch.setattr(RaftSystem, "assign_roles", assign_roles, raising=False)
    Path("roles.toml").write_text('[[fault]]\nat = 0.2\nuntil = 0.5\nkind = "kill"\nvariant = "one@witness"\n')
    options = ("--cluster", "sim", "--nodes", "3", "--time-limit", "1", "--bug", "never-sync", "--name", "it")
    assert command("run", "--schedule", "roles.toml", *options) == 1
    (stored,) = load_simulation_plan(RunFolder(Path("results/runs/it"))).script.faults
    assert stored.variant == "one@witness"
