"""Runs the `raftstorm` command in the test's process."""

from __future__ import annotations

import os
from contextlib import redirect_stderr, redirect_stdout
from functools import partial
from io import BytesIO, TextIOWrapper
from unittest import mock

import pytest

from raftstorm.harness import plugins
from raftstorm.harness.backends.docker import cleanup
from raftstorm.harness.backends.local import run_directories
from raftstorm.harness.cli import main

RUN_NAME = f"it-{os.getpid()}"
"""A name for runs on real nodes, where parallel workers must not share one."""


def command(*arguments: str) -> int:
    """Returns the exit code."""
    with pytest.raises(SystemExit) as exit_:
        main(list(arguments))
    return int(exit_.value.code or 0)


def command_output(*arguments: str) -> tuple[int, str, str]:
    """Returns the exit code, stdout and stderr. As in a new process, none of the user's files is loaded at first."""
    out, err = (TextIOWrapper(BytesIO(), write_through=True) for _ in range(2))
    with (
        mock.patch.dict(plugins._systems, clear=True),
        mock.patch.dict(plugins._imported, clear=True),
        redirect_stdout(out),
        redirect_stderr(err),
    ):
        return command(*arguments), out.buffer.getvalue().decode(), err.buffer.getvalue().decode()


def clean_run(name: str) -> int:
    """Runs `raftstorm clean` as if `name` were the only run on this machine, and returns the exit code.

    The plain command would also remove the clusters that the developer left with --keep.
    """
    abandoned = run_directories.abandoned
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(cleanup, "remove", partial(cleanup.remove, run=name))
        patch.setattr(run_directories, "abandoned", lambda: [path for path in abandoned() if path.name == name])
        return command("clean")
