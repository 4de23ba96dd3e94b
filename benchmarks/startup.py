"""Measures the start-up CPU time of commands, relative to an empty Python program.

    python -m benchmarks.startup

Each figure is the minimum of several runs.
"""

from __future__ import annotations

import resource
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final

TIMES: Final = 15
RAFTSTORM: Final = ("-c", "from raftstorm.harness.cli import main; main()")
HISTORY: Final = """{:process 0, :type :invoke, :f :write, :value 1}
{:process 0, :type :ok, :f :write, :value 1}
{:process 1, :type :invoke, :f :read, :value nil}
{:process 1, :type :ok, :f :read, :value 1}
"""


def cpu_s(*arguments: str) -> float:
    return min(_once(arguments) for _ in range(TIMES))


def _once(arguments: tuple[str, ...]) -> float:
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    subprocess.run([sys.executable, *arguments], check=True, capture_output=True)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def main() -> None:
    nothing = cpu_s("-c", "pass")
    print(f"Empty Python program: {1000 * nothing:.0f} ms CPU")
    with tempfile.TemporaryDirectory() as name:
        path = Path(name) / "small.edn"
        path.write_text(HISTORY)
        for command in (["--help"], ["--version"], ["check", str(path), "--model", "register"], ["check", "--help"]):
            shown = " ".join(command).replace(str(path), path.name)
            print(f"raftstorm {shown}: {cpu_s(*RAFTSTORM, *command) / nothing:.1f} times as long")


if __name__ == "__main__":
    main()
