"""Builds the plan that repeats a recorded run.

1. Read the stored run, and check that the code that it names is here and trusted.
2. Take what determines the run, in one of two ways:
   a. A simulation that stays in the simulator repeats exactly, given its options, seed, schedule and commands.
   b. No other replay is exact, so the faults that the run had become a schedule. A `Script` is a parsed schedule.
3. Apply the `overrides`, which are the options that the user gives for the replay.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from math import ceil
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from raftstorm.checkers.faults.crash_points import LINUX_ANY_BYTE, SEMANTICS
from raftstorm.checkers.history import History
from raftstorm.checkers.raft.scenario_log import violated_in
from raftstorm.checkers.units import NS
from raftstorm.harness.checking.missing_files import require_intact
from raftstorm.harness.checking.stored_run import parse_options
from raftstorm.harness.driver.recovery import final_restart
from raftstorm.harness.errors import BadInput
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.options.loading import REPRODUCES, normalize, override, select_plugins
from raftstorm.harness.options.option import MAX_SECONDS
from raftstorm.harness.options.plan import Plan, RecordedCommand, node_names
from raftstorm.harness.options.plugin_selection import NONE
from raftstorm.harness.options.validation import BACKEND_OPTIONS, SIMULATOR_OPTIONS
from raftstorm.harness.plugins.system_loader import split
from raftstorm.harness.plugins.topology import Topology, TopologyNode
from raftstorm.harness.provenance.stored_code import Origin, require_trusted
from raftstorm.harness.run.planning import prepare_plan
from raftstorm.harness.schedules import Bounds, Script, from_timetable, read_script, script_from_history, write_script
from raftstorm.harness.schedules.passes import keep_faults, truncate
from raftstorm.harness.shrink.replay.recorded_timing import fault_period, roles_in
from raftstorm.results.nightly.versions import checkout_command, is_commit_id
from raftstorm.results.storage.replay_command import NOT_REPLAYED, explicit_options
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.store import SCHEDULE, RunFolder, write_atomically
from raftstorm.results.storage.untrusted_values import mapping

SLOWER_MACHINE_FACTOR: Final = 4
_SIMULATOR_OPTIONS: Final = frozenset({"interactive", *SIMULATOR_OPTIONS})
_RANDOM_FAULT_OPTIONS: Final = frozenset({"nemesis-interval", "schedule-shape"})
_STOP: Final = ("stop",)
_RECOVERY_NS: Final = 5 * NS
"""How long an interactive run that ended abruptly continues, so that a fixed node can recover and serve requests."""


class _SimulationRecord(msgspec.Struct):
    """The fields of `simulation` in run.json that determine the run."""

    options: dict[str, Any] = msgspec.field(name="asked")
    commands: tuple[RecordedCommand, ...] = msgspec.field(name="by_hand", default=())
    killed_at_ns: int | None = msgspec.field(name="stood_ns", default=None)


class _Recording(NamedTuple):
    """What a replay takes from the recorded run, before the overrides are applied."""

    experiment: Experiment
    inherited_options: dict[str, Any]
    script: Script | None
    """The faults to repeat, unless the seed determines them."""
    commands: tuple[RecordedCommand, ...] | None = None
    """The commands to repeat. Only the exact replay of a simulation has them."""


def plan_replay(
    folder: RunFolder, overrides: Mapping[str, Any], scratch: Path, *, for_variants: bool = False
) -> tuple[Plan, str]:
    """Returns the plan for a replay, with the recorded options as defaults, and a possibly empty notice about it.

    `scratch` is a directory for its schedule file. A plan `for_variants` of a simulation does not depend on its timing.
    Raises BadInput, CannotRun or StoreError."""
    source = _StoredRun(folder)
    _check_files(source.metadata, overrides)
    inherited = _inherited_options(source.experiment, overrides, Origin.of_run(folder))
    _load_plugins(normalize({**inherited, **overrides}))
    if for_variants and (source.was_interactive or source.experiment.scenario):
        recording = _read_faults(source, inherited)
        recording.inherited_options["node-settings"] = inherited["node-settings"]
    elif source.experiment.simulated and _same_backend(source.experiment, overrides):
        recording = _read_simulation_inputs(source, overrides)
    else:
        recording = _read_faults(source, inherited)
    return _create_plan(_final_options(recording, overrides, scratch), overrides, recording.commands)


# Step 1: read and check the stored run.


class _StoredRun:
    def __init__(self, folder: RunFolder) -> None:
        self.folder = folder
        self.metadata = require_intact(folder.info())
        self.experiment = parse_options(self.metadata)
        if not self.metadata.options:
            raise BadInput(f"{folder.name} cannot be replayed: its run.json does not contain the options.")
        has_option = self.metadata.options.get("interactive")  # a reopened simulation lacks it
        has_commands = self.metadata.simulation and self.metadata.simulation.by_hand
        self.was_interactive = bool(has_option or has_commands)


def _check_files(run: RunInfo, overrides: Mapping[str, Any]) -> None:
    """Raises BadInput with the commit to check out if the system's files are not here, as in a downloaded artifact."""
    commit = str(run.tested.get("commit"))
    if not is_commit_id(commit):
        return
    for name in ("node-source", "compose", "system", "server"):
        path = split(str(overrides.get(name, NONE)))[0]
        is_file = path.endswith(".py") if name == "system" else path != NONE  # a system may also be given by name
        if is_file and run.options.get(name) and not Path(path).exists():
            raise BadInput(
                f"--{name} {path} does not exist here. An artifact holds no code: unpack it in your repository, run "
                f"`{checkout_command(commit)}`{' and your build' if name == 'server' else ''}, and repeat the command."
            )


def _inherited_options(experiment: Experiment, overrides: Mapping[str, Any], origin: Origin) -> dict[str, Any]:
    """Returns the recorded options. Raises UntrustedCode."""
    dropped = NOT_REPLAYED if _same_backend(experiment, overrides) else NOT_REPLAYED | set(BACKEND_OPTIONS)
    options = {name: value for name, value in msgspec.to_builtins(experiment).items() if name not in dropped}
    require_trusted(options, overrides, origin)
    return options


def _same_backend(experiment: Experiment, overrides: Mapping[str, Any]) -> bool:
    return bool(overrides.get("cluster", experiment.cluster) == experiment.cluster)


def _load_plugins(options: Mapping[str, Any]) -> None:
    """Makes the faults in the user's own files available, since the recording refers to them by name."""
    select_plugins({key: options[key] for key in ("system", "plugin") if options[key] not in (NONE, [NONE])})


def stored_schedule(folder: RunFolder, experiment: Experiment, metadata: RunInfo) -> Script:
    nodes = [node.name for node in metadata.nodes] or node_names(experiment)
    recorded = [TopologyNode(node.name, node.role, node.clients) for node in metadata.topology]
    bounds = Bounds(tuple(nodes), MAX_SECONDS, topology=Topology(recorded) if recorded else None)
    return read_script(str(folder.path / SCHEDULE), bounds)


# Step 2a: the inputs of a simulation.


def _read_simulation_inputs(source: _StoredRun, overrides: Mapping[str, Any]) -> _Recording:
    simulation = _simulation_record(source.folder, source.metadata)
    asked = msgspec.structs.replace(source.metadata, options=simulation.options)  # before the swarm's random choices
    requested = parse_options(asked)
    options = _inherited_options(requested, overrides, Origin.of_run(source.folder))
    script = None if requested.schedule is None else stored_schedule(source.folder, requested, source.metadata)
    commands = _commands(simulation, source)
    if "time-limit" in overrides:  # the user's limit replaces the recorded stop
        commands = tuple(command for command in commands if command.words != _STOP)
    return _Recording(requested, options | {"interactive": source.was_interactive}, script, commands)


def _simulation_record(folder: RunFolder, run: RunInfo) -> _SimulationRecord:
    try:
        return msgspec.convert(run.content.get("simulation"), _SimulationRecord)
    except msgspec.ValidationError as error:
        raise BadInput(f"{folder.name} cannot be replayed: `simulation` in run.json is invalid ({error}).") from error


def _commands(simulation: _SimulationRecord, source: _StoredRun) -> tuple[RecordedCommand, ...]:
    """Returns the user's commands, and a stop if the run ended early without one."""
    metadata = source.metadata
    if source.was_interactive:
        if any(command.words == _STOP for command in simulation.commands):
            return simulation.commands
        # The run was killed, or a violation ended it. Without a stop, a fixed node would run for a virtual day.
        stop_ns = (simulation.killed_at_ns or round((metadata.run_seconds or 0) * NS)) + _RECOVERY_NS
    elif simulation.killed_at_ns is not None:
        stop_ns = simulation.killed_at_ns
    elif metadata.interrupted is not None and (main := metadata.phase("main")) is not None:
        earliest_s = metadata.interrupted.seconds - 0.0005  # it was rounded to milliseconds
        stop_ns = main.begin + round(earliest_s * NS)
    else:
        return ()
    return (*simulation.commands, RecordedCommand(event=0, at_ns=stop_ns, words=_STOP))


# Step 2b: the faults that a run had.


def _read_faults(source: _StoredRun, inherited: Mapping[str, Any]) -> _Recording:
    options = {name: value for name, value in inherited.items() if name not in _SIMULATOR_OPTIONS}
    if source.experiment.simulated:  # a swarm's extreme settings suit only the simulator
        del options["node-settings"]
    violated = violated_in(source.folder.stored_verdict().scenarios) if source.metadata.scenarios else ()
    if names := violated or source.experiment.scenario:  # their faults depend on what the nodes do
        if source.experiment.interactive:
            options = {name: value for name, value in options.items() if name not in ("nemesis", "time-limit")}
        parts = [part for whole, part in source.metadata.scenario_parts.items() if whole in names]
        return _Recording(source.experiment, options | {"scenario": [*names, *parts]}, None)
    script, length_s = _recorded_timeline(source)
    options["time-limit"] = length_s
    if not source.experiment.simulated:
        if _tore_at_any_byte(source.folder):
            script = script.map_faults(lambda fault: replace(fault, any_byte=True))
        if source.metadata.phase(final_restart.PHASE) is not None:
            options["final-restart"] = True  # a schedule turns it off by default
            loss = final_restart.recorded_loss(source.folder.history().nemesis)
            options["final-power-loss"] = final_restart.power_loss_option(loss, script)
    return _Recording(source.experiment, options, script)


def _recorded_timeline(source: _StoredRun) -> tuple[Script, float]:
    """Returns the faults to replay and the length of the main phase in seconds."""
    folder, experiment, metadata = source.folder, source.experiment, source.metadata
    history = folder.history()
    begins_ns, ends_ns = fault_period(source.metadata, history, experiment)
    length_s = max(1.0, ceil((ends_ns - begins_ns) / 1e6) / 1000)
    has_program = experiment.schedule is not None or (folder.path / SCHEDULE).exists()  # it has drawn episodes
    stored = stored_schedule(folder, experiment, metadata) if has_program else Script()
    if (
        REPRODUCES in source.metadata.content
    ):  # its rate is that of the whole schedule, which a failure may have cut short
        return stored, experiment.time_limit
    had_only_scripted_faults = not source.was_interactive and not metadata.manual_faults
    if has_program and had_only_scripted_faults:  # otherwise only the history has all faults
        if stored.has_conditions:
            return _as_far_as_played(stored, history, length_s)
        return stored, length_s
    script = script_from_history(
        history,
        begins_ns=begins_ns,
        ends_ns=ends_ns,
        roles=roles_in(folder.statuses(), [node.name for node in metadata.nodes], history.nemesis),
        requests={**{fault.id: fault.exact for fault in stored.faults}, **metadata.manual_faults},
        start_at_request=True,
    )
    return replace(script, operations=stored.operations), length_s


def _as_far_as_played(script: Script, history: History, length_s: float) -> tuple[Script, float]:
    """Returns the faults that a schedule with conditions got to, and a time limit that lets a slower machine finish."""
    requested = {event.fault for event in history.nemesis}
    played = keep_faults(script, {fault.id for fault in script.faults if fault.id in requested})
    if not played.has_conditions:
        return played, length_s
    end_s = max(span.until_s for span in played.spans)
    changes = [change for change in played.timetable.changes if change[0] <= end_s]
    return from_timetable(played.spans, changes, script.operations), max(end_s, SLOWER_MACHINE_FACTOR * length_s)


def _tore_at_any_byte(folder: RunFolder) -> bool:
    return any(mapping(event.value).get(SEMANTICS) == LINUX_ANY_BYTE for event in folder.history().nemesis)


# Step 3: apply the overrides.


def _final_options(recording: _Recording, overrides: Mapping[str, Any], scratch: Path) -> dict[str, Any]:
    options = _without_removed(override(recording.inherited_options, overrides), recording.experiment)
    if recording.script is None or "nemesis" in overrides or "schedule" in overrides:
        return options
    if unused := sorted(overrides.keys() & _RANDOM_FAULT_OPTIONS):
        raise BadInput(f"--{unused[0]} does not apply to recorded faults: add --nemesis to replay with random faults.")
    script = truncate(recording.script, options["time-limit"])
    if script == Script():
        return options | {"nemesis": NONE}
    write_atomically(scratch / SCHEDULE, write_script(script).encode())  # so that it is validated like any schedule
    return options | {"schedule": str(scratch / SCHEDULE)}


def _without_removed(options: Mapping[str, Any], recorded: Experiment) -> dict[str, Any]:
    """Leaves out the recorded options that the user has removed with "none", as in `--bug none`."""
    removable = {"bug", *explicit_options(msgspec.to_builtins(recorded))}
    removed = {name for name in removable if options.get(name) == NONE}
    return {name: value for name, value in options.items() if name not in removed}


def _create_plan(
    options: Mapping[str, Any], overrides: Mapping[str, Any], commands: tuple[RecordedCommand, ...] | None
) -> tuple[Plan, str]:
    # Validation refuses --interactive with --runs, which a replay may combine. So --interactive is set afterwards.
    plan, notice = prepare_plan({**options, "interactive": False})
    # A recorded schedule is named by its copy in the new run's directory, instead of the temporary file.
    schedule = overrides.get("schedule", SCHEDULE if plan.experiment.schedule else None)
    plan = plan.with_options(interactive=options.get("interactive", False), schedule=schedule)
    return plan.with_request(commands=commands, same_seed="seed" not in overrides), notice
