"""`import raftstorm`: what programs have."""

from __future__ import annotations

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import raftstorm
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.errors import BadInput

STALE = b"""{:process 0, :type :invoke, :f :write, :value 1}
{:process 0, :type :ok, :f :write, :value 1}
{:process 1, :type :invoke, :f :read, :value nil}
{:process 1, :type :ok, :f :read, :value 0}
"""


def test_a_history_is_checked(tmp_path: Path) -> None:
    file = tmp_path / "stale.edn"
    file.write_bytes(STALE)
    assert raftstorm.check(file, "register").verdict is Verdict.INVALID
    assert raftstorm.check(STALE.replace(b":value 0", b":value 1"), "register").verdict is Verdict.VALID


@pytest.mark.heavy
@pytest.mark.usefixtures("in_tmp_path")
def test_a_run_is_made_and_read() -> None:
    """It also works in a thread, where signal handlers cannot be installed."""
    with ThreadPoolExecutor() as pool:
        made = pool.submit(raftstorm.run, cluster="sim", seed=7, time_limit=2, workload=["register"], nemesis="none")
        run = made.result()
    assert raftstorm.read_run().path == run.path.resolve()
    verdict = run.verdict()
    assert verdict is not None
    assert (verdict["verdict"], verdict["seed"]) == ("valid", 7)


def test_what_cannot_work_raises() -> None:
    with pytest.raises(BadInput, match="did you mean 'register'"):
        raftstorm.run(cluster="sim", workload="registre")


@pytest.mark.processes
def test_importing_it_imports_nothing_of_ours() -> None:
    code = "import raftstorm, sys; print([name for name in sys.modules if name.startswith('raftstorm.')])"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout == "[]\n"
