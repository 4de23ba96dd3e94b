"""`python3 -m node_image.disk --store DIR --mount DIR --control SOCKET`: serves a faulty disk until killed."""

from __future__ import annotations

import argparse
from pathlib import Path

import pyfuse3
import trio

from .backing_store import FolderStore
from .control import Control
from .filesystem import FileSystem
from .volume import Volume


def main() -> None:
    parser = argparse.ArgumentParser(prog="node_image.disk", description="Mount a disk with injectable faults.")
    parser.add_argument("--store", type=Path, required=True, help="an empty directory for durable data")
    parser.add_argument("--mount", type=Path, required=True, help="where to mount the file system")
    parser.add_argument("--control", required=True, help="the control socket to create")
    arguments = parser.parse_args()
    filesystem = FileSystem(Volume(FolderStore(arguments.store)), str(arguments.store))
    # allow_other admits servers that do not run as root.
    pyfuse3.init(filesystem, str(arguments.mount), {"fsname=raftstorm", "default_permissions", "allow_other"})
    trio.run(_serve, filesystem, arguments.control)


async def _serve(filesystem: FileSystem, control: str) -> None:
    async with trio.open_nursery() as nursery:
        nursery.start_soon(pyfuse3.main)
        nursery.start_soon(Control(filesystem).serve, control)


if __name__ == "__main__":
    main()
