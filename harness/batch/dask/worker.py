"""The code that runs on a Dask worker. Tasks that compute use child processes: threads would share one core."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from hashlib import sha256
from importlib.resources import files
from multiprocessing import current_process
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple

from distributed import get_worker

from raftstorm.harness.backends.selection import installed_backends
from raftstorm.harness.batch.dask.payload import Request, Response, pack_run
from raftstorm.harness.batch.local_executors import ProcessExecutor
from raftstorm.harness.batch.runner import IS_CANCELLED, R, T
from raftstorm.harness.errors import CannotRun

PACKAGES: Final = ("checkers", "results", "harness", "workloads", "node_image")


@cache
def source_fingerprint() -> str:
    """Hashes raftstorm's own source, to verify that workers run the same code as the client."""
    digest = sha256()
    root = Path(str(files("raftstorm")))
    for package in PACKAGES:
        folder = (root / package).resolve()  # in a checkout, the packages are symlinks
        for path in sorted(folder.rglob("*.py")):
            content = path.read_bytes()
            digest.update(f"{package}/{path.relative_to(folder).as_posix()}\0{len(content)}\0".encode() + content)
    return digest.hexdigest()


class Capabilities(NamedTuple):
    fingerprint: str
    backends: frozenset[str]


async def report_capabilities() -> Capabilities:
    """Reports what this worker can run, without blocking its event loop."""
    return await asyncio.to_thread(_probe)


def _probe() -> Capabilities:
    usable = set()
    for backend in installed_backends():
        with suppress(CannotRun):
            if backend.runs_on_workers:
                backend.probe()
                usable.add(backend.name)
    return Capabilities(source_fingerprint(), frozenset(usable))


def execute(function: Callable[[T], R], request: Request[T]) -> Response[R]:
    """Runs one task in a temporary directory. Raises CannotRun."""
    worker = get_worker()
    if request.fingerprint != source_fingerprint():  # this worker may have joined after the initial check
        raise CannotRun(f"Worker {worker.address} has a different build of raftstorm: install the same one.")
    scratch = Path(worker.local_directory)  # Dask cleans this up even if the process is killed
    with TemporaryDirectory(dir=scratch) as folder:
        task = request.unpack(Path(folder), scratch)
        if task.experiment.simulated or getattr(task, "needs_process", False):
            result = _simulators(worker.state.nthreads).submit(function, task).result()
        else:
            dask_task = worker.state.tasks[worker.get_current_task()]
            IS_CANCELLED.set(lambda: dask_task.state == "cancelled")
            result = function(task)
        return Response(result, pack_run(task.experiment))


@cache
def _simulators(count: int) -> ProcessExecutor:
    # A worker under a nanny is a daemon, which may not have children because they could outlive it. Ours do not.
    current_process().daemon = False
    return ProcessExecutor(count)
