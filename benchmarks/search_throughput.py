"""Counts the episodes that a search of real nodes completes, and shows where its wall time and its CPU time go.

    python -m benchmarks.search_throughput DIRECTORY --server PROGRAM [--minutes 5] [--against RAFTSTORM] [--rounds 1]

DIRECTORY has the raftstorm.toml of a system without bugs, and PROGRAM is the name of its server's process. With
`--against`, the executable of another version searches too, and the two take turns at going first. Use an idle machine.

Wall time comes from the histories. Each moment of a main phase counts for the first activity in ACTIVITIES that is
going on. CPU time comes from sampling /proc. What the machine used beyond that is put down to short-lived processes.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from collections import Counter
from contextlib import suppress
from itertools import pairwise
from pathlib import Path

from tabulate import tabulate

from raftstorm.harness.batch.machine_load import CpuMeter
from raftstorm.harness.search.search_store import open_search

SAMPLE_INTERVAL_S = 1.0
INJECTING = "injecting and verifying"
RESTARTING = "restarting a server"
HEALING = "healing other faults"
ACTIVE = "waiting for a fault's effect"
FIRING = "waiting for a trigger that fires"
NOT_FIRING = "waiting for a trigger that does not"
ACTIVITIES = (INJECTING, RESTARTING, HEALING, ACTIVE, FIRING, NOT_FIRING)
BETWEEN = "waiting for all nodes to serve"
OUTSIDE = "starting, final reads and checking"
ENGINE = ("dockerd", "docker-proxy", "containerd", "containerd-shim", "fuse-overlayfs", "docker-compose")


class ProcessSampler:
    """Adds up the CPU time of the processes that live long enough to be seen."""

    def __init__(self, server, search_pid):
        self._server, self._search_pid = server[:15], search_pid  # the kernel shortens names
        self._ticks = {}
        self.seconds = Counter()
        self.sample()
        self.seconds.clear()

    def sample(self):
        for process in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                head, _, tail = (process / "stat").read_text().rpartition(") ")
                fields = tail.split()
                ticks, session, key = int(fields[11]) + int(fields[12]), int(fields[3]), (process.name, fields[19])
                if used := ticks - self._ticks.get(key, 0):
                    group = self._group(process, head.partition("(")[2], session)
                    self.seconds[group] += used / os.sysconf("SC_CLK_TCK")
                self._ticks[key] = ticks

    def _group(self, process, name, session):
        if name == self._server:
            return "servers"
        if name in ENGINE:
            return "Docker and Compose"
        if session == self._search_pid:
            return "raftstorm and the clients"
        if b"node_image.disk" in (process / "cmdline").read_bytes():
            return "faulty disks"
        return "other processes"


def keep_histories(search, kept):
    """A search deletes its valid runs, so this links their files while they exist."""
    for history in search.glob("runs/*/history.jsonl"):
        with suppress(OSError):
            os.link(history, kept / f"{history.parent.name}.jsonl")


def activities_in(events):
    """Yields the start, end and activity of every period that the nemesis's events show."""
    invoked, effective = {}, {}
    for event in events:
        value, fault = event["value"], event.get("fault")
        if not fault or not isinstance(value, dict):
            continue
        is_trigger, action = "steps" in value, value.get("action")
        if event["type"] == "invoke":
            invoked[fault] = event["time"]
            if action == "end" and fault in effective:
                yield effective.pop(fault), event["time"], ACTIVE
        elif is_trigger:
            yield invoked[fault], event["time"], FIRING if event["type"] == "ok" else NOT_FIRING
        elif action == "begin":
            yield invoked[fault], event["time"], INJECTING
            effective[fault] = event["time"]
        elif event["f"] != "trigger":
            has_stopped = "stops-process" in event.get("effects", ())
            yield invoked[fault], event["time"], RESTARTING if has_stopped else HEALING


def wall_seconds(history, has_background):
    """Divides the time from a run's first episode to its final healing among the activities."""
    events = [json.loads(line) for line in history.read_bytes().splitlines() if b'"nemesis"' in line]
    if has_background:
        events = [event for event in events if event.get("fault") != "f1"]
    periods = list(activities_in(events))
    end_ns = next(event["time"] for event in events if event["f"] == "heal")
    times_ns = sorted({end_ns} | {min(each, end_ns) for begin, end, _ in periods for each in (begin, end)})
    seconds = Counter()
    for earlier, later in pairwise(times_ns):
        going_on = {activity for begin, end, activity in periods if begin <= earlier and later <= end}
        seconds[min(going_on, key=ACTIVITIES.index, default=BETWEEN)] += (later - earlier) / 1e9
    return seconds


def search(executable, options, seed, work):
    """Runs one search, and returns its figures by label."""
    command = [executable, "explore", "raftstorm.toml", "--minutes", str(options.minutes), "--seed", str(seed)]
    command += ["--results", str(work), "--name", "search", "--keep-going", *options.explore_options.split()]
    work.mkdir(parents=True)
    began_s, meter = time.monotonic(), CpuMeter()
    with (work / "output.txt").open("wb") as output:
        process = subprocess.Popen(command, cwd=options.directory, stdout=output, stderr=output, start_new_session=True)
    sampler = ProcessSampler(options.server, process.pid)
    try:
        while process.poll() is None:
            time.sleep(SAMPLE_INTERVAL_S)
            sampler.sample()
            keep_histories(work / "search", work)
    finally:
        process.terminate()
    elapsed_s, cpu_s = time.monotonic() - began_s, sampler.seconds
    cpu_s["short-lived processes"] = meter.read().busy * elapsed_s - cpu_s.total()
    return {"exit code": process.returncode, "elapsed, s": elapsed_s} | figures(work, cpu_s, elapsed_s)


def figures(work, cpu_s, elapsed_s):
    store = open_search(work / "search")
    outcomes = [outcome for outcome in store.journal.read() if outcome.main_phase]
    episodes = [episode for outcome in outcomes for episode in outcome.main_phase.episodes]
    effective = Counter(episode.family for episode in episodes if episode.complete)
    wall_s = Counter()
    for outcome in outcomes:
        history = work / f"{store.run_path(outcome).name}.jsonl"
        seconds = wall_seconds(history, "latency" in outcome.main_phase.background)
        wall_s.update({**seconds, OUTSIDE: outcome.seconds - seconds.total()})
    count = max(1, effective.total())
    return {
        "runs": len(outcomes),
        "valid runs": sum(outcome.verdict == "valid" for outcome in outcomes),
        "episodes": len(episodes),
        "episodes that took effect": effective.total(),
        "elections": sum(outcome.main_phase.elections for outcome in outcomes),
        "writes": sum(outcome.main_phase.writes for outcome in outcomes),
        "clusters at once": wall_s.total() / elapsed_s,
        "busy CPUs": cpu_s.total() / elapsed_s,
        **{f"wall s per effective episode: {name}": wall_s[name] / count for name in (*ACTIVITIES, BETWEEN, OUTSIDE)},
        **{f"CPU s per effective episode: {name}": seconds / count for name, seconds in sorted(cpu_s.items())},
        **{f"% of the effective episodes: {family}": 100 * each / count for family, each in effective.most_common()},
    }


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("directory", type=Path)
    parser.add_argument("--server", required=True)
    parser.add_argument("--minutes", type=float, default=5)
    parser.add_argument("--against", metavar="RAFTSTORM")
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--seed", type=int, default=1, help="with an even one, the other version goes first")
    parser.add_argument("--explore-options", default="")
    parser.add_argument("--store", type=Path, help="keep the searches and their histories in this directory")
    options = parser.parse_args()
    versions = {"this": str(Path(sys.executable).with_name("raftstorm"))}
    if options.against:
        versions["other"] = options.against
    columns = {}
    with tempfile.TemporaryDirectory() as temporary:
        for seed in range(options.seed, options.seed + options.rounds):
            for version in sorted(versions, reverse=seed % 2 == 1):
                name = f"{version}-{seed}"
                print(f"searching: {name}", file=sys.stderr)
                work = (options.store or Path(temporary)).absolute() / name
                columns[name] = search(versions[version], options, 1000 * seed, work)
    labels = dict.fromkeys(label for column in columns.values() for label in column)
    rows = [[label, *(column.get(label, 0) for column in columns.values())] for label in labels]
    print(tabulate(rows, ["", *columns], floatfmt=".2f"))


if __name__ == "__main__":
    main()
