"""Measures loading and checking a history of transactions.

    python -m benchmarks.check_transactions [--model rw-register] [transactions ...]

Ten clients run transactions of four steps, half of them reads, over ten active keys. As in Elle's generator, each key
is twice as likely as the next and is retired after 32 writes. The history is strictly serializable, with a few
indeterminate outcomes. Each size runs in a new process.
"""

from __future__ import annotations

import gc
import json
import random
import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

from raftstorm.checkers.checker import Budget, Checker, Recording
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import decode, encode
from raftstorm.checkers.transactions import ListAppend, RwRegister

CLIENTS: Final = 10
STEPS: Final = 4
KEYS: Final = 10
WRITES_PER_KEY: Final = 32
SIZES: Final = (100_000, 1_000_000)
UNKNOWN: Final = 0.001
MODELS: Final[dict[str, Checker]] = {"list-append": ListAppend(), "rw-register": RwRegister()}

Steps = list[list[Any]]


class Database:
    """A serial database that keeps every value written to each key."""

    def __init__(self, rng: random.Random, write: str) -> None:
        self._rng, self._write = rng, write
        self._active = list(range(KEYS))
        self._next_key = KEYS
        self._write_counts: dict[int, int] = {}
        self._values: dict[int, list[int]] = {}

    def generate_transaction(self) -> Steps:
        return [self._step() for _ in range(STEPS)]

    def _step(self) -> list[Any]:
        """The first key is twice as likely as the second, and so on."""
        slot = min(KEYS - 1, int(self._rng.expovariate(0.6931)))
        key = self._active[slot]
        if self._rng.random() < 0.5:
            return ["r", str(key), None]
        self._write_counts[key] = value = self._write_counts.get(key, 0) + 1
        if value == WRITES_PER_KEY:
            self._active[slot] = self._next_key
            self._next_key += 1
        return [self._write, str(key), value]

    def run(self, steps: Steps) -> Steps:
        return [self._run(*step) for step in steps]

    def _run(self, f: str, key: str, value: Any) -> list[Any]:
        values = self._values.setdefault(int(key), [])
        if f != "r":
            values.append(value)
            return [f, key, value]
        if self._write == "append":
            return [f, key, values[:]]
        return [f, key, values[-1] if values else None]


def history(transactions: int, write: str, seed: int = 1) -> Iterator[Event]:
    rng = random.Random(seed)
    database = Database(rng, write)
    processes = list(range(CLIENTS))
    waiting: dict[int, tuple[Steps, Steps | None]] = {}
    """Process -> its request, and the response once the request has taken effect."""
    index = begun = 0
    while begun < transactions or waiting:
        slot = rng.randrange(CLIENTS)
        process = processes[slot]
        if process not in waiting:
            if begun == transactions:
                continue
            begun += 1
            kind, value = EventType.INVOKE, database.generate_transaction()
            waiting[process] = value, None
        elif waiting[process][1] is None:
            waiting[process] = waiting[process][0], database.run(waiting[process][0])
            continue
        else:
            request, response = waiting.pop(process)
            known = rng.random() >= UNKNOWN
            kind, value = (EventType.OK, response or []) if known else (EventType.INFO, request)
            processes[slot] += 0 if known else CLIENTS
        yield Event(index=index, time=index * 50_000, process=process, type=kind, f="txn", value=value)
        index += 1


def measure(path: Path, model: str) -> dict[str, object]:
    """Loads and checks in this process. The garbage collector is off, because there are no reference cycles."""
    gc.disable()
    began, cpu = time.perf_counter(), time.process_time()
    recorded = decode(path.read_bytes())
    operations = recorded.operations
    loaded = time.perf_counter()
    result = MODELS[model].check(Recording(recorded), Budget())
    done = time.perf_counter()
    return {
        "transactions": len(operations),
        "verdict": result.verdict.value + ("" if result.details["proven"] else ", not proven"),
        "load_s": round(loaded - began, 2),
        "check_s": round(done - loaded, 2),
        "cpu_s": round(time.process_time() - cpu, 2),
        "total_s": round(done - began, 2),
        "rate": round(len(operations) / (done - began)),
        "peak_mb": round(resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024),
    }


def measure_in_subprocess(transactions: int, model: str) -> dict[str, object]:
    """Generates the history into a temporary file, then measures in a process of its own."""
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "history.jsonl"
        write = "append" if model == "list-append" else "w"
        with path.open("wb") as file:
            file.writelines(encode(event) for event in history(transactions, write))
        command = [sys.executable, "-m", "benchmarks.check_transactions", "--measure", model, str(path)]
        done = subprocess.run(command, check=True, capture_output=True)
        result: dict[str, object] = json.loads(done.stdout)
        return result


def main(arguments: list[str]) -> None:
    if arguments[:1] == ["--measure"]:
        print(json.dumps(measure(Path(arguments[2]), arguments[1])))
        return
    model = "list-append"
    if arguments[:1] == ["--model"]:
        model, arguments = arguments[1], arguments[2:]
    for size in map(int, arguments) if arguments else SIZES:
        result = measure_in_subprocess(size, model)
        print("{transactions:>9,} transactions: load {load_s} s, check {check_s} s".format(**result), end=", ")
        print("total {total_s} s ({cpu_s} s of CPU), {rate:,} a second,".format(**result), end=" ")
        print("peak {peak_mb:,} MB, {verdict}".format(**result))


if __name__ == "__main__":
    main(sys.argv[1:])
