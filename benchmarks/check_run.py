"""Compares the time and memory to check a long run with those of another version, and with parsing its history.

    python -m benchmarks.check_run [RUN...] [--against CHECKOUT] [--operations 100000 1000000] [--steps check report]
                                   [--keep DIRECTORY]

Each RUN is a stored run that the older version can read. It is lengthened to each size (repeated_run.py). The RUN
`generated`, which is the default, stands for five bundled nodes with a late stale read (generated_run.py). The steps:

    check     `raftstorm check RUN --jobs 1`, which also writes the report
    report    `raftstorm report RUN`
    api       `raftstorm.check` of the run's history.jsonl, which needs a run of one workload

Times are CPU time with start-up. The rate leaves that out, by subtracting the time and the operations of the run
before it was lengthened, which is the first row. The baseline is the time in which Python's json module parses the
history's lines.
"""

from __future__ import annotations

import argparse
import json
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from tabulate import tabulate

from benchmarks.repeated_run import repeat
from benchmarks.versions import HERE, Cost, add_against_option, measure_command, measure_python
from raftstorm.results.storage.store import RunFolder

GENERATED = "generated"
RATE = 200
STEPS = {
    "check": lambda checkout, run: measure_command(checkout, "check", run.path, "--jobs", 1),
    "report": lambda checkout, run: measure_command(checkout, "report", run.path),
    "api": lambda checkout, run: measure_python(checkout, "raftstorm.check(sys.argv[1])", run.history_path),
}


def create(source: str, path: Path, operations: int, oldest: Path) -> RunFolder:
    """The oldest version generates a run, so that every version can read it."""
    if source != GENERATED:
        return repeat(RunFolder(Path(source)), path, operations)
    seconds = max(8, operations // RATE)
    call = f"generate(Path(sys.argv[1]), {seconds}, rate={RATE}, stale_after_s={0.9 * seconds})"
    code = f"import sys; from pathlib import Path; from benchmarks.generated_run import generate; {call}"
    subprocess.run([sys.executable, "-c", code, path], cwd=oldest, check=True)
    return RunFolder(path)


def parse(run: RunFolder) -> tuple[int, float]:
    """Returns the number of operations, and the CPU seconds of the baseline."""
    began = time.process_time()
    with run.history_path.open() as lines:
        operations = sum(json.loads(line)["type"] == "invoke" for line in lines)
    return operations, time.process_time() - began


def measure(
    source: str, root: Path, sizes: list[int], steps: list[str], versions: dict[str, Path], *, keep: bool
) -> Iterator[dict]:
    smallest: dict[tuple[str, str], tuple[int, Cost]] = {}
    for size in (0, *sizes):
        path = root / f"{Path(source).name}-{size}"
        is_kept = (path / "run.json").exists()
        run = RunFolder(path) if is_kept else create(source, path, size, versions.get("other", HERE))
        operations, baseline_s = parse(run)
        for step in steps:
            for name, checkout in versions.items():
                cost = STEPS[step](checkout, run)
                fewest, start_up = smallest.setdefault((step, name), (operations, cost))
                extra_s = cost.cpu_s - start_up.cpu_s
                yield {
                    "run": Path(source).name,
                    "operations": operations,
                    "step": step,
                    "version": name,
                    "exit code": cost.exit_code,
                    "CPU, s": round(cost.cpu_s, 1),
                    "per CPU second": round((operations - fewest) / extra_s) if extra_s > 0 else None,
                    "times the baseline": round(extra_s / baseline_s, 2) if extra_s > 0 else None,
                    "MB": round(cost.peak_bytes / 1e6),
                }
        if not keep:
            shutil.rmtree(run.path)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("runs", nargs="*", default=[GENERATED], metavar="RUN")
    parser.add_argument("--operations", type=int, nargs="+", default=[100_000, 1_000_000])
    parser.add_argument("--steps", nargs="+", choices=STEPS, default=["check", "report"])
    parser.add_argument("--keep", type=Path, help="where to keep the runs, which later measurements then reuse")
    add_against_option(parser)
    options = parser.parse_args()
    versions = {"this": HERE} | ({"other": options.against} if options.against else {})
    rows = []
    with tempfile.TemporaryDirectory(prefix="raftstorm-benchmark-") as temporary:
        root = Path(options.keep or temporary).resolve()
        for source in options.runs:
            for row in measure(source, root, options.operations, options.steps, versions, keep=bool(options.keep)):
                print(*row.values(), sep=" | ", file=sys.stderr)
                rows.append(row)
    print(tabulate(rows, headers="keys", intfmt=","))


if __name__ == "__main__":
    main()
