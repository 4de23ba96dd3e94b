"""Parses and validates client requests (docs/internals/client-protocol.md)."""

from __future__ import annotations

from collections.abc import Callable
from enum import StrEnum
from typing import Any, Final, NamedTuple

from ..raft import Configuration
from .command import Command, Operation
from .kv_state import Query
from .transaction import STEPS

MAX_NAME_LENGTH: Final = 1024
"""The maximum length of a key or session name, in characters."""
MAX_TIMEOUT_S: Final = 3600.0
MAX_PARTS: Final = 1000
"""The maximum number of keys in a read or steps in a transaction."""
INT64_MAX: Final = (1 << 63) - 1


class BadRequest(Exception):
    """A client request is invalid. The message explains why."""


class ReadMode(StrEnum):
    LINEARIZABLE = "linearizable"
    LEASE = "lease"
    SEQUENTIAL = "sequential"
    STALE = "stale"


class Read(NamedTuple):
    query: Query
    mode: ReadMode
    min_index: int
    timeout_s: float


class _Payload(NamedTuple):
    """A command without its session fields."""

    operation: Operation
    key: str = ""
    value: Any = None
    second: Any = None


def parse_command(request: dict[str, Any]) -> Command:
    """Parses a request whose op is in COMMANDS. Raises BadRequest."""
    payload = COMMANDS[request["op"]](request)
    session, seq, opened = _session(request)
    return Command(payload.operation, session, seq, opened, payload.key, payload.value, payload.second)


def parse_read(request: dict[str, Any], default_timeout_s: float) -> Read:
    """Parses a read request. Raises BadRequest if it is invalid."""
    mode = request.get("mode", "linearizable")
    if not isinstance(mode, str) or mode not in _MODES:
        raise BadRequest("mode must be linearizable, lease, sequential or stale")
    timeout_s = request.get("timeout_s", default_timeout_s)
    if isinstance(timeout_s, bool) or not isinstance(timeout_s, int | float) or not 0 <= timeout_s <= MAX_TIMEOUT_S:
        raise BadRequest(f"timeout_s must be a number from 0 to {MAX_TIMEOUT_S:.0f}")
    return Read(_query(request), _MODES[mode], _integer(request, "min_index", default=0, minimum=0), timeout_s)


def parse_reconfigure(request: dict[str, Any]) -> Configuration:
    """Parses a membership change request. Raises BadRequest if it is invalid."""
    return Configuration(_node_names(request, "voters"), frozenset(), _node_names(request, "learners", default=()))


def parse_range(request: dict[str, Any]) -> tuple[int, int]:
    """Parses a request for log entries. Raises BadRequest if it is invalid."""
    first, last = request.get("first"), request.get("last")
    if type(first) is not int or type(last) is not int:
        raise BadRequest("first and last must be log indexes")
    return first, last


def parse_transfer(request: dict[str, Any]) -> str:
    """Parses a leadership transfer request and returns the target node. Raises BadRequest if it is invalid."""
    return _name(request, "to")


def _node_names(request: dict[str, Any], field: str, *, default: Any = None) -> frozenset[str]:
    names = request.get(field, default)
    if not isinstance(names, list | tuple):
        raise BadRequest(f"{field} must be a list of node names")
    return frozenset(_checked_name(name, f"each of {field}") for name in names)


def _query(request: dict[str, Any]) -> Query:
    if "keys" in request:
        keys = _list(request, "keys")
        return ["keys", *[_checked_name(key, "each of keys") for key in keys]]
    key = _name(request, "key")
    return ["contains", key, _element(request, "contains")] if "contains" in request else key


# Commands


def _write(request: dict[str, Any]) -> _Payload:
    return _Payload(Operation.WRITE, _name(request, "key"), _required(request, "value"), _ttl(request))


def _cas(request: dict[str, Any]) -> _Payload:
    return _Payload(Operation.CAS, _name(request, "key"), _required(request, "new"), _required(request, "expected"))


def _set_add(request: dict[str, Any]) -> _Payload:
    return _Payload(Operation.SET_ADD, _name(request, "key"), _element(request, "element"))


def _set_remove(request: dict[str, Any]) -> _Payload:
    return _Payload(Operation.SET_REMOVE, _name(request, "key"), _element(request, "element"))


def _counter_add(request: dict[str, Any]) -> _Payload:
    return _Payload(Operation.COUNTER_ADD, _name(request, "key"), _integer(request, "amount", minimum=~INT64_MAX))


def _enqueue(request: dict[str, Any]) -> _Payload:
    element = _required(request, "element")
    if element is None:
        raise BadRequest("element must not be null, because null means that the queue is empty")
    return _Payload(Operation.ENQUEUE, _name(request, "key"), element)


def _dequeue(request: dict[str, Any]) -> _Payload:
    return _Payload(Operation.DEQUEUE, _name(request, "key"))


def _drain(request: dict[str, Any]) -> _Payload:
    return _Payload(Operation.DRAIN, _name(request, "key"))


def _acquire(request: dict[str, Any]) -> _Payload:
    return _Payload(Operation.ACQUIRE, _name(request, "key"), None, _ttl(request))


def _release(request: dict[str, Any]) -> _Payload:
    return _Payload(Operation.RELEASE, _name(request, "key"), _integer(request, "token", minimum=1))


def _generate(request: dict[str, Any]) -> _Payload:
    return _Payload(Operation.GENERATE)


def _transact(request: dict[str, Any]) -> _Payload:
    return _Payload(Operation.TRANSACT, "", [_step(step) for step in _list(request, "steps")])


def _step(step: Any) -> list[Any]:
    if not isinstance(step, list) or len(step) != 3:
        raise BadRequest("each step must be a list of operation, key and value")
    name, key, argument = step
    if not isinstance(name, str) or name not in STEPS:
        raise BadRequest(f"a step's operation must be one of {', '.join(STEPS)}")
    if name in ("add", "at-least"):
        argument = _checked_integer(argument, f"the value of {name}", ~INT64_MAX)
    return [name, _checked_name(key, "the key of each step"), None if name in ("r", "none") else argument]


COMMANDS: Final[dict[str, Callable[[dict[str, Any]], _Payload]]] = {
    "write": _write,
    "cas": _cas,
    "set-add": _set_add,
    "set-remove": _set_remove,
    "counter-add": _counter_add,
    "enqueue": _enqueue,
    "dequeue": _dequeue,
    "drain": _drain,
    "acquire": _acquire,
    "release": _release,
    "generate": _generate,
    "txn": _transact,
}
"""The parser of every op that becomes a log entry."""


# Fields


def _session(request: dict[str, Any]) -> tuple[str, int, int]:
    if "session" not in request:
        if "seq" in request or "opened" in request:
            raise BadRequest("seq and opened need a session")
        return "", 0, -1
    return (
        _name(request, "session"),
        _integer(request, "seq", minimum=1),
        _integer(request, "opened", default=-1, minimum=0),
    )


def _required(request: dict[str, Any], field: str) -> Any:
    if field not in request:
        raise BadRequest(f"{field} is missing")
    return request[field]


def _name(request: dict[str, Any], field: str) -> str:
    return _checked_name(_required(request, field), field)


def _checked_name(name: Any, label: str) -> str:
    if not isinstance(name, str) or not 0 < len(name) <= MAX_NAME_LENGTH:
        raise BadRequest(f"{label} must be a string of 1 to {MAX_NAME_LENGTH} characters")
    if not name.isascii():
        _check_text(name, label)
    return name


def _check_text(name: str, label: str) -> None:
    """Rejects lone surrogates, which JSON allows but UTF-8 cannot encode."""
    try:
        name.encode()
    except UnicodeEncodeError:
        raise BadRequest(f"{label} is not valid Unicode") from None


def _integer(request: dict[str, Any], field: str, *, default: int | None = None, minimum: int) -> int:
    if field not in request and default is not None:
        return default
    return _checked_integer(_required(request, field), field, minimum)


def _checked_integer(number: Any, label: str, minimum: int) -> int:
    if isinstance(number, bool) or not isinstance(number, int) or not minimum <= number <= INT64_MAX:
        raise BadRequest(f"{label} must be a 64-bit integer of at least {minimum}")
    return number


def _ttl(request: dict[str, Any]) -> int | None:
    return _integer(request, "ttl_ms", minimum=1) if "ttl_ms" in request else None


def _element(request: dict[str, Any], field: str) -> str | int:
    """Returns a valid set element."""
    element = _required(request, field)
    if isinstance(element, bool) or not isinstance(element, str | int):
        raise BadRequest(f"{field} must be a string or an integer")
    if isinstance(element, int):
        return _checked_integer(element, field, ~INT64_MAX)
    _check_text(element, field)
    return element


def _list(request: dict[str, Any], field: str) -> list[Any]:
    items = _required(request, field)
    if not isinstance(items, list) or not 1 <= len(items) <= MAX_PARTS:
        raise BadRequest(f"{field} must be a list of 1 to {MAX_PARTS} items")
    return items


_MODES: Final[dict[str, ReadMode]] = {mode.value: mode for mode in ReadMode}
