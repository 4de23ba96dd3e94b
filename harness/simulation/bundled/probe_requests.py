"""Generates requests of every kind in the client protocol, including boundary values and malformed ones."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from random import Random
from typing import Any, Final

from raftstorm.harness.simulation.bundled.protocol_model import MAX_COUNTER, ProtocolModel, Request

PREFIX: Final = "probe/"
KEYS: Final = {
    "plain": (f"{PREFIX}plain/a", f"{PREFIX}plain/b", f"{PREFIX}plain/".ljust(1024, "é")),
    **{kind: (f"{PREFIX}{kind}/a", f"{PREFIX}{kind}/b") for kind in ("set", "counter", "queue", "list", "lock")},
}
"""The keys meant for each type. No workload uses them."""
ALL_KEYS: Final = [key for keys in KEYS.values() for key in keys]
WRONG_KEY_SHARE: Final = 0.1
ABORT_SHARE: Final = 0.3
SHORT_TTL_MS: Final = 1_500
LONG_TTL_MS: Final = 3_600_000

_VALUES: Final[tuple[Any, ...]] = (None, 0, 1, 1.0, True, "1", [1], [True], [1, 1], {"a": 1}, {"a": True}, {"b": 1})
_FALSE_CONDITION: Final = ["at-least", f"{PREFIX}0", 1]
_ELEMENTS: Final = (1, "1", "é", -MAX_COUNTER - 1)
_AMOUNTS: Final = (0, 1, 1, -1, -1, MAX_COUNTER, -MAX_COUNTER - 1)


class RequestGenerator:
    """Generates client requests.

    Values are drawn from small sets, so that conditions are sometimes true and sometimes false."""

    def __init__(self, rng: Random, model: ProtocolModel) -> None:
        self._rng = rng
        self._model = model
        self.ttls_ms: tuple[int | None, ...] = (None, LONG_TTL_MS)

    def one_of_each(self) -> Iterator[Request]:
        """Yields every kind of command and read in random order. Each request is created when it is due."""
        choose, key = self._rng.choice, self._key
        kinds: list[Callable[[], Request]] = [
            lambda: {"op": "write", "key": key("plain"), "value": choose(_VALUES), **self._ttl()},
            lambda: {"op": "write", "key": key("plain"), "value": choose(_VALUES), **self._ttl()},
            lambda: {"op": "cas", "new": choose(_VALUES), **self._comparison("expected")},
            lambda: {"op": "set-add", "key": key("set"), "element": choose(_ELEMENTS)},
            lambda: {"op": "set-remove", "key": key("set"), "element": choose(_ELEMENTS)},
            lambda: {"op": "counter-add", "key": key("counter"), "amount": choose(_AMOUNTS)},
            lambda: {"op": "enqueue", "key": key("queue"), "element": choose(_VALUES[1:])},
            lambda: {"op": "enqueue", "key": key("queue"), "element": choose(_VALUES[1:])},
            lambda: {"op": "dequeue", "key": key("queue")},
            lambda: {"op": "drain", "key": key("queue")},
            lambda: {"op": "acquire", "key": key("lock"), **self._ttl()},
            lambda: {"op": "release", "key": (lock := key("lock")), "token": choose((self._model.token(lock) or 1, 1))},
            lambda: {"op": "generate"},
            *[lambda: {"op": "txn", "steps": self._steps()}] * 4,
            lambda: {"op": "read", "key": choose(ALL_KEYS)},
            lambda: {"op": "read", "key": key("set"), "contains": choose(_ELEMENTS)},
            lambda: {"op": "read", "keys": ALL_KEYS},
        ]
        self._rng.shuffle(kinds)
        return (create() for create in kinds)

    def _key(self, kind: str) -> str:
        keys = ALL_KEYS if self._rng.random() < WRONG_KEY_SHARE else KEYS[kind]
        return self._rng.choice((keys[0], self._rng.choice(keys)))

    def _ttl(self) -> Request:
        ttl_ms = self._rng.choice(self.ttls_ms)
        return {} if ttl_ms is None else {"ttl_ms": ttl_ms}

    def _comparison(self, field: str) -> Request:
        key = self._key("plain")
        current = self._model.execute({"op": "read", "key": key}, 0)["value"]
        return {"key": key, field: self._rng.choice((current, self._rng.choice(_VALUES)))}

    def _steps(self) -> list[list[Any]]:
        steps = [self._step() for _ in range(self._rng.randint(1, 4))]
        return [*steps, _FALSE_CONDITION] if self._rng.random() < ABORT_SHARE else steps

    def _step(self) -> list[Any]:
        choose, key = self._rng.choice, self._key
        steps = (
            ["r", choose(ALL_KEYS), None],
            ["w", key("plain"), choose(_VALUES)],
            ["append", key("list"), choose(_VALUES)],
            ["add", key("counter"), choose(_AMOUNTS)],
            ["is", *self._comparison("value").values()],
            ["at-least", key("counter"), choose((-1, 0, 1))],
            ["none", choose((PREFIX, f"{PREFIX}list/", key("plain"))), None],
        )
        return choose(steps)


def _nested(depth: int) -> Any:
    return [_nested(depth - 1)] if depth else 0


_KEY: Final = f"{PREFIX}limits"
_WRITE: Final = {"op": "write", "key": _KEY, "value": 1}
_READ: Final = {"op": "read", "key": _KEY}
AT_THE_LIMITS: Final[tuple[Request, ...]] = (
    {**_WRITE, "value": _nested(64)},
    {"op": "txn", "steps": [["w", _KEY, _nested(64)]]},
    {"op": "txn", "steps": [["at-least", f"{PREFIX}0", 0]] * 1000},
    {"op": "read", "keys": [f"{PREFIX}0"] * 1000},
    {**_READ, "timeout_s": 3600},
)
MALFORMED: Final[tuple[Request, ...]] = (
    {},
    {"op": "unknown"},
    {"op": "write", "key": _KEY},
    {"op": "cas", "key": _KEY, "new": 1},
    *({**_WRITE, "key": key} for key in ("", 1, "k" * 1025)),
    *({**_WRITE, "value": value} for value in (_nested(65), {"a": _nested(64)})),
    *({**_WRITE, "ttl_ms": ttl_ms} for ttl_ms in (0, True, 1.5, MAX_COUNTER + 1)),
    *({**_WRITE, **fields} for fields in ({"seq": 1}, {"opened": 0}, {"session": "s"}, {"session": "s", "seq": 0})),
    {**_WRITE, "session": "s", "seq": 1, "opened": -1},
    {"op": "enqueue", "key": _KEY, "element": None},
    *({"op": "set-add", "key": _KEY, "element": element} for element in (True, 1.5, MAX_COUNTER + 1)),
    {"op": "counter-add", "key": _KEY, "amount": "1"},
    {"op": "release", "key": _KEY, "token": 0},
    *({"op": "txn", "steps": steps} for steps in ([], "r", [["r", _KEY]], [["x", _KEY, 1]], [["add", _KEY, "1"]])),
    {"op": "txn", "steps": [["w", _KEY, _nested(65)]]},
    *({"op": "read", "keys": keys} for keys in ([], [1], ["k"] * 1001)),
    *({**_READ, "timeout_s": timeout_s} for timeout_s in (-1, True, 3601)),
    *({**_READ, "mode": mode} for mode in ("unknown", [0])),
    {**_READ, "min_index": -1},
    {"op": "transfer"},
    {"op": "reconfigure", "voters": "n1"},
    {"op": "reconfigure", "voters": ["unknown"]},
)
