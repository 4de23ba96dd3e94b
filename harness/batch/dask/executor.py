"""The workers of a Dask cluster, as executors of the standard library.

Dask gives a run to another worker when one dies with it. It learns on which machine (raftstorm's sources there are
known to be the same), and the machine is the one that has least to do. If all workers of a machine stay away, its runs
go to another one.
"""

from __future__ import annotations

import asyncio
import logging
import re
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence, Set
from concurrent.futures import CancelledError, Future, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from threading import Event, Lock
from typing import Any, Final
from urllib.parse import urlsplit

from raftstorm.harness.batch.dask.fingerprint import source_fingerprint
from raftstorm.harness.batch.dask.payload import Request, Response, packed_node, received
from raftstorm.harness.batch.local_executors import WorkerDied
from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.harness.nightly.matrix import Cell
from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.harness.nightly.real_run import AT_ONCE
from raftstorm.harness.nightly.run_result import RunResult
from raftstorm.harness.nightly.runners import RealCrew, SimulatingCrew
from raftstorm.results.failure import Failure

try:
    from distributed import Client, KilledWorker, Security, rpc
except ImportError as error:
    raise CannotRun("--workers takes Dask, which is not installed: pip install distributed.") from error

ANSWER_S: Final = 10
LOOK_S: Final = 1.0
AWAY_S: Final = 60.0
"""A machine without workers for so long has none any more. One that was restarted is back sooner."""


@dataclass(frozen=True)
class Machine:
    """`places`: where nodes can be, by the names of --cluster."""

    threads: int
    places: Set[str]


@contextmanager
def connect(address: str) -> Iterator[DaskCluster]:
    """`address`: of the scheduler. Raises BadInput and CannotRun."""
    if not re.fullmatch(r"[a-z]+://[^/\s]+:\d+", address):
        raise BadInput(f"--workers takes the address of a Dask scheduler, such as tcp://HOST:8786, not {address!r}.")
    for name in ("distributed", "distributed.client"):  # whatever matters about it is said by us
        logging.getLogger(name).setLevel(logging.CRITICAL)
    try:
        asyncio.run(_knock(address))
        client = Client(address, timeout=ANSWER_S, set_as_default=False)
    except (OSError, ValueError) as error:
        raise CannotRun(f"No Dask scheduler answers at {address}.") from error
    try:
        yield DaskCluster(client, address, _machines(client, address))
    finally:
        client.close()


async def _knock(address: str) -> None:
    """Dask's client would wait for ever for something else that listens there. Raises OSError and ValueError."""
    async with rpc(address, connection_args=Security().get_connection_args("client")) as there:
        told = await asyncio.wait_for(there.identity(), ANSWER_S)
    if told["type"] != "Scheduler":
        raise ValueError(told["type"])


def _machines(client: Any, address: str) -> Mapping[str, Machine]:
    """By their hosts. Raises CannotRun where a worker cannot be used."""
    from raftstorm.harness.batch.dask.worker import Able, tell

    with suppress(TimeoutError):
        client.wait_for_workers(1, timeout=ANSWER_S)  # they may have been started a moment ago
    machines: dict[str, Machine] = {}
    threads = client.nthreads()
    for worker, able in client.run(tell, on_error="return").items():
        if not isinstance(able, Able):
            raise CannotRun(f"The worker {worker} cannot make runs: {able}.")
        if able.sources != source_fingerprint():
            raise CannotRun(f"The worker {worker} has other sources of raftstorm than this machine: install the same.")
        before = machines.get(_host(worker), Machine(0, able.places))
        machines[_host(worker)] = Machine(before.threads + threads.get(worker, 1), before.places & able.places)
    if not machines:
        raise CannotRun(f"The Dask scheduler at {address} has no workers.")
    return machines


def _host(worker: str) -> str:
    return str(urlsplit(worker).hostname)


class DaskCluster:
    def __init__(self, client: Any, address: str, machines: Mapping[str, Machine]) -> None:
        self._client = client
        self._address = address
        self._machines = machines
        self._lock = Lock()
        self._busy: Counter[str] = Counter()
        """Runs at each machine."""
        self._seen_s = dict.fromkeys(machines, time.monotonic())
        """When each machine had workers."""
        self._looked_s = time.monotonic()
        self._packed: dict[str, bytes] = {}
        """What runs take along, as it was when the first one did, by its path."""

    def check(self, cells: Sequence[Cell]) -> None:
        """Raises BadInput and CannotRun where no worker can make the runs of a cell."""
        for cell in cells:
            place = cell.experiment.cluster
            if place == "ssh":
                raise BadInput(
                    f"The cell {cell.name} has hosts of its own, which workers do not reach: leave --workers out."
                )
            if not self._able(place):
                raise CannotRun(
                    f"The cell {cell.name} needs a Docker engine, and no worker at {self._address} has one."
                )

    def _able(self, place: str) -> list[str]:
        return [host for host, machine in self._machines.items() if place in machine.places]

    def simulating(self, kept: Set[Failure]) -> SimulatingCrew:
        threads = sum(machine.threads for machine in self._machines.values())
        return SimulatingCrew(kept, _Hands(self, threads), threads)

    def real(self, keeps_valid: bool) -> RealCrew:
        most = min(machine.threads for machine in self._machines.values())
        machines = len(self._able("docker")) or len(self._machines)  # most nodes are containers, if they can be
        return RealCrew(keeps_valid, _Hands(self, most * machines), most, machines)

    def make(self, work: Callable[..., RunResult], run: PlannedRun, *arguments: Any) -> RunResult:
        """Raises CannotRun where no worker is left that could, and WorkerDied."""
        from raftstorm.harness.batch.dask.worker import make

        parcel = self._parcel(run)
        while True:
            with self._machine(run.experiment.cluster) as host:
                sent = self._send(host, make, parcel, work, arguments)
                if self._has_come(sent, host):
                    try:
                        return received(run, arguments[0], sent.result())
                    except KilledWorker as error:  # several died with it
                        raise WorkerDied from error
                    except CancelledError:  # the connection to the scheduler broke, and may be back soon
                        time.sleep(LOOK_S)

    def _send(self, host: str, task: Callable[..., Response], *arguments: Any) -> Any:
        """Raises CannotRun."""
        try:
            return self._client.submit(task, *arguments, workers=[host], pure=False)
        except Exception as error:
            if self._client.status != "closed":
                raise
            raise CannotRun(
                f"The Dask scheduler at {self._address} has gone: --resume goes on when it is back."
            ) from error

    def _parcel(self, run: PlannedRun) -> Request:
        """Raises BadInput for a changed node that is no longer there."""
        source, schedule = run.experiment.node_source, None if run.is_simulated else run.experiment.schedule
        if source is not None and source not in self._packed:
            self._packed[source] = packed_node(source)
        if schedule is not None and schedule not in self._packed:
            self._packed[schedule] = Path(schedule).read_bytes()
        taken = [None if path is None else self._packed[path] for path in (source, schedule)]
        return Request(run, source_fingerprint(), *taken)

    @contextmanager
    def _machine(self, place: str) -> Iterator[str]:
        """The one that has least to do. Raises CannotRun."""
        there = [host for host in self._able(place) if not self._is_away(host)]
        if not there:
            raise CannotRun(f"No worker at {self._address} is left: --resume goes on when there are some.")
        with self._lock:
            # Of equals the first: two versions that are compared in turn meet the same machine.
            host = min(there, key=lambda host: self._busy[host] / self._machines[host].threads)
            self._busy[host] += 1
        try:
            yield host
        finally:
            with self._lock:
                self._busy[host] -= 1

    def _has_come(self, sent: Any, host: str) -> bool:
        """Waits for the result; no longer where the machine is away."""
        done = Event()
        sent.add_done_callback(lambda _: done.set())
        while not done.wait(LOOK_S):
            if AT_ONCE.is_set():
                sent.cancel()
                raise WorkerDied
            if self._is_away(host):
                sent.cancel()
                return False
        return True

    def _is_away(self, host: str) -> bool:
        now_s = time.monotonic()
        if now_s - self._looked_s > LOOK_S:
            self._looked_s = now_s
            with suppress(Exception):  # whatever a client says that has lost its scheduler: there is no news
                self._seen_s |= {_host(worker): now_s for worker in self._client.nthreads()}
        return now_s - self._seen_s[host] > AWAY_S


class _Hands(ThreadPoolExecutor):
    """Each has a run at a worker, and waits for it."""

    def __init__(self, cluster: DaskCluster, count: int) -> None:
        super().__init__(count, thread_name_prefix="hand")
        self._cluster = cluster

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        return super().submit(self._cluster.make, fn, *args, **kwargs)
