"""Measures index queries relative to building the index: python -m benchmarks.index [RUNS]

Building reads every run directory. All figures are CPU time, with the runs in /dev/shm if it exists.
"""

from __future__ import annotations

import random
import sys
import time
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory

import msgspec

from raftstorm.results.index import Filters, Index

RUNS = 20_000
DAYS = 28
FAILING = 0.2


def main() -> None:
    count = int(sys.argv[1]) if len(sys.argv) > 1 else RUNS
    with TemporaryDirectory(dir="/dev/shm" if Path("/dev/shm").is_dir() else None) as folder:
        root = Path(folder)
        _write(root, count)
        with Index(root) as index:
            build_s = _seconds(index.update)
            print(f"built from {count:,} run folders: {build_s:.2f} s")
            queries: dict[str, Callable[[], object]] = {
                "updated, nothing has changed": index.update,
                "all runs": index.runs,
                "the newest 100 invalid ones": lambda: index.runs(Filters(verdict="invalid"), newest=100),
                "text search": lambda: index.runs(Filters(text="read 41")),
                "two letters": lambda: index.runs(Filters(text="41")),
                "all failures": index.failures,
            }
            for what, query in queries.items():
                took = min(_seconds(query) for _ in range(5))
                print(f"{what}: {took * 1000:.1f} ms, {took / build_s:.4f} of that")


def _seconds(use: Callable[[], object]) -> float:
    began = time.process_time()
    use()
    return time.process_time() - began


def _write(root: Path, count: int) -> None:
    rng = random.Random(1)
    for number in range(count):
        folder = root / f"run-{number}"
        folder.mkdir()
        day, fails = rng.randint(1, DAYS), rng.random() < FAILING
        run = {
            "created": f"2026-12-{day:02}T03:00:00Z",
            "seed": number,
            "tested": {"commit": f"{day:040x}"},
            "options": {"workload": ["register", "bank"], "system": "raft", "cluster": "sim"},
        }
        verdict = {
            "verdict": "invalid" if fails else "valid",
            "operations": {"total": 3000},
            "anomalies": [_stale(rng) for _ in range(5 * fails)],
        }
        (folder / "run.json").write_bytes(msgspec.json.encode(run))
        (folder / "verdict.json").write_bytes(msgspec.json.encode(verdict))


def _stale(rng: random.Random) -> dict[str, str]:
    text = f"process {rng.randrange(10)} read {rng.randrange(99)} of r{rng.randrange(9)} after it was replaced"
    return {"checker": "register: linearizable", "kind": "stale-read", "text": text}


if __name__ == "__main__":
    main()
