"""Measures the whole `raftstorm check` command on one register history in several formats.

    python -m benchmarks.check_formats [operations] [--layouts recorder json.dumps edn ...]

The baseline is the CPU time in which Python's json module parses the same events, line by line.
"""

from __future__ import annotations

import argparse
import json
import os
import random
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Final

import msgspec

from benchmarks.check_register import history
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import encode

_rng: Final = random.Random(1)


def recorded_events(operations: int) -> Iterator[Event]:
    """Adds the fields that a default run records: read mode, node, log index and session."""
    for event in history(operations):
        fields: dict[str, Any] = {"read": "linearizable"} if event.f == "read" else {}
        if event.type is EventType.OK:
            fields |= {
                "node": f"n{event.index % 5 + 1}",
                "log_index": event.index // 4,
                "session": f"c-{event.process}",
            }
        yield msgspec.structs.replace(event, **fields)


def shuffled_json(event: Event, omit: str = "") -> bytes:
    fields = [field for field in msgspec.to_builtins(event).items() if field[0] != omit]
    at = _rng.randrange(len(fields))
    return json.dumps(dict(fields[at:] + fields[:at])).encode() + b"\n"


def edn_line(event: Event) -> bytes:
    fields = (
        f":{name} :{value}" if name in ("type", "f", "read") else f":{name} {msgspec.json.encode(value).decode()}"
        for name, value in msgspec.to_builtins(event).items()
    )
    return ("{" + ", ".join(fields).replace("null", "nil") + "}\n").encode()


LAYOUTS: Final[dict[str, Callable[[Event], bytes]]] = {
    "recorder": encode,
    "json.dumps": shuffled_json,
    "edn": edn_line,
    "no-index": lambda event: shuffled_json(event, omit="index"),
}


def baseline_s(path: Path) -> float:
    total = 0.0
    with path.open("rb") as file:
        while lines := file.readlines(1 << 20):
            began = time.process_time()
            for line in lines:
                json.loads(line)
            total += time.process_time() - began
    return total


def run_check(path: Path) -> tuple[float, float]:
    """Returns the command's CPU seconds and peak memory in GB."""
    command = [sys.executable, "-m", "raftstorm", "check", str(path), "--model", "cas-register"]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        _, status, usage = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
    if process.returncode:
        raise SystemExit(f"The check of {path.name} exited with {process.returncode}.")
    return usage.ru_utime + usage.ru_stime, usage.ru_maxrss * 1024 / 1e9


def write(directory: Path, layout: str, operations: int) -> Path:
    path = directory / f"{operations}.{layout}"
    if not path.exists():
        with path.open("wb") as file:
            file.writelines(map(LAYOUTS[layout], recorded_events(operations)))
    return path


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("operations", type=int, nargs="?", default=1_000_000)
    parser.add_argument("--layouts", nargs="+", choices=LAYOUTS, default=LAYOUTS)
    parser.add_argument("--directory", type=Path, help="keep the generated files here and reuse them")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as temporary:
        directory = options.directory or Path(temporary)
        run_check(write(directory, "edn", 50_000))  # fills numba's cache
        for layout in options.layouts:
            seconds, peak_gb = run_check(write(directory, layout, options.operations))
            baseline = baseline_s(write(directory, "recorder" if layout == "edn" else layout, options.operations))
            print(f"{layout}: {seconds:.2f} s, {seconds / baseline:.2f} of json's {baseline:.2f} s; {peak_gb:.2f} GB")


if __name__ == "__main__":
    main()
