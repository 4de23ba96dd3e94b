"""The code that runs on a Dask worker. Tasks use child processes: threads would share one core, and get no signals."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable
from concurrent.futures import wait
from contextlib import suppress
from dataclasses import replace
from functools import cache
from hashlib import sha256
from importlib.resources import files
from multiprocessing import current_process
from pathlib import Path
from tempfile import TemporaryDirectory, mkdtemp
from typing import Any, Final, NamedTuple

from distributed import get_worker

from raftstorm.harness.backends.search_cache import BUILDS_VARIABLE
from raftstorm.harness.backends.selection import installed_backends
from raftstorm.harness.batch.cluster_pool import remove_crashed_clusters
from raftstorm.harness.batch.dask.journal_copy import JournalSender
from raftstorm.harness.batch.dask.payload import Request, Response, pack_run
from raftstorm.harness.batch.executors import TICK_S, Executor, ProcessExecutor, R, T, WorkerDied
from raftstorm.harness.batch.mailbox import ClusterCall, Mailbox, Order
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
        workers = _worker_processes(worker.state.nthreads, scratch)
        if isinstance(function, ClusterCall):
            dask_task = worker.state.tasks[worker.get_current_task()]
            call = replace(function, mailbox=Mailbox(Path(folder), "task"))
            sender = JournalSender(worker, request.id, getattr(task, "journal", None))
            result = _run_cluster_task(workers, call, task, sender, lambda: dask_task.state == "cancelled")
        else:
            result = workers.submit(function, task).result()
        return Response(result, pack_run(task.experiment))


def _run_cluster_task(
    workers: Executor, call: ClusterCall[T, Any], task: T, sender: JournalSender, is_cancelled: Callable[[], bool]
) -> Any:
    assert call.mailbox is not None
    future = workers.submit(call, task)
    while not wait([future], TICK_S).done:
        sender.send()
        if is_cancelled():
            call.mailbox.give(Order.ABORT)
            workers.abandon(future)
    if isinstance(future.exception(), WorkerDied):
        sender.send()
        remove_crashed_clusters(task.experiment)
    return future.result()


@cache
def _worker_processes(count: int, scratch: Path) -> ProcessExecutor:
    # A worker under a nanny is a daemon, which may not have children because they could outlive it. Ours do not.
    current_process().daemon = False
    os.environ.setdefault(BUILDS_VARIABLE, mkdtemp(dir=scratch))  # the notes must outlast each task's directory
    return ProcessExecutor(count)
