"""Turns a decoded table into its likeliest history. `interpret` takes these steps:

1. Infer the layout: the *role* of each field, which is what the field holds, such as `process`.
2. Normalize the table, and survey the choices that it leaves open, such as whether `shard` is part of the key.
3. Build the history with the likeliest option of each choice. Other combinations (*readings*) are built on demand.
4. Reject or doubt that history if its values seem to be in other fields.

An error in steps 2 to 4 gets advice: if possible, a --map option with which a trial of all four steps succeeds.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from copy import deepcopy
from dataclasses import replace
from functools import partial
from types import NoneType
from typing import Final, NamedTuple

import msgspec

from raftstorm.checkers.errors import BadOption
from raftstorm.checkers.events import EventType
from raftstorm.checkers.formats.choices import role_choices
from raftstorm.checkers.formats.csv_rows import parse_cells
from raftstorm.checkers.formats.field_map import FieldMap, normal_name
from raftstorm.checkers.formats.history_builder import NO_OPERATIONS, ReadOptions, reject_unusable_values
from raftstorm.checkers.formats.layouts import drop_zero_values, name_completions, split_objects
from raftstorm.checkers.formats.map_hints import (
    describe_fields,
    likely_entries,
    likely_types,
    likely_values,
    unused_fields_remark,
)
from raftstorm.checkers.formats.map_inference import absent_values, infer_map
from raftstorm.checkers.formats.outcome_columns import OutcomeColumns
from raftstorm.checkers.formats.porcupine_json import name_numbered_operations
from raftstorm.checkers.formats.records import NATIVE_FIELDS, OWN_FIELDS
from raftstorm.checkers.formats.table import Table, short_repr
from raftstorm.checkers.formats.table_history import history_from_table
from raftstorm.checkers.formats.unused_fields import may_matter, unused_field_choices
from raftstorm.checkers.history import READS, Choice, History, HistoryError, Readings, Rival
from raftstorm.checkers.operations.timestamp_order import apply_order
from raftstorm.checkers.readings import WAY_OUT

CONVERTED: Final = "python"
"""The format of operations that a user's function yields."""
ROW_FORMATS: Final = ("csv", "json-rows", "porcupine-json", "etcd-report")
_JEPSEN_ROLES: Final = ("process", "type", "f", "value")
_NEEDS_MAP: Final = re.compile(
    r"has no '\w+' field$|has a value|unrecognized value|field is needed|ends before it starts"
)
"""Matches the errors that --map may resolve, which therefore list the file's fields."""


class Source(NamedTuple):
    """A decoded file, and what the user said about it."""

    format: str
    table: Table
    given: FieldMap
    """The user's --map entries."""
    options: ReadOptions
    is_trial: bool = False
    """True while entries are tested before they are suggested. A trial makes no suggestions of its own."""

    @property
    def builtin(self) -> bool:
        """True if the model is one of ours, so that the meanings of the operations are known."""
        return not self.options["verbatim"]

    @property
    def has_jepsen_names(self) -> bool:
        fields = self.given.completed(self.table.columns).fields
        return all(normal_name(fields.get(role, "")) == role for role in _JEPSEN_ROLES)

    @property
    def home_made(self) -> bool:
        """True if the format does not define its fields, as in CSV. Only such a file needs most of the guessing."""
        if self.format == "jepsen-json":
            return not (self.has_jepsen_names and "index" in self.given.completed(self.table.columns).fields)
        return self.format in ("csv", "json-rows", "porcupine-json")


class _Layout(NamedTuple):
    """The result of step 1."""

    flat_table: Table
    """The table with a column for each member of a nested object, such as `req.key`."""
    client_rows: Table
    """The same without the rows of the nemesis."""
    entries_from_values: list[str]
    """The --map entries that follow from the fields' values, such as type.ok=Finish."""
    mapping: FieldMap
    """Those entries, the user's, and the roles that follow from the fields' names."""


class _Survey(NamedTuple):
    """The result of step 2."""

    normalized_table: Table
    unmapped: list[str]
    """The fields that have values, but no role."""
    choices: list[Choice]
    columns: OutcomeColumns | None
    """The fields by operation. They are not computed if the format leaves nothing to guess."""


def interpret(source: Source) -> History:
    layout = _infer_layout(source)
    mapping = deepcopy(layout.mapping)  # reading a column adds entries, which must not reach the advice
    unmatched_remark = _unmatched_entries_remark(layout.client_rows, mapping)
    with _advice_on_error(source, layout):
        survey = _survey(source, layout, mapping)
    if source.home_made and survey.columns and survey.columns.defines_nil():
        source = source._replace(options=with_nil_as_missing_key(source.options))
    with _advice_on_error(source, layout):
        history = _likeliest_history(source, layout, survey)
        if source.builtin and source.format != CONVERTED:
            history = _validate(source, layout, survey, mapping, history)
    return history.with_remark(unmatched_remark, _unused_fields_remark(source, history, survey.unmapped))


def with_nil_as_missing_key(options: ReadOptions) -> ReadOptions:
    """Makes a read of nil count as a read of a missing key, unless the user has said what it means."""
    return options | {"ignore_nil_reads": bool(options.get("ignore_nil_reads"))}


# Step 1: the layout


def _infer_layout(source: Source) -> _Layout:
    table = source.table.copy()
    nested_fields = split_objects(table, source.given, automatic=source.home_made, values=source.builtin)
    client_rows = table.clients(source.given.completed(table.columns).fields.get("process"))
    if not client_rows.lines:
        raise HistoryError(table.lines[0] if table.lines else 1, NO_OPERATIONS)
    mapping = infer_map(client_rows, source.given)
    entries: list[str] = []
    if source.home_made and not mapping.has_rows:  # each record is an event, and not a whole operation
        entries += likely_types(client_rows, mapping)
        mapping = mapping.extended(entries)
    if candidates := mapping.unused(nested_fields):
        with suppress(HistoryError):
            entries += likely_values(client_rows, mapping, candidates)
            mapping = mapping.extended(entries)
    return _Layout(table, client_rows, entries, mapping)


# Step 2: the survey


def _survey(source: Source, layout: _Layout, mapping: FieldMap) -> _Survey:
    choices: list[Choice] = []
    if source.format == "porcupine-json":
        choices += name_numbered_operations(layout.flat_table, mapping)
    table = _normalized(source, layout.flat_table, mapping)
    clients = table.clients(mapping.fields.get("process"))
    unmapped = [name for name in mapping.unused(clients.columns) if _has_values(clients, name)]

    if source.format == CONVERTED:
        if unknown := _without_own_fields(unmapped):
            raise HistoryError(clients.lines[0], f"an operation has the unknown field {short_repr(unknown[0])}")
        return _Survey(table, unmapped, choices, columns=None)
    if source.home_made:
        doubtful_fields = unmapped
    else:
        doubtful_fields = [name for name in unmapped if _may_matter_in_known_format(clients, mapping, name)]
        if not doubtful_fields and mapping.fields.keys().isdisjoint(("status", "success")):
            return _Survey(table, unmapped, choices, columns=None)

    declared = replace(deepcopy(layout.mapping), fields=source.given.fields)  # without the inferred roles
    columns = OutcomeColumns(clients, mapping, declared, builtin=source.builtin, home_made=source.home_made)
    may_extend_key = source.home_made or "key" not in mapping.fields
    choices += role_choices(columns)
    choices += unused_field_choices(columns, doubtful_fields, may_extend_key=may_extend_key)
    return _Survey(table, unmapped, choices, columns)


def _normalized(source: Source, flat_table: Table, mapping: FieldMap) -> Table:
    """Returns the table in the form that all readings start from. Raises HistoryError for a missing field."""
    table = flat_table.copy()
    expects_rows = source.format in (*ROW_FORMATS, CONVERTED) and "type" not in mapping.fields
    has_rows = mapping.has_rows or expects_rows
    _require_fields(source.format, table, mapping, has_rows=has_rows)
    if has_rows and source.options.get("order") == "lines":
        raise BadOption(f"--order lines does not apply to {source.format}, where start and end times give the order.")
    if source.home_made and not has_rows:
        name_completions(table, mapping)
    if table.untyped:
        parse_cells(table, mapping, strings=source.builtin and source.options.get("strings"))
    if source.home_made and source.builtin:
        drop_zero_values(table, mapping)
    return table


def _require_fields(format: str, table: Table, mapping: FieldMap, *, has_rows: bool) -> None:
    required = ("f", "start", "end") if has_rows else ("type",)
    missing = [role for role in required if role not in mapping.fields]
    if format == "porcupine-kv" and "key" not in (*mapping.fields, *table.columns):
        missing.append("key")
    is_derivable = "duration" in mapping.fields and missing in (["start"], ["end"])
    if missing and not is_derivable:
        record = "row" if has_rows else "event"
        raise HistoryError(table.lines[0], f"the {record} has no {missing[0]!r} field")


def _has_values(table: Table, name: str) -> bool:
    return not {*map(type, table.values(name))} <= {NoneType}


def _without_own_fields(names: Iterable[str]) -> list[str]:
    """Omits the fields that raftstorm itself writes, which are read without a mapping."""
    return [name for name in names if name not in OWN_FIELDS]


def _may_matter_in_known_format(table: Table, mapping: FieldMap, name: str) -> bool:
    if name in NATIVE_FIELDS:  # such a field, like `node`, is never the key
        return may_matter(table.values(name), keyed=True)
    return name not in OWN_FIELDS and may_matter(table.values(name), keyed="key" in mapping.fields)


# Step 3: the history


def _likeliest_history(source: Source, layout: _Layout, survey: _Survey) -> History:
    settled_entries = _likeliest_entries(choice for choice in survey.choices if len(choice.options) == 1)
    open_choices = [choice for choice in survey.choices if len(choice.options) > 1]
    settled = source.given.extended([*layout.entries_from_values, *settled_entries])
    read = partial(_build_reading, source, layout, survey.normalized_table, settled)
    history = read(_likeliest_entries(open_choices))
    if survey.columns is None:
        return history
    zero = survey.columns.zero() if source.home_made else None
    return history.annotated(readings=Readings(open_choices, read, source.given.option, zero))


def _likeliest_entries(choices: Iterable[Choice]) -> list[str]:
    return [entry for choice in choices for entry in choice.options[0].entries]


def _build_reading(source: Source, layout: _Layout, table: Table, settled: FieldMap, chosen: Sequence[str]) -> History:
    """Builds a history from the entries that all readings share, and the entries of the `chosen` options."""
    entries = settled.extended(chosen)
    mapping = infer_map(layout.client_rows, entries)
    marks_missing_keys = any("absent" in meanings.values() for meanings in entries.values.values())
    options = with_nil_as_missing_key(source.options) if marks_missing_keys else source.options
    table = table.copy()
    if mapping.key_fields and not mapping.has_rows:
        name_completions(table, mapping)
    history = history_from_table(source.format, table, mapping, entries, options)
    return apply_order(history.annotated(mapping=mapping.entries()), options.get("order"))


# Step 4: validation


def _validate(source: Source, layout: _Layout, survey: _Survey, mapping: FieldMap, history: History) -> History:
    columns = survey.columns
    unused = _without_own_fields(survey.unmapped)
    if columns is None or not source.home_made:
        reject_unusable_values(history, mapping, unused)
        return history
    if unused and "expected" not in mapping.fields and "cas" in columns.counts:
        for op in history.operations:
            if op.f == "cas" and not isinstance(op.invoke.value, list | tuple):
                raise HistoryError(history.line_of(op.invoked), "the cas has no 'expected' field")
    reject_unusable_values(history, mapping, unused)
    if any(columns.informative):  # some read returned a value that was written
        return history
    return _doubt_results(source, layout, history, columns, columns.holders(unused))


def _doubt_results(
    source: Source, layout: _Layout, history: History, columns: OutcomeColumns, holders: Sequence[str]
) -> History:
    """Handles a history in which no read returns anything that was written.

    The results are probably in another form, or in one of the fields `holders`."""
    why = "no read returns anything that was written, so the file may have been misread"
    if holders and (option := _suggestion(source, layout)):
        ignore = source.given.option(*(f"ignore={name}" for name in holders))
        return history.annotated(doubt=f"{why}: try {option}, or pass {ignore} if that field is not the result")
    if not columns.is_register or not columns.written:
        return history
    reads = [op for op in history.operations if op.f in READS and op.outcome is EventType.OK and op.value]
    role = columns.result_role or "value"
    is_confirmed_by_user = "ok" in source.given.values.get(role, {}).values()
    if is_confirmed_by_user or not reads:
        return history
    types = {type(value) for value in columns.written}
    if source.has_jepsen_names and all(type(op.value) in types and str(op.value).isalnum() for op in reads):
        return history  # plain values in standard fields are unlikely to have been misread
    # A verdict counts only if a second history, in which these reads are indeterminate, gets the same verdict.
    without_results = (msgspec.structs.replace(op.completion, type=EventType.INFO) for op in reads if op.completion)
    advice = (
        f"{why} (line {history.line_of(reads[0].returned)} has {short_repr(reads[0].value)}): pass "
        f"{source.given.option(f'{role}.ok=*')} if the system returned such values; otherwise {WAY_OUT}"
    )
    return history.annotated(rival=Rival(partial(history.with_events, [*without_results]), advice, lenient=True))


# Advice and remarks


@contextmanager
def _advice_on_error(source: Source, layout: _Layout) -> Iterator[None]:
    try:
        yield
    except HistoryError as error:
        if option := _suggestion(source, layout):
            advice = f"; try {option}"
        elif _NEEDS_MAP.search(error.reason):
            advice = f"; {describe_fields(layout.client_rows)}; {WAY_OUT}"
        else:
            advice = f"; {WAY_OUT}" if source.home_made else ""
        raise HistoryError(error.line, error.reason + advice) from None


def _suggestion(source: Source, layout: _Layout) -> str:
    """Returns a --map option that was tried and reads the file plausibly, or an empty string."""
    if source.is_trial:
        return ""
    with suppress(BadOption, HistoryError):
        if entries := likely_entries(layout.client_rows, layout.mapping):
            history = interpret(source._replace(given=source.given.extended(entries), is_trial=True))
            if not (history.doubt or history.rival):
                return source.given.option(*entries)
    return ""


def _unmatched_entries_remark(table: Table, mapping: FieldMap) -> str:
    entries = [f"{scope}.{mapping.values[scope][text]}={text}" for scope, text in absent_values(table, mapping)]
    return f"These --map entries match no value: {', '.join(entries)}." if entries else ""


def _unused_fields_remark(source: Source, history: History, unmapped: Sequence[str]) -> str:
    """Lists the unmapped fields to which no choice gave a role. That includes the fields that a choice ignored."""
    with_role = FieldMap.parse({**history.mapping, "ignore": []}).names
    names = unmapped if source.home_made else _without_own_fields(unmapped)
    return unused_fields_remark(name for name in names if name not in with_role)
