"""Completes the user's --map entries for one file, and rejects entries that do not fit the file.

Each field first gets the role that its name suggests (field_map.py): `client_id` holds the `process`, for example. The
steps here then correct the guesses that depend on the data. They modify `mapping`, and never `given`, the user's part.
"""

from __future__ import annotations

from copy import deepcopy

from raftstorm.checkers.errors import BadOption, suggest
from raftstorm.checkers.formats.field_map import (
    FLAGS,
    OUTCOMES,
    READ_MODES,
    VOCABULARY,
    FieldMap,
    bare_name,
    is_log_key_part,
    is_within,
    matches_pattern,
    role_of,
    role_of_scope,
    spellings,
)
from raftstorm.checkers.formats.table import Table
from raftstorm.checkers.formats.translation import translate_column


def infer_map(table: Table, given: FieldMap) -> FieldMap:
    """Returns the complete mapping for a table. Raises BadOption."""
    for name in given.names:
        if not any(is_within(column, name) for column in table.columns):
            raise BadOption(f"--map: the operations have no field {name!r}: {suggest(name, table.columns)}")
    mapping = given.completed(table.columns)
    has_rows = mapping.has_rows and not _has_invocations(table, mapping)
    _drop_inapplicable_roles(given, mapping, has_rows=has_rows)
    _drop_unrelated_read_field(table, given, mapping)
    _settle_ambiguous_names(table, given, mapping, has_rows=has_rows)
    if "offset" in mapping.fields:
        _settle_log_fields(table, given, mapping)

    for role in map(role_of_scope, given.values):
        if role not in mapping.fields:
            raise BadOption(f"--map translates values of {role}, but no field has that role: add {role}=FIELD.")
    if mapping.fields.keys() >= {"start", "end", "duration"}:
        raise BadOption("--map duration does not apply to a file with both start and end times.")
    _match_flag_synonyms(table, mapping)
    _reject_misspelled_outcomes(table, mapping)
    return mapping


def _has_invocations(table: Table, mapping: FieldMap) -> bool:
    meanings = mapping.values.get("type", {})
    return any(meanings.get(text, text) == "invoke" for text in spellings(table, mapping.fields.get("type")))


def _drop_inapplicable_roles(given: FieldMap, mapping: FieldMap, *, has_rows: bool) -> None:
    record = "operation" if has_rows else "event"
    inapplicable_roles = ("time", "index") if has_rows else ("start", "end", "duration")
    for role in inapplicable_roles:
        if role in given.fields:
            raise BadOption(f"--map {role} does not apply to a file with one record per {record}.")
        mapping.fields.pop(role, None)


def _drop_unrelated_read_field(table: Table, given: FieldMap, mapping: FieldMap) -> None:
    """Drops a field named `read` that holds no read mode. Other tools use this name for other things."""
    if not _mentions(given, "read") and spellings(table, mapping.fields.get("read")).isdisjoint(READ_MODES):
        mapping.fields.pop("read", None)


def _mentions(given: FieldMap, role: str) -> bool:
    return role in given.fields or role in given.values


def _settle_ambiguous_names(table: Table, given: FieldMap, mapping: FieldMap, *, has_rows: bool) -> None:
    """Decides whether `type` or `kind` names the operation, and which of several fields is the status."""
    is_type_inferred = "type" in mapping.fields and "type" not in given.fields
    if has_rows and is_type_inferred and "f" not in mapping.fields:
        mapping.fields["f"] = mapping.fields.pop("type")
    for name in given.unused(table.columns):
        if bare_name(name) == "kind":
            if spellings(table, name) & {"read", "get", "write", "put", "set"}:
                mapping.fields.setdefault("f", name)
        elif bare_name(name) == "result":
            if has_rows and _is_result_the_status(table, mapping, name):
                mapping.fields = {role: field for role, field in mapping.fields.items() if field != name}
                mapping.fields["status"] = name
        elif not _mentions(given, "status") and _is_better_status(table, mapping, name):
            mapping.fields["status"] = name


def _is_result_the_status(table: Table, mapping: FieldMap, name: str) -> bool:
    """Returns True if the field holds only outcomes, no other field holds them, and another holds the response."""
    if "type" in mapping.fields or "status" in mapping.fields:
        return False
    has_other_response = any(mapping.fields.get(role) not in (None, name) for role in ("value", "output"))
    return has_other_response and spellings(table, name) <= OUTCOMES.keys()


def _is_better_status(table: Table, mapping: FieldMap, name: str) -> bool:
    """Returns True for a second status field with words such as "ok", if the first has only numeric codes."""
    current_name = mapping.fields.get("status")
    if role_of(name) != "status" or name == current_name:
        return False
    codes = spellings(table, current_name) - {""}
    words = spellings(table, name) - {""}
    return bool(words) and words <= OUTCOMES.keys() and all(code.isdecimal() for code in codes)


def _settle_log_fields(table: Table, given: FieldMap, mapping: FieldMap) -> None:
    """Drops an inferred offset field unless the file is of a log. A log's default key is its topic and partition."""
    if "offset" not in given.fields and "poll" not in translate_column(table, deepcopy(mapping), "f"):
        del mapping.fields["offset"]
    elif "key" not in mapping.fields:
        for name in mapping.unused(table.columns):
            if is_log_key_part(name):
                mapping.add("key", name)


def _match_flag_synonyms(table: Table, mapping: FieldMap) -> None:
    """Applies an entry for the value 0 to a file that writes false instead, and so on for all flags."""
    for scope, text in absent_values(table, mapping):
        if text not in FLAGS:
            continue
        unmapped = _unmapped_standard_values(table, mapping, scope)
        if synonyms := [value for value in unmapped if FLAGS.get(value) == FLAGS[text]]:
            meaning = mapping.values[scope].pop(text)
            mapping.values[scope].update(dict.fromkeys(synonyms, meaning))


def _reject_misspelled_outcomes(table: Table, mapping: FieldMap) -> None:
    """Raises BadOption if an entry matches nothing, and may have been meant for a value with a default meaning."""
    for role, text in absent_values(table, mapping):
        if role not in ("type", "status", "success"):
            continue
        meaning = mapping.values[role][text]
        for other in _unmapped_standard_values(table, mapping, role):
            default = VOCABULARY[role][other]
            if default not in (meaning, "invoke", "ok", "true"):
                raise BadOption(
                    f"--map: {mapping.fields[role]!r} is never {text!r}, but it is {other!r}: add "
                    f"{role}.{meaning}={other} if you meant that value, or else {role}.{default}={other}."
                )


def _unmapped_standard_values(table: Table, mapping: FieldMap, scope: str) -> list[str]:
    """Returns the spellings in the file that have a default meaning, and no entry in this scope."""
    role = role_of_scope(scope)
    standard = spellings(table, mapping.fields[role]) & VOCABULARY.get(role, {}).keys()
    return sorted(standard - mapping.values[scope].keys())


def absent_values(table: Table, mapping: FieldMap) -> list[tuple[str, str]]:
    """Returns the entries that match no value in the file, such as ("type", "finish") for type.ok=Finish."""
    absent = []
    for scope, meanings in mapping.values.items():
        texts = spellings(table, mapping.fields[role_of_scope(scope)])
        for pattern in sorted(meanings.keys() - texts):
            matches_by_wildcard = "*" in pattern and any(matches_pattern(pattern, text) for text in texts)
            if not matches_by_wildcard:
                absent.append((scope, pattern))
    return absent
