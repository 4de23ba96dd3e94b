"""Measures the checkers for queues, stacks and sets, in CPU time.

    python -m benchmarks.check_objects [OPERATIONS ...] [--only mixes] [--porcupine EXECUTABLE]

The first part uses ten clients and distinct elements; 1% of removals time out. It runs the log-linear algorithms on
histories of growing length, and the general search on short ones for at most 10 seconds each.

The second part uses mixes with repeated elements and overlapping drains, and optionally compares with Porcupine. Each
history has a limit of 5 seconds. Porcupine's limit is wall-clock time, so the comparison needs an idle machine. Mixes
that take less than a second are repeated, alternating between the checkers, and the fastest round counts.
"""

from __future__ import annotations

import argparse
import random
import time
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final, TypeAlias

from benchmarks import container_histories, peer
from benchmarks.container_histories import Mix
from raftstorm.checkers.checker import Budget, OutOfTime
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import History, Operation
from raftstorm.checkers.models import MODELS, Action, Model
from raftstorm.checkers.models.model import read_actions
from raftstorm.checkers.objects import check_object
from raftstorm.checkers.objects.algorithm_selection import decide
from raftstorm.checkers.objects.search import search

SIZES: Final = (25_000, 50_000, 100_000, 200_000)
SEARCH_SIZES: Final = (100, 400)
MAX_SECONDS: Final = 10.0
MIX_LIMIT_S: Final = 5.0
ROUNDS: Final = 7
CLIENTS: Final = 10
FUNCTIONS: Final = {
    "fifo-queue": ("enqueue", "dequeue"),
    "unordered-queue": ("enqueue", "dequeue"),
    "stack": ("push", "pop"),
    "set": ("add", "contains"),
}

MIXES: Final = {
    "fifo-queue, some repeats": (Mix("fifo-queue", 100, 10, repeats=0.1), 5),
    "fifo-queue, some repeats, one wrong response": (Mix("fifo-queue", 100, 10, repeats=0.1, wrong=True), 5),
    "fifo-queue, three elements": (Mix("fifo-queue", 100, 10, values=3), 5),
    "fifo-queue, drains overlap enqueues": (Mix("fifo-queue", 60, 8, drains=0.2, adds=0.8), 5),
    "fifo-queue, drains overlap all": (Mix("fifo-queue", 100, 10, drains=0.1), 5),
    "fifo-queue, some repeats, some unknown": (Mix("fifo-queue", 100, 10, repeats=0.1, unknown=0.05), 5),
    "fifo-queue, small": (Mix("fifo-queue", 30, 3, repeats=0.2, drains=0.1), 200),
    "stack, some repeats": (Mix("stack", 100, 10, repeats=0.1), 5),
    "stack, some repeats, one wrong response": (Mix("stack", 100, 10, repeats=0.1, wrong=True), 5),
    "stack, three elements": (Mix("stack", 100, 10, values=3), 5),
    "stack, some repeats, some unknown": (Mix("stack", 100, 10, repeats=0.1, unknown=0.05), 5),
    "stack, 1,000 operations, 3 elements": (Mix("stack", 1_000, 10, values=3), 5),
    "stack, 1,000 operations, 20 elements": (Mix("stack", 1_000, 10, values=20), 5),
    "stack, small": (Mix("stack", 30, 3, repeats=0.2), 200),
}
"""Each mix, with its number of histories."""


class Client:
    """An operation in progress."""

    def __init__(self, process: int, f: str, argument: Any) -> None:
        self.process, self.f, self.argument = process, f, argument
        self.done = False
        self.response: Any = None


def history(model: str, length: int, seed: int = 1) -> Sequence[Operation]:
    rng = random.Random(seed)
    contents: Any = set() if model == "set" else deque()
    open_: dict[int, Client] = {}
    processes = list(range(CLIENTS))
    events: list[Event] = []
    begun = 0

    def record(client: Client, kind: EventType, value: Any) -> None:
        at = len(events)
        events.append(Event(index=at, time=at * 1000, process=client.process, type=kind, f=client.f, value=value))

    while begun < length or open_:
        at = rng.randrange(CLIENTS)
        client = open_.get(at)
        if client is None:
            if begun < length:
                begun += 1
                adds, observes = FUNCTIONS[model]
                f = rng.choice((adds, observes))
                argument = begun if f == adds else rng.randint(1, begun) if model == "set" else None
                client = open_[at] = Client(processes[at], f, argument)
                record(client, EventType.INVOKE, argument)
        elif not client.done:
            apply_operation(model, client, contents, rng)
        elif client.f in ("dequeue", "pop") and rng.random() < 0.01:
            record(client, EventType.INFO, None)
            processes[at] += CLIENTS
            del open_[at]
        else:
            record(client, EventType.OK, client.response)
            del open_[at]
    return History(events).operations


def apply_operation(model: str, client: Client, contents: Any, rng: random.Random) -> None:
    client.done = True
    if client.f == "contains":
        client.response = [client.argument, client.argument in contents]
    elif client.f == "add":
        client.response = client.argument
        contents.add(client.argument)
    elif client.f in ("enqueue", "push"):
        client.response = client.argument
        contents.append(client.argument)
    elif contents:
        if model == "unordered-queue":
            contents.rotate(rng.randint(0, 20))
        client.response = contents.pop() if model == "stack" else contents.popleft()


def time_specialized(model: str, size: int) -> tuple[float, str]:
    operations = history(model, size)
    began = time.process_time()
    result = check_object(model, operations)
    return time.process_time() - began, f"{result.verdict.value} by {result.algorithm}"


def time_general(model: str, size: int) -> tuple[float, str]:
    actions = MODELS[model].relevant(read_actions(MODELS[model], history(model, size)))
    began = time.process_time()
    budget = Budget(seconds_left=lambda: MAX_SECONDS - (time.process_time() - began))
    try:
        verdict = type(search(MODELS[model], actions, budget)).__name__.lower()
    except OutOfTime:
        verdict = "undecided"
    return time.process_time() - began, f"{verdict} by the general search"


Timing: TypeAlias = tuple[float, int]
"""CPU time for all histories of a mix, and how many were not decided."""


def time_raftstorm(model: Model, histories: Sequence[Sequence[Action]]) -> Timing:
    began, late = time.process_time(), 0
    for actions in histories:
        try:
            decide(model, actions, _seconds(MIX_LIMIT_S))
        except OutOfTime:
            late += 1
    return time.process_time() - began, late


def time_porcupine(porcupine: peer.Porcupine, model: str, histories: Sequence[History]) -> Timing:
    measured = porcupine.check(histories, MIX_LIMIT_S, model)
    return sum(each.cpu_s for each in measured), sum(each.verdict == "unknown" for each in measured)


def _seconds(most: float) -> Budget:
    began = time.process_time()
    return Budget(seconds_left=lambda: most - (time.process_time() - began))


def measure_mixes(porcupine: peer.Porcupine | None) -> None:
    for name, (mix, count) in MIXES.items():
        histories = [container_histories.history(mix, seed) for seed in range(count)]
        model = MODELS[mix.model]
        actions = [read_actions(model, history.operations) for history in histories]
        sides: dict[str, Callable[[], Timing]] = {"raftstorm": partial(time_raftstorm, model, actions)}
        if porcupine is not None:
            sides["Porcupine"] = partial(time_porcupine, porcupine, mix.model, histories)
        rounds = [{side: run() for side, run in sides.items()}]
        while len(rounds) < ROUNDS and all(seconds < 1 for seconds, _ in rounds[0].values()):
            rounds.append({side: run() for side, run in sides.items()})
        best = {side: min(each[side] for each in rounds) for side in sides}
        measured = [f"{side} {seconds:.3f} s CPU, {late} undecided" for side, (seconds, late) in best.items()]
        print(f"{name}: {count} histories: {'; '.join(measured)}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else None)
    parser.add_argument("operations", type=int, nargs="*", default=SIZES)
    parser.add_argument("--only", choices=("mixes",), help="skip the histories with distinct elements")
    peer.add_option(parser)
    options = parser.parse_args()
    if options.only is None:
        measure_distinct_elements(options.operations)
    measure_mixes(options.porcupine)


def measure_distinct_elements(sizes: Sequence[int]) -> None:
    for model in FUNCTIONS:
        for size in sizes:
            seconds, measured = time_specialized(model, size)
            print(f"{model:16} {size:>8,} operations: {seconds:7.2f} s CPU, {measured}", flush=True)
        for size in SEARCH_SIZES:
            seconds, measured = time_general(model, size)
            print(f"{model:16} {size:>8,} operations: {seconds:7.2f} s CPU, {measured}", flush=True)


if __name__ == "__main__":
    main()
