"""Simulates full-size swarm runs of one mutant, in a child process with limits on CPU time and memory."""

from __future__ import annotations

import multiprocessing
import os
import resource
import shutil
import signal
import tempfile
from collections.abc import Iterator, Sequence
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Final, Literal

import msgspec

from benchmarks.mutation.mutants import Mutant
from raftstorm.harness.batch.simulation_task import DEFAULTS, RunWithTrace, SimulationTask, run_simulation
from raftstorm.harness.errors import BadInput
from raftstorm.harness.node_coverage.node_coverage import NodeCoverage, open_coverage
from raftstorm.harness.node_loader import load_node_source
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.provenance.git_history import git
from raftstorm.harness.run.planning import build_experiment
from raftstorm.results.analysis.failure_signature import Failure, ObservedFailure
from raftstorm.results.bugs.finished_run import FinishedRun, Outcome

RUN_CPU_LIMIT_S: Final = 25.0
"""About ten times the cost of an average run."""
TRACING_FACTOR: Final = 4
MEMORY_LIMIT_BYTES: Final = 4 << 30
FAULT_FREE: Final = {"seed": 1, "nemesis": "none", "final-restart": False, "time-limit": 3.0}


class MutantResult(msgspec.Struct, frozen=True, omit_defaults=True):
    """`runs` counts search runs, so it is 0 for a mutant that fails or hangs in the run without faults."""

    mutant: Mutant
    status: Literal["found", "hang", "survived"]
    runs: int
    cpu_s: float
    seed: int | None = None
    rule: str = ""
    finding: str = ""
    inconclusive: list[str] = []
    """The reason for each run that ended as unknown or in a harness error. Such runs do not count as detections."""


def search_mutant(
    root: Path, mutant: Mutant, seeds: Sequence[int], earlier: MutantResult | None = None, *, is_aimed: bool = False
) -> MutantResult:
    """Stops at the first finding. Skips the seeds that the mutant has survived `earlier`.

    With `is_aimed`, the mutant is an uncommitted change, at which the runs are aimed as those of a gate are."""
    if earlier is None:
        return _search(root, mutant, seeds, is_aimed)
    result = _search(root, mutant, seeds[earlier.runs :], is_aimed)
    return msgspec.structs.replace(
        result,
        runs=earlier.runs + result.runs,
        cpu_s=earlier.cpu_s + result.cpu_s,
        inconclusive=earlier.inconclusive + result.inconclusive,
    )


def _search(root: Path, mutant: Mutant, seeds: Sequence[int], is_aimed: bool) -> MutantResult:
    experiments = [build_experiment(DEFAULTS, options) for options in (FAULT_FREE, *({"seed": n} for n in seeds))]
    with tempfile.TemporaryDirectory() as directory:
        source = shutil.copytree(root, Path(directory, "node"), ignore=shutil.ignore_patterns("__pycache__"))
        if is_aimed:
            _commit(source)
        (source / mutant.file).write_text(mutant.apply((root / mutant.file).read_text()))
        before = os.times()
        outcomes = [*_run_in_child(source, experiments)]
        cpu_s = round(sum(os.times()[2:4]) - sum(before[2:4]), 1)
    reasons = [reason[-300:] for each in outcomes[1:] for reason in filter(None, [each.error, *each.reasons[:1]])]
    if outcomes and outcomes[-1].unexpected:
        last, first = outcomes[-1], outcomes[-1].unexpected[0]
        rule = first.failure.rule or first.failure.qualified_checker
        return MutantResult(mutant, "found", len(outcomes) - 1, cpu_s, last.seed, rule, first.text[:300], reasons)
    if len(outcomes) < len(experiments):
        return MutantResult(mutant, "hang", len(outcomes), cpu_s, experiments[len(outcomes)].seed)
    return MutantResult(mutant, "survived", len(seeds), cpu_s, inconclusive=reasons)


def _commit(source: Path) -> None:
    git(source.parent, "init")
    git(source, "add", ".")
    git(
        source,
        "-c",
        "user.name=benchmark",
        "-c",
        "user.email=benchmark@example.org",
        "commit",
        "--no-gpg-sign",
        "-mnode",
    )


def _run_in_child(source: Path, experiments: Sequence[Experiment]) -> Iterator[FinishedRun]:
    context = multiprocessing.get_context("fork")
    receiver, sender = context.Pipe(duplex=False)
    child = context.Process(target=_run_until_finding, args=(source, experiments, sender), daemon=True)
    child.start()
    sender.close()
    with receiver:
        try:
            while True:
                yield receiver.recv()
        except EOFError:
            child.join()
    if child.exitcode not in (0, -signal.SIGPROF):
        raise RuntimeError(f"The search process ended with exit code {child.exitcode}.")


def _run_until_finding(source: Path, experiments: Sequence[Experiment], results: Connection) -> None:
    resource.setrlimit(resource.RLIMIT_AS, (MEMORY_LIMIT_BYTES, MEMORY_LIMIT_BYTES))
    coverage = open_coverage(source.parent, str(source))
    load_node_source(str(source))
    for number, experiment in enumerate(experiments, start=-1):  # the run without faults is not a search run
        task = _aimed(experiment, number, source, coverage) if coverage and number >= 0 else SimulationTask(experiment)
        limit_s = RUN_CPU_LIMIT_S * (TRACING_FACTOR if task.is_traced else 1)
        signal.setitimer(signal.ITIMER_PROF, limit_s)  # its default action ends the process
        try:
            outcome = run_simulation(task)
        except BadInput as error:  # the mutant refuses valid settings, which also ends `raftstorm explore`
            refusal = ObservedFailure(Failure("", "", "settings", "refused"), str(error))
            outcome = FinishedRun(seed=experiment.seed or 0, outcome=Outcome.INVALID, failures=(refusal,))
        if coverage and isinstance(outcome, RunWithTrace):
            coverage.add(number, task.experiment, outcome.trace)
            outcome = outcome.without_trace()
        results.send(outcome)
        if outcome.unexpected:
            return


def _aimed(experiment: Experiment, number: int, source: Path, coverage: NodeCoverage) -> SimulationTask:
    def experiment_with(seed: int) -> Experiment:
        return msgspec.structs.replace(experiment, seed=seed, node_source=str(source))

    aim, seed = coverage.aim(), experiment.seed or 0
    if aim.applies_to(number):
        seed = aim.choose_seed(seed, experiment_with)
    return SimulationTask(experiment_with(seed), is_traced=aim.should_trace(number))
