"""The program that triggers an OOM kill of the server."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftstorm.harness.on_nodes import memory_hog
from raftstorm.harness.on_nodes.memory_hog import (
    MAX_SCORE_ADJ,
    OWN_BYTES,
    STOP_TIMEOUT_S,
    allocate,
    await_stopped,
    is_dying,
    score,
    status,
    step_bytes,
    threads,
)

MIB = 1 << 20


def badness(size: float, added: int, limit: int) -> float:
    """Compute the kernel's oom_badness."""
    return size + added * limit / 1000


@given(st.integers(4, 400), st.integers(0, 40), st.floats(0, 1), st.integers(0, 400), st.integers(0, 400))
def test_oom_order_is_server_then_allocator(
    server_mib: int, steps: int, progress: float, other_mib: int, files_mib: int
) -> None:
    """The order holds whenever memory runs out, whether these processes or the page cache filled it."""
    server, other = server_mib * MIB, other_mib * MIB
    step = step_bytes(server)
    limit = server + other + files_mib * MIB + 24 * MIB
    will_be = OWN_BYTES + (steps + 1) * step
    mine = OWN_BYTES - 8 * MIB + (steps + progress) * step
    if server + mine + other > limit:
        return
    added = score(server, will_be, limit)
    assert 0 <= added < MAX_SCORE_ADJ
    assert badness(mine, added, limit) < badness(server, MAX_SCORE_ADJ, limit)
    if server + mine + other + 8 * MIB > limit:  # memory is full, or will be before the server exits
        assert badness(mine, added, limit) > badness(other, 0, limit)


@pytest.mark.processes
def test_allocation_stops_when_the_server_is_gone(monkeypatch: pytest.MonkeyPatch) -> None:
    """The test kills the server before the third step, since no memory limit applies here."""
    requested: list[int] = []
    with subprocess.Popen([sys.executable, "-c", "import time; time.sleep(600)"]) as server:
        server.send_signal(signal.SIGSTOP)

        def add(process: int | str, thousandths: int) -> None:
            requested.append(thousandths)
            if len(requested) == 3:
                server.kill()
                server.wait()

        monkeypatch.setattr(memory_hog, "set_score_adj", add)
        step = step_bytes(1024 * int(status(server.pid)["RssAnon"]))
        assert allocate(server.pid, 200 * MIB) == pytest.approx(2 * step, rel=0.5)
    assert requested[0] == MAX_SCORE_ADJ
    assert requested[1] > requested[2]


@pytest.mark.processes
def test_it_waits_until_every_thread_of_the_server_has_stopped(monkeypatch) -> None:
    monkeypatch.setattr(memory_hog, "STOP_TIMEOUT_S", 60)  # a busy machine may delay the signal
    code = "import threading, time; threading.Thread(target=time.sleep, args=(600,)).start(); print(1, flush=True)"
    with subprocess.Popen([sys.executable, "-c", code], stdout=subprocess.PIPE) as server:
        try:
            assert server.stdout is not None
            server.stdout.readline()
            threading.Timer(0.05, lambda: server.send_signal(signal.SIGSTOP)).start()
            await_stopped(server.pid)
            assert threads(server.pid) == {"T"}
            assert len(list(Path(f"/proc/{server.pid}/task").iterdir())) == 2
        finally:
            server.kill()


@pytest.mark.processes
def test_waiting_for_the_stop_times_out() -> None:
    with subprocess.Popen(["sleep", "600"]) as server:
        try:
            began = time.monotonic()
            await_stopped(server.pid)
            assert time.monotonic() - began >= STOP_TIMEOUT_S
        finally:
            server.kill()


@pytest.mark.processes
def test_a_server_that_is_gone() -> None:
    with subprocess.Popen(["true"]) as server:
        server.wait()
        assert allocate(server.pid, 200 * MIB) == 0
    assert status(server.pid) == {}


def test_pending_sigkill_counts_as_exited() -> None:
    output = status(os.getpid())
    assert not is_dying(output)
    assert is_dying(output | {"State": "D", "SigPnd": "0000000000000100"})
    assert is_dying(output | {"State": "D", "ShdPnd": "0000000000004100"})
    assert not is_dying(output | {"State": "D", "ShdPnd": "0000000000004000"}), "SIGTERM alone ends nothing yet"
    assert is_dying(output | {"State": "Z"})
