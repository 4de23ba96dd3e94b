"""Takes a run from options to a verdict, choosing real, simulated or live simulated execution."""

from __future__ import annotations

import asyncio
import secrets
import signal
import time
from collections.abc import Mapping
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from datetime import UTC, datetime
from itertools import count
from math import inf
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec

from raftstorm.checkers.verdict import Result, Verdict
from raftstorm.harness import node_loader
from raftstorm.harness.control_socket.server import ControlServer
from raftstorm.harness.errors import DiskUnusable
from raftstorm.harness.interrupts import abort_on_signal, catchable_signals, interruptible
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.progress import REFRESH_S, Display, Progress, refresh_in_background
from raftstorm.harness.run.capacity import memory_advice
from raftstorm.harness.run.default_disks import has_default_disks, without_faulty_disks
from raftstorm.harness.run.real.real_runner import Runner
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.masking import mask
from raftstorm.results.storage.phase_names import phase_label
from raftstorm.results.storage.sanitize import encodable
from raftstorm.results.storage.store import RunFolder, create, make_folder
from raftstorm.results.storage.stored_verdict import decode_verdict
from raftstorm.results.storage.untrusted_values import plain

if TYPE_CHECKING:
    from raftstorm.harness.simulation.simulate import Tick
    from raftstorm.harness.time_travel.session import VirtualSession

MAX_SEED: Final = 2**31
"""The exclusive upper bound for random seeds."""
BLOCKED_LOOP_S: Final = 1.0
FIRST_ATTEMPT: Final = "on-faulty-disk"
"""The subdirectory of a run that has the files of an attempt whose servers could not use the faulty disk."""
SUMMARY_COLUMNS: Final = 76
"""The width of the summary that control clients receive; it fits a standard terminal."""


def create_run(plan: Plan, number: int = 0) -> tuple[Plan, RunFolder]:
    """Picks the seed and creates the directory for run `number` of a series, counted from 0. Raises StoreError."""
    experiment = _with_seed(plan.experiment, 0 if plan.same_seed else number)
    root, name = Path(experiment.results), _name(experiment, number)
    if experiment.name is None and (root / name).exists():  # a replay can reuse a seed within one second
        name = next(f"{name}-{suffix}" for suffix in count(2) if not (root / f"{name}-{suffix}").exists())
    if experiment.name is None and not experiment.keep:
        # A run in another directory may get the same name, so the cluster's name has a random suffix. A cluster that
        # is kept has none, so that the user can find it by the run's name.
        plan = replace(plan, cluster_name=f"{name}-{secrets.token_hex(2)}")
    return replace(plan, experiment=experiment), create(root, name)


def with_seed_and_name(experiment: Experiment) -> Experiment:
    """Fixes the seed and name in advance, for a run that another process executes."""
    experiment = _with_seed(experiment, 0)
    return msgspec.structs.replace(experiment, name=_name(experiment, 0))


def _with_seed(experiment: Experiment, number: int) -> Experiment:
    seed = secrets.randbelow(MAX_SEED) if experiment.seed is None else experiment.seed + number
    return msgspec.structs.replace(experiment, seed=seed)


def _name(experiment: Experiment, number: int) -> str:
    if experiment.name is None:
        return f"{datetime.now(UTC):%Y%m%dT%H%M%S}-{experiment.seed}"
    return experiment.name if experiment.runs == 1 and not number else f"{experiment.name}-{number + 1}"


def execute(
    plan: Plan, folder: RunFolder, progress: Progress, display: Display, *, keep_data: bool = False
) -> tuple[dict[str, Any], bool]:
    """Records and checks one run. Returns its verdict and whether the user interrupted it.

    With `keep_data`, the cluster stays up during the check, so that only a failed run pays for copying its files."""
    # An interactive run ("interactive") needs a control socket, unless it replays recorded commands.
    awaits_commands = plan.experiment.interactive and plan.commands is None
    if plan.backend.simulated and not awaits_commands:
        with folder.mark_in_progress(), node_loader.use_node_source(plan.experiment):
            return _simulate_and_check(plan, folder, progress, display)
    with folder.mark_in_progress(), ControlServer(folder.path) as control:
        own_files = set(folder.path.iterdir())
        try:
            return _record_and_check(plan, folder, progress, display, control, keep_data=keep_data)
        except DiskUnusable as error:
            if not has_default_disks(plan):
                raise
            problem = mask(str(error), foreign=True).rstrip(".")
        _set_aside(folder, but=own_files)
        reason = f"an attempt on the faulty disk failed ({plain(problem, 400)}; its logs are in {FIRST_ATTEMPT}/)"
        display.echo("starting again on ordinary disks, where a crash is only a process kill")
        plan = without_faulty_disks(plan, reason)
        return _record_and_check(plan, folder, progress, display, control, keep_data=keep_data)


def _set_aside(folder: RunFolder, but: set[Path]) -> None:
    """Moves what an attempt has recorded out of the way of the next. Raises StoreError."""
    nodes, aside = folder.path / "nodes", folder.path / FIRST_ATTEMPT
    recorded = [path for path in folder.path.iterdir() if path not in but or path == nodes]
    make_folder(aside)
    for path in recorded:
        path.rename(aside / path.name)
    make_folder(nodes)


def _record_and_check(
    plan: Plan, folder: RunFolder, progress: Progress, display: Display, control: ControlServer, *, keep_data: bool
) -> tuple[dict[str, Any], bool]:
    """Raises DiskUnusable if the run should be repeated without faulty disks."""
    with asyncio.Runner() as loop:
        runner = _runner_class(plan)(plan, folder, progress, display, control)
        teardown = AsyncExitStack()
        if keep_data and isinstance(runner, Runner):
            runner.teardown = teardown
        try:
            loop.run(_record_until_interrupted(runner, display))
            control.enter_phase("judging")
            # The first signal lets the other clusters of a list stop in order, so it must not abort this one's check.
            is_patient = plan.share is not None and not runner.stopped
            with interruptible(display.echo) if is_patient else abort_on_signal() as was_stopped:
                verdict = _check(folder, progress, display, runner.run)
                if keep_data and isinstance(runner, Runner) and verdict["verdict"] == Verdict.INVALID:
                    from raftstorm.results.views.report.page import render  # slow to import

                    with refresh_in_background(progress, display), suppress(StoreError):
                        loop.run(runner.keep_data())
                        render(folder.path)
        finally:
            with interruptible(display.echo) as is_stopping:
                loop.run(teardown.aclose())
        refusal = runner.refusal_by_default_disk if isinstance(runner, Runner) else None
        if refusal and verdict["verdict"] != Verdict.INVALID and not (runner.stopped or is_stopping()):
            raise DiskUnusable(refusal)
        control.publish(_end_event(verdict, folder))
    return verdict, runner.stopped or is_stopping() or bool(was_stopped and was_stopped())


def _runner_class(plan: Plan) -> type[Runner | VirtualSession]:
    if not plan.backend.simulated:
        return Runner
    from raftstorm.harness.time_travel.session import VirtualSession  # imports the simulator

    return VirtualSession


def _end_event(verdict: Mapping[str, Any], folder: RunFolder) -> dict[str, Any]:
    """Builds the final event for control clients."""
    from raftstorm.results.views.summary import summary  # slow to import

    text = summary(decode_verdict(verdict), folder.report_path, width=SUMMARY_COLUMNS)
    outcome = verdict["verdict"]
    return {"event": "end", "text": outcome, "verdict": outcome, "run": verdict["run"], "summary": text}


def _simulate_and_check(
    plan: Plan, folder: RunFolder, progress: Progress, display: Display
) -> tuple[dict[str, Any], bool]:
    from raftstorm.harness.simulation.record import NotStored

    try:
        interrupted = _simulate(plan, folder, progress, display)
    except NotStored as error:
        from raftstorm.harness.run.in_memory_check import verdict_in_memory

        folder.discard()
        interrupted = error.simulated.interrupted is not None
        verdict = verdict_in_memory(error.simulated) | {"not_kept": encodable(str(error))}
        return _unknown_if_not_stored(verdict), interrupted
    with abort_on_signal():
        verdict = _check(folder, progress, display)
    for play in decode_verdict(verdict).scenarios if plan.experiment.scenario and progress.notices is None else ():
        if play.begin and not play.member_needs:
            display.echo(play.line())
    return verdict, interrupted


def _simulate(plan: Plan, folder: RunFolder, progress: Progress, display: Display) -> bool:
    from raftstorm.harness.simulation.record import position_saver  # must follow use_node_source

    save_position = position_saver(plan, folder)
    save_position(0)
    length_s = plan.experiment.time_limit
    if plan.commands:
        length_s = min(length_s, plan.commands[-1].at_ns / 1e9)
    progress.begin("simulating")
    display.refresh()
    refreshed_s = time.monotonic()
    with interruptible(display.echo) as stopping:

        def tick(phase: str, now_ns: int) -> bool:
            nonlocal refreshed_s
            if time.monotonic() - refreshed_s >= REFRESH_S:
                refreshed_s = time.monotonic()
                progress.note(_describe_progress(phase, now_ns / 1e9, length_s))
                display.refresh()
                save_position(now_ns)
            return stopping()

        record_simulation(plan, folder, tick)
        return stopping()


def record_simulation(plan: Plan, folder: RunFolder, tick: Tick = lambda phase, now_ns: False) -> None:
    """Simulates a plan with its recorded commands, if any, and stores it. Its node source must be loaded.

    `tick` is called regularly, and stops the run by returning True."""
    if plan.experiment.interactive:
        from raftstorm.harness.time_travel.playback import play_back

        play_back(plan, folder, tick)
    else:
        from raftstorm.harness.simulation.record import record

        # The only command that a run can have recorded without being interactive is "stop".
        stop_ns = min((stop.at_ns for stop in plan.commands or ()), default=inf)
        record(plan, folder, tick=lambda phase, now_ns: tick(phase, now_ns) or now_ns >= stop_ns)


def _describe_progress(phase: str, now_s: float, time_limit_s: float) -> str:
    if phase == "main":
        return f"{phase_label(phase)}: {min(now_s, time_limit_s):.0f} of {time_limit_s:.0f} virtual seconds"
    return f"{phase_label(phase)}: {now_s:.0f} virtual seconds"


def _check(
    folder: RunFolder, progress: Progress, display: Display, run: Mapping[str, Any] | None = None
) -> dict[str, Any]:
    from raftstorm.harness.checking.stored_run import check_run  # numpy is slow to import

    progress.begin("checking")
    display.refresh()
    with memory_advice(folder.path, display.echo), refresh_in_background(progress, display):
        return _unknown_if_not_stored(check_run(folder, run=run))


def _unknown_if_not_stored(verdict: dict[str, Any]) -> dict[str, Any]:
    """Makes a new run that could not be stored unknown, unless it has failed. A pass needs evidence."""
    if not verdict.get("not_kept") or verdict["verdict"] != Verdict.VALID:
        return verdict
    reason = "no anomaly was found, but the run could not be stored: free some space or use --results, and run again"
    lost = msgspec.to_builtins(Result(checker="run", verdict=Verdict.UNKNOWN, reason=reason))
    return {name: value for name, value in verdict.items() if name != "caveat"} | {
        "verdict": Verdict.UNKNOWN.value,
        "checkers": [*verdict["checkers"], lost],
    }


async def _record_until_interrupted(runner: Runner | VirtualSession, display: Display) -> None:
    """Records the run. The first Ctrl-C or SIGTERM stops it gracefully, and the second aborts it."""
    loop = asyncio.get_running_loop()
    task = asyncio.ensure_future(runner.record())

    signals_s: list[float] = []
    is_stopping = False

    def stop() -> None:
        nonlocal is_stopping
        if is_stopping or not runner.recording:
            task.cancel()
        else:
            display.echo("stopping: healing faults and checking the history so far (interrupt again to abort)")
            runner.stop()
        is_stopping = True

    def abort_if_blocked(number: int, frame: object) -> None:
        """Unlike `stop`, this runs even while something blocks the event loop."""
        signals_s.append(time.monotonic())
        is_blocked = not is_stopping and signals_s[-1] - signals_s[0] > BLOCKED_LOOP_S
        if is_blocked or len(signals_s) > 2:
            raise KeyboardInterrupt

    for number in catchable_signals():
        loop.add_signal_handler(number, stop)
        signal.signal(number, abort_if_blocked)
    try:
        await task
    except asyncio.CancelledError:
        raise KeyboardInterrupt from None
    finally:
        for number in catchable_signals():
            loop.remove_signal_handler(number)
