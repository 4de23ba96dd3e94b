"""Starts Python child processes that never import from the working directory.

`python -m` and `python -c` put that directory first on `sys.path`. A msgspec.py beside a downloaded result would then
run, and a project's own queue.py would break the child. A client file still finds its neighbours, because its loader
appends their directory. This module is outside the harness so that the pytest plug-in need not import that.
"""

from __future__ import annotations

import signal
import subprocess
import sys
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from concurrent.futures import ProcessPoolExecutor

SAFE_PATH: Final = "-P"


def python_argv(*arguments: str) -> list[str]:
    """Returns the command line of a Python child, as in `python_argv("-m", "raftstorm", "run")`."""
    return [sys.executable, SAFE_PATH, *arguments]


def process_pool(
    workers: int, initializer: Callable[[], object], preload: Sequence[str] = (), *, survive_sigterm: bool = False
) -> ProcessPoolExecutor:
    """Returns a pool whose workers are forked from a server that has imported the modules in `preload`."""
    from concurrent.futures import ProcessPoolExecutor
    from multiprocessing import get_context, util

    # multiprocessing starts its fork server and resource tracker with `python -c`, and has no setting for their flags.
    # PYTHONSAFEPATH would also reach users' own programs, which may rely on importing their neighbours.
    util._args_from_interpreter_flags = _helper_flags  # type: ignore[attr-defined]
    context = get_context("forkserver")
    if preload:
        context.set_forkserver_preload([*preload])
    if survive_sigterm:
        _start_fork_server_with_sigterm_blocked()
    return ProcessPoolExecutor(workers, mp_context=context, initializer=_initialize_worker, initargs=(initializer,))


def _start_fork_server_with_sigterm_blocked() -> None:
    """Keeps a signal to the whole process group from killing the server, which still exits with its last client.

    Its workers would count as dead, and be abandoned before they had removed their clusters."""
    from multiprocessing import forkserver, resource_tracker

    before = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGHUP])
    try:
        resource_tracker.ensure_running()  # this unblocks SIGTERM, so it must come first
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
        forkserver.ensure_running()
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def _initialize_worker(initializer: Callable[[], object]) -> None:
    signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGTERM, signal.SIGHUP])
    initializer()


def _helper_flags() -> list[str]:
    inherited: list[str] = subprocess._args_from_interpreter_flags()  # type: ignore[attr-defined]
    # The resource tracker prints a misleading warning about leaks after its parent was killed.
    return [*inherited, SAFE_PATH, "-Wignore:resource_tracker:UserWarning"]
