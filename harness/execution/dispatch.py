"""A whole run: from options to a folder that is judged. For the commands, and for programs that `import raftstorm`."""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec

from raftstorm.harness import node_loader, plugins, session
from raftstorm.harness.execution.deploy import AUTO, choose_backend
from raftstorm.harness.execution.real_runner import REFRESH_S, Runner
from raftstorm.harness.live.door import Door
from raftstorm.harness.run.config.experiment import Experiment
from raftstorm.harness.run.config.loading import read_plan
from raftstorm.harness.run.config.plan import Plan
from raftstorm.harness.run.interrupts import abort_on_signal, catchable_signals, interruptible
from raftstorm.harness.run.progress import Display, Progress
from raftstorm.harness.run.redrawn import redrawn
from raftstorm.results.store import RunFolder, create
from raftstorm.results.text import encodable

if TYPE_CHECKING:
    from raftstorm.harness.live.virtual.session import VirtualSession

MAX_SEED: Final = 2**31
"""Fresh seeds are below it."""
SUMMARY_COLUMNS: Final = 76
"""For whoever watches a run from elsewhere, on a terminal of the usual size."""


def prepare_plan(options: Mapping[str, Any]) -> tuple[Plan, str]:
    """The plan that options by their names on the command line make, and perhaps a sentence about where its nodes
    will be. Raises BadInput and CannotRun for what cannot work, before anything is started."""
    cluster, sentence = choose_backend(options.get("cluster", AUTO), image=options.get("image"))
    plan = read_plan(options, {"cluster": cluster})
    experiment = plan.experiment
    system = plugins.load("system", experiment.system)
    system.check(experiment.system_options)
    session.check(plan.workloads, system, experiment.read_mode)
    node_loader.check(experiment)
    return plan, sentence


def create_run(plan: Plan, number: int = 0) -> tuple[Plan, RunFolder]:
    """The plan with the seed of the run of this number, from 0, and the run's folder. Raises StoreError."""
    experiment = _seeded(plan.experiment, number)
    return replace(plan, experiment=experiment), create(Path(experiment.results), _name(experiment, number))


def with_seed_and_name(experiment: Experiment) -> Experiment:
    """The experiment with a seed and a name, for a process of its own that makes the run."""
    experiment = _seeded(experiment, 0)
    return msgspec.structs.replace(experiment, name=_name(experiment, 0))


def _seeded(experiment: Experiment, number: int) -> Experiment:
    seed = secrets.randbelow(MAX_SEED) if experiment.seed is None else experiment.seed + number
    return msgspec.structs.replace(experiment, seed=seed)


def _name(experiment: Experiment, number: int) -> str:
    if experiment.name is None:
        return f"{datetime.now(UTC):%Y%m%dT%H%M%S}-{experiment.seed}"
    return experiment.name if experiment.runs == 1 else f"{experiment.name}-{number + 1}"


def execute(plan: Plan, folder: RunFolder, progress: Progress, shown: Display) -> tuple[dict[str, Any], bool]:
    """Makes one run; its verdict, and whether somebody interrupted it."""
    if plan.experiment.cluster == "sim" and not plan.experiment.steered:
        with node_loader.use_node_source(plan.experiment):
            return _simulate_and_judge(plan, folder, progress, shown)
    with Door(folder.path) as door:
        runner = _runner(plan)(plan, folder, progress, shown, door)
        asyncio.run(_interruptible(runner, shown))
        door.enter("judging")
        verdict = _judge(folder, progress, shown, runner.run)
        door.tell(_end(verdict, folder))
    return verdict, runner.stopped


def _runner(plan: Plan) -> type[Runner | VirtualSession]:
    if plan.experiment.cluster != "sim":
        return Runner
    from raftstorm.harness.live.virtual.session import VirtualSession  # the node's code, again

    return VirtualSession


def _end(verdict: Mapping[str, Any], folder: RunFolder) -> dict[str, Any]:
    """What is reported at the end of a run."""
    from raftstorm.results.summary import summary  # like the checkers: nothing has to wait for it

    said = summary(verdict, folder.report_path, width=SUMMARY_COLUMNS)
    told = verdict["verdict"]
    return {"event": "end", "text": told, "verdict": told, "run": verdict["run"], "summary": said}


def _simulate_and_judge(
    plan: Plan, folder: RunFolder, progress: Progress, shown: Display
) -> tuple[dict[str, Any], bool]:
    from raftstorm.harness.simulation.record import NotKept

    try:
        interrupted = _simulate(plan, folder, progress, shown)
    except NotKept as error:
        from raftstorm.harness.execution.in_memory import verdict_in_memory

        folder.discard()
        early = error.simulated.interrupted
        return verdict_in_memory(error.simulated) | {"not_kept": encodable(str(error))}, early is not None
    return _judge(folder, progress, shown), interrupted


def _simulate(plan: Plan, folder: RunFolder, progress: Progress, shown: Display) -> bool:
    from raftstorm.harness.simulation.record import record  # the node's code, which other runs have no use for

    progress.begin("simulating")
    shown.refresh()
    shown_s = time.monotonic()
    with interruptible(shown.say) as stopping:

        def tick(phase: str, now_ns: int) -> bool:
            nonlocal shown_s
            if time.monotonic() - shown_s >= REFRESH_S:
                shown_s = time.monotonic()
                progress.note(_virtual_words(phase, now_ns / 1e9, plan.experiment.time_limit))
                shown.refresh()
            return stopping()

        record(plan, folder, tick=tick)
        return stopping()


def _virtual_words(phase: str, now_s: float, time_limit_s: float) -> str:
    of = f" of {time_limit_s:.0f}" if phase == "main" else ""
    return f"{phase}: {min(now_s, time_limit_s) if of else now_s:.0f}{of} virtual seconds"


def _judge(
    folder: RunFolder, progress: Progress, shown: Display, run: Mapping[str, Any] | None = None
) -> dict[str, Any]:
    from raftstorm.harness.run.checking.stored_run import (
        check_run,  # the checkers and numpy, which no node has to wait for
    )

    progress.begin("judging")
    shown.refresh()
    with abort_on_signal(), redrawn(progress, shown):
        return check_run(folder, run=run)


async def _interruptible(runner: Runner | VirtualSession, shown: Display) -> None:
    """The first Ctrl-C (or SIGTERM) ends the run in order, the second at once."""
    loop = asyncio.get_running_loop()
    task = asyncio.ensure_future(runner.record())

    def first() -> None:
        if not runner.recording:
            task.cancel()
            return
        shown.say(
            "stopping: no more operations, faults are healed and what was recorded is judged (again: stop at once)"
        )
        for number in catchable_signals():
            loop.add_signal_handler(number, second)
        runner.stop()

    def second() -> None:
        for number in catchable_signals():
            loop.remove_signal_handler(number)
        task.cancel()

    for number in catchable_signals():
        loop.add_signal_handler(number, first)
    try:
        await task
    except asyncio.CancelledError:
        raise KeyboardInterrupt from None
