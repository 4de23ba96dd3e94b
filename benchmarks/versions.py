"""Runs this version of raftstorm or another one in a new process, for side-by-side measurements."""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

HERE = Path(__file__).resolve().parent.parent
COMMAND = "from raftstorm.harness.cli import main; main()"


class Cost(NamedTuple):
    cpu_s: float
    peak_bytes: int
    exit_code: int


def add_against_option(parser: argparse.ArgumentParser) -> None:
    help = "a checkout of another version, which runs with this interpreter"
    parser.add_argument("--against", type=lambda text: Path(text).resolve(), metavar="CHECKOUT", help=help)


def _python(checkout: Path, code: str, arguments: tuple[object, ...]) -> list[str]:
    """The code gets the `raftstorm` of the checkout, and the `benchmarks` of this one."""
    setup = f"import sys; sys.path.insert(0, {str(checkout)!r}); import raftstorm; sys.path[0] = {str(HERE)!r}"
    return [sys.executable, "-c", f"{setup}; {code}", *map(str, arguments)]


def run_python(checkout: Path, code: str, *arguments: object) -> str:
    return subprocess.run(_python(checkout, code, arguments), check=True, stdout=subprocess.PIPE, text=True).stdout


def measure_python(checkout: Path, code: str, *arguments: object) -> Cost:
    quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    with subprocess.Popen(_python(checkout, code, arguments), **quiet) as child:
        _, status, usage = os.wait4(child.pid, 0)
        child.returncode = os.waitstatus_to_exitcode(status)
    return Cost(usage.ru_utime + usage.ru_stime, usage.ru_maxrss * 1024, child.returncode)


def measure_command(checkout: Path, *arguments: object) -> Cost:
    return measure_python(checkout, COMMAND, *arguments)
