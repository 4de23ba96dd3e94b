"""Translates the values in a table's columns to their meanings, such as "Finish" to "ok", by a mapping (field_map.py).

A *role* is what a column holds, such as `status`, or `f` for the operation's name. A meaning is *declared* if an entry
of the mapping states it, either for all operations (`status.fail=409`) or for one kind (`get:status.absent=404`).
"""

from __future__ import annotations

from typing import Any

from raftstorm.checkers.formats.field_map import VOCABULARY, FieldMap, matches_pattern, spelling
from raftstorm.checkers.formats.table import Table, short_repr
from raftstorm.checkers.history import HistoryError


def translate_column(table: Table, mapping: FieldMap, role: str) -> list[Any]:
    """Returns what each row's value for a role means. Raises HistoryError for a value that has no meaning.

    Each default translation that it uses, such as SET to put, is added to `mapping` so that the user is shown it."""
    has_vocabulary = role == "f" or role in VOCABULARY
    if role not in mapping.fields or not has_vocabulary:
        return _without_placeholders(table, mapping, role)
    values = table.hashable(mapping.fields[role])
    if not _depends_on_operation(mapping, role):
        meanings = {value: _translate_and_record(table, mapping, role, value) for value in dict.fromkeys(values)}
        return [meanings[value] for value in values]
    rows = list(zip(values, declared_meanings(table, mapping, role), strict=True))
    undeclared_values = dict.fromkeys(value for value, declared in rows if not declared)
    defaults = {value: _translate_and_record(table, mapping, role, value) for value in undeclared_values}
    return [_null_as_none(declared) if declared else defaults[value] for value, declared in rows]


def _without_placeholders(table: Table, mapping: FieldMap, role: str) -> list[Any]:
    """Returns a column of arbitrary values, with None for placeholders such as MISSING after `value.null=MISSING`."""
    values = table.joined(mapping.key_fields) if role == "key" else table.values(mapping.fields.get(role))
    if not mapping.scopes(role):
        return values
    meanings_of_real_values = (None, "fail", "info") if role == "error" else (None, "ok")
    rows = zip(values, declared_meanings(table, mapping, role), strict=True)
    return [value if meaning in meanings_of_real_values else None for value, meaning in rows]


def _depends_on_operation(mapping: FieldMap, role: str) -> bool:
    return any(scope != role for scope in mapping.scopes(role))


def _translate_and_record(table: Table, mapping: FieldMap, role: str, value: Any) -> str | None:
    text = spelling(value)
    meaning = mapping.meaning(role, text) or VOCABULARY.get(role, {}).get(text)
    if meaning is None and role == "f" and isinstance(value, str):
        meaning = mapping.operation_name(value)
    if meaning is None and text:
        name = mapping.fields[role]
        line = table.lines[table.hashable(name).index(value)]
        raise HistoryError(line, f"{name!r} has the unrecognized value {short_repr(value)}")
    if meaning is not None and meaning.lower() != text:
        mapping.values.setdefault(role, {})[text] = meaning
    return _null_as_none(meaning)


def _null_as_none(meaning: str | None) -> str | None:
    return None if meaning == "null" else meaning


def declared_meanings(table: Table, mapping: FieldMap, role: str) -> list[str | None]:
    """Returns the declared meaning of each row's value for a role, or None where no entry matches."""
    values = table.hashable(mapping.fields[role])
    if not _depends_on_operation(mapping, role):
        by_value = {value: mapping.meaning(role, spelling(value)) for value in set(values)}
        return [by_value[value] for value in values]
    pairs = list(zip(translate_column(table, mapping, "f"), values, strict=True))
    by_pair = {(f, value): mapping.meaning(role, spelling(value), f) for f, value in set(pairs)}
    return [by_pair[pair] for pair in pairs]


def marked_outcomes(table: Table, mapping: FieldMap) -> list[str | None]:
    """Returns the outcome that entries such as `cas:fail=won=no` give to each row. Fail prevails over info."""
    outcomes: list[str | None] = [None] * len(table.lines)
    operations = translate_column(table, mapping, "f")
    for mark in mapping.marks:
        values = _filled_from_invocations(table, mapping, mark.name)
        matching = {value for value in set(values) if matches_pattern(mark.text, spelling(value))}
        for row, (f, value) in enumerate(zip(operations, values, strict=True)):
            if f == mark.f and value in matching and outcomes[row] != "fail":
                outcomes[row] = mark.outcome
    return outcomes


def _filled_from_invocations(table: Table, mapping: FieldMap, name: str) -> list[Any]:
    """Returns a field's values. A completion without a value gets the value of its invocation."""
    values = table.hashable(name)
    processes = table.hashable(mapping.fields.get("process"))
    invoked_with: dict[Any, Any] = {}
    for row, type_ in enumerate(translate_column(table, mapping, "type")):
        if type_ == "invoke":
            invoked_with[processes[row]] = values[row]
        elif values[row] is None:
            values[row] = invoked_with.get(processes[row])
    return values
