"""Reads `porcupine.Operation` values as Go marshals them, including those in etcd's robustness test reports.

Input and Output are the test author's own types. Built-in models understand the key-value types of Porcupine's
examples, and etcd's. A custom model receives both unchanged.
"""

from __future__ import annotations

from typing import Any, Final, Unpack

from raftstorm.checkers.formats.file_decoding import reject_large
from raftstorm.checkers.formats.history_builder import RETURNING
from raftstorm.checkers.formats.json_objects import parse_objects
from raftstorm.checkers.formats.normalize import ReadOptions
from raftstorm.checkers.formats.operation_rows import Row, history_from_rows
from raftstorm.checkers.formats.records import short_repr
from raftstorm.checkers.history import History, HistoryError

KV_CODES: Final = ("get", "put", "append")
ETCD_REQUESTS: Final = ("range", "txn", "leaseGrant", "leaseRevoke", "compact", "defragment")
_HINT: Final = "use a custom model (--model FILE.py)"


def read_porcupine_json(data: bytes, **options: Unpack[ReadOptions]) -> History:
    rows, numbered = _operations(data), False
    for line, row in rows:
        code = _lowercase(row["input"]).get("op")
        if options.get("verbatim"):
            row["f"] = code if isinstance(code, str) else "call"
        else:
            numbered |= isinstance(code, int)
            row |= _key_value_fields(line, row["input"], row.get("output"))
    return history_from_rows(rows, **options).with_remark("Op 0 is read as get, 1 as put and 2 as append." * numbered)


def _operations(data: bytes) -> list[Row]:
    reject_large(data)
    rows = [(line, _lowercase(operation)) for line, operation in parse_objects(data)]
    for line, row in rows:
        row.pop("metadata", None)  # Porcupine only displays it
        if row.get("input") in (None, {}):
            raise HistoryError(line, "Input is missing or empty: Go marshals only exported (capitalized) fields")
    return rows


def _lowercase(value: Any) -> dict[str, Any]:
    return {name.lower(): item for name, item in value.items()} if isinstance(value, dict) else {}


def _key_value_fields(line: int, input_: Any, output: Any) -> dict[str, Any]:
    request, response = _lowercase(input_), _lowercase(output) if isinstance(output, dict) else {"value": output}
    f = request.get("op")
    if type(f) is int and 0 <= f < len(KV_CODES) and "key" in request:
        f = KV_CODES[f]
    if not isinstance(f, str):
        raise HistoryError(line, f"the operation in {short_repr(input_)} is unknown: name it in Op, or {_HINT}")
    if unknown := (request.keys() - {"op", "key", "value"}) | (response.keys() - {"value", "unknown"}):
        raise HistoryError(line, f"no built-in model checks the field {short_repr(min(unknown))}: {_HINT}")
    argument, result = request.get("value"), response.get("value")
    if f.lower() in RETURNING:  # Go writes the zero value into whichever side is unused
        argument = argument or None
    elif result is not False and f.lower() != "acquire":
        result = result or None
    status = {"status": "info"} if response.get("unknown") else {}
    return {"f": f, "key": request.get("key"), "input": argument, "output": result, **status}


def is_etcd_request(value: Any) -> bool:
    return isinstance(value, dict) and value.get("Type") in ETCD_REQUESTS


def read_etcd_report(data: bytes, **options: Unpack[ReadOptions]) -> History:
    rows = _operations(data)
    for line, row in rows:
        try:
            request, response = _without_zero_values(row["input"]), _without_zero_values(row["output"])
            f = request["Type"]
            row |= {"f": f, "input": request.get(f[0].upper() + f[1:]), "error": response.get("Error")}
        except (LookupError, TypeError, AttributeError):
            raise HistoryError(line, "expected an etcd request in Input and its response in Output") from None
        if "Persisted" in response or "PartialResponse" in response:
            raise HistoryError(line, "partial responses are not supported: use each client's operations.json instead")
        row["output"] = response
    options["verbatim"] = True
    return history_from_rows(rows, **options).with_remark("Only key-value requests were checked, not watches.")


def _without_zero_values(value: Any) -> Any:
    """Drops fields with Go's zero value, which some etcd versions omit and others write."""
    if isinstance(value, dict):
        return {name: kept for name, item in value.items() if (kept := _without_zero_values(item))}
    return [*map(_without_zero_values, value)] if isinstance(value, list) else value
