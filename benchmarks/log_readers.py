"""Measures how the cost of reading logs grows with their lines' length and with their number.

    python -m benchmarks.log_readers

Each figure is the CPU time for ten times the size, divided by that for the size, over all shapes of line.
"""

from __future__ import annotations

import time
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.results.log_readers import PIECES, READERS, STAMP


def cost_s(reader, length: int, count: int, directory: Path) -> list[float]:
    costs = []
    for piece in PIECES:
        lines = [prefix + piece * (length // len(piece)) for prefix in (STAMP, "")] * count
        began = time.process_time()
        reader(lines, directory)
        costs.append(time.process_time() - began)
    return costs


def main() -> None:
    print("reader          10 to 100 kB  100 kB to 1 MB  100 to 1,000 lines  slowest shape at 1 MB")
    with TemporaryDirectory() as directory:
        for name, reader in READERS.items():
            sizes = ((10**4, 1), (10**5, 1), (10**6, 1), (100, 50), (100, 500))
            costs = [cost_s(reader, length, count, Path(directory)) for length, count in sizes]
            short, medium, long, few, many = map(sum, costs)
            worst_s, piece = max(zip(costs[2], PIECES, strict=True))
            ratios = f"{medium / short:12.1f}  {long / medium:14.1f}  {many / few:18.1f}"
            print(f"{name:14}  {ratios}  {worst_s:.2f} s, {piece!r}", flush=True)


if __name__ == "__main__":
    main()
