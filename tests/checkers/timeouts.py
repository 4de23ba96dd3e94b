"""Long histories of a correct register, counter or set in which many updates time out."""

import random
from dataclasses import dataclass

from tests.checkers.objects.histories import operations


@dataclass(frozen=True)
class Load:
    """`applied` is the share of the timed-out updates that take effect; `pause` is the idle time between requests."""

    kind: str
    operations: int = 1_000
    timeouts: float = 0.1
    applied: float = 0.5
    clients: int = 10
    pause: float = 0.3


def _request(kind, number, rng):
    if rng.random() < 0.5:
        return "read", None
    if kind == "counter":
        return "add", rng.choice((1, 2, 3, 5, -1, -2, -3))
    if kind == "growing counter":
        return "add", rng.randint(1, 5)
    if kind == "set":
        return ("remove", rng.randrange(number + 1)) if rng.random() < 0.3 else ("add", number)
    if kind == "register with deletes":
        return "write", None if rng.random() < 0.2 else number
    return ("write", rng.randrange(5)) if rng.random() < 0.5 else ("cas", [rng.randrange(5), rng.randrange(5)])


def _apply(kind, state, row):
    """Returns the next state, and completes the row's response and outcome."""
    f, argument = row[1:3]
    if f == "read":
        row[3] = sorted(state) if kind == "set" else state
        return state
    if kind == "set":
        return state | {argument} if f == "add" else state - {argument}
    if f == "add":
        return state + argument
    if f == "cas" and state != argument[0]:
        row[6] = "fail" if row[6] == "ok" else "info"
        return state
    return argument[1] if f == "cas" else argument


def simulate(load, seed, ending=()):
    """Returns the operations. `ending` has further (f, argument, response) triples, which run one after another."""
    rng = random.Random(seed)
    clocks, rows, effects = [0.0] * load.clients, [], []
    for number in range(load.operations):
        client = min(range(load.clients), key=clocks.__getitem__)
        f, argument = _request(load.kind, number, rng)
        lost = f != "read" and rng.random() < 2 * load.timeouts
        start = clocks[client] + rng.random() * load.pause
        end = clocks[client] = start + (1 if lost else rng.random() * 0.1)
        rows.append([number, f, argument, argument, start, end, "info" if lost else "ok"])
        if not lost or rng.random() < load.applied:
            effects.append((rng.uniform(start, end), number))
    state = frozenset() if load.kind == "set" else 0 if "counter" in load.kind else None
    for _, number in sorted(effects):
        state = _apply(load.kind, state, rows[number])
    for at, (f, argument, response) in enumerate(ending, 1):
        rows.append([len(rows), f, argument, response, max(clocks) + at, max(clocks) + at + 0.5, "ok"])
    return operations([(*row[:4], round(row[4] * 1e9), round(row[5] * 1e9), row[6]) for row in rows])
