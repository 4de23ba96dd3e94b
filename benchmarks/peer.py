"""Runs Porcupine (github.com/anishathalye/porcupine) on the same histories, for side-by-side measurements.

`--porcupine EXECUTABLE` names a ready-made program with the interface described in porcupine/main.go. Without it, the
benchmarks omit the comparison.
"""

from __future__ import annotations

import argparse
import os
import resource
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import History, Operation

OUT_OF_MEMORY: Final = "out of memory"
MEMORY_SHARE: Final = 0.7
"""The peer's share of the machine's memory. Without a limit it can trigger the OOM killer."""


@dataclass(frozen=True)
class Measurement:
    verdict: str
    """true, false, unknown (timed out) or OUT_OF_MEMORY."""
    seconds: float
    cpu_s: float


@dataclass(frozen=True)
class Porcupine:
    program: str

    def check(self, histories: Sequence[History], limit_s: float, model: str = "register") -> list[Measurement]:
        """Checks each history as a single object."""
        lines = events_of_register if model == "register" else events_of_container
        with tempfile.TemporaryDirectory() as directory:
            paths = [Path(directory, f"{number}.txt") for number in range(len(histories))]
            for path, history in zip(paths, histories, strict=True):
                path.write_text("".join(f"{line}\n" for line in lines(history)))
            command = [self.program, f"{limit_s}s", model, *map(str, paths)]
            began = time.perf_counter()
            done = subprocess.run(command, check=False, capture_output=True, text=True, preexec_fn=_bound_memory)
        if done.returncode != 0 and len(histories) == 1 and "out of memory" in done.stderr:
            return [Measurement(OUT_OF_MEMORY, time.perf_counter() - began, float("nan"))]
        done.check_returncode()
        return [
            Measurement(verdict, float(wall), float(cpu))
            for verdict, wall, cpu in map(str.split, done.stdout.splitlines())
        ]


def _bound_memory() -> None:
    machine = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
    limit = int(MEMORY_SHARE * machine)
    resource.setrlimit(resource.RLIMIT_AS, (limit, limit))


def add_option(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--porcupine", type=_locate, metavar="EXECUTABLE", help="the peer checker to compare with")


def _locate(name: str) -> Porcupine:
    program = shutil.which(name)
    if program is None:
        raise argparse.ArgumentTypeError(f"{name} is not an executable file")
    return Porcupine(program)


def events_of_register(history: History) -> Iterator[str]:
    """Encodes a register history for porcupine/register.go. Indeterminate writes return at the end of the history."""
    moments: list[tuple[int, str]] = []
    for op in history.operations:
        relevant = op.outcome is EventType.OK if op.f == "read" else op.outcome is not EventType.FAIL or op.f == "cas"
        if not relevant:
            continue
        a, b = op.value if op.f == "cas" else (op.value, None)
        moments.append((op.invoked, f"call {op.invoked} {op.f} {_word(a)} {_word(b)}"))
        moments.append((op.returned, f"return {op.invoked} {_outcome(op)}"))
    return (line for _, line in sorted(moments))


def events_of_container(history: History) -> Iterator[str]:
    """Encodes a queue or stack history for porcupine/containers.go."""
    moments: list[tuple[int, str]] = []
    for op in history.operations:
        if op.outcome is EventType.FAIL:
            continue
        adds = op.f in ("enqueue", "push")
        what = "add" if adds else "drain" if op.f == "drain" else "take"
        taken = [] if adds or op.value is None else op.value if op.f == "drain" else [op.value]
        known = "yes" if op.outcome is EventType.OK else "unknown"
        moments.append((op.invoked, f"call {op.invoked} {what} {op.value if adds else '-'}"))
        moments.append((op.returned, f"return {op.invoked} {known} {','.join(map(str, taken)) or '-'}"))
    return (line for _, line in sorted(moments))


def _outcome(op: Operation) -> str:
    if op.outcome is EventType.INFO:
        return "unknown ?"
    if op.outcome is EventType.FAIL:
        return "no ?"  # In the recorded etcd histories, a failed compare-and-set means a mismatch.
    if op.f == "cas" and not op.matched:
        assert op.completion is not None
        return f"no {_word(op.completion.actual)}"
    return f"yes {_word(op.value)}" if op.f == "read" else "yes ?"


def _word(value: Any) -> str:
    return "-" if value is None else str(value)
