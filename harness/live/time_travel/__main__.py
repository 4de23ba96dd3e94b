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
from raftstorm.harness.live.time_travel.checkpoints import Moment
from raftstorm.harness.live.time_travel.simulator_connection import Line, Wanted
from raftstorm.harness.run.config.loading import read_schedule
from raftstorm.harness.run.config.plan import create_plan
from raftstorm.harness.run.runtime_tuning import tune_process
from raftstorm.results.errors import StoreError
from raftstorm.results.store import RunFolder


def main() -> None:
    tune_process()
    channel = Line(socket.socket(fileno=sys.stdin.fileno()))
    request = msgspec.json.decode(channel.receive(), type=Wanted)
    try:
        _play(request, channel)
    except (RaftstormError, StoreError) as error:
        channel.send({"failed": str(error)})
    else:
        channel.send({"kept": True})
    os._exit(0)


def _play(request: Wanted, channel: Line) -> None:
    """Raises StoreError if the run cannot be stored, and BadInput if the node source cannot be simulated."""
    folder, experiment = RunFolder(Path(request.folder)), request.experiment
    if experiment.node_source is not None:
        node_loader.load_node_source(experiment.node_source)
    from raftstorm.harness.live.time_travel.debugger import Player  # after the node source is loaded
    from raftstorm.harness.simulation.record import keep

    if experiment.schedule is not None:
        experiment = msgspec.structs.replace(experiment, schedule=str(folder.path / "schedule.toml"))
    plan = create_plan(experiment, read_schedule(experiment))
    metadata = folder.run()

    def save_position(commands: Sequence[Moment], now_ns: int) -> None:
        position = {"asked": experiment, "findings": [], "by_hand": commands, "stood_ns": now_ns}
        with suppress(StoreError):  # only needed if the run is killed
            folder.save_run({**metadata, "simulation": msgspec.to_builtins(position)})

    debugger = Player(plan, channel, save_position, request.opening)
    debugger.play()
    by_hand = msgspec.to_builtins(debugger.by_hand)
    keep(plan, folder, debugger.simulation.outcome, debugger.post, request.command, by_hand)


if __name__ == "__main__":
    main()
