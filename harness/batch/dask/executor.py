"""Connects to a Dask scheduler and runs tasks on its workers.

Each task is pinned to the least busy machine that has the required backend and the same build of raftstorm. If a worker
dies, Dask retries the task on that machine. If the machine stays without workers, the task moves to another one.
"""

from __future__ import annotations

import asyncio
import logging
import re
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence, Set
from concurrent.futures import CancelledError
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from threading import Event, Lock
from typing import Any, Final
from urllib.parse import urlsplit

from raftstorm.harness.backends.selection import DEFAULT
from raftstorm.harness.batch.dask.journal_copy import JournalReceiver
from raftstorm.harness.batch.dask.payload import (
    INPUT_OPTIONS,
    Request,
    Response,
    pack_input,
    pack_project,
    unpack_run,
)
from raftstorm.harness.batch.executors import IS_CANCELLED, Executor, R, T, WaitingExecutor, WorkerDied
from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.options.plan import create_plan
from raftstorm.harness.plugins.backend import Backend
from raftstorm.harness.plugins.install_advice import install_command
from raftstorm.results.storage.errors import StoreError

try:
    from distributed import Client, KilledWorker, Security, rpc
    from distributed.client import ClosedClientError

    from raftstorm.harness.batch.dask import worker
    from raftstorm.harness.batch.dask.worker import source_fingerprint
except ImportError as error:
    raise CannotRun(f"--workers requires Dask, which is not installed: `{install_command('distributed')}`.") from error

CONNECT_TIMEOUT_S: Final = 10
POLL_INTERVAL_S: Final = 1.0
OFFLINE_AFTER_S: Final = 60.0
"""A machine counts as offline after this long without workers. A restarted worker is back sooner."""


@dataclass(frozen=True)
class Machine:
    threads: int
    backends: Set[str]


@contextmanager
def connect(address: str) -> Iterator[DaskCluster]:
    """Connects to the scheduler at `address` and verifies its workers. Raises BadInput and CannotRun."""
    if not re.fullmatch(r"[a-z]+://[^/\s]+:\d+", address):
        raise BadInput(f"--workers must be the address of a Dask scheduler, such as tcp://HOST:8786, not {address!r}.")
    for name in ("distributed", "distributed.client"):  # we report the errors that matter ourselves
        logging.getLogger(name).setLevel(logging.CRITICAL)
    try:
        asyncio.run(_verify_scheduler(address))
        client = Client(address, timeout=CONNECT_TIMEOUT_S, set_as_default=False)
    except (OSError, ValueError) as error:
        raise CannotRun(f"No Dask scheduler responds at {address}: start one, or correct --workers.") from error
    try:
        yield DaskCluster(client, address, _discover_machines(client, address))
    finally:
        client.close()


async def _verify_scheduler(address: str) -> None:
    """Checks that a scheduler is listening. Dask's client would wait forever on any other kind of server."""
    async with rpc(address, connection_args=Security().get_connection_args("client")) as server:
        identity = await asyncio.wait_for(server.identity(), CONNECT_TIMEOUT_S)
    if identity["type"] != "Scheduler":
        raise ValueError(identity["type"])


def _discover_machines(client: Any, scheduler: str) -> Mapping[str, Machine]:
    """Groups the workers by host. Raises CannotRun if any worker is unusable."""
    with suppress(TimeoutError):
        client.wait_for_workers(1, timeout=CONNECT_TIMEOUT_S)  # they may still be starting
    machines: dict[str, Machine] = {}
    threads = client.nthreads()
    for address, response in client.run(worker.report_capabilities, on_error="return").items():
        if not isinstance(response, worker.Capabilities):
            raise CannotRun(f"Worker {address} cannot run raftstorm: {response}.")
        if response.fingerprint != source_fingerprint():
            raise CannotRun(f"Worker {address} has a different build of raftstorm: install the same one.")
        host = _host(address)
        so_far = machines.get(host, Machine(0, response.backends))  # a machine may have several workers
        machines[host] = Machine(so_far.threads + threads.get(address, 1), so_far.backends & response.backends)
    if not machines:
        raise CannotRun(f"The Dask scheduler at {scheduler} has no workers: start some with `dask worker`.")
    return machines


def _host(address: str) -> str:
    return str(urlsplit(address).hostname)


def _cancel(future: Any) -> None:
    with suppress(ClosedClientError):  # the scheduler is lost, which the next submission reports
        future.cancel()


class DaskCluster:
    def __init__(self, client: Any, address: str, machines: Mapping[str, Machine]) -> None:
        self._client = client
        self._address = address
        self._machines = machines
        self._lock = Lock()
        self._running: Counter[str] = Counter()
        self._last_seen_s = dict.fromkeys(machines, time.monotonic())
        self._last_poll_s = time.monotonic()
        self._pack_input = cache(pack_input)  # every task gets the files as they were for the first one
        self._projects: dict[object, tuple[Sequence[Path], bytes]] = {}
        self._project_lock = Lock()
        self._journals = JournalReceiver(client)

    def check_backend(self, backend: type[Backend], subject: str) -> None:
        """Raises BadInput or CannotRun if no worker supports `backend`. The message starts with `subject`."""
        if not backend.runs_on_workers:
            raise BadInput(f"{subject} uses the {backend.name} backend, which cannot be combined with --workers.")
        if not self._hosts_with(backend.name):
            raise CannotRun(f"{subject} uses the {backend.name} backend, which no worker at {self._address} can run.")

    def simulation_executor(self) -> Executor:
        return _DaskExecutor(self, sum(machine.threads for machine in self._machines.values()), len(self._machines))

    def real_executor(self) -> Executor:
        threads = min(machine.threads for machine in self._machines.values())
        machines = len(self._hosts_with(DEFAULT)) or len(self._machines)  # most real runs use Docker if they can
        return _DaskExecutor(self, threads * machines, machines)

    def execute(self, function: Callable[[T], R], task: T) -> R:
        """Runs one task on a worker and waits for it. Raises WorkerDied, or CannotRun if no suitable worker is left."""
        paths = {name: getattr(task.experiment, name) for name in INPUT_OPTIONS}
        inputs = {name: self._pack_input(path) for name, path in paths.items() if path is not None}
        project_files, project = self._project(task.experiment)
        if project:
            inputs["compose"] = project
        request = Request(task, source_fingerprint(), inputs)
        with self._journals.keeping(request.id, getattr(task, "journal", None)):
            response = self._send(function, request)
        if response.run_directory is not None:
            with suppress(StoreError):  # the result still counts, and the caller reports the missing directory
                unpack_run(task.experiment, response.run_directory, project_files)
        return response.result

    def _project(self, experiment: Experiment) -> tuple[Sequence[Path], bytes]:
        """Returns the inputs of a run's compose project and their archive, if it has one."""
        if experiment.compose is None:
            return (), b""
        key = (
            experiment.compose,
            *experiment.compose_override,
            experiment.services,
            experiment.system,
            experiment.plugin,
        )
        with self._project_lock:
            if key not in self._projects:
                inputs = create_plan(experiment).backend.inputs()
                self._projects[key] = inputs, pack_project(experiment, inputs)
            return self._projects[key]

    def _send(self, function: Callable[[T], R], request: Request[T]) -> Response[R]:
        """Submits a request and returns its response. If the machine or the connection is lost, it submits again."""
        while True:
            with self._reserve_host(request.task.experiment.cluster) as host:
                future = self._submit(host, function, request)
                if not self._wait(future, host):
                    continue
                try:
                    response: Response[R] = future.result()
                    return response
                except KilledWorker as error:  # the task killed several workers in a row
                    raise WorkerDied("A Dask worker died: it may have run out of memory.") from error
                except CancelledError:  # the connection to the scheduler broke, and may be back soon
                    time.sleep(POLL_INTERVAL_S)

    def _submit(self, host: str, *arguments: Any) -> Any:
        try:
            return self._client.submit(worker.execute, *arguments, workers=[host], pure=False)
        except Exception as error:
            if self._client.status != "closed":
                raise
            raise CannotRun(
                f"Lost the Dask scheduler at {self._address}: use --resume when it is reachable again."
            ) from error

    def _hosts_with(self, backend: str) -> list[str]:
        return [host for host, machine in self._machines.items() if backend in machine.backends]

    @contextmanager
    def _reserve_host(self, backend: str) -> Iterator[str]:
        online = [host for host in self._hosts_with(backend) if not self._is_offline(host)]
        if not online:
            raise CannotRun(f"The Dask scheduler at {self._address} has no workers left: start some and use --resume.")
        with self._lock:
            # Ties go to the first host, so that both runs of a performance comparison use the same machine.
            host = min(online, key=lambda host: self._running[host] / self._machines[host].threads)
            self._running[host] += 1
        try:
            yield host
        finally:
            with self._lock:
                self._running[host] -= 1

    def _wait(self, future: Any, host: str) -> bool:
        """Waits until the task is done. Returns False if its machine goes offline first."""
        done = Event()
        future.add_done_callback(lambda _: done.set())
        while not done.wait(POLL_INTERVAL_S):
            if IS_CANCELLED.get()():
                _cancel(future)
                raise CancelledError
            if self._is_offline(host):
                _cancel(future)
                return False
        return True

    def _is_offline(self, host: str) -> bool:
        """Returns whether a host has had no workers for too long. It first polls the scheduler, if a poll is due."""
        now_s = time.monotonic()
        if now_s - self._last_poll_s > POLL_INTERVAL_S:
            self._last_poll_s = now_s
            with suppress(Exception):  # a client that has lost its scheduler raises many kinds of error
                self._last_seen_s |= {_host(address): now_s for address in self._client.nthreads()}
        return now_s - self._last_seen_s[host] > OFFLINE_AFTER_S


class _DaskExecutor(WaitingExecutor):
    """An executor that runs tasks on a Dask cluster, with one local thread waiting for each task."""

    is_remote = True

    def __init__(self, cluster: DaskCluster, capacity: int, machines: int) -> None:
        super().__init__(capacity)
        self.machines = machines
        self._cluster = cluster

    def _execute(self, function: Callable[[T], R], task: T) -> R:
        return self._cluster.execute(function, task)
