"""What a worker of the Dask cluster does: it says what it can, and makes runs. Simulated ones are made by processes
that live on from run to run, since one process of Python simulates no faster with more threads."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import cache
from multiprocessing import current_process
from pathlib import Path
from secrets import token_hex
from tempfile import TemporaryDirectory
from threading import Lock
from typing import Any, Final, NamedTuple

from distributed import get_worker

from raftstorm.harness.batch.dask.fingerprint import source_fingerprint
from raftstorm.harness.batch.dask.payload import Request, Response, back, unpack
from raftstorm.harness.batch.local_executors import ProcessExecutor
from raftstorm.harness.cluster.docker.engine import connect
from raftstorm.harness.errors import CannotRun

_ONE_AT_A_TIME: Final = Lock()


class Able(NamedTuple):
    """`places`: where the nodes of its runs can be."""

    sources: str
    places: frozenset[str]


async def tell() -> Able:
    """Meanwhile the worker does what else it has to."""
    return await asyncio.to_thread(_able)


def _able() -> Able:
    try:
        connect().close()
    except CannotRun:
        return Able(source_fingerprint(), frozenset({"sim", "local"}))
    return Able(source_fingerprint(), frozenset({"sim", "local", "docker"}))


def make(parcel: Request, work: Callable[..., Any], arguments: tuple[Any, ...]) -> Response:
    """`work` makes a run, which is its first argument. Raises CannotRun where this is another raftstorm, and
    WorkerDied."""
    worker = get_worker()
    if parcel.sources != source_fingerprint():  # it may have come after the others were asked
        raise CannotRun(f"The worker {worker.address} has other sources of raftstorm than this machine.")
    scratch = Path(worker.local_directory)  # whose remains Dask removes, should this process be killed
    with TemporaryDirectory(dir=scratch) as folder:
        # Another name for each try: of one whose worker was killed, nodes may still be about to end.
        name = f"{parcel.run.experiment.name}-{token_hex(2)}"
        run = parcel.unpacked(Path(folder), _node(parcel, scratch), name)
        if run.is_simulated:
            made = _simulating(worker.state.nthreads).submit(work, run, *arguments).result()
        else:
            made = work(run, *arguments, _is_unwanted(worker))
        return back(run, made)


def _node(parcel: Request, scratch: Path) -> Path | None:
    """The folder of a changed node: the same for all runs, so that it is imported once."""
    if parcel.node is None:
        return None
    folder = scratch / f"node-{parcel.node_id}"
    with _ONE_AT_A_TIME:
        if not folder.exists():
            unpack(parcel.node, folder)
    return folder


@cache
def _simulating(count: int) -> ProcessExecutor:
    # A worker that has a nanny is a daemon, and those may have no children, as they would outlive it. Ours do not.
    current_process().daemon = False
    return ProcessExecutor(count)


def _is_unwanted(worker: Any) -> Callable[[], bool]:
    """Whether nobody waits for this task any more: the night was ended, or killed."""
    task = worker.state.tasks[worker.get_current_task()]
    return lambda: task.state == "cancelled"
