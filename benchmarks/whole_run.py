"""Measures the wall-clock time of a whole run, from the command to the verdict.

    python -m benchmarks.whole_run [--rounds 3] [--cluster docker] [--against CHECKOUT]

Each round is a default run in a new process, and phase times come from the run's own record. A short run first builds
the node image. With `--against`, the two versions take turns.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path
from statistics import median
from typing import Any

from tabulate import tabulate

from benchmarks.versions import COMMAND, HERE, add_against_option

OUTSIDE = "outside the main phase"


def measure(checkout: Path, arguments: Sequence[str]) -> dict[str, float]:
    """Returns the seconds of each phase, and of all but the main one."""
    with tempfile.TemporaryDirectory(prefix="raftstorm-benchmark-") as folder:
        command = [sys.executable, "-c", COMMAND, "run", *arguments, "--json"]
        environment = {**os.environ, "PYTHONPATH": str(checkout), "PYTHONDONTWRITEBYTECODE": ""}
        began = time.monotonic()
        done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True)
        all_s = time.monotonic() - began
    if done.returncode == 3:
        raise SystemExit(done.stderr)
    verdict: dict[str, Any] = json.loads(done.stdout.splitlines()[-1])
    print(checkout, *arguments, verdict["verdict"], f"{all_s:.1f} s", flush=True)
    phases: defaultdict[str, float] = defaultdict(float)
    for phase in verdict["phases"]:
        phases[phase["name"]] += (phase["end"] - phase["begin"]) / 1e9
    return {**phases, OUTSIDE: all_s - phases["main"]}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else None)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--cluster", default="docker")
    add_against_option(parser)
    options = parser.parse_args()
    versions = {"other": options.against, "this": HERE} if options.against else {"this": HERE}
    cluster = f"--cluster={options.cluster}"
    for checkout in versions.values():
        measure(checkout, [cluster, "--time-limit=1"])

    measured: dict[str, list[dict[str, float]]] = {name: [] for name in versions}
    for seed in range(1, options.rounds + 1):
        for name, checkout in versions.items():
            measured[name].append(measure(checkout, [cluster, f"--seed={seed}"]))
    rows = [
        [phase, *(median(each.get(phase, 0) for each in rounds) for rounds in measured.values())]
        for phase in measured["this"][0]
    ]
    print(tabulate(rows, headers=["median seconds", *versions], floatfmt=".1f"))
    print(f"load average: {os.getloadavg()[0]:.1f} on {os.cpu_count()} CPUs")


if __name__ == "__main__":
    main()
