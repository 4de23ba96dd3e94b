"""For each built-in model, a seeded history that is correct until its last operations."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from random import Random
from typing import Any


@dataclass(frozen=True)
class Step:
    """An operation. Each begins after the previous one has returned or timed out."""

    f: str
    input: Any = None
    output: Any = None
    """The result. An update without one is acknowledged in whichever way the file's form has."""
    process: int = 0
    status: str = "ok"
    final: bool = False


def _numbers(rng: Random) -> list[int]:
    """Returns at least three increasing numbers."""
    return sorted(rng.sample(range(1, 100), rng.randint(3, 6)))


def _updates(f: str, values: list[Any], rng: Random) -> list[Step]:
    """Returns an acknowledged update for each value, after one that timed out."""
    lost = "zz" if isinstance(values[0], str) else 1000
    return [Step(f, lost, process=9, status="info"), *(Step(f, value, process=rng.randrange(3)) for value in values)]


def _register(rng: Random) -> list[Step]:
    values = _numbers(rng)
    return [*_updates("write", values, rng), Step("read", None, values[-1], 1), Step("read", None, values[0], 2)]


def _cas_register(rng: Random) -> list[Step]:
    *values, new = _numbers(rng)
    old = values[-1]
    refused = [Step("cas", [values[0], 200], False, 1)] * rng.randrange(2)
    endings = (
        [Step("cas", [old, new]), Step("read", None, old, 1)],
        [Step("cas", [old, new]), Step("cas", [old, 300], process=1), Step("read", None, 300, 1)],
        [Step("cas", [old, new], False), Step("read", None, old, 1)],
    )
    return [*_updates("write", values, rng), Step("read", None, old, 2), *refused, *rng.choice(endings)]


def _kv(rng: Random) -> list[Step]:
    values = [f"v{number}" for number in _numbers(rng)]
    reads = [Step("get", None, values[-1] + "x", 1), Step("get", None, values[0], 2)]
    return [*_updates("put", values, rng), Step("append", "x"), *reads]


def _write_transaction(f: str, key: int, value: int, process: int = 0) -> Step:
    return Step("txn", [[f, key, value]], [[f, key, value]], process)


def _read_transaction(f: str, results: dict[int, Any], process: int = 1) -> Step:
    return Step("txn", [[f, key, None] for key in results], [[f, key, seen] for key, seen in results.items()], process)


def _list_append(rng: Random) -> list[Step]:
    values = _numbers(rng)
    reads = [_read_transaction("r", {1: values}), _read_transaction("r", {1: rng.choice([values[:-1], values[::-1]])})]
    return [*(_write_transaction("append", 1, value) for value in values), *reads]


def _stale_transaction(write: str, read: str) -> Callable[[Random], list[Step]]:
    def plant(rng: Random) -> list[Step]:
        values = _numbers(rng)
        reads = [_read_transaction(read, {1: value}) for value in (values[-1], values[0])]
        return [*(_write_transaction(write, 1, value) for value in values), *reads]

    return plant


def _long_fork(rng: Random) -> list[Step]:
    x, y, *_ = _numbers(rng)
    writes = [_write_transaction("w", x, 1), _write_transaction("w", y, 1, 3)]
    return [*writes, _read_transaction("r", {x: 1, y: None}), _read_transaction("r", {x: None, y: 1}, 2)]


def _lock(rng: Random) -> list[Step]:
    holders = [rng.randrange(3) for _ in _numbers(rng)]
    turns = [Step(f, process=holder) for holder in holders for f in ("acquire", "release")]
    return [*turns, Step("acquire", process=0), Step("acquire", process=1)]


def _fenced_lock(rng: Random) -> list[Step]:
    tokens = _numbers(rng)
    turns = [step for token in tokens for step in (Step("acquire", None, token), Step("release", token))]
    return [*turns, Step("acquire", None, tokens[0], 1)]


def _container(add: str, take: str, order: int = 1) -> Callable[[Random], list[Step]]:
    def plant(rng: Random) -> list[Step]:
        values = _numbers(rng)
        taken = [Step(take, None, value, 1) for value in values[::order]]
        return [*_updates(add, values, rng), *taken, Step(take, None, rng.choice(values), 2)]

    return plant


def _total_queue(rng: Random) -> list[Step]:
    values = _numbers(rng)
    return [*(Step("enqueue", value) for value in values), Step("drain", None, values[1:], 1)]


def _set(rng: Random) -> list[Step]:
    values = _numbers(rng)
    first = values[0]
    endings = (
        [Step("read", None, values[1:], 1)],
        [Step("contains", first, False, 1)],
        [Step("contains", 500, True, 1)],
        [Step("remove", first, False, 1)],
        [Step("add", 500, False, 1)],
        [Step("remove", 500, False, 1), Step("remove", first, True), Step("remove", first, True, 1)],
    )
    return [*_updates("add", values, rng), Step("read", None, values, 2), *rng.choice(endings)]


def _lost_element(add: str) -> Callable[[Random], list[Step]]:
    def plant(rng: Random) -> list[Step]:
        values = _numbers(rng)
        return [*_updates(add, values, rng), Step("read", None, values[1:], 1, final=True)]

    return plant


def _counter(rng: Random) -> list[Step]:
    values = _numbers(rng)
    return [*_updates("add", values, rng), Step("read", None, sum(values) - 1, 1, final=True)]


def _bank(rng: Random) -> list[Step]:
    amount = _numbers(rng)[0]
    transfer = Step("transfer", {"from": 0, "to": 1, "amount": amount})
    return [Step("read", None, [100, 100], 1), transfer, Step("read", None, [100 - amount, 100], 1)]


def _monotonic(rng: Random) -> list[Step]:
    values = _numbers(rng)
    return [Step("inc", None, values[0], 1), *(Step("read", None, value) for value in [*values, values[0]])]


def _unique_ids(rng: Random) -> list[Step]:
    values = _numbers(rng)
    return [Step("generate", None, value, rng.randrange(3)) for value in [*values, values[0]]]


def _kafka(rng: Random) -> list[Step]:
    values = _numbers(rng)
    sends = [Step("send", [["send", "t", value]], [["send", "t", [at, value]]]) for at, value in enumerate(values)]
    polled = [[at, value] for at, value in enumerate(reversed(values))]
    return [*sends, Step("poll", [["poll"]], [["poll", {"t": polled}]], 1)]


def _echo(rng: Random) -> list[Step]:
    return [*(Step("echo", f"e{number}", f"e{number}") for number in _numbers(rng)), Step("echo", "ping", "pong", 1)]


def _etcd(rng: Random) -> list[Step]:
    steps = []
    for revision, number in enumerate(_numbers(rng), 2):
        put = {"Type": "put-operation", "Put": {"Key": "a", "Value": {"Value": str(number)}}}
        steps.append(Step("txn", {"OperationsOnSuccess": [put]}, {"Txn": {"Results": [{}]}, "Revision": revision}))
    return [*steps, Step("range", {"Start": "a"}, {"Revision": 1}, 1)]


VIOLATIONS: dict[str, Callable[[Random], list[Step]]] = {
    "register": _register,
    "cas-register": _cas_register,
    "kv": _kv,
    "list-append": _list_append,
    "rw-register": _stale_transaction("w", "r"),
    "multi-register": _stale_transaction("write", "read"),
    **dict.fromkeys(("mutex", "owner-mutex", "reentrant-mutex"), _lock),
    "fenced-mutex": _fenced_lock,
    **dict.fromkeys(("fifo-queue", "unordered-queue"), _container("enqueue", "dequeue")),
    "total-queue": _total_queue,
    "stack": _container("push", "pop", order=-1),
    "set": _set,
    **dict.fromkeys(("counter", "g-counter", "pn-counter"), _counter),
    **dict.fromkeys(("bank", "overdraft-bank"), _bank),
    "long-fork": _long_fork,
    **dict.fromkeys(("causal-reverse", "g-set"), _lost_element("add")),
    "broadcast": _lost_element("broadcast"),
    "monotonic": _monotonic,
    "unique-ids": _unique_ids,
    "kafka": _kafka,
    "echo": _echo,
    "etcd": _etcd,
}
