"""Compares a run's fixed cost, which is all its time outside the main phase, with that of Compose alone.

    python -m benchmarks.fixed_cost [--rounds 5] [--against OTHER]

The system is tests/end_to_end/tinykv: three small services that elect a leader. Compose alone starts them, waits until
one logs that it leads, and removes them. A *command* is `raftstorm run` in a new process. A *trial* is a later run of
a search: its modules are imported, and its compose file is resolved. Each round measures all cases in turn.
OTHER is a commit or a checkout, whose commands are measured too.
A command finds its modules compiled, as after an installation, even where PYTHONDONTWRITEBYTECODE is set.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack, chdir, closing
from functools import partial
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from uuid import uuid4

import raftstorm
from benchmarks.scenario_list import ROOT, checked_out
from raftstorm.harness.backends.compose.cli import compose_command
from raftstorm.harness.backends.docker.engine import connect
from raftstorm.harness.backends.docker.image import ensure
from raftstorm.harness.backends.search_cache import shared_between_runs
from raftstorm.results.storage.store import RunFolder
from tests.end_to_end.tinykv.project import write_project

SYSTEM = {"compose": "compose.yaml", "system": "system.py"}
QUIET = SYSTEM | {"nemesis": "none", "time_limit": 1}
POWER = SYSTEM | {"schedule": "power.toml", "time_limit": 3}
SCHEDULE = '[[fault]]\nat = 0.5\nfor = 0.5\nkind = "power"\nnodes = ["follower-1"]\n'


def compose_alone_s() -> float:
    name, began = f"benchmark{uuid4().hex[:8]}", time.monotonic()
    compose = [*compose_command(), "-p", name, "-f", "compose.yaml"]
    with closing(connect()) as client:
        try:
            subprocess.run([*compose, "up", "-d"], check=True, capture_output=True)
            containers = client.containers.list(filters={"label": f"com.docker.compose.project={name}"})
            while not any(b"became leader" in container.logs() for container in containers):
                assert time.monotonic() < began + 60, "no leader was elected"
                time.sleep(0.05)
        finally:
            subprocess.run([*compose, "down", "-v", "-t", "0"], check=True, capture_output=True)
    return time.monotonic() - began


def run_command(checkout: Path = ROOT, /, **options: object) -> None:
    flags = [f"--{name.replace('_', '-')}={value}" for name, value in options.items()]
    environment = os.environ | {"PYTHONDONTWRITEBYTECODE": "", "PYTHONPYCACHEPREFIX": os.path.abspath("bytecode")}
    environment["PYTHONPATH"] = str(checkout)
    command = [sys.executable, "-P", "-m", "raftstorm", "run", *flags]
    result = subprocess.run(command, env=environment, capture_output=True, text=True)
    assert result.returncode in (0, 2), result.stdout + result.stderr  # a second may have too few operations


def fixed_cost_s(run: Callable[..., object], options: dict[str, object]) -> float:
    began = time.monotonic()
    run(**options)
    total_s = time.monotonic() - began
    [main] = [phase for phase in RunFolder(Path("results/runs/latest")).run()["phases"] if phase["name"] == "main"]
    return total_s - (main["end"] - main["begin"]) / 1e9


CASES = {
    "Compose alone": compose_alone_s,
    "command, no faults": partial(fixed_cost_s, run_command, QUIET),
    "command, power fault": partial(fixed_cost_s, run_command, POWER),
    "trial, no faults": partial(fixed_cost_s, raftstorm.run, QUIET),
    "trial, power fault": partial(fixed_cost_s, raftstorm.run, POWER),
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--against")
    given = parser.parse_args()
    cases = dict(CASES)
    with ExitStack() as stack:
        commands = [run_command]
        if given.against:
            other = partial(run_command, stack.enter_context(checked_out(given.against)))
            commands.append(other)
            cases["other, no faults"] = partial(fixed_cost_s, other, QUIET)
            cases["other, power fault"] = partial(fixed_cost_s, other, POWER)
        directory = stack.enter_context(TemporaryDirectory(prefix="raftstorm-benchmark-"))
        stack.enter_context(chdir(directory))
        stack.enter_context(shared_between_runs({}))
        write_project(Path(directory), ensure(print))
        Path("power.toml").write_text(SCHEDULE)
        raftstorm.run(**POWER)  # a search's first run
        for command in commands:
            command(**POWER)  # compiles the modules
        rounds = [[measure() for measure in cases.values()] for _ in range(given.rounds)]
    for index, name in enumerate(cases):
        seconds, ratios = [each[index] for each in rounds], [each[index] / each[0] for each in rounds]
        print(f"{name:22}{median(seconds):5.1f} s, ratio {median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})")


if __name__ == "__main__":
    main()
