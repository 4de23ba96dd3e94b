"""Shrinks a stored run in a worker process, so that an error in it, or in a client, cannot end the night."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, NamedTuple

from raftstorm.checkers.formatting.plural import plural
from raftstorm.harness.batch.cluster_pool import ClusterPool
from raftstorm.harness.batch.executors import ProcessExecutor
from raftstorm.harness.batch.machine_load import ClusterLimit
from raftstorm.harness.batch.mailbox import Order
from raftstorm.harness.batch.progress import BatchProgress, show_progress
from raftstorm.harness.checking.stored_run import parse_options
from raftstorm.harness.errors import RaftstormError
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.run.progress import Display
from raftstorm.harness.schedules import Script
from raftstorm.harness.shrink.real.shrunk_run import ShrunkRun, shrink_real_run
from raftstorm.harness.shrink.result import NotReproduced
from raftstorm.harness.shrink.simulated.shrunk_run import shrink_simulation
from raftstorm.harness.shrink.stored_plan import load_plan
from raftstorm.results.storage.replay_command import explicit_options
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.views.contained import contained

NO_TIME: Final = "the budget left too little time"


class ShrinkResult(NamedTuple):
    size: str
    has_schedule: bool = True
    failed: int = 0
    """On real nodes, the shrunk run has failed in this many of `runs`."""
    runs: int = 0


@dataclass(frozen=True)
class _ShrinkTask:
    experiment: Experiment
    source: RunFolder
    target: RunFolder
    named: Mapping[str, Any]
    """The options that name code or hosts, and the secret parameters. A stored run is not trusted with the first, and
    lacks the second."""
    extra_s: float
    needs_new_process: bool = True


def shrink_in_worker(
    source: RunFolder, target: RunFolder, minutes: float, progress: BatchProgress, secrets: Sequence[str] = ()
) -> ShrinkResult | str:
    """Stores the shrunk run as `target`. Without one, it returns a sentence that says why."""
    errors: list[str] = []
    with contained("the shrunk run", errors.append):
        named: dict[str, Any] = dict(explicit_options(source.info().options))
        if secrets:
            named["param"] = [*secrets]
        task = _ShrinkTask(parse_options(source.info()), source, target, named, 60 * minutes)
        with ClusterPool(ProcessExecutor(1), _shrink, ClusterLimit(1), progress.echo, _describe_error) as pool:
            for _, result in pool.run([task], partial(_end_with_budget, pool, progress)):
                return result
    return "".join(errors) or ("shrinking was interrupted" if progress.time_left_s() > 0 else NO_TIME)


def _end_with_budget(pool: ClusterPool[_ShrinkTask, ShrinkResult | str], progress: BatchProgress) -> None:
    progress.refresh()
    if progress.time_left_s() <= 0:
        pool.give(Order.ABORT)


def _describe_error(task: _ShrinkTask, error: RaftstormError) -> ShrinkResult | str:
    return str(error)


def _shrink(task: _ShrinkTask, display: Display) -> ShrinkResult | str:
    plan = load_plan(task.source, task.named)
    results, name = task.target.path.parent, task.target.name
    try:
        with show_progress("shrinking", task.extra_s, within=display) as progress:
            if plan.backend.simulated:
                return ShrinkResult(str(shrink_simulation(task.source, plan, results, name, progress, None).after))
            return _summarize(shrink_real_run(task.source, plan, results, name, progress))
    except NotReproduced as error:
        return str(error)


def _summarize(result: ShrunkRun) -> ShrinkResult:
    schedule, rate = result.shrunk.schedule, result.shrunk.rate
    size = plural(len(schedule.script.faults), "fault")
    if schedule.scenarios:
        size = plural(len(schedule.scenarios), "scenario")
    return ShrinkResult(f"{size}, {schedule.time_limit_s:g} s", schedule.script != Script(), rate.failed, rate.runs)
