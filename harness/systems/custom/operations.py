"""The operations that a client may implement: validate their signatures and convert their results."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from inspect import Parameter, signature, unwrap
from typing import Any, Final

import msgspec

from raftstorm.checkers.operations.canonical_json import are_offset_records, is_integer
from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins import session
from raftstorm.harness.plugins.client import READ_MODES
from raftstorm.harness.plugins.declarations import declared_operations
from raftstorm.harness.plugins.system import Refused, Registers, Response
from raftstorm.harness.systems.custom.broker_operations import derived_operations

PROTOCOLS: Final = (
    *(Registers, session.Sets, session.Counters, session.Queues, session.Streams, session.Locks, session.Leases),
    *(session.KeptLocks, session.Ids, session.Transactions, session.Claims, session.Watches, session.RenewableLeases),
    *(session.Deliveries, session.Offsets, session.CommittedOffsets),
)
OPERATIONS: Final[Mapping[str, Any]] = {
    name: method for protocol in PROTOCOLS for name, method in vars(protocol).items() if not name.startswith("_")
}
OPTIONAL: Final = ("cas", "set_remove", "set_contains")
"""Workloads leave these operations out if the client does not have them."""
UPDATES: Final = (
    "write", "set_add", "set_remove", "counter_add", "enqueue", "publish", "release", "claim",
    "renew_for", "acknowledge", "commit_offset",
)  # fmt: skip
"""The return values of these operations are ignored, except as `REFUSALS` says."""
REFUSALS: Final = {
    "cas": "mismatch",
    **dict.fromkeys(("acquire", "acquire_for", "acquire_kept"), "held"),
    **dict.fromkeys(("release", "renew_for"), "not-held"),
    "claim": "condition-failed",
}
"""The operations that a system may refuse, with the reason for which the result `False` stands."""
LISTS: Final = ("set_read", "drain", "published", "transact", "read_together", "owners", "watch", "watch_to_newest")
BROKER_STEPS: Final = (
    ("enqueue", "dequeue", ("receive", "acknowledge")),
    ("publish", "published", ("poll",)),
    ("poll", "published", ("commit_offset", "committed_offset")),
)
"""Each row has a required operation, one that makes the client complete without the steps, and the steps."""


class BadResult(Exception):
    """A client method returned a value that cannot be recorded."""

    def __init__(self, method: Callable[..., Any], value: object, expected: str) -> None:
        self.expected = expected
        super().__init__(f"{describe_method(method)} returned {value!r:.60}, but must return {expected}")


def describe_method(method: Callable[..., Any]) -> str:
    code = getattr(unwrap(method), "__code__", None)
    return f"{code.co_name}() at {code.co_filename}:{code.co_firstlineno}" if code else repr(method)


def implemented(client: type[Any]) -> list[str]:
    """Returns the standard operations that a client has. One that it declares itself only shares the name."""
    own = declared_operations(client)
    names = [name for name in OPERATIONS if callable(getattr(client, name, None)) and name not in own]
    for required, alternative, steps in BROKER_STEPS:
        # A client that is complete without these methods may have helpers with the same names.
        if required not in names or (alternative in names and not all(_is_standard(client, step) for step in steps)):
            names = [name for name in names if name not in steps]
    return names


def _is_standard(client: type[Any], name: str) -> bool:
    """Returns whether the client has a method with exactly the documented parameters."""
    method = getattr(client, name, None)
    expected = {*signature(OPERATIONS[name]).parameters, "mode"}
    return callable(method) and {*signature(method).parameters, "mode"} == expected


def deletes_keys(client: type[Any]) -> bool:
    """Returns whether a client has `delete(key)`. Another method of that name is its own helper or operation."""
    if not callable(getattr(client, "delete", None)) or "delete" in declared_operations(client):
        return False
    return [*signature(client.delete).parameters][1:] == ["key"]


def accepted_keywords(client: type[Any], name: str) -> set[str]:
    """Returns the keyword arguments of an operation, such as `mode`, that the client's method declares."""
    declared = signature(getattr(client, name)).parameters
    offered = {p.name for p in signature(OPERATIONS[name]).parameters.values() if p.kind is Parameter.KEYWORD_ONLY}
    return offered if any(p.kind is Parameter.VAR_KEYWORD for p in declared.values()) else offered & declared.keys()


def validate(client: type[Any]) -> None:
    """Raises BadInput for the errors in a client class that are evident without a cluster."""
    label, names = client.__name__, implemented(client)
    if not names and not declared_operations(client):
        raise BadInput(f"{label} has no operations: add read(key) and write(key, value), for example.")
    if hasattr(getattr(client, "model", None), "step") and not declared_operations(client):
        raise BadInput(f"{label} has a model, but no method that is decorated with @operation for it to check.")
    available = {*names, *derived_operations(names), *OPTIONAL, "read_together"}
    for protocol in PROTOCOLS:
        group = [name for name in OPERATIONS if hasattr(protocol, name)]
        present = [name for name in names if name in vars(protocol)]
        if present and (missing := [name for name in group if name not in available]):
            raise BadInput(f"{label} has {present[0]}(), so it also needs {'() and '.join(missing)}().")
    _require_tuple(client, "client_ports", "port numbers", lambda item: isinstance(item, int) and 0 < item < 65536)
    _require_tuple(client, "read_modes", " or ".join(map(repr, READ_MODES)), READ_MODES.__contains__)
    for name in ("definite_errors", "not_leader_errors"):
        _require_tuple(client, name, "exception classes", lambda item: isinstance(item, type))
    _require_tuple(client, "expected_exit_codes", "exit codes", lambda item: isinstance(item, int) and 0 <= item < 256)
    for name in names:
        _validate_signature(client, name)


def _require_tuple(client: type[Any], name: str, items: str, is_valid: Callable[[Any], bool]) -> None:
    value = getattr(client, name)
    if not isinstance(value, tuple | list) or not all(map(is_valid, value)):
        raise BadInput(f"{client.__name__}.{name} must be a tuple of {items}, not {value!r}.")


def _validate_signature(client: type[Any], name: str) -> None:
    method, parameters = getattr(client, name), signature(OPERATIONS[name]).parameters
    positional = [p.name for p in parameters.values() if p.kind is not Parameter.KEYWORD_ONLY]
    # Dropping any of these arguments would change the meaning of the operation.
    essential = {"name", "after", "seconds"} | ({"mode"} if len(client.read_modes) > 1 else set())
    if getattr(client, "at_least_once", False) or "receive" in implemented(client):
        essential.remove("name")
    keywords = [keyword for keyword in parameters if keyword in essential and keyword not in positional]
    try:
        signature(method).bind(*positional, **dict.fromkeys([*keywords, *accepted_keywords(client, name)]))
    except TypeError:
        raise BadInput(f"{describe_method(method)} must take ({', '.join(positional + keywords)}).") from None


def to_response(client: type[Any], name: str, result: Any) -> Response:
    """Converts what a method returned. Raises Refused for a result that says "no", and BadResult."""
    method = getattr(client, name)
    response = result if isinstance(result, Response) else Response(value=result)
    if name == "cas":
        return _cas_response(method, result)
    if name == "set_contains":
        return msgspec.structs.replace(response, value=_truth(method, response.value))
    if name in REFUSALS and response.value is False:
        raise Refused(REFUSALS[name])
    value = None if name in UPDATES else response.value
    if name == "publish" and is_integer(response.value) and "poll" in implemented(client):
        return Response(log_index=response.value)
    if name == "committed_offset" and not (value is None or is_integer(value)):
        raise BadResult(method, value, "an integer offset, if there is one")
    if name == "poll":
        if not are_offset_records(value):
            raise BadResult(method, value, "a list of [offset, message] pairs with integer offsets")
        value = [list(record) for record in response.value]
    if name in LISTS:
        if not isinstance(value, Iterable) or isinstance(value, str | bytes | dict):
            raise BadResult(method, value, "a list")
        value = list(value)
    if not _is_recordable(value, text=name in ("generate", "transact", "watch", "watch_to_newest")):
        raise BadResult(method, value, "values as they were written: decode them with int() or json.loads()")
    return response if value is response.value else msgspec.structs.replace(response, value=value)


def _cas_response(method: Callable[..., Any], result: Any) -> Response:
    """The value of a `Response` may also be absent, or be the one that was found. No workload writes a 0."""
    response = result if isinstance(result, Response) else Response(value=_truth(method, result))
    if response.matched and response.value in (False, 0):
        raise Refused(REFUSALS["cas"])
    return response


def _truth(method: Callable[..., Any], value: object) -> bool:
    if value not in (True, False):
        raise BadResult(method, value, "True or False")
    return bool(value)


def _is_recordable(value: object, *, text: bool) -> bool:
    """Returns whether a value can go into the history.

    Non-JSON values and undecoded numbers cannot, because a checker would report them as values that were never
    written."""
    if value is None or isinstance(value, (int, float)):
        return True
    if isinstance(value, list | tuple | dict):
        return all(_is_recordable(item, text=text) for item in (value.values() if isinstance(value, dict) else value))
    return isinstance(value, str) and (text or not value.lstrip("-").isdecimal())
