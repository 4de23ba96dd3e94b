"""Whole runs in virtual time: valid runs, detected bugs, liveness and determinism."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable
from functools import cache
from typing import Any

import msgspec
import pytest

from raftstorm.checkers.events import NEMESIS, EventType
from raftstorm.checkers.history import decode
from raftstorm.checkers.verdict import Result, Verdict
from raftstorm.harness.checking.stored_run import simulation_result
from raftstorm.harness.run.in_memory_check import check_simulated
from raftstorm.harness.run.planning import build_experiment, read_plan
from raftstorm.harness.simulation.machine import _EXECUTORS, Machine
from raftstorm.harness.simulation.simulate import Simulated, simulate
from raftstorm.node_image.bugs import BUGS
from raftstorm.node_image.driver.effects import Reply, Send
from raftstorm.node_image.raft.messages import AppendEntries, Heartbeat, InstallSnapshot
from tests.paths import ROOT
from tests.sampling import sizes, slow_after

pytestmark = pytest.mark.heavy

FEW = {"cluster": "sim", "time-limit": 15.0, "rate": 60.0}
SEEDS = range(5, 11)
"""Together, these seeds inject every kind of fault."""


@cache
def simulated(seed: int, bug: str | None = None) -> Simulated:
    return simulate(read_plan(FEW | {"seed": seed, "bug": bug}))


def check_results(outcome: Simulated) -> list[Result]:
    return check_simulated(outcome, decode(b"".join(outcome.history)))


def found(outcome: Simulated) -> dict[str, str]:
    """Maps each failing checker to its first finding."""
    return {
        result.checker: result.anomalies[0].text
        for result in check_results(outcome)
        if result.verdict is Verdict.INVALID
    }


@pytest.mark.parametrize("seed", slow_after(3, SEEDS))
def test_a_node_without_a_bug_keeps_its_promises(seed: int) -> None:
    outcome = simulated(seed)
    assert found(outcome) == {}
    assert outcome.findings == []
    history = decode(b"".join(outcome.history))
    assert sum(operation.outcome is EventType.OK for operation in history.operations) > 100
    assert [phase["name"] for phase in outcome.phases] == [
        "waiting for a leader",
        "main",
        "healing",
        "final reads",
        "comparing members",
        "peace",
        "probing",
        "restarting all nodes",
        "reads after restart",
        "comparing members",
        "coming to rest",
    ]
    assert outcome.end == outcome.phases[-1]["end"]


def test_these_runs_have_all_kinds_of_fault() -> None:
    """A single run has only the kinds that its swarm chose."""
    wanted, struck = set(build_experiment(FEW).nemesis), set[str]()
    for seed in SEEDS:
        kinds = {
            event.f
            for event in decode(b"".join(simulated(seed).history)).events
            if event.process == NEMESIS and event.type is EventType.OK and event.fault is not None
        }
        assert kinds <= set(simulated(seed).experiment.nemesis)
        struck |= kinds
    assert struck == wanted


@pytest.mark.parametrize(
    ("bug", "first", "checker", "words"),
    [
        ("forget-vote", 1, "simulation", r"starts again in term \d+ with no vote"),
        ("short-majority", 1, "simulation", "a candidate wins with the votes of a majority"),
        ("ignore-client-index", 1, "follower-reads: sequential-by-index", "after it had already seen log index"),
        ("lead-without-quorum", 23, "simulation", "without a quorum"),
    ],
)
def test_a_bug_is_found(bug: str, first: int, checker: str, words: str) -> None:
    assert bug in BUGS
    for seed in range(first, first + 19):
        reported = found(simulated(seed, bug))
        if checker in reported:
            assert re.search(words, reported[checker])
            return
    raise AssertionError(f"{bug} was not found")


def test_a_broken_property_ends_the_run_at_once() -> None:
    outcome = next(simulated(seed, "forget-vote") for seed in range(1, 20) if simulated(seed, "forget-vote").findings)
    assert [finding.kind for finding in outcome.findings] == ["safety"]
    assert outcome.phases[-1]["name"] != "coming to rest"
    assert abs(outcome.end - outcome.findings[0].time) < 1e9


Refuses = Callable[[Machine, Any], bool]


def refuse(monkeypatch: pytest.MonkeyPatch, effect: type, refuses: Refuses) -> None:
    """Makes machines silently skip the effects that `refuses(machine, effect)` selects."""
    act = _EXECUTORS[effect.__name__]

    def picky(machine: Machine, node: Any, wanted: Any) -> None:
        if not refuses(machine, wanted):
            act(machine, node, wanted)

    monkeypatch.setitem(_EXECUTORS, effect.__name__, picky)


def liveness(seed: int = 3) -> list[str]:
    """Returns the findings of a run without faults."""
    outcome = simulate(read_plan(FEW | {"seed": seed, "time-limit": 2.0, "nemesis": "none"}))
    assert all(finding.kind == "liveness" for finding in outcome.findings)
    reported = simulation_result({"findings": msgspec.to_builtins(outcome.findings), "steps": outcome.steps})
    assert (reported.verdict is Verdict.INVALID) == bool(outcome.findings)
    assert reported.operations == outcome.steps > 0
    return [finding.text for finding in outcome.findings]


def test_missing_leader_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    refuse(monkeypatch, Send, lambda machine, effect: True)
    soon, late = liveness()
    assert soon.startswith("nobody has been elected for ")
    assert late.startswith("No leader was elected within 20 s: n1 is ")


def test_a_node_that_does_not_catch_up(monkeypatch: pytest.MonkeyPatch) -> None:
    refuse(monkeypatch, Send, lambda machine, effect: effect.peer == "n5")
    (text,) = liveness()
    assert text == "not every node has caught up with what is committed, long after all faults ended"


def test_unanswered_final_reads_are_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    refuse(monkeypatch, Reply, lambda machine, effect: "value" in effect.response)
    (text,) = liveness()
    assert text == "no final read was answered, with all faults lifted and a leader elected"


def test_terms_that_change_without_faults(monkeypatch: pytest.MonkeyPatch) -> None:
    peaceful = simulate(read_plan(FEW | {"seed": 3, "time-limit": 2.0, "nemesis": "none"}))
    assert peaceful.findings == []
    begins = next(phase["begin"] for phase in peaceful.phases if phase["name"] == "peace")
    from_leaders = (AppendEntries, Heartbeat, InstallSnapshot)
    refuse(
        monkeypatch,
        Send,
        lambda machine, effect: machine._world.now() >= begins and isinstance(effect.message, from_leaders),
    )
    (text,) = liveness()
    assert text.startswith("terms keep changing without any fault: {'n1': ")


@pytest.mark.parametrize("workload", ["lock", "unique-ids", "leases"])
def test_a_workload_without_final_reads_is_not_blamed_for_it(workload: str) -> None:
    options = {"seed": 1, "workload": workload, "time-limit": 2.0, "nemesis": "none"}
    assert simulate(read_plan(FEW | options)).findings == []


# Determinism

DIGEST = """
import sys
from raftstorm.harness.simulation.simulate import simulate
from raftstorm.harness.run.planning import read_plan
for seed in range(2):
    print(simulate(read_plan({"cluster": "sim", "time-limit": float(sys.argv[1]), "rate": 60.0, "seed": seed})).digest)
"""


def digests(python: str, seconds: float, **environment: str) -> list[str]:
    done = subprocess.run(
        [python, "-c", DIGEST, str(seconds)],
        env={**os.environ, "PYTHONPATH": str(ROOT), **environment},
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=True,
        timeout=300,
    )
    return done.stdout.split()


@cache
def own_digests(seconds: float) -> list[str]:
    return [simulate(read_plan(FEW | {"time-limit": seconds, "seed": seed})).digest for seed in range(2)]


@sizes("seconds", 3.0, slow=10.0)
def test_the_seed_decides_everything(seconds: float) -> None:
    first = own_digests(seconds)
    assert own_digests.__wrapped__(seconds) == first
    assert first[0] != first[1]


@sizes("seconds", 3.0, slow=10.0)
def test_determinism_across_hash_seeds(seconds: float) -> None:
    """This process has a random hash seed, unless the environment sets one."""
    other = "2" if os.environ.get("PYTHONHASHSEED") == "1" else "1"
    assert digests(sys.executable, seconds, PYTHONHASHSEED=other) == own_digests(seconds)


@pytest.mark.parametrize("version", ["3.11", "3.12", "3.13"])
@sizes("seconds", 3.0, slow=10.0)
def test_determinism_across_python_versions(seconds: float, version: str) -> None:
    """RAFTSTORM_PYTHONS: folders of interpreters that have what raftstorm needs, separated as in PATH."""
    if sys.version_info[:2] == tuple(map(int, version.split("."))):
        pytest.skip("it is this one")
    places = os.pathsep.join([os.environ.get("RAFTSTORM_PYTHONS", ""), os.environ.get("PATH", "")])
    python = shutil.which(f"python{version}", path=places)
    if python is None:
        pytest.skip(f"there is no python{version}")
    needs = subprocess.run([python, "-c", "import click, msgpack, msgspec, numpy, rich"], capture_output=True)
    if needs.returncode:
        pytest.skip(f"python{version} has not what raftstorm needs")
    assert digests(python, seconds) == own_digests(seconds)


@sizes("seconds", 3.0, slow=10.0)
def test_other_options_are_another_run(seconds: float) -> None:
    """The digest covers the run's behaviour, not its seed."""
    assert simulate(read_plan(FEW | {"time-limit": seconds, "seed": 0, "rate": 61.0})).digest != own_digests(seconds)[0]
