"""Options shared by the commands that execute many runs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import click

from raftstorm.harness.errors import BadInput

if TYPE_CHECKING:
    from raftstorm.harness.batch.dask.executor import DaskCluster

jobs_option: Final = click.option(
    "--jobs",
    type=int,
    help="Number of runs at once.  [default: one simulation per CPU, or as many clusters as there is CPU for]",
)
simulation_jobs_option: Final = click.option(
    "--jobs", type=int, help="Number of simulations at once.  [default: one per CPU]"
)
workers_option: Final = click.option(
    "--workers",
    metavar="tcp://HOST:8786",
    help="Run on the workers of this Dask scheduler.  [default: run on this machine]",
)


def connect_workers(address: str | None) -> DaskCluster | None:
    """Connects to the scheduler given by --workers, for the duration of the command."""
    if address is None:
        return None
    from raftstorm.harness.batch.dask.executor import connect  # Dask is an optional dependency

    return click.get_current_context().with_resource(connect(address))


def require_positive(**options: float | None) -> None:
    for name, value in options.items():
        if value is not None and not value > 0:
            raise BadInput(f"--{name.replace('_', '-')} must be greater than 0, not {value:g}.")


node_command_option = click.option("--node-command", help="The adapter command, if the run was recorded with one.")
