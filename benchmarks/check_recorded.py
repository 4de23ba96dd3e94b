"""Compares checking time with Porcupine on recorded etcd histories.

    python -m benchmarks.check_recorded DIRECTORY [--porcupine EXECUTABLE]

DIRECTORY holds etcd_*.log files from Porcupine's test data. Parsing is excluded on both sides. Our time includes
shrinking and describing each counterexample; Porcupine only gives a verdict. The best of five rounds counts.
"""

from __future__ import annotations

import argparse
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from benchmarks import peer
from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.formats import read_jepsen_log
from raftstorm.checkers.history import History
from raftstorm.checkers.linearizability import Linearizability

ROUNDS: Final = 5
LIMIT_S: Final = 60.0


Round = tuple[float, float, list[str]]
"""Wall-clock seconds, CPU seconds and verdicts."""


def time_raftstorm(histories: Sequence[History]) -> Round:
    began, cpu = time.perf_counter(), time.process_time()
    results = [Linearizability().check(Recording(history), Budget()) for history in histories]
    verdicts = [str(result.verdict == "valid").lower() for result in results]
    return time.perf_counter() - began, time.process_time() - cpu, verdicts


def time_porcupine(porcupine: peer.Porcupine, histories: Sequence[History]) -> Round:
    measured = porcupine.check(histories, LIMIT_S)
    return (
        sum(each.seconds for each in measured),
        sum(each.cpu_s for each in measured),
        [each.verdict for each in measured],
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else None)
    parser.add_argument("directory", type=Path, metavar="DIRECTORY")
    peer.add_option(parser)
    options = parser.parse_args()
    paths = sorted(options.directory.glob("etcd_*.log"))
    if not paths:
        print(f"Skipped: there are no recorded histories in {options.directory}.")
        return
    histories = [read_jepsen_log(path.read_bytes()) for path in paths]
    compare(histories, options.porcupine)


def compare(histories: Sequence[History], porcupine: peer.Porcupine | None) -> None:
    seconds, cpu_s, verdicts = min(time_raftstorm(histories) for _ in range(ROUNDS))
    valid = verdicts.count("true")
    print(f"{len(histories)} histories: {seconds:.3f} s ({cpu_s:.3f} s CPU), {valid} of them valid")
    if porcupine is None:
        return
    their_seconds, their_cpu_s, their_verdicts = min(time_porcupine(porcupine, histories) for _ in range(ROUNDS))
    agreed = "the same verdicts" if verdicts == their_verdicts else "DIFFERENT verdicts"
    print(
        f"Porcupine: {their_seconds:.3f} s ({their_cpu_s:.3f} s CPU), {their_seconds / seconds:.1f} times as "
        f"long ({their_cpu_s / cpu_s:.1f} times by CPU time), {agreed}"
    )


if __name__ == "__main__":
    main()
