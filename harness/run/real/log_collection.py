"""Fills a run directory with logs: those of the nodes and services, the harness and the client libraries."""

from __future__ import annotations

import asyncio
import logging
import threading
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from typing import Final

from raftstorm.checkers.units import NS
from raftstorm.harness.errors import RaftstormError
from raftstorm.harness.plugins.backend import Cluster, StampsLogs
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.layout import ARCS_FILE
from raftstorm.harness.plugins.system import System
from raftstorm.harness.shell.assertion_files import list_outputs
from raftstorm.harness.shell.server import LOG
from raftstorm.results.model.logs.lines import ARRIVAL_NS, DISORDER_NS, find_timestamp
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.masking import mask
from raftstorm.results.storage.store import RunFolder, make_folder, write_atomically

log = logging.getLogger("raftstorm")

CLIENT_LOG: Final = "client.log"
DISK_LOG: Final = "disk.log"
HARNESS_LOGGERS: Final = ("raftstorm", "paramiko", "docker")


async def collect_logs(cluster: Cluster, system: System, folder: RunFolder) -> list[str]:
    """Downloads every log, trace and assertion file, also from a cluster that is only partly up.

    Failures are only logged. Returns the paths of the files that the run directory should now have."""
    outputs = await cluster.container_logs()
    nodes = {node.name for node in cluster.nodes}
    for name, output in outputs.items():
        # Checkers read only node.log, so a supporting service's errors are never blamed on the system.
        save_log(folder.node_folder(name) / (LOG if name in nodes else "service.log"), output)
    downloads = []
    for node in cluster.nodes:
        backend_has_log = node.server is not None or node.name in outputs
        downloads.append(_download(node, system, folder, backend_has_log=backend_has_log))
    return [path for paths in await asyncio.gather(*downloads) for path in paths]


async def collect_log_times(cluster: Cluster, base_ns: int) -> dict[str, list[tuple[int, int | None]]]:
    """Returns when the services' lines arrived, as line numbers and milliseconds of the run (see `Clock.arrivals`)."""
    logs = await cluster.stamped_logs() if isinstance(cluster, StampsLogs) else {}
    by_service = {name: list(_line_times(output, base_ns)) for name, output in logs.items()}
    return {name: times for name, times in by_service.items() if times}


def _line_times(stamped_log: bytes, base_ns: int) -> Iterator[tuple[int, int | None]]:
    last_ns, year = None, time.gmtime(base_ns / NS).tm_year
    for number, line in enumerate(stamped_log.decode(errors="replace").split("\n"), 1):
        backend_stamp, _, service_text = line.partition(" ")
        arrival, own = find_timestamp(backend_stamp), find_timestamp(service_text, year)
        if arrival is None:
            continue
        if own and own.resolution <= ARRIVAL_NS and abs(arrival.time - own.time) < DISORDER_NS:
            if last_ns is not None:
                last_ns = None
                yield number, None
        elif last_ns is None or arrival.time >= last_ns + ARRIVAL_NS:
            last_ns = arrival.time
            yield number, (last_ns - base_ns) // 1_000_000


def logs_notice(folder: RunFolder) -> str | None:
    """Returns a sentence that says where the collected logs are, or None if there are none."""
    names = sorted({path.parent.name for path in folder.path.glob("nodes/*/*")})
    return f"The logs of {', '.join(names)} are in {folder.path / 'nodes'}" if names else None


async def _download(node: Node, system: System, folder: RunFolder, *, backend_has_log: bool) -> list[str]:
    """Downloads a node's files. Returns the paths that the run directory should have, even if a download failed."""
    remote_paths = {} if backend_has_log else dict(system.log_files(node))
    also_expected = [LOG] if backend_has_log else []
    try:
        remote_paths |= await list_outputs(node)
    except RaftstormError as error:
        log.warning("%s", error)
        # An assertion may have failed unseen. A file that is expected but missing keeps the run from passing.
        also_expected.append("assertions-1.jsonl")
    for name, path in remote_paths.items():
        try:
            save_log(folder.node_folder(node.name) / name, await node.control.read_file(path))
        except RaftstormError as error:
            log.warning("%s of %s was not collected: %s", name, node.name, error)
    optional = [DISK_LOG]  # only a faulty disk has this log, and writes to it only when it fails
    if node.tracer_environment:
        optional.append(ARCS_FILE)
    for name in optional:
        with suppress(RaftstormError):
            if content := await node.control.read_file(f"{node.layout.logs}/{name}"):
                save_log(folder.node_folder(node.name) / name, content)
    return [f"nodes/{node.name}/{name}" for name in (*also_expected, *remote_paths)]


def save_log(path: Path, content: bytes) -> None:
    try:
        make_folder(path.parent)
        write_atomically(path, mask(content, foreign=path.suffix != ".jsonl"))
    except StoreError as error:
        log.warning("%s", error)


class _LogFile(logging.FileHandler):
    def handleError(self, record: logging.LogRecord) -> None:
        """Ignores write errors. The run already reports a failing disk when it cannot write the history."""


class _MaskingFormatter(logging.Formatter):
    def format(self, record: logging.LogRecord) -> str:
        return mask(super().format(record), foreign=True)


def capture_harness_log(folder: RunFolder) -> AbstractContextManager[None]:
    log.setLevel(logging.INFO)
    return _attached(log, _LogFile(folder.log_path, encoding="utf-8"))


def capture_client_log(directory: Path) -> AbstractContextManager[None]:
    """Sends the root logger to client.log, away from the progress display. The file is created on first use."""
    handler = logging.FileHandler(directory / CLIENT_LOG, encoding="utf-8", errors="backslashreplace", delay=True)
    handler.addFilter(_from_client)
    if logging.lastResort is not None:
        logging.lastResort.addFilter(_from_foreground)
    if threading.excepthook is threading.__excepthook__:  # never restored, because client threads may outlive the run
        threading.excepthook = _log_thread_error
    return _attached(logging.root, handler)


def _log_thread_error(failure: threading.ExceptHookArgs) -> None:
    """Logs a thread's error instead of printing it. Faults can end a client library's thread for every connection."""
    logging.getLogger("threading").error("%s ended", failure.thread, exc_info=failure.exc_value)


@contextmanager
def _attached(logger: logging.Logger, handler: logging.Handler) -> Iterator[None]:
    handler.setFormatter(_MaskingFormatter("%(asctime)s %(levelname)s %(name)s: %(message)s"))
    logger.addHandler(handler)
    try:
        yield
    finally:
        logger.removeHandler(handler)
        with suppress(OSError):
            handler.close()


def _from_client(record: logging.LogRecord) -> bool:
    return record.name == "raftstorm.client" or record.name.partition(".")[0] not in HARNESS_LOGGERS


def _from_foreground(record: logging.LogRecord) -> bool:
    """Filters out log records of abandoned client threads, which may outlive the run and would disturb the printed
    verdict."""
    return not threading.current_thread().daemon
