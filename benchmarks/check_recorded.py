"""Compares the time to check small histories with that of Porcupine, and with that of another version.

    python -m benchmarks.check_recorded DIRECTORY [--porcupine EXECUTABLE] [--against CHECKOUT] [--rounds 5]

DIRECTORY holds histories of one register, such as the etcd_*.log files of Porcupine's test data. Each is timed by
itself, in CPU time, and its best round counts. The programs take turns in each round. The steps include ever more:

    verdict           the search alone, which is all that Porcupine does
    counterexample    also shrinking and describing a violation
    with parsing      `raftstorm.check(path)`
    command           `raftstorm check PATH`, with start-up, for every tenth file

A file with reads of nil may be checked twice by the last two. The first two count nil as a value, as Porcupine does.
"""

from __future__ import annotations

import argparse
import json
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from pathlib import Path
from statistics import median

from tabulate import tabulate

import raftstorm
from benchmarks import peer
from benchmarks.versions import HERE, add_against_option, measure_command, run_python
from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.formats import read
from raftstorm.checkers.linearizability import Linearizability
from raftstorm.checkers.linearizability.actions import actions
from raftstorm.checkers.linearizability.register import decide

LIMIT_S = 60.0
WORKER = "from benchmarks.check_recorded import time_this_process; time_this_process(sys.argv[1:])"
PASSES = 3
"""How often one process checks each history. The first pass warms it up."""


def best_times(work: Callable, inputs: Sequence) -> list[float]:
    passes = []
    for _ in range(PASSES):
        passes.append([])
        for each in inputs:
            began = time.process_time()
            work(each)
            passes[-1].append(time.process_time() - began)
    return best_of(passes)


def best_of(rounds: Sequence[Sequence[float]]) -> list[float]:
    return [min(times) for times in zip(*rounds, strict=True)]


def time_this_process(paths: Sequence[str]) -> None:
    """Prints the verdicts, and the times of the steps that need no new process."""
    histories = [read(Path(path).read_bytes())[0] for path in paths]

    def check(history):
        return Linearizability().check(Recording(history), Budget())

    times = {
        "verdict": best_times(lambda history: decide(actions(history.operations), None, Budget()), histories),
        "counterexample": best_times(check, histories),
        "with parsing": best_times(raftstorm.check, paths),
    }
    print(json.dumps({"times": times, "valid": [check(history).verdict == "valid" for history in histories]}))


def compare(paths: Sequence[Path], versions: dict[str, Path], porcupine: peer.Porcupine | None, rounds: int) -> None:
    histories = [read(path.read_bytes())[0] for path in paths]
    samples, verdicts = defaultdict(list), set()
    for _ in range(rounds):
        for name, checkout in versions.items():
            found = json.loads(run_python(checkout, WORKER, *paths))
            verdicts.add(tuple(found["valid"]))
            for step, times in found["times"].items():
                samples[step, name].append(times)
        if porcupine:
            measured = porcupine.check(histories, LIMIT_S)
            verdicts.add(tuple(each.verdict == "true" for each in measured))
            samples["verdict", "Porcupine"].append([each.cpu_s for each in measured])
    best = defaultdict(list, {key: best_of(own) for key, own in samples.items()})
    for path in paths[::10]:
        for name, checkout in versions.items():
            best["command", name].append(measure_command(checkout, "check", path).cpu_s)

    rows = [row(step, name, times, best.get(("verdict", "Porcupine"))) for (step, name), times in best.items()]
    print(tabulate(sorted(rows, key=lambda each: each["step"], reverse=True), headers="keys", floatfmt=".2f"))
    agreed = "the same verdicts" if len(verdicts) == 1 else "DIFFERENT verdicts"
    print(f"{len(paths)} histories, {sum(verdicts.pop())} of them valid; {agreed}")


def row(step: str, name: str, times: Sequence[float], of_porcupine: Sequence[float] | None) -> dict:
    found = {"step": step, "program": name}
    found |= {"total, ms": 1e3 * sum(times), "median": 1e3 * median(times), "slowest": 1e3 * max(times)}
    if of_porcupine and name != "Porcupine" and step != "command":
        ratios = [ours / max(theirs, 1e-6) for ours, theirs in zip(times, of_porcupine, strict=True)]
        found |= {"slower than Porcupine on": sum(each > 1 for each in ratios), "highest ratio": max(ratios)}
    return found


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("directory", type=Path, metavar="DIRECTORY")
    parser.add_argument("--rounds", type=int, default=5)
    peer.add_option(parser)
    add_against_option(parser)
    options = parser.parse_args()
    files = sorted(options.directory.resolve().glob("*"))
    paths = [path for path in files if path.suffix in (".log", ".edn") and path.stat().st_size]
    if not paths:
        sys.exit(f"There are no recorded histories in {options.directory}.")
    versions = {"this": HERE} | ({"other": options.against} if options.against else {})
    compare(paths, versions, options.porcupine, options.rounds)


if __name__ == "__main__":
    main()
