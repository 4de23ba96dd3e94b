"""Measures how hard a test the default run on Docker is: its leaders, its faults, and the bugs that it finds.

    python -m benchmarks.default_run --controls 10 --bugs none
    python -m benchmarks.default_run --seed 7000 --jobs 2

Each run has a seed of its own. Only an invalid run counts as having found its bug.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import NamedTuple

from raftstorm.checkers.events import EventType
from raftstorm.checkers.faults.fault_event import Action, fault_events
from raftstorm.node_image.bugs import BUGS
from raftstorm.results.storage.store import find

VERDICTS = {0: "valid", 1: "invalid", 2: "unknown"}


class Measurement(NamedTuple):
    bug: str | None
    verdict: str
    leaders: int
    """The terms in which a poll saw a leader during the main phase."""
    faults: int
    without_effect: int
    warnings: int


def measure(bug: str | None, seed: int, results: Path) -> Measurement:
    name = f"{bug or 'control'}-{seed}"
    command = [sys.executable, "-m", "raftstorm", "run", "--cluster=docker", f"--seed={seed}", f"--name={name}"]
    command += [f"--results={results}", *([f"--bug={bug}"] if bug else [])]
    finished = subprocess.run(command, capture_output=True, text=True, check=False)
    if finished.returncode not in VERDICTS:
        return Measurement(bug, finished.stderr.splitlines()[-1], 0, 0, 0, 0)
    folder = find(results, name)
    main = folder.info().main_phase
    end_ns = (main.end or 0) if main else 0
    terms = {poll["term"] for poll in folder.statuses() if poll.get("role") == "leader" and poll["time"] <= end_ns}
    begins = fault_events(folder.history().nemesis, Action.BEGIN)
    effective = sum(each.confirms_injection for each in begins)
    failed = sum(each.type is EventType.FAIL for each in begins)
    warnings = sum(line.startswith("Warning") for line in finished.stdout.splitlines())
    return Measurement(bug, VERDICTS[finished.returncode], len(terms), effective, failed, warnings)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--bugs", default=",".join(BUGS), help="comma-separated, or 'none'")
    parser.add_argument("--controls", type=int, default=0, help="the number of runs without a bug")
    parser.add_argument("--seed", type=int, default=1, help="that of the first run")
    parser.add_argument("--jobs", type=int, default=1)
    parser.add_argument("--results", type=Path, help="where to keep the runs")
    options = parser.parse_args()
    bugs = [] if options.bugs == "none" else options.bugs.split(",")
    runs = [*[None] * options.controls, *bugs]
    measured = []
    with TemporaryDirectory() as scratch, ThreadPoolExecutor(options.jobs) as pool:
        results = options.results or Path(scratch)
        futures = [pool.submit(measure, bug, seed, results) for seed, bug in enumerate(runs, options.seed)]
        for future in futures:
            measured.append(future.result())
            print(measured[-1], flush=True)
    found = sum(each.bug is not None and each.verdict == "invalid" for each in measured)
    leaders = median(each.leaders for each in measured if each.bug is None or not options.controls)
    print(f"found {found} of {len(bugs)} bugs; a median of {leaders:g} leaders")


if __name__ == "__main__":
    main()
