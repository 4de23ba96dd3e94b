"""The simulator process of a live run: receives a start request, runs the debugger and stores the result."""

from __future__ import annotations

import os
import socket
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import msgspec

from raftstorm.harness import node_loader
from raftstorm.harness.errors import RaftstormError
from raftstorm.harness.options.loading import read_schedule
from raftstorm.harness.options.plan import create_plan
from raftstorm.harness.runtime_tuning import tune_process
from raftstorm.harness.time_travel.checkpoints import LoggedCommand
from raftstorm.harness.time_travel.simulator_connection import SimulatorConnection, StartRequest
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.store import RunFolder


def main() -> None:
    tune_process()
    channel = SimulatorConnection(socket.socket(fileno=sys.stdin.fileno()))
    request = msgspec.json.decode(channel.receive(), type=StartRequest)
    try:
        _run(request, channel)
    except (RaftstormError, StoreError) as error:
        channel.send({"failed": str(error)})
    else:
        channel.send({"kept": True})
    os._exit(0)


def _run(request: StartRequest, channel: SimulatorConnection) -> None:
    """Runs the simulation under the debugger and stores it.

    Raises StoreError if the run cannot be stored, and BadInput if the node source cannot be simulated."""
    folder, experiment = RunFolder(Path(request.folder)), request.experiment
    if experiment.node_source is not None:
        node_loader.load_node_source(experiment.node_source)
    from raftstorm.harness.simulation.record import keep
    from raftstorm.harness.time_travel.debugger import Debugger  # after the node source is loaded

    if experiment.schedule is not None:
        experiment = msgspec.structs.replace(experiment, schedule=str(folder.path / "schedule.toml"))
    plan = create_plan(experiment, read_schedule(experiment)).with_request(command=request.command)
    metadata = folder.run()

    def save_position(commands: Sequence[LoggedCommand], now_ns: int) -> None:
        position = {"asked": experiment, "findings": [], "by_hand": commands, "stood_ns": now_ns}
        with suppress(StoreError):  # only needed if the run is killed
            folder.save_run({**metadata, "simulation": msgspec.to_builtins(position)})

    debugger = Debugger(plan, channel, save_position, request.opening)
    debugger.run()
    manual_commands = msgspec.to_builtins(debugger.manual_commands)
    keep(plan, folder, debugger.simulation.outcome, debugger.messages_in_flight, manual_commands)


if __name__ == "__main__":
    main()
