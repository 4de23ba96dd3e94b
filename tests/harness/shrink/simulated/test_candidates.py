"""Candidates of `shrink` resume from checkpoints and end early, without changing what they show."""

from __future__ import annotations

import os
from dataclasses import replace
from itertools import combinations

import pytest

from raftstorm.checkers.history import decode
from raftstorm.checkers.shrinking import minimize
from raftstorm.harness.batch.executors import WorkerDied
from raftstorm.harness.batch.simulation_task import SimulationTask, run_simulation
from raftstorm.harness.options.plan import create_plan
from raftstorm.harness.schedules import from_timetable
from raftstorm.harness.shrink.simulated import checkpoint
from raftstorm.harness.shrink.simulated.candidate import Candidate, Goal, common_prefix
from raftstorm.harness.shrink.simulated.search import capture_failing_run, run_candidate, to_scripted_run
from raftstorm.harness.simulation.simulate import simulate
from raftstorm.results.analysis.failure_signature import Failure
from tests.harness.search.helpers import experiment
from tests.harness.simulation.external.test_commands import adapter
from tests.spans import span

SMALL = {"seed": 1, "nodes": 3, "time_limit": 2.0, "rate": 15.0, "workload": "register", "final_restart": False}
NEVER = Goal(frozenset({Failure("", "", "simulation", "safety", "logs-match")}), early=True)


@pytest.fixture(autouse=True)
def no_checkpoint_is_left():
    yield
    checkpoint.discard()


def scripted(**options):
    simulated = simulate(create_plan(experiment(nemesis="none", **SMALL, **options)))
    kills = [span(at_s, at_s + 0.2, "kill", exact={"nodes": [f"n{n}"]}) for n, at_s in ((1, 0.3), (2, 1.2))]
    run = to_scripted_run(simulated, decode(b"".join(simulated.history)))
    return replace(run, script=from_timetable(kills, operations=run.script.operations))


def candidate(variant, base=None):
    shared = base and common_prefix(base.script, variant.script)
    return Candidate(variant.experiment, 0, variant.script, goal=NEVER, shared=shared)


@pytest.mark.processes
@pytest.mark.parametrize("options", [{}, {"node_command": adapter()}], ids=["bundled", "external"])
def test_a_resumed_candidate_equals_one_that_runs_from_the_start(options):
    base = scripted(**options)
    operations = base.script.operations
    variants = [base.with_operations(operations[:start] + operations[start + 5 :]) for start in (8, 16)]
    variants.append(base.with_faults(base.script.faults[:1]))  # differs earlier, so it needs a new checkpoint
    checkpoints, digests = [], set()
    for variant in variants[: 2 if options else 3]:
        resumed = run_candidate(candidate(variant, base))
        checkpoints += checkpoint._current
        assert (resumed.error, resumed.digest) == (None, run_candidate(candidate(variant)).digest)
        digests.add(resumed.digest)
    assert len(digests) == len(checkpoints)
    assert [each is checkpoints[0] for each in checkpoints] == [True, True, False][: len(checkpoints)]


@pytest.mark.processes
def test_a_checkpoint_that_dies_is_replaced():
    base = scripted()
    shorter = candidate(base.with_operations(base.script.operations[:-3]), base)
    digest = run_candidate(shorter).digest
    os.kill(checkpoint._current[0]._pid, 9)
    with pytest.raises(WorkerDied):
        run_candidate(shorter)
    assert run_candidate(shorter).digest == digest


@pytest.mark.heavy
def test_a_candidate_ends_after_the_final_reads_if_it_has_missed_its_goal():
    base = scripted()
    missed, complete = (
        run_candidate(candidate(base)),
        run_simulation(SimulationTask(base.experiment, script=base.script)),
    )
    assert not missed.unexpected
    assert 2 < missed.virtual_s < complete.virtual_s - 2


def test_a_candidate_ends_at_a_violation_that_would_not_end_the_run():
    run = capture_failing_run(create_plan(experiment(bug="answer-on-append", nemesis="none", **SMALL)))
    found = run_candidate(Candidate(run.scripted.experiment, 0, run.scripted.script, goal=run.goal))
    assert found.unexpected
    assert {finding.failure for finding in found.unexpected} <= run.failures
    assert found.failed_after_s == run.failed_after_s
    assert found.virtual_s == pytest.approx(run.main_start_s + run.failed_after_s, abs=0.001)


@pytest.mark.parametrize("empty", [True, False])
def test_chunk_removal_finds_the_needed_items(empty):
    for needed in (each for count in range(4) for each in combinations(range(9), count)):

        def first_failing(smallest, candidates, needed=needed):
            return next((index for index, each in enumerate(candidates) if {*needed} <= {*each}), None)

        left = minimize(range(9), first_failing, empty=empty)
        assert left == [*needed] if needed or empty else len(left) == 1
