"""`python3 -m node_image.runtime --config FILE`: runs one node."""

# ruff: noqa: E402
from __future__ import annotations

import gc

gc.disable()  # collections would take a tenth of each start, and find nothing. `serve` enables them again

import argparse
import asyncio
import logging
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Final

from .config import BadConfig, read_config
from .server import EXIT_CONFIG, EXIT_DISK, FatalError, serve
from .stderr_log import set_up_log

SWITCH_INTERVAL_S: Final = 4e9
"""A thread switch interval that disables forced GIL handoffs, which are unnecessary because every thread makes frequent
system calls. Under libfaketime, the timed wait for the GIL mistakes its monotonic deadline for a long-past wall-clock
one and spins, which starves the event loop (writes took 300 ms instead of 5). A deadline this far away is in the future
on both clocks.
"""

log = logging.getLogger("node")


def fastest_loop() -> Callable[[], asyncio.AbstractEventLoop] | None:
    """Returns uvloop's event loop factory if it is installed (Debian: python3-uvloop), or None for asyncio's."""
    try:
        import uvloop
    except ImportError:
        return None
    factory: Callable[[], asyncio.AbstractEventLoop] = uvloop.new_event_loop
    return factory


def main() -> int:
    parser = argparse.ArgumentParser(prog="node_image.runtime", description="Run one Raft node.")
    parser.add_argument(
        "--config",
        type=Path,
        required=True,
        help="path of the JSON configuration file (see node_image/runtime/config.py)",
    )
    parser.add_argument("--debug", action="store_true", help="enable debug logging")
    arguments = parser.parse_args()
    set_up_log("?", logging.INFO)
    try:
        config = read_config(arguments.config)
    except BadConfig as error:
        log.critical("%s", error)
        return EXIT_CONFIG
    set_up_log(config.node.node, logging.DEBUG if arguments.debug else logging.INFO)
    try:
        sys.setswitchinterval(SWITCH_INTERVAL_S)
        with asyncio.Runner(loop_factory=fastest_loop()) as runner:
            runner.run(serve(config))
    except FatalError as error:
        # CRITICAL is reserved for the node's own failures, and a disk error is not one.
        log.log(logging.ERROR if error.code == EXIT_DISK else logging.CRITICAL, "%s", error)
        return error.code
    return 0


if __name__ == "__main__":
    sys.exit(main())
