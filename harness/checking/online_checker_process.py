"""Runs online_checker.py as a low-priority subprocess during a live run."""

from __future__ import annotations

import asyncio
import logging
from asyncio.subprocess import PIPE, Process
from collections.abc import Callable, Mapping
from typing import Any

import msgspec

from raftstorm.python_child import python_argv
from raftstorm.results.storage.store import RunFolder

log = logging.getLogger("raftstorm")


async def run_online_checker(folder: RunFolder, publish: Callable[[Mapping[str, Any]], object], *kinds: str) -> None:
    """Publishes the checker's events until it exits or this task is cancelled."""
    try:
        process = await _start(folder, *kinds)
    except OSError as error:
        log.warning("the online checker could not start: %s", error)
        return
    assert process.stdout is not None
    try:
        async for line in process.stdout:
            publish(msgspec.json.decode(line))
        if await process.wait():
            log.warning("the online checker died; the history will be checked at the end")
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()


async def _start(folder: RunFolder, *kinds: str) -> Process:
    with folder.log_path.open("ab") as log_file:
        return await asyncio.create_subprocess_exec(
            *python_argv("-m", "raftstorm.harness.checking.online_checker", str(folder.path), *kinds),
            stdin=PIPE,
            stdout=PIPE,
            stderr=log_file,
            start_new_session=True,  # shields it from Ctrl-C
        )
