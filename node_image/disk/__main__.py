"""`python3 -m node_image.disk --store DIR --mount DIR --control SOCKET`: serves a faulty disk until killed."""

from __future__ import annotations

import argparse
import faulthandler
import signal
from pathlib import Path
from typing import Final

import pyfuse3
import trio

from .backing_store import FolderStore
from .control import Control
from .filesystem import FileSystem
from .volume import Volume

WAKE_UP_INTERVAL_S: Final = 0.1


def main() -> None:
    parser = argparse.ArgumentParser(prog="node_image.disk", description="Mount a disk with injectable faults.")
    parser.add_argument("--store", type=Path, required=True, help="an empty directory for durable data")
    parser.add_argument("--mount", type=Path, required=True, help="where to mount the file system")
    parser.add_argument("--control", required=True, help="the control socket to create")
    arguments = parser.parse_args()
    filesystem = FileSystem(Volume(FolderStore(arguments.store)), str(arguments.store))
    # allow_other admits servers that do not run as root.
    pyfuse3.init(filesystem, str(arguments.mount), {"fsname=raftstorm", "default_permissions", "allow_other"})
    faulthandler.enable()  # a crash in libfuse then leaves a trace in the log
    _interrupt_blocked_reads()
    trio.run(_serve, filesystem, arguments.control)


def _interrupt_blocked_reads() -> None:
    """Keeps the event loop from waiting for a request that no longer exists.

    pyfuse3 waits until /dev/fuse is readable, and then makes a blocking read. If the server is killed in between, the
    kernel withdraws its request, and the read holds up the control socket until some other request comes. A signal ends
    the read, and pyfuse3 waits again. It would treat the EAGAIN of a non-blocking read as fatal."""
    signal.signal(signal.SIGALRM, lambda number, frame: None)
    signal.setitimer(signal.ITIMER_REAL, WAKE_UP_INTERVAL_S, WAKE_UP_INTERVAL_S)


async def _serve(filesystem: FileSystem, control: str) -> None:
    async with trio.open_nursery() as nursery:
        nursery.start_soon(pyfuse3.main)
        nursery.start_soon(Control(filesystem).serve, control)


if __name__ == "__main__":
    main()
