"""A sequential model of the client protocol, written from docs/internals/client-protocol.md.

It shares no code with the node, so it also catches bugs that are the same on every node and in every snapshot.
"""

from __future__ import annotations

from copy import deepcopy
from typing import Any, Final

Request = dict[str, Any]
MAX_COUNTER: Final = (1 << 63) - 1
_EMPTY: Final[dict[str, Any]] = {"plain": None, "set": [], "counter": 0, "queue": [], "list": [], "lock": None}


class _Refusal(Exception):
    """Raised to abort a request with the given error code."""


class ProtocolModel:
    """The expected content of a few keys. `ttls` maps a key to its time to live in milliseconds."""

    def __init__(self) -> None:
        self._types: dict[str, str] = {}
        self._values: dict[str, Any] = {}
        self.ttls: dict[str, int] = {}

    def execute(self, request: Request, index: int) -> dict[str, Any]:
        """Returns the fields that the response must have, given the log index that the node reported."""
        before = deepcopy((self._types, self._values, self.ttls))
        try:
            fields = getattr(self, "_" + request["op"].replace("-", "_"))(request, index)
        except _Refusal as refusal:
            self._types, self._values, self.ttls = before
            return {"ok": False, "error": str(refusal), "definite": True}
        return {"ok": True, **deepcopy(fields or {})}

    def expire(self, key: str) -> None:
        del self.ttls[key]
        self._values[key] = None
        if self._types[key] == "plain":
            del self._types[key]

    def token(self, key: str) -> int | None:
        """Returns the fencing token of a held lock."""
        holder = self._values[key] if self._types.get(key) == "lock" else None
        return None if holder is None else int(holder["token"])

    def _get(self, key: str, kind: str) -> Any:
        if self._types.get(key, kind) != kind:
            raise _Refusal("wrong-type")
        return self._values[key] if key in self._types else _EMPTY[kind]

    def _set(self, key: str, kind: str, value: Any, ttl_ms: int | None = None) -> None:
        self._get(key, kind)
        self._types[key], self._values[key] = kind, value
        self.ttls.pop(key, None)
        if ttl_ms is not None:
            self.ttls[key] = ttl_ms

    def _read(self, request: Request, index: int) -> dict[str, Any]:
        if "keys" in request:
            return {"value": [self._values.get(key) for key in request["keys"]]}
        if "contains" in request:
            return {"value": request["contains"] in self._get(request["key"], "set")}
        return {"value": self._values.get(request["key"])}

    def _write(self, request: Request, index: int) -> None:
        self._set(request["key"], "plain", request["value"], request.get("ttl_ms"))

    def _cas(self, request: Request, index: int) -> dict[str, Any]:
        current = self._get(request["key"], "plain")
        if not json_equal(current, request["expected"]):
            return {"matched": False, "value": current}
        self._set(request["key"], "plain", request["new"])
        return {"matched": True}

    def _set_add(self, request: Request, index: int) -> None:
        self._set(request["key"], "set", [*dict.fromkeys([*self._get(request["key"], "set"), request["element"]])])

    def _set_remove(self, request: Request, index: int) -> None:
        if elements := self._get(request["key"], "set"):
            self._set(request["key"], "set", [element for element in elements if element != request["element"]])

    def _counter_add(self, request: Request, index: int) -> None:
        total = self._get(request["key"], "counter") + request["amount"]
        if not -MAX_COUNTER - 1 <= total <= MAX_COUNTER:
            raise _Refusal("out-of-range")
        self._set(request["key"], "counter", total)

    def _enqueue(self, request: Request, index: int) -> None:
        self._set(request["key"], "queue", [*self._get(request["key"], "queue"), request["element"]])

    def _dequeue(self, request: Request, index: int) -> dict[str, Any]:
        if elements := self._get(request["key"], "queue"):
            self._set(request["key"], "queue", elements[1:])
        return {"value": elements[0] if elements else None}

    def _drain(self, request: Request, index: int) -> dict[str, Any]:
        if elements := self._get(request["key"], "queue"):
            self._set(request["key"], "queue", [])
        return {"value": elements}

    def _acquire(self, request: Request, index: int) -> dict[str, Any]:
        if self._get(request["key"], "lock") is not None:
            raise _Refusal("held")
        holder = {"token": index, "session": request.get("session", "")}
        self._set(request["key"], "lock", holder, request.get("ttl_ms"))
        return {"token": index}

    def _release(self, request: Request, index: int) -> None:
        holder = self._get(request["key"], "lock")
        if holder is None or holder["token"] != request["token"]:
            raise _Refusal("not-held")
        self._set(request["key"], "lock", None)

    def _generate(self, request: Request, index: int) -> None:
        """Models a `generate` request without predicting the id, which the unique-ids workload checks."""

    def _txn(self, request: Request, index: int) -> dict[str, Any]:
        return {"value": [[name, key, self._step(name, key, argument)] for name, key, argument in request["steps"]]}

    def _step(self, name: str, key: str, argument: Any) -> Any:
        if name == "r":
            return self._values.get(key)
        if name == "w":
            self._set(key, "plain", argument)
        elif name == "append":
            self._set(key, "list", [*self._get(key, "list"), argument])
        elif name == "add":
            self._counter_add({"key": key, "amount": argument}, 0)
        elif not self._condition_holds(name, key, argument):
            raise _Refusal("condition-failed")
        return argument

    def _condition_holds(self, name: str, key: str, argument: Any) -> bool:
        if name == "is":
            return json_equal(self._get(key, "plain"), argument)
        if name == "at-least":
            return bool(self._get(key, "counter") >= argument)
        plain = (other for other, kind in self._types.items() if kind == "plain" and other.startswith(key))
        return all(self._values[other] is None for other in plain)


def json_equal(left: Any, right: Any) -> bool:
    """Compares JSON values: 1 equals 1.0, but not true."""
    if isinstance(left, dict) and isinstance(right, dict):
        return left.keys() == right.keys() and all(json_equal(left[name], right[name]) for name in left)
    if isinstance(left, list) and isinstance(right, list):
        return len(left) == len(right) and all(map(json_equal, left, right))
    return isinstance(left, bool) == isinstance(right, bool) and bool(left == right)
