"""Measures the time from starting `raftstorm run` until a local cluster has a leader.

    python -m benchmarks.local_start [--rounds 5] [--nodes 5]

Each round is a new process, timed until its history file is created. The time until the run directory exists shows the
cost of imports. The target is a median of 2 s.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from statistics import median

from tabulate import tabulate

TARGET_S = 2.0
DEADLINE_S = 120.0
POLL_S = 0.005
NAME = "measured"


def measure(nodes: int) -> tuple[float, float]:
    """Returns the seconds until the run directory exists, and until there is a leader."""
    with tempfile.TemporaryDirectory(prefix="raftstorm-benchmark-") as folder:
        options = ["--cluster", "local", "--nodes", str(nodes), "--nemesis", "none", "--time-limit", "1"]
        began = time.monotonic()
        command = [
            sys.executable,
            "-c",
            "from raftstorm.harness.cli import main; main()",
            "run",
            *options,
            "--name",
            NAME,
        ]
        environment = {**os.environ, "PYTHONPATH": str(Path(__file__).parents[1])}
        silent = subprocess.DEVNULL
        with subprocess.Popen(command, cwd=folder, env=environment, stdout=silent, stderr=silent) as process:
            run = Path(folder, "results", "runs", NAME)
            there_s = seen_after_s(began, run / "run.json", process)
            leader_s = seen_after_s(began, run / "history.jsonl", process)
        return there_s, leader_s


def seen_after_s(began: float, path: Path, process: subprocess.Popen[bytes]) -> float:
    while not path.exists():
        if process.poll() is not None or time.monotonic() - began > DEADLINE_S:
            raise SystemExit(f"the run ended before creating {path.name}")
        time.sleep(POLL_S)
    return time.monotonic() - began


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else None)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--nodes", type=int, default=5)
    options = parser.parse_args()
    load = os.getloadavg()[0]
    measured = [measure(options.nodes) for _ in range(options.rounds)]
    rows = [
        [what, round(median(seconds), 2), round(min(seconds), 2), round(max(seconds), 2)]
        for what, seconds in zip(("the run directory", "a leader"), zip(*measured, strict=True), strict=True)
    ]
    print(tabulate(rows, headers=["seconds until", "median", "min", "max"]))
    leader_s = median(leader for _, leader in measured)
    print(f"load average: {load:.1f} on {os.cpu_count()} CPUs")
    print(f"a leader within {TARGET_S:g} s: {'yes' if leader_s <= TARGET_S else 'NO'}")


if __name__ == "__main__":
    main()
