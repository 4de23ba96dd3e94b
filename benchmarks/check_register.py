"""Measures checking one register whose written values are distinct.

    python -m benchmarks.check_register [operations ...] [--clients 10 50 500] [--porcupine EXECUTABLE]

Half of the operations are reads, a quarter writes and a quarter compare-and-sets; a few are indeterminate. Each case
runs in a new process, which loads the history and checks it twice (cold, then warm). check_formats.py measures the
whole command. The comparison with Porcupine uses 30,000 reads and writes by 10 clients, and the warm checking time.
"""

from __future__ import annotations

import argparse
import json
import random
import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Final

from benchmarks import peer
from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import decode, encode
from raftstorm.checkers.linearizability import Linearizability

SIZES: Final = (30_000, 1_000_000)
CLIENTS: Final = (10, 50, 500)
UNKNOWN: Final = 0.002
"""Share of the writes whose outcome stays unknown."""
PORCUPINE_SIZE: Final = 30_000
PORCUPINE_LIMIT_S: Final = 300.0


def history(
    operations: int, seed: int = 1, clients: int = 10, functions: Sequence[str] = ("read", "read", "write", "cas")
) -> Iterator[Event]:
    """Generates a linearizable history in which clients are never idle."""
    rng = random.Random(seed)
    index, value = 0, 0
    state: Any = None
    waiting: dict[int, list[Any]] = {}
    """Process -> [f, argument, has taken effect, observed value]."""
    processes, idle = list(range(clients)), list(range(clients))

    def event(process: int, kind: EventType, f: str, what: Any, **more: Any) -> Event:
        nonlocal index
        index += 1
        fields: dict[str, Any] = {"index": index - 1, "time": index * 50_000, "process": process, "key": "r0"}
        return Event(type=kind, f=f, value=what, **fields, **more)

    begun = 0
    while begun < operations or waiting:
        if idle and begun < operations:
            process = processes[idle.pop()]
            begun += 1
            f = rng.choice(functions)
            value += f != "read"
            what: Any = {"read": None, "write": value, "cas": [state, value]}[f]
            waiting[process] = [f, what, False, None]
            yield event(process, EventType.INVOKE, f, what)
            continue
        slot = rng.randrange(clients)
        process = processes[slot]
        if process not in waiting:
            continue
        f, what, happened, saw = waiting[process]
        if not happened:
            waiting[process][2:] = True, state
            if f == "write" or (f == "cas" and what[0] == state):
                state = what if f == "write" else what[1]
            continue
        del waiting[process]
        idle.append(slot)
        if f == "write" and rng.random() < UNKNOWN:
            processes[slot] += clients
            yield event(process, EventType.INFO, f, what, error="timeout")
        elif f == "read":
            yield event(process, EventType.OK, f, saw)
        elif f == "cas" and what[0] != saw:
            yield event(process, EventType.OK, f, what, actual=saw)
        else:
            yield event(process, EventType.OK, f, what)


def measure(path: Path) -> dict[str, Any]:
    """Loads and checks in this process."""
    clock, cpu = time.perf_counter(), time.process_time()
    recorded = Recording(decode(path.read_bytes()))
    operations = len(recorded.history.operations)
    loaded = time.perf_counter() - clock
    result = Linearizability().check(recorded, Budget())
    total, total_cpu = time.perf_counter() - clock, time.process_time() - cpu
    again, cpu_again = time.perf_counter(), time.process_time()
    Linearizability().check(recorded, Budget())
    return {
        "operations": operations,
        "verdict": result.verdict.value,
        "algorithm": result.algorithm,
        "load_s": loaded,
        "check_s": total - loaded,
        "total_s": total,
        "cpu_s": total_cpu,
        "warm_s": time.perf_counter() - again,
        "warm_cpu_s": time.process_time() - cpu_again,
        "peak_mb": resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024,
    }


def measure_in_subprocess(path: Path) -> dict[str, Any]:
    command = [sys.executable, "-m", "benchmarks.check_register", "--measure", str(path)]
    result: dict[str, Any] = json.loads(subprocess.run(command, check=True, capture_output=True).stdout)
    return result


def line(result: dict[str, Any], clients: int) -> str:
    return (
        "{operations:>9,} operations, {clients:>3} clients: load {load_s:.2f} s, check {check_s:.3f} s (warm "
        "{warm_s:.3f} s, {warm_cpu_s:.3f} s CPU), total {total_s:.2f} s ({cpu_s:.2f} s CPU), peak "
        "{peak_mb:.0f} MB, {verdict} by {algorithm}"
    ).format(**result, clients=clients)


def compare(result: dict[str, Any], porcupine: peer.Porcupine, directory: Path) -> str:
    [timing] = porcupine.check([decode((directory / "history.jsonl").read_bytes())], PORCUPINE_LIMIT_S)
    more = "more than " if timing.verdict == "unknown" else ""
    ratio, cpu_ratio = timing.seconds / result["warm_s"], timing.cpu_s / result["warm_cpu_s"]
    return (
        f"Porcupine: {timing.verdict}, {timing.seconds:.2f} s ({timing.cpu_s:.2f} s CPU), {more}{ratio:,.0f} times "
        f"as long ({cpu_ratio:,.0f} times by CPU time)."
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else None)
    parser.add_argument("operations", type=int, nargs="*", default=SIZES)
    parser.add_argument("--clients", type=int, nargs="+", default=CLIENTS)
    parser.add_argument("--measure", type=Path, help=argparse.SUPPRESS)
    peer.add_option(parser)
    options = parser.parse_args()
    if options.measure is not None:
        print(json.dumps(measure(options.measure)))
        return
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        for size in options.operations:
            for clients in options.clients:
                result = measure_in_subprocess(write_history(directory, history(size, clients=clients)))
                print(line(result, clients), flush=True)
        result = measure_in_subprocess(write_history(directory, history(PORCUPINE_SIZE, functions=("read", "write"))))
        print("Reads and writes only:", line(result, 10))
        if options.porcupine:
            print(compare(result, options.porcupine, directory))


def write_history(directory: Path, events: Iterator[Event]) -> Path:
    path = directory / "history.jsonl"
    with path.open("wb") as file:
        file.writelines(map(encode, events))
    return path


if __name__ == "__main__":
    main()
