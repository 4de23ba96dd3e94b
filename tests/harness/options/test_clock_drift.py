"""Tests how clock drift is chosen and verified, and how libfaketime applies it."""

from __future__ import annotations

import json
import os
import platform
import subprocess
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any

import pytest

from raftstorm.harness.backends.clock_setup import packaged_library
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.options.clock_drift import clock_rates, verify_drift
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.layout import Layout
from raftstorm.harness.plugins.system import Status
from raftstorm.harness.world import World
from raftstorm.harness.world.virtual import VirtualWorld

LIBRARY = packaged_library(platform.machine())
linux = pytest.mark.skipif(LIBRARY is None, reason="the libfaketime package supports only Linux on x86-64")

NAMES = ["n1", "n2", "n3", "n4", "n5"]
CLOCKS = """
import json, os, sys, threading, time
from raftstorm.node_image.runtime.system_clocks import true_monotonic_ns
sys.setswitchinterval(4e9)  # as the node does

def sync():
    file = os.open(sys.argv[1], os.O_WRONLY | os.O_CREAT)
    while True:
        os.pwrite(file, b"x", 0)
        os.fdatasync(file)

for _ in range(2):
    threading.Thread(target=sync, daemon=True).start()
first, last = None, None
end = true_monotonic_ns() + 10**9
back = ahead = 0
while last is None or last[2] < end:
    before, shown, after = true_monotonic_ns(), time.monotonic_ns(), true_monotonic_ns()
    if last is not None:
        back = max(back, last[1] - shown)
        ahead = max(ahead, shown - last[1] - 2 * (after - last[0]))
    last = (before, shown, after)
    first = first or last
passed = last[1] - first[1]
rates = passed / (last[2] - first[0]), passed / (last[0] - first[2])
print(json.dumps({"rates": rates, "back_s": back / 1e9, "ahead_s": ahead / 1e9, "shown_s": shown / 1e9}), flush=True)
"""
"""Reports the minimum and maximum rate of its monotonic clock, and how far it jumped back or ahead (of twice the true
rate) between two readings, while threads wait for a disk."""


LOOKS = """
import sys, time
from raftstorm.node_image.runtime.system_clocks import true_monotonic_ns
for _ in sys.stdin:
    print(true_monotonic_ns(), time.monotonic_ns(), flush=True)
"""


def test_a_slow_minority_and_a_fast_majority() -> None:
    for seed in range(20):
        rates = clock_rates(NAMES, 5, Random(seed))
        assert sorted(rates.values()) == [0.95, 0.95, 1.05, 1.05, 1.05]
    assert clock_rates(["n1", "n2"], 20, Random(1)) == {"n1": 1.2, "n2": 1.2}
    assert len({tuple(clock_rates(NAMES, 5, Random(seed)).values()) for seed in range(20)}) > 3


@dataclass
class Clockwork:
    """A system whose nodes' clocks run at these rates; those of others are silent."""

    rates: Mapping[str, float]

    async def status(self, world: World, node: Node, *, timeout_s: float) -> Status | None:
        await world.sleep(0.003)
        mono = round(7e18 + world.now() * self.rates[node.name]) if node.name in self.rates else None
        await world.sleep(0.001)
        return Status(id=node.name, term=1, role="follower", leader=None, commit=0, applied=0, mono=mono)


def proven(wanted: float, rates: Mapping[str, float]) -> Mapping[str, float]:
    system: Any = Clockwork(rates)
    control: Any = None
    node = Node("n1", "127.0.0.1", 8000, "10.0.0.1:7000", control, Layout(clock_rate=wanted))
    world = VirtualWorld()
    return world.run(verify_drift(world, system, [node]))


@pytest.mark.parametrize("rate", [0.5, 0.95, 0.99, 1.01, 1.3])
def test_drift_is_verified_by_the_servers_readings(rate: float) -> None:
    assert proven(rate, {"n1": rate})["n1"] == pytest.approx(rate, abs=0.2 * abs(rate - 1))


def test_a_wrong_rate_is_reported() -> None:
    with pytest.raises(CannotRun, match=r"The monotonic clock of n1 runs at \S+ times the true rate, not 1.05 times\."):
        proven(1.05, {"n1": 1.0})
    with pytest.raises(CannotRun, match="n1 did not report within 20 s how fast"):
        proven(1.05, {})


def python(source: str, *arguments: str, **clock: str) -> subprocess.Popen[str]:
    environment = {**os.environ, "LD_PRELOAD": str(LIBRARY), **clock}
    command = [sys.executable, "-c", source, *arguments]
    return subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)


@pytest.mark.processes
@linux
@pytest.mark.parametrize("rate", [0.95, 1.05])
def test_a_rate_set_at_startup_causes_no_jump(tmp_path: Path, rate: float) -> None:
    out, _ = python(CLOCKS, str(tmp_path / "synced"), FAKETIME=f"+0 x{rate}").communicate(timeout=60)
    clock = json.loads(out)
    least, most = clock["rates"]
    assert least - 0.001 <= rate <= most + 0.001
    assert clock["back_s"] <= 0
    assert clock["ahead_s"] <= 0
    assert clock["shown_s"] > 1e9, "it counts from 1970: no kernel's clock reaches a moment of it in our time"


@pytest.mark.processes
@linux
def test_a_rate_that_changes_while_a_process_runs_makes_a_jump(tmp_path: Path) -> None:
    """It counts from the start of the process. So drift does not begin and end as faults do."""
    file = tmp_path / "faketime"
    file.write_text("+0 x1.0\n")
    environment = {"FAKETIME_TIMESTAMP_FILE": str(file), "FAKETIME_NO_CACHE": "1"}
    with python(LOOKS, **environment) as process:
        assert process.stdin is not None
        assert process.stdout is not None
        looks = []
        for text in ("+0 x1.0\n", "+0 x1.5\n"):
            (tmp_path / "next").write_text(text)
            (tmp_path / "next").replace(file)
            process.stdin.write("\n")
            process.stdin.flush()
            looks.append([int(word) for word in process.stdout.readline().split()])
        process.stdin.close()
    (before, shown_before), (after, shown_after) = looks
    assert shown_after - shown_before > 1.5 * (after - before)
