"""The simulation's own process, from what is wanted to a run folder."""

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
from raftstorm.harness.live.virtual.line import Line, Wanted
from raftstorm.harness.live.virtual.past import Moment
from raftstorm.harness.run.config.loading import read_schedule
from raftstorm.harness.run.config.plan import create_plan
from raftstorm.harness.run.tuning import tune_process
from raftstorm.results.errors import StoreError
from raftstorm.results.store import RunFolder


def main() -> None:
    tune_process()
    line = Line(socket.socket(fileno=sys.stdin.fileno()))
    wanted = msgspec.json.decode(line.receive(), type=Wanted)
    try:
        _play(wanted, line)
    except (RaftstormError, StoreError) as error:
        line.send({"failed": str(error)})
    else:
        line.send({"kept": True})
    os._exit(0)


def _play(wanted: Wanted, line: Line) -> None:
    """Raises StoreError where the run cannot be kept, and BadInput for a changed node that cannot be simulated."""
    folder, experiment = RunFolder(Path(wanted.folder)), wanted.experiment
    if experiment.node_source is not None:
        node_loader.load_node_source(experiment.node_source)
    from raftstorm.harness.live.virtual.player import Player  # with the node that is in force now
    from raftstorm.harness.simulation.record import keep

    if experiment.schedule is not None:
        experiment = msgspec.structs.replace(experiment, schedule=str(folder.path / "schedule.toml"))
    plan = create_plan(experiment, read_schedule(experiment))
    begun = folder.run()

    def note(moments: Sequence[Moment], now_ns: int) -> None:
        told = {"asked": experiment, "findings": [], "by_hand": moments, "stood_ns": now_ns}
        with suppress(StoreError):  # it is only for a session that is killed
            folder.save_run({**begun, "simulation": msgspec.to_builtins(told)})

    player = Player(plan, line, note, wanted.opening)
    player.play()
    by_hand = msgspec.to_builtins(player.by_hand)
    keep(plan, folder, player.simulation.outcome, player.post, wanted.command, by_hand)


if __name__ == "__main__":
    main()
