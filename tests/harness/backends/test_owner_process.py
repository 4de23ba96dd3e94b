"""Owner ids and their liveness check."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from raftstorm.harness.backends.owner_process import alive, owner

OTHER = "from raftstorm.harness.backends.owner_process import owner; print(owner(), flush=True); open(0).read()"


def test_this_process_is_alive() -> None:
    assert alive(owner())


@pytest.mark.processes
def test_another_process_is_alive_until_it_is_gone() -> None:
    with subprocess.Popen([sys.executable, "-c", OTHER], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        other = process.stdout.readline().decode().strip()
        assert other != owner()
        assert alive(other)
        process.kill()
        os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)
        assert not alive(other), "a zombie, until it is reaped"
    assert not alive(other)


def test_reused_pid_is_not_the_owner() -> None:
    scope, pid, start = owner().split("/")
    assert not alive(f"{scope}/{pid}/{int(start) + 1}")


@pytest.mark.parametrize("written", ["", "garbage", "another-machine/1/2", "another-machine/999999999/2"])
def test_unknown_owner_counts_as_alive(written: str) -> None:
    assert alive(written)


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has the start in clock ticks")
def test_the_start_is_the_kernels_count_of_ticks() -> None:
    """The labels of existing clusters hold that number."""
    fields = Path("/proc/self/stat").read_text().rpartition(")")[2].split()
    assert owner().split("/")[2] == fields[19]
