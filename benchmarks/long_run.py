"""Measures whether the cost of an operation depends on the length of its run.

    python -m benchmarks.long_run [--seconds 32 320 3200] [--keep DIRECTORY]

Each run is generated (generated_run.py), with one stale read near its end. It is fed through the observers of a running
test and through the online checker, as fast as they go. Then `raftstorm check` must find and explain the stale read,
and write the report. Times are CPU time on one core. Eight hours are --seconds 28800.
"""

from __future__ import annotations

import argparse
import asyncio
import io
import os
import subprocess
import sys
import tempfile
import time
from collections import deque
from contextlib import nullcontext
from itertools import islice
from pathlib import Path

import msgspec
from tabulate import tabulate

from benchmarks.generated_run import NODES, NS, WALL_BASE_NS, generate
from raftstorm.checkers.events import Event
from raftstorm.checkers.servers.server_exits import ServerExit
from raftstorm.harness.checking.online_checker import IDLE_EVENTS, HistoryTail, find_anomaly
from raftstorm.harness.checking.stored_run import stored_experiment
from raftstorm.harness.driver.coordinator import Coordinator
from raftstorm.harness.driver.parts import Environment
from raftstorm.harness.driver.recorder import MemoryRecorder
from raftstorm.harness.driver.status_monitor import Monitor
from raftstorm.harness.plugins.node import Layout, Node
from raftstorm.harness.plugins.node.capabilities import Capabilities
from raftstorm.harness.plugins.system import Status
from raftstorm.harness.run.planning import read_plan
from raftstorm.harness.run.progress import Progress
from raftstorm.harness.run.real.exit_watcher import TICK_S, ExitWatcher
from raftstorm.harness.runtime_tuning import tune_process
from raftstorm.harness.steering.fault_source import steer
from raftstorm.harness.steering.source_selection import create_fault_source
from raftstorm.harness.world.real import RealWorld
from raftstorm.results.storage.store import RunFolder


class _ReplayWorld(RealWorld):
    time_ns = 0

    def now(self) -> int:
        return self.time_ns


async def observe(folder: RunFolder) -> None:
    """Passes a run's events, polls and exits to its observers, and does the work of their periodic tasks."""
    plan, world = read_plan({"nemesis": "none"}, {"cluster": "local"}), _ReplayWorld(1)
    nodes = {name: Node(name, "127.0.0.1", 0, "", None, Layout()) for name in NODES}
    environment = Environment(world, plan.system, [*nodes.values()], Capabilities())
    monitor = Monitor(world, plan.system, environment.nodes, len, wall_base_ns=WALL_BASE_NS)
    recorder, watcher = MemoryRecorder(world.now), ExitWatcher(world, plan.system, environment.nodes, monitor)
    coordinator = Coordinator(plan, environment, monitor, recorder, nullcontext, create_fault_source, {})
    steering = steer(coordinator.main)
    observers = [Progress().observe, watcher.observe, monitor.leadership.observe, *recorder._nemesis_observers]
    polls, exits = deque(folder.statuses()), deque(msgspec.convert(folder.run()["exits"], list[ServerExit]))

    async def on_crash(crash: ServerExit) -> None:
        raise AssertionError(f"a kill was taken for a crash: {crash}")

    with folder.history_path.open("rb") as history:
        for event in map(msgspec.json.Decoder(Event).decode, history):
            for observer in observers:
                observer(event)
            if event.time < world.time_ns + TICK_S * NS:
                continue
            world.time_ns = event.time
            while polls and polls[0]["time"] < event.time:
                poll = polls.popleft()
                status = msgspec.convert({"id": poll["node"], **poll}, Status) if "role" in poll else None
                monitor._record(nodes[poll["node"]], event.time, status)
            while exits and exits[0].time < event.time:
                watcher._servers[NODES.index(exits[0].node)].exits.append(exits.popleft())
            await watcher._report_exits(on_crash)
            for server in watcher._servers:
                watcher._is_due(server)
            coordinator.backend_steps.progress.observe_polls()
            steering.status()


def check_online(folder: RunFolder) -> dict | None:
    experiment, written = stored_experiment(folder.info()), io.BytesIO()
    tail = HistoryTail(written)
    with folder.history_path.open("rb") as history:
        while lines := b"".join(islice(history, IDLE_EVENTS)):
            written.__init__(lines)
            tail.read()
            if found := find_anomaly(experiment, tail.events):
                return found
            tail.forget()
    return None


def check(folder: RunFolder) -> tuple[float, float]:
    """Returns the CPU seconds and the peak bytes of `raftstorm check`."""
    main = "from raftstorm.harness.cli import main; main()"
    command = [sys.executable, "-c", main, "check", folder.path, "--jobs", "1"]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as child:
        usage = os.wait4(child.pid, 0)[2]
    return usage.ru_utime + usage.ru_stime, usage.ru_maxrss * 1024


def measure(root: Path, seconds: int) -> dict[str, float]:
    folder = generate(root / f"{seconds}s", seconds, stale_after_s=0.9 * seconds)
    disk_bytes = sum(file.stat().st_size for file in folder.path.rglob("*"))
    check_s, peak_bytes = check(folder)
    verdict = folder.verdict()
    assert verdict["verdict"] == "invalid"
    print(f"{seconds} s: {verdict['cause']['text']}", flush=True)
    began_s = time.process_time()
    asyncio.run(observe(folder))
    observed_s = time.process_time()
    assert check_online(folder) is not None
    operations = seconds * folder.run()["options"]["rate"]
    return {
        "seconds": seconds,
        "observers, µs/op": (observed_s - began_s) / operations * 1e6,
        "online checker, µs/op": (time.process_time() - observed_s) / operations * 1e6,
        "check, µs/op": check_s / operations * 1e6,
        "check, MB": peak_bytes / 1e6,
        "disk, MB": disk_bytes / 1e6,
        "report, MB": folder.report_path.stat().st_size / 1e6,
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=int, nargs="+", default=[32, 320, 3200])
    parser.add_argument("--keep", type=Path, help="where to keep the runs")
    options = parser.parse_args()
    tune_process()
    with tempfile.TemporaryDirectory(prefix="raftstorm-benchmark-") as temporary:
        rows = [measure(options.keep or Path(temporary), seconds) for seconds in options.seconds]
    print(tabulate(rows, headers="keys", floatfmt=".1f"))


if __name__ == "__main__":
    main()
