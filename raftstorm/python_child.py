"""Starts Python child processes that never import from the working directory.

`python -m` and `python -c` put that directory first on `sys.path`. A msgspec.py beside a downloaded result would then
run, and a project's own queue.py would break the child. A client file still finds its neighbours, because its loader
appends their directory. This module is outside the harness so that the pytest plug-in need not import that.
"""

from __future__ import annotations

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


def process_pool(workers: int, initializer: Callable[[], object], preload: Sequence[str] = ()) -> ProcessPoolExecutor:
    """Returns a pool whose workers are forked from a server that has imported the modules in `preload`."""
    from concurrent.futures import ProcessPoolExecutor
    from multiprocessing import get_context, util

    # multiprocessing starts its fork server and resource tracker with `python -c`, and has no setting for their flags.
    # PYTHONSAFEPATH would also reach users' own programs, which may rely on importing their neighbours.
    util._args_from_interpreter_flags = _helper_flags  # type: ignore[attr-defined]
    context = get_context("forkserver")
    if preload:
        context.set_forkserver_preload([*preload])
    return ProcessPoolExecutor(workers, mp_context=context, initializer=initializer)


def _helper_flags() -> list[str]:
    inherited: list[str] = subprocess._args_from_interpreter_flags()  # type: ignore[attr-defined]
    # The resource tracker prints a misleading warning about leaks after its parent was killed.
    return [*inherited, SAFE_PATH, "-Wignore:resource_tracker:UserWarning"]
