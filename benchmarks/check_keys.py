"""Measures the whole `raftstorm check` command on many keys, and on one key with as many operations.

    python -m benchmarks.check_keys [keys]

Ten clients each work on their own key, with four operations per key: write, read, compare-and-set, read.
"""

from __future__ import annotations

import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

from benchmarks.check_formats import run_check
from benchmarks.check_register import history, write_history
from raftstorm.checkers.events import Event, EventType

CLIENTS: Final = 10
STEPS: Final[tuple[tuple[str, Any, Any], ...]] = (
    ("write", 1, 1),
    ("read", None, 1),
    ("cas", [1, 2], [1, 2]),
    ("read", None, 2),
)
"""The function, request and response of each operation."""


def many_keys(keys: int) -> Iterator[Event]:
    index = 0
    for first in range(0, keys, CLIENTS):
        for f, request, response in STEPS:
            for kind, value in ((EventType.INVOKE, request), (EventType.OK, response)):
                for client in range(min(CLIENTS, keys - first)):
                    key = f"k{first + client}"
                    yield Event(index=index, time=index * 50_000, process=client, type=kind, f=f, key=key, value=value)
                    index += 1


def main() -> None:
    keys = int(sys.argv[1]) if len(sys.argv) > 1 else 1_000_000
    with tempfile.TemporaryDirectory() as name:
        for label, events in ((f"{keys:,} keys", many_keys(keys)), ("One key", history(len(STEPS) * keys))):
            seconds, peak_gb = run_check(write_history(Path(name), events))
            print(f"{label}: {seconds:.2f} s CPU, {peak_gb:.2f} GB", flush=True)


if __name__ == "__main__":
    main()
