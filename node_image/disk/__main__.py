"""`python3 -m node_image.disk --store DIR --mount DIR --control SOCKET`: serves a faulty disk until killed."""

from __future__ import annotations

import argparse
from pathlib import Path

from .backing_store import FolderStore
from .control import Control
from .event_loop import EventLoop
from .filesystem import FileSystem
from .fuse import Mount
from .sync_calls import SyncCalls
from .volume import Volume


def main() -> None:
    parser = argparse.ArgumentParser(prog="node_image.disk", description="Mount a disk with injectable faults.")
    parser.add_argument("--store", type=Path, required=True, help="an empty directory for durable data")
    parser.add_argument("--mount", type=Path, required=True, help="where to mount the file system")
    parser.add_argument("--control", required=True, help="the control socket to create")
    arguments = parser.parse_args()
    sync_calls = _observe_sync_calls()
    filesystem = FileSystem(Volume(FolderStore(arguments.store)), str(arguments.store), sync_calls)
    filesystem.may_sync_unseen = sync_calls is None
    loop = EventLoop()
    if sync_calls:  # this comes first, so that a sync does not also store the write that follows it
        loop.on_ready(sync_calls.fileno(), filesystem.notice_sync_calls)
    mount = Mount(loop, filesystem, str(arguments.mount), filesystem.note_error)
    filesystem.serve_queued = mount.serve_queued
    Control(loop, filesystem).listen(arguments.control)
    loop.every(1, filesystem.write_back)
    loop.run()


def _observe_sync_calls() -> SyncCalls | None:
    try:
        return SyncCalls()
    except OSError as error:
        print(f"sync(2) and syncfs(2) cannot be observed: {error}", flush=True)
        return None


if __name__ == "__main__":
    main()
