"""Measures the cost of shrinking and describing a register counterexample, relative to the verdict alone.

    python -m benchmarks.check_explaining [operations ...] [--seeds 10] [--limit 60]

Each history has 10 clients and one read changed to an earlier value. For each workload, the output gives the CPU time
ratio and the counterexample size (median and worst), and counts non-minimal results and timeouts.
"""

from __future__ import annotations

import argparse
import random
import statistics
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final, NamedTuple

import msgspec

from benchmarks import check_register
from benchmarks.check_search import Mix, Simulation
from raftstorm.checkers.checker import Budget, OutOfTime
from raftstorm.checkers.counterexample import Linearizable
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import History
from raftstorm.checkers.linearizability import check_register as check_one_register
from raftstorm.checkers.linearizability.actions import actions
from raftstorm.checkers.linearizability.register import decide
from raftstorm.checkers.operations.canonical_json import canonical

SIZES: Final = (300, 1_000, 10_000)
HistoryFactory = Callable[[int, int], Sequence[Event]]
"""Generates a history from a length and a seed."""


def mixed(mix: Mix) -> HistoryFactory:
    return lambda operations, seed: Simulation(mix, operations, random.Random(seed)).run().events


def distinct(*functions: str) -> HistoryFactory:
    return lambda operations, seed: list(check_register.history(operations, seed, functions=functions))


def string_appends(operations: int, seed: int) -> Sequence[Event]:
    """Generates puts, appends and gets of short strings."""
    rng, state = random.Random(seed), ""
    events: list[Event] = []
    open_calls: dict[int, tuple[str, Any]] = {}

    def record(process: int, kind: EventType, f: str, value: Any) -> None:
        at = len(events)
        events.append(Event(index=at, time=at * 50_000, process=process, type=kind, f=f, key="r0", value=value))

    while len(events) < 2 * operations:
        process = rng.randrange(10)
        if process in open_calls:
            f, value = open_calls.pop(process)
            record(process, EventType.OK, f, value)
            continue
        f = rng.choice(("get", "get", "append", "append", "append", "put"))
        value = None if f == "get" else f"{rng.randrange(3)};"
        record(process, EventType.INVOKE, f, value)
        state = state + value if f == "append" else value if f == "put" else state
        open_calls[process] = (f, state if f == "get" else value)
    return events


KINDS: Final[dict[str, HistoryFactory]] = {
    "distinct values": distinct("read", "read", "write", "cas"),
    "distinct values, compare-and-sets": distinct("read", "cas"),
    "5 values": mixed(Mix(unknown=0)),
    "2 values": mixed(Mix(values=2, unknown=0)),
    "5 values, 10 unknown": mixed(Mix(unknown=10)),
    "5 values, mostly compare-and-sets": mixed(Mix(functions=("read", "cas", "cas", "cas"), unknown=10)),
    "100 values, 10 unknown": mixed(Mix(values=100, unknown=10)),
    "string appends": string_appends,
}


def corrupt_read(events: Sequence[Event], rng: random.Random) -> History:
    """Changes one read in the second half to return an earlier read's value."""
    reads = [at for at, each in enumerate(events) if each.type is EventType.OK and each.f in ("read", "get")]
    victim = rng.choice(reads[len(reads) // 2 :])
    seen = [events[at].value for at in reads if at < victim and events[at].value != events[victim].value]
    changed = msgspec.structs.replace(events[victim], value=rng.choice(seen))
    return History([*events[:victim], changed, *events[victim + 1 :]])


class Measurement(NamedTuple):
    ratio: float
    shown: int
    minimal: bool


def measure(history: History, initial: Any, limit_s: float) -> Measurement | None:
    """Measures one history, or returns None if it is valid. Raises OutOfTime."""
    operations = tuple(history.operations)
    began = time.process_time()
    budget = Budget(lambda: limit_s - (time.process_time() - began))
    outcome, _, _ = decide(actions(operations), canonical(initial), budget)
    decided = time.process_time()
    if isinstance(outcome, Linearizable):
        return None
    [anomaly] = check_one_register(
        operations, initial, Budget(lambda: 10 * limit_s - (time.process_time() - decided))
    ).anomalies
    ratio = (time.process_time() - decided) / (decided - began)
    return Measurement(ratio, len(anomaly.operations), anomaly.details["minimal"])


def measure_seeds(make: HistoryFactory, operations: int, seeds: int, limit_s: float) -> Iterator[Measurement | None]:
    """Measures each history. None stands for a timeout."""
    for seed in range(seeds):
        events = make(operations, seed)
        try:
            found = measure(corrupt_read(events, random.Random(seed)), "" if make is string_appends else None, limit_s)
        except OutOfTime:
            yield None
        else:
            if found is not None:
                yield found


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else None)
    parser.add_argument("operations", type=int, nargs="*", default=SIZES)
    parser.add_argument("--seeds", type=int, default=10)
    parser.add_argument("--limit", type=float, default=60.0, help="seconds")
    options = parser.parse_args()
    for operations in options.operations:
        for name, make in KINDS.items():
            results = list(measure_seeds(make, operations, options.seeds, options.limit))
            found = [each for each in results if each is not None]
            late = f", {len(results) - len(found)} not decided in time" if len(found) < len(results) else ""
            if not found:
                print(f"{operations:,} operations, {name}: no violation{late}", flush=True)
                continue
            ratios, shown = [each.ratio for each in found], [each.shown for each in found]
            not_minimal = sum(not each.minimal for each in found)
            print(
                f"{operations:,} operations, {name}: {statistics.median(ratios):.1f} times the verdict, at worst "
                f"{max(ratios):.1f}; {statistics.median(shown):g} operations, at most {max(shown)}"
                f"{f', {not_minimal} not minimal' if not_minimal else ''}{late}",
                flush=True,
            )


if __name__ == "__main__":
    main()
