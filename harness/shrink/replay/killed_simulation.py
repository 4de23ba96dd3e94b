"""Recreates the files of a simulated run that was killed before it stored them."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from raftstorm.harness import node_loader
from raftstorm.harness.errors import BadInput, UntrustedCode
from raftstorm.harness.run.simulated_run import record_simulation
from raftstorm.harness.shrink.replay.planning import plan_replay
from raftstorm.results.storage.replay_command import replay_command
from raftstorm.results.storage.store import RunFolder


def recreate_simulation(folder: RunFolder, named_code: Mapping[str, Any]) -> None:
    """Simulates the run again, up to its last saved position. Raises BadInput, CannotRun or StoreError.

    `named_code` holds the options with which the user has named the run's own files."""
    if folder.is_in_progress():
        raise BadInput(f"{folder.name} is still running, and a simulation can be checked only after it has ended.")
    killed = folder.run()
    try:
        with TemporaryDirectory(prefix="raftstorm-replay-") as scratch:
            plan, _ = plan_replay(folder, named_code, Path(scratch))
    except UntrustedCode as error:  # `check` does not take every such option
        raise BadInput(
            f"{folder.name} was killed before it stored its history, and uses code that you must name to simulate it "
            f"again: {replay_command(folder.path)}"
        ) from error
    with folder.mark_in_progress(), node_loader.use_node_source(plan.experiment):
        record_simulation(plan, folder)
    folder.save_run(folder.run() | {name: killed[name] for name in ("created", "command") if name in killed})
