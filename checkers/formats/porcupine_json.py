"""Decodes `porcupine.Operation` values as Go marshals them, including those in etcd's robustness test reports.

Input and Output are the test author's own types. For built-in models their members become fields, such as Input.Op. A
custom model receives both unchanged.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from raftstorm.checkers.formats.field_map import FieldMap, role_of
from raftstorm.checkers.formats.json_objects import decode_json, parse_objects
from raftstorm.checkers.formats.map_hints import operation_shapes
from raftstorm.checkers.formats.table import Table
from raftstorm.checkers.history import Choice, HistoryError, Option

ETCD_REQUESTS: Final = ("range", "txn", "leaseGrant", "leaseRevoke", "compact", "defragment")
EXAMPLE_NUMBERS: Final = {"0": "get", "1": "put", "2": "append"}
"""The Op numbers of Porcupine's key-value example. Other authors have their own."""


def decode_porcupine(data: bytes, given: FieldMap, *, verbatim: bool) -> Table:
    table = decode_json(data)
    fields = FieldMap().completed(table.columns).fields
    arguments = table.values(fields.get("input"))
    for line, argument in zip(table.lines, arguments, strict=True):
        if argument in (None, {}):
            raise HistoryError(line, "Input is missing or empty: Go marshals only exported (capitalized) fields")
    if not verbatim:
        for role in ("input", "output"):
            if role in fields:
                table.split(fields[role], keep=fields[role] in given.fields.values())
    if verbatim and given.fields.get("f", "Input.Op") == "Input.Op":
        names = [
            {name.lower(): each for name, each in one.items()}.get("op") if isinstance(one, dict) else None
            for one in arguments
        ]
        table.columns["Input.Op"] = [name if isinstance(name, str) or "f" in given.values else "call" for name in names]
    return table


def name_numbered_operations(table: Table, mapping: FieldMap) -> list[Choice]:
    """Adds the example's Op numbers to the mapping if the values fit them. Returns a choice if others fit too."""
    shapes = operation_shapes(table, mapping)
    fits = {"0": ("get", "delete"), "1": ("put",), "2": ("put",)}  # a get that finds nothing has neither value
    if "f" in mapping.values or "key" not in mapping.fields or any(f not in fits.get(n, ()) for n, f in shapes.items()):
        return []
    mapping.values |= {"f": {number: EXAMPLE_NUMBERS[number] for number in shapes}} if shapes else {}
    if "2" not in shapes:
        return [Choice("", [Option(tuple(f"f.{EXAMPLE_NUMBERS[number]}={number}" for number in shapes), "")])]
    numbers, inputs, outputs = (table.values(mapping.fields.get(role)) for role in ("f", "input", "output"))
    written = {str(value): number for number, value in zip(numbers, inputs, strict=True) if number}
    lengths = {*map(len, written)}
    combined = {text for text in map(str, filter(None, outputs)) if text not in written}
    appends = {written.get(text[-length:]) for text in combined for length in lengths} - {None}
    options = [
        Option(("f.get=0", "f.put=1", "f.append=2"), "2 appends"),
        Option(("f.get=0", "f.append=1", "f.put=2"), "1 appends"),
    ]
    return [Choice("which Op is append", options[: 1 if appends == {2} else 2])]


def is_etcd_request(value: Any) -> bool:
    return isinstance(value, dict) and value.get("Type") in ETCD_REQUESTS


def etcd_operations(data: bytes) -> Iterator[tuple[int, dict[str, Any]]]:
    for line, operation in parse_objects(data):
        parts = {role_of(name): operation.pop(name) for name in [*operation] if role_of(name) in ("input", "output")}
        try:
            request, response = _without_zero_values(parts["input"]), _without_zero_values(parts["output"])
            f = request["Type"]
            operation |= {"Input.Type": f, "Input": request.get(f[0].upper() + f[1:]), "Output": response}
            operation["Error"] = response.get("Error")
        except (LookupError, TypeError, AttributeError):
            raise HistoryError(line, "expected an etcd request in Input and its response in Output") from None
        if "Persisted" in response or "PartialResponse" in response:
            raise HistoryError(line, "partial responses are not supported: use each client's operations.json instead")
        yield line, operation


def _without_zero_values(value: Any) -> Any:
    """Drops fields with Go's zero value, which some etcd versions omit and others write."""
    if isinstance(value, dict):
        return {name: kept for name, item in value.items() if (kept := _without_zero_values(item))}
    return [*map(_without_zero_values, value)] if isinstance(value, list) else value
