"""Stalls the harness, the virtual textbook servers or both, and compares the verdicts with those of a calm machine.

    python -m tests.harness.scenarios.stalls SEEDS [--first 0]

It prints each case in which a correct server is accused, or in which a mistake that shows without stalls is valid.
"""

import argparse
import asyncio
import contextlib
import json
import tempfile
import threading
import time
from collections import Counter
from functools import partial
from random import Random
from typing import NamedTuple
from unittest import mock

import pytest

from raftstorm.harness.world import load_meter
from tests.command import command_output
from tests.harness.scenarios import member_textbook
from tests.harness.scenarios.matrix import CLAIMS, REQUIRED, options, sample
from tests.harness.scenarios.member_matrix import MEMBER_CLAIMS
from tests.harness.scenarios.virtual_textbook import Server, use_textbook_backend, with_failing_disks
from tests.virtual_time import use_virtual_time

HARNESS, SERVERS, BOTH = "harness", "servers", "both"
RANDOM_FAULTS = ("--time-limit=15", "--rate=20", "--nemesis=partition,power", "--nemesis-interval=2")
MISTAKES_OF_RANDOM_RUNS = ("never-sync", "answer-on-append", "commit-alone")


class Burst(NamedTuple):
    """Servers that stall alone do so because of their disk, which the kernel reports."""

    who: str
    begin_s: float
    """Counted from the moment at which the cluster is up."""
    length_s: float
    gap_s: float
    count: int


@contextlib.contextmanager
def stalling(burst):
    """Each run that begins meanwhile gets this burst."""
    periods, deferred = [], []
    run_handle, step_server, start_meter = asyncio.Handle._run, Server.step, load_meter.LoadMeter.start

    def is_stalled():
        now_s = time.monotonic()
        return any(begin_s <= now_s < end_s for begin_s, end_s in periods)

    def resume():
        while deferred and not is_stalled():
            deferred.pop(0)()

    def start(meter):
        loop, first_s = asyncio.get_running_loop(), time.monotonic() + burst.begin_s
        begins_s = [first_s + number * (burst.length_s + burst.gap_s) for number in range(burst.count)]
        periods[:] = [(begin_s, begin_s + burst.length_s) for begin_s in begins_s]
        deferred.clear()
        for _, end_s in periods:
            loop.call_at(end_s + 1e-5, resume)
        start_meter(meter)

    def run(handle):
        is_harness = isinstance(getattr(handle._callback, "__self__", None), asyncio.Task)
        is_virtual = threading.current_thread() is threading.main_thread()  # the control socket's loop has real time
        if is_harness and is_virtual and burst.who != SERVERS and is_stalled():
            deferred.append(partial(run_handle, handle))
        else:
            run_handle(handle)

    def step(server, *arguments):
        if burst.who != HARNESS and is_stalled():
            deferred.append(partial(step_server, server, *arguments))
        else:
            step_server(server, *arguments)

    def pressure_s(resource):
        now_s = time.monotonic()
        waited_s = sum(min(now_s, end_s) - begin_s for begin_s, end_s in periods if begin_s < now_s)
        return waited_s if (resource, burst.who) == ("io", SERVERS) else 0.0

    with (
        mock.patch.object(asyncio.Handle, "_run", run),
        mock.patch.object(Server, "step", step),
        mock.patch.object(load_meter.LoadMeter, "start", start),
        mock.patch.object(load_meter, "pressure_s", pressure_s),
    ):
        yield


class Case(NamedTuple):
    seed: int
    scenario: str
    """It is empty for a run with random faults."""
    mistake: str
    burst: Burst

    @classmethod
    def of(cls, seed):
        rng = Random(f"stalls {seed}")
        scenario = rng.choice([*CLAIMS]) if rng.random() < 0.8 else ""
        length_s, gap_s = round(10 ** rng.uniform(-1.3, 1.5), 3), round(10 ** rng.uniform(-2.5, 0.7), 3)
        count = min(round(10 ** rng.uniform(0, 2.3)), 1 + int(120 / length_s))
        burst = Burst(rng.choice([HARNESS, SERVERS, BOTH]), round(rng.uniform(0, 12), 3), length_s, gap_s, count)
        return cls(seed, scenario, rng.choice(CLAIMS.get(scenario, MISTAKES_OF_RANDOM_RUNS)), burst)

    def run(self, mistake, *, with_stalls):
        nodes, variations, left_out = sample(self.scenario, self.seed)
        variations += REQUIRED.get(self.scenario, ())
        arguments = options(nodes, variations, left_out, mistake)
        arguments += [f"--scenario={self.scenario}", "--runs=1"] if self.scenario else RANDOM_FAULTS
        with contextlib.ExitStack() as stack:
            if "disks" in variations:
                stack.enter_context(with_failing_disks())
            if self.scenario in MEMBER_CLAIMS:
                stack.enter_context(member_textbook.with_member_changes())
            if with_stalls:
                stack.enter_context(stalling(self.burst))
            code, out, err = command_output("run", *arguments, f"--seed={self.seed}", "--json")
        return json.loads(out) if code < 3 else {"verdict": "not possible", "error": err.splitlines()[-1]}

    def problems(self, counts):
        correct = self.run("none", with_stalls=True)
        counts["correct", correct["verdict"]] += 1
        suspected = [play["text"] for play in correct.get("scenarios", ()) if play["outcome"] == "suspected"]
        if correct["verdict"] == "invalid" or suspected:
            yield f"the correct server is accused: {suspected or correct['anomalies'][0]['text']}"
        wrong = self.run(self.mistake, with_stalls=True)
        counts["mistake", wrong["verdict"]] += 1
        if wrong["verdict"] == "valid" and self.run(self.mistake, with_stalls=False)["verdict"] == "invalid":
            yield f"the mistake is valid: {[play['text'] for play in wrong.get('scenarios', ())]}"


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("seeds", type=int)
    parser.add_argument("--first", type=int, default=0)
    given, patches, counts = parser.parse_args(), pytest.MonkeyPatch(), Counter()
    use_virtual_time(patches)
    use_textbook_backend(patches)
    for case in map(Case.of, range(given.first, given.first + given.seeds)):
        with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
            for problem in case.problems(counts):
                print(f"{case}: {problem}", flush=True)
    print("; ".join(f"{server} {verdict} {count}" for (server, verdict), count in sorted(counts.items())))


if __name__ == "__main__":
    main()
