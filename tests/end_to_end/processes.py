"""Starts `raftstorm run` in a subprocess, as a user would."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Final

import docker

from raftstorm.harness.backends.docker.engine import RUN_LABEL
from tests.paths import ROOT

DEADLINE_S: Final = 300.0
"""Only a hung run takes this long, even on a busy machine."""
QUICK: Final = ["--nodes", "3", "--time-limit", "5", "--rate", "100"]
MAIN: Final = "from raftstorm.harness.cli import main; main()"
EXTENDED: Final = f"from tests.main_phase import extend_main_phase; extend_main_phase(); {MAIN}"
SHORT_HEAL_DEADLINE: Final = f"from raftstorm.harness.nemesis import nemesis; nemesis.HEAL_DEADLINE_S = 3; {MAIN}"
"""Shortens the healing deadline, for tests that break something permanently."""


def start(
    folder: Path,
    *arguments: str,
    environment: Mapping[str, str] | None = None,
    through: Sequence[str] = (),
    program: str = MAIN,
) -> subprocess.Popen[str]:
    """Start a run in a directory. `environment` adds variables, and `through` is a command prefix."""
    return subprocess.Popen(
        [*through, sys.executable, "-c", program, *arguments],
        cwd=folder,
        env={**os.environ, "PYTHONPATH": str(ROOT), **(environment or {})},
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )


def finish(process: subprocess.Popen[str], deadline_s: float = DEADLINE_S) -> tuple[int, str, str]:
    """Wait for the process, and return its exit code, stdout and stderr."""
    try:
        out, err = process.communicate(timeout=deadline_s)
    except subprocess.TimeoutExpired:
        process.kill()
        out, err = process.communicate()
        raise AssertionError(f"it has not ended within {deadline_s:g} s, and said:\n{out}\n{err}") from None
    return process.returncode, out, err


def run(folder: Path, *arguments: str, environment: Mapping[str, str] | None = None) -> tuple[int, str, str]:
    return finish(start(folder, *arguments, environment=environment))


def run_extended(folder: Path, *arguments: str, environment: Mapping[str, str] | None = None) -> tuple[int, str, str]:
    """Like `run`, but a busy machine cannot leave the run with too few operations: see tests/main_phase.py."""
    return finish(start(folder, *arguments, environment=environment, program=EXTENDED))


def leftovers(engine: docker.DockerClient, name: str) -> list[str]:
    """Return the Docker resources that have the run's label."""
    chosen = {"label": f"{RUN_LABEL}={name}"}
    containers = engine.containers.list(all=True, filters=chosen, ignore_removed=True)
    networks = engine.networks.list(filters=chosen)
    volumes = engine.volumes.list(filters=chosen)
    return [str(thing.name) for thing in [*containers, *networks, *volumes]]


def wait(condition: Callable[[], bool], what: str, process: subprocess.Popen[str] | None = None) -> None:
    """Wait for a condition that `process` should bring about."""
    deadline = time.monotonic() + DEADLINE_S
    while not condition():
        if process is not None and (process.poll() is not None or time.monotonic() > deadline):
            process.kill()
            raise AssertionError(f"{what}: not before it ended, and said:\n{process.communicate()}")
        assert time.monotonic() < deadline, f"{what}: not within {DEADLINE_S:g} s"
        time.sleep(0.05)


def lines(path: Path) -> int:
    return path.read_bytes().count(b"\n") if path.exists() else 0
