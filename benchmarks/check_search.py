"""Measures the general register search, with repeated values and indeterminate operations.

    python -m benchmarks.check_search [--operations 100000] [--limit 60] [--porcupine EXECUTABLE]

There are 10 clients and 100 indeterminate operations, which take effect immediately, later or never, in equal shares.
Each history is checked in a new process; loading is excluded. Porcupine gets the same history and time limit.
"""

from __future__ import annotations

import argparse
import json
import random
import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from benchmarks import peer
from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import History, decode, encode
from raftstorm.checkers.linearizability import Linearizability


@dataclass(frozen=True)
class Mix:
    """A workload. `matching` is the probability that a compare-and-set expects the current value, and `unknown_until`
    the leading fraction of the history that contains the indeterminate operations."""

    values: int = 5
    functions: Sequence[str] = ("read", "read", "write", "cas")
    matching: float = 0.7
    unknown_until: float = 1.0
    clients: int = 10
    unknown: int = 100


MIXES: Final = {
    "5 values": Mix(),
    "2 values": Mix(values=2),
    "20 values": Mix(values=20),
    "100 values": Mix(values=100),
    "mostly compare-and-sets": Mix(functions=("read", "cas", "cas", "cas")),
    "mostly writes": Mix(functions=("read", "write", "write", "write")),
    "all unknown ones early": Mix(unknown_until=0.05),
    "nothing unknown": Mix(unknown=0),
}
LATE: Final = 0.001
"""The probability per step that a delayed operation takes effect."""


@dataclass
class Call:
    f: str
    value: Any
    happened: bool = False
    saw: Any = None


@dataclass
class Simulation:
    """Simulates clients of a correct register."""

    mix: Mix
    operations: int
    rng: random.Random = field(default_factory=lambda: random.Random(1))
    events: list[Event] = field(default_factory=list)
    state: Any = None
    begun: int = 0
    lost: int = 0

    def run(self) -> History:
        processes = list(range(self.mix.clients))
        calls: dict[int, Call] = {}
        late: list[Call] = []
        while self.begun < self.operations or calls:
            slot = self.rng.randrange(len(processes))
            process = processes[slot]
            call = calls.get(process)
            if late and self.rng.random() < LATE:
                self.take_effect(late.pop(self.rng.randrange(len(late))))
            if call is None:
                if self.begun < self.operations:
                    calls[process] = self.invoke(process)
            elif not call.happened and call.f != "read" and self.is_lost():
                del calls[process]
                processes[slot] += self.mix.clients
                self.lose(process, call, late)
            elif not call.happened:
                self.take_effect(call)
            else:
                self.complete(process, calls.pop(process))
        return History(self.events)

    def invoke(self, process: int) -> Call:
        self.begun += 1
        f = self.rng.choice(self.mix.functions)
        new = self.rng.randrange(self.mix.values)
        expected = self.state if self.rng.random() < self.mix.matching else self.rng.randrange(self.mix.values)
        call = Call(f, {"read": None, "write": new, "cas": [expected, new]}[f])
        self.record(process, EventType.INVOKE, f, call.value)
        return call

    def is_lost(self) -> bool:
        apart = self.operations * self.mix.unknown_until / (self.mix.unknown + 1)
        return self.lost < self.mix.unknown and self.begun >= (self.lost + 1) * apart

    def lose(self, process: int, call: Call, late: list[Call]) -> None:
        self.lost += 1
        self.record(process, EventType.INFO, call.f, call.value, error="timeout")
        fate = self.rng.randrange(3)
        if fate == 0:
            self.take_effect(call)
        elif fate == 1:
            late.append(call)

    def take_effect(self, call: Call) -> None:
        call.happened, call.saw = True, self.state
        if call.f == "write":
            self.state = call.value
        elif call.f == "cas" and call.value[0] == self.state:
            self.state = call.value[1]

    def complete(self, process: int, call: Call) -> None:
        if call.f == "read":
            self.record(process, EventType.OK, call.f, call.saw)
        elif call.f == "cas" and call.value[0] != call.saw:
            self.record(process, EventType.OK, call.f, call.value, actual=call.saw)
        else:
            self.record(process, EventType.OK, call.f, call.value)

    def record(self, process: int, kind: EventType, f: str, value: Any, **more: Any) -> None:
        at = len(self.events)
        fields: dict[str, Any] = {"index": at, "time": at * 50_000, "process": process, "type": kind, "key": "r0"}
        self.events.append(Event(f=f, value=value, **fields, **more))


def measure(path: Path, limit_s: float) -> dict[str, Any]:
    """Checks in this process."""
    recorded = Recording(decode(path.read_bytes()))
    operations = len(recorded.history.operations)
    clock, cpu = time.perf_counter(), time.process_time()
    result = Linearizability().check(recorded, Budget(lambda: limit_s - (time.perf_counter() - clock)))
    return {
        "operations": operations,
        "verdict": result.verdict.value,
        "check_s": time.perf_counter() - clock,
        "cpu_s": time.process_time() - cpu,
        "peak_mb": resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024,
    }


def measure_in_subprocess(path: Path, limit_s: float) -> dict[str, Any]:
    command = [sys.executable, "-m", "benchmarks.check_search", "--measure", str(path), "--limit", str(limit_s)]
    result: dict[str, Any] = json.loads(subprocess.run(command, check=True, capture_output=True).stdout)
    return result


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else None)
    parser.add_argument("--operations", type=int, default=100_000)
    parser.add_argument("--limit", type=float, default=60.0, help="seconds")
    parser.add_argument("--measure", type=Path, help=argparse.SUPPRESS)
    peer.add_option(parser)
    options = parser.parse_args()
    if options.measure is not None:
        print(json.dumps(measure(options.measure, options.limit)))
        return
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        porcupine = options.porcupine
        for mix_name, mix in MIXES.items():
            history = Simulation(mix, options.operations).run()
            path = directory / "history.jsonl"
            path.write_bytes(b"".join(map(encode, history.events)))
            result = measure_in_subprocess(path, options.limit)
            print(f"{mix_name}: " + _line(result), end="")
            print("" if porcupine is None else _compare(porcupine, history, options.limit), flush=True)


def _line(result: dict[str, Any]) -> str:
    return (
        "{operations:,} operations, {verdict} in {check_s:.1f} s ({cpu_s:.1f} s CPU), peak {peak_mb:.0f} MB"
    ).format(**result)


def _compare(porcupine: peer.Porcupine, history: History, limit_s: float) -> str:
    [measured] = porcupine.check([history], limit_s)
    if measured.verdict == peer.OUT_OF_MEMORY:
        return f"; Porcupine ran out of memory after {measured.seconds:.0f} s"
    if measured.verdict == "unknown":
        return f"; Porcupine gave up after {measured.seconds:.0f} s ({measured.cpu_s:.1f} s CPU)"
    return f"; Porcupine: {measured.verdict} in {measured.seconds:.1f} s ({measured.cpu_s:.1f} s CPU)"


if __name__ == "__main__":
    main()
