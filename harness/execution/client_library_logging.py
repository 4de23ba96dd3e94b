"""Sends the logging of client libraries to client.log, where it does not disturb the progress display."""

from __future__ import annotations

import logging
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

CLIENT_LOG: Final = "client.log"
HARNESS_LOGGERS: Final = ("raftstorm", "paramiko", "docker")


@contextmanager
def capture_client_log(directory: Path) -> Iterator[None]:
    """Redirects the root logger to client.log, which is created only if something is logged."""
    handler = logging.FileHandler(directory / CLIENT_LOG, encoding="utf-8", errors="backslashreplace", delay=True)
    handler.setFormatter(logging.Formatter("%(asctime)s %(levelname)s %(name)s: %(message)s"))
    handler.addFilter(_from_client)
    if logging.lastResort is not None:
        logging.lastResort.addFilter(_from_foreground)
    logging.root.addHandler(handler)
    try:
        yield
    finally:
        logging.root.removeHandler(handler)
        with suppress(OSError):
            handler.close()


def _from_client(record: logging.LogRecord) -> bool:
    return record.name == "raftstorm.client" or record.name.partition(".")[0] not in HARNESS_LOGGERS


def _from_foreground(record: logging.LogRecord) -> bool:
    """Filters out log records of abandoned client threads, which may outlive the run and would disturb the printed
    verdict."""
    return not threading.current_thread().daemon
