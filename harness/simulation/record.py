"""Stores a simulated run in a run directory, in the same format as a real run."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

import msgspec

from raftstorm.harness.checking.missing_files import HISTORY, LOG, TRACE, file_sizes
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.provenance.node_copies import keep_copy
from raftstorm.harness.provenance.run_description import describe_run
from raftstorm.harness.schedules import write_script
from raftstorm.harness.simulation.in_flight import MessageLog
from raftstorm.harness.simulation.simulate import WALL_BASE_NS, Simulated, Simulation, Tick, simulate
from raftstorm.harness.simulation.step_tracer import StepTracer
from raftstorm.results.storage import failing_steps
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.masking import mask
from raftstorm.results.storage.store import RunFolder, make_folder, write_atomically

ENGINE: Final = "simulation"
FILES: Final = (LOG, TRACE)
MAX_TRACED_STEPS: Final = 3


class NotStored(StoreError):
    """The run finished but could not be stored. `simulated` holds its result."""

    def __init__(self, simulated: Simulated, why: StoreError) -> None:
        super().__init__(str(why))
        self.simulated = simulated


def record(plan: Plan, folder: RunFolder, *, tick: Tick = lambda phase, time: False) -> Simulated:
    """Simulates a plan and stores the result."""
    messages = MessageLog()
    simulated = simulate(plan, observer=messages, tick=tick)
    if plan.experiment.node_command is None:
        _trace_failing_steps(plan, simulated)
    try:
        keep(plan, folder, simulated, messages)
    except StoreError as error:
        raise NotStored(simulated, error) from error
    return simulated


def _trace_failing_steps(plan: Plan, simulated: Simulated) -> None:
    """Simulates the plan again up to its violations, and adds the code that ran to their failing steps."""
    steps = [step for step in simulated.failing_steps if simulated.violated_in.get(step.rule)][:MAX_TRACED_STEPS]
    if not steps:
        return
    again = Simulation(plan)
    violated_in = again.cluster.safety.violated_in
    for step in steps:
        place = simulated.violated_in[step.rule]
        assert place is not None
        step.node, number = place
        tracer = StepTracer(step, has_failed=partial(violated_in.__contains__, step.rule))
        again.cluster.machines[step.node].tracers.setdefault(number, tracer)
    again.run_until(steps[-1].time)
    for step in steps:
        if violated_in.get(step.rule) != simulated.violated_in[step.rule]:  # an interrupt has changed the first run
            step.before, step.functions = {}, []


def keep(
    plan: Plan,
    folder: RunFolder,
    simulated: Simulated,
    messages: MessageLog,
    by_hand: Sequence[Mapping[str, Any]] = (),
) -> None:
    """Writes the run directory. `by_hand` holds the user's commands in a live session. Raises StoreError."""
    if simulated.script is not None:
        folder.save_schedule(write_script(simulated.script))
    write_atomically(folder.history_path, b"".join(simulated.history))
    write_atomically(folder.status_path, b"".join(simulated.statuses))
    write_atomically(folder.path / "messages.jsonl", messages.encoded())
    if simulated.failing_steps:
        write_atomically(folder.path / failing_steps.FILE, mask(msgspec.json.encode(simulated.failing_steps)))
    for name, trace in simulated.traces.items():
        node = folder.node_folder(name)
        make_folder(node)
        write_atomically(node / "trace.jsonl", b"".join(line + b"\n" for line in trace))
        write_atomically(node / "node.log", "".join(line + "\n" for line in simulated.logs[name]).encode())
    run = _run_metadata(plan, folder, simulated)
    if source := plan.experiment.node_source:
        run["simulation"]["node_digest"] = keep_copy(Path(source))
    if by_hand:
        run["simulation"]["by_hand"] = by_hand
    folder.save_run(run)


def position_saver(plan: Plan, folder: RunFolder) -> Callable[[int], None]:
    """Returns a function that stores how far the simulation has got, so that a killed run can be repeated up to there.

    Write errors are left for the end of the run to report."""
    run = {**describe_run(plan, folder.name), "phases": []}
    commands = (plan.request.commands or ()) if plan.experiment.interactive else ()
    if plan.script is not None:
        with suppress(StoreError):
            folder.save_schedule(write_script(plan.script))

    def save(now_ns: int) -> None:
        executed = [command for command in commands if command.at_ns <= now_ns]
        position = {"asked": plan.experiment, "findings": [], "by_hand": executed, "stood_ns": now_ns}
        with suppress(StoreError):
            folder.save_run(run | {"simulation": msgspec.to_builtins(position)})

    return save


def _run_metadata(plan: Plan, folder: RunFolder, simulated: Simulated) -> dict[str, Any]:
    return {
        **describe_run(plan, folder.name),
        "options": simulated.experiment.stored_options(),
        "engine": ENGINE,
        "nodes": [{"name": name, "host": name, "port": 0, "peer_address": name} for name in plan.node_names],
        "wall_base_ns": WALL_BASE_NS,
        "mono_base_ns": 0,
        "phases": simulated.phases,
        "steps": msgspec.to_builtins(simulated.planned_steps),
        "run_seconds": simulated.end / 1e9,
        **({} if simulated.interrupted is None else {"interrupted": msgspec.to_builtins(simulated.interrupted)}),
        **({} if simulated.states is None else {"states": msgspec.to_builtins(simulated.states)}),
        **({} if simulated.scenarios is None else {"scenarios": msgspec.to_builtins(simulated.scenarios)}),
        "evidence": file_sizes(
            folder, [HISTORY, *(f"nodes/{name}/{file}" for name in simulated.traces for file in FILES)]
        ),
        "simulation": {
            "asked": msgspec.to_builtins(plan.experiment),
            "digest": simulated.digest,
            "drawn": simulated.drawn,
            "findings": msgspec.to_builtins(simulated.findings),
            "implementation": simulated.implementation,
            "invariants": simulated.invariants,
            "costs": msgspec.to_builtins(simulated.costs),
            "steps": simulated.steps,
        },
    }
