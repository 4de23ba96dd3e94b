"""Reads a file in any format by the same steps: decode it, map its fields to meanings, and validate the events.

`read_format` decodes the file into a `Table`, unless the fast path in raftstorm.py applies. `_Interpretation` infers
the mapping (map_inference.py), collects what the file leaves open (choices.py), and builds the likeliest history.

A file is *home-made* if its format does not define its fields, as in CSV. Only such a file needs most of the guessing.
A *reading* is one way to settle all the choices that a file leaves open. A field's *role* is what the field holds, such
as `process`. Throughout, `given` has the --map entries of the user, and `mapping` also has the inferred ones.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from copy import deepcopy
from dataclasses import replace
from functools import partial
from types import NoneType
from typing import Final, Unpack

import msgspec

from raftstorm.checkers.errors import BadOption
from raftstorm.checkers.events import EventType
from raftstorm.checkers.formats.choices import Choices
from raftstorm.checkers.formats.csv_rows import decode_csv, parse_cells
from raftstorm.checkers.formats.detect import reject_long_edn
from raftstorm.checkers.formats.edn import read_elements
from raftstorm.checkers.formats.edn_records import transcode_large
from raftstorm.checkers.formats.field_map import FieldMap, normal_name
from raftstorm.checkers.formats.file_decoding import decode_utf8, reject_large
from raftstorm.checkers.formats.history_builder import NO_OPERATIONS, ReadOptions, reject_unusable_values
from raftstorm.checkers.formats.jepsen_log import log_events
from raftstorm.checkers.formats.json_objects import decode_json
from raftstorm.checkers.formats.layouts import drop_zero_values, name_completions, split_objects, without_markers
from raftstorm.checkers.formats.map_hints import (
    describe_fields,
    likely_entries,
    likely_types,
    likely_values,
    unused_fields_remark,
)
from raftstorm.checkers.formats.map_inference import absent_values, infer_map
from raftstorm.checkers.formats.porcupine_json import decode_porcupine, etcd_operations, name_numbered_operations
from raftstorm.checkers.formats.raftstorm import decode_standard_lines, without_cut_line
from raftstorm.checkers.formats.records import NATIVE_FIELDS, OWN_FIELDS
from raftstorm.checkers.formats.table import Table, short_repr
from raftstorm.checkers.formats.table_history import history_from_table
from raftstorm.checkers.formats.unused_fields import UnusedFields, may_matter
from raftstorm.checkers.history import READS, Choice, History, HistoryError, Readings, Rival
from raftstorm.checkers.operations.timestamp_order import apply_order
from raftstorm.checkers.readings import WAY_OUT

CONVERTED: Final = "python"
"""The format of operations that a user's function yields."""
EDN_FORMATS: Final = ("jepsen-edn", "porcupine-kv", "elle-edn")
ROW_FORMATS: Final = ("csv", "json-rows", "porcupine-json", "etcd-report")
FORMATS: Final = ("raftstorm", *EDN_FORMATS, "jepsen-json", "jepsen-log", *ROW_FORMATS)
_JEPSEN_ROLES: Final = ("process", "type", "f", "value")
_NEEDS_MAP: Final = re.compile(
    r"has no '\w+' field$|has a value|unrecognized value|field is needed|ends before it starts"
)
"""Matches the errors that --map may resolve, which therefore list the file's fields."""
_EXPLICIT_NIL: Final = re.compile(rb":nil[\s,\]}]")
"""The keyword that export.py writes for a read of a missing key."""


def read_format(format: str, data: bytes, **options: Unpack[ReadOptions]) -> History:
    """Reads a history. Raises BadOption, and HistoryError with a suggestion for --map if one may help."""
    given = FieldMap.parse(options.get("map"))
    verbatim = options.get("verbatim", False)
    given.exact_operations = verbatim or format == "raftstorm"
    if format == "raftstorm":
        return _read_own_format(data, given, options)
    if format in EDN_FORMATS:
        if options.get("ignore_nil_reads") is None and _EXPLICIT_NIL.search(data):
            options["ignore_nil_reads"] = False
        reject_long_edn(data)
        json_lines = transcode_large(data)
        if json_lines is not None:
            return _read_json_lines(format, json_lines, given, options)
    return read_table(format, decode_table(format, data, given, verbatim), **options)


def _read_own_format(data: bytes, given: FieldMap, options: ReadOptions) -> History:
    options = options | {"ignore_nil_reads": bool(options.get("ignore_nil_reads"))}  # this format defines null
    json_lines, cut = without_cut_line(data)
    history = _read_json_lines("raftstorm", json_lines, given, options)
    if all(names == [role] for role, names in history.mapping.items()):
        history = history.annotated(mapping={})  # every field has its standard name, so there is no mapping to show
    return history.annotated(cut=cut)


def _read_json_lines(format: str, json_lines: bytes, given: FieldMap, options: ReadOptions) -> History:
    if format != "elle-edn":
        history = decode_standard_lines(json_lines, given, **options)  # the fast path, or None if it does not apply
        if history is not None:
            return apply_order(history, options.get("order"))
    return read_table(format, decode_json(json_lines), **options)


def decode_table(format: str, data: bytes, given: FieldMap, verbatim: bool) -> Table:
    reject_large(data)
    match format:
        case "csv":
            return decode_csv(data, given)
        case "jepsen-log":
            return Table.of(log_events(data))
        case "porcupine-json":
            return decode_porcupine(data, given, verbatim=verbatim)
        case "etcd-report":
            return Table.of(etcd_operations(data))
    return Table.of(read_elements(decode_utf8(data))) if format in EDN_FORMATS else decode_json(data)


def read_table(format: str, table: Table, **options: Unpack[ReadOptions]) -> History:
    given = FieldMap.parse(options.get("map"))
    options["verbatim"] = options.get("verbatim", False) or format == "etcd-report"
    given.exact_operations = options["verbatim"] or format == "raftstorm"
    if format == CONVERTED and options.get("ignore_nil_reads") is None:
        options["ignore_nil_reads"] = False
    remark = ""
    if format != CONVERTED:
        table, remark = without_markers(table, given)
    return _Interpretation(format, table, given, options).history().with_remark(remark)


class _Interpretation:
    """Builds a history from a table and the user's mapping.

    1. The constructor infers a provisional `_mapping` from the user's `_given` entries.
    2. `_first_reading` uses that mapping to normalize the table and to find the open choices.
    3. `_read` infers a new mapping for each reading, from `_given`, `_inferred_entries` and the reading's options.

    A `trial` tests a mapping before it is suggested to the user, and makes no suggestions of its own."""

    def __init__(self, format: str, table: Table, given: FieldMap, options: ReadOptions, trial: bool = False) -> None:
        self._format, self._given, self._options, self._trial = format, given, options, trial
        self._original_table = table
        self._table = table.copy()
        """The working copy, which `split_objects` and `_normalize_table` rewrite."""
        self._builtin = not options["verbatim"]
        """True if the model is one of ours, so that the meanings of the operations are known."""
        fields = given.completed(table.columns).fields
        self._has_jepsen_names = all(normal_name(fields.get(role, "")) == role for role in _JEPSEN_ROLES)
        if format == "jepsen-json":
            self._home_made = not (self._has_jepsen_names and "index" in fields)
        else:
            self._home_made = format in ("csv", "json-rows", "porcupine-json")

        nested_fields = split_objects(self._table, given, automatic=self._home_made, values=self._builtin)
        self._client_rows = self._table.clients(given.completed(self._table.columns).fields.get("process"))
        """The records of clients, without those of the nemesis."""
        if not self._client_rows.lines:
            raise HistoryError(table.lines[0] if table.lines else 1, NO_OPERATIONS)
        self._mapping = infer_map(self._client_rows, given)
        self._inferred_entries: list[str] = []
        """The --map entries that follow from the data, whatever the reading."""
        self._infer_from_values(nested_fields)

    def _infer_from_values(self, nested_fields: Iterable[str]) -> None:
        """Infers what the event types mean, and which nested fields, such as `req.v`, hold the values."""
        if self._home_made and not self._mapping.has_rows:
            self._add_inferred(likely_types(self._client_rows, self._mapping))
        if candidates := self._mapping.unused(nested_fields):
            with suppress(HistoryError):
                self._add_inferred(likely_values(self._client_rows, self._mapping, candidates))

    def _add_inferred(self, entries: Iterable[str]) -> None:
        self._inferred_entries += entries
        self._mapping = self._mapping.extended(self._inferred_entries)

    def history(self) -> History:
        try:
            return self._first_reading()
        except HistoryError as error:
            if option := self._suggestion():
                advice = f"; try {option}"
            elif _NEEDS_MAP.search(error.reason):
                advice = f"; {describe_fields(self._client_rows)}; {WAY_OUT}"
            else:
                advice = f"; {WAY_OUT}" if self._home_made else ""
            raise HistoryError(error.line, error.reason + advice) from None

    def _suggestion(self) -> str:
        """Returns a --map option that was tried and reads the file plausibly, or an empty string."""
        if self._trial:
            return ""
        with suppress(BadOption, HistoryError):
            if entries := likely_entries(self._client_rows, self._mapping):
                given = self._given.extended(entries)
                trial = _Interpretation(self._format, self._original_table, given, self._options, trial=True)
                history = trial.history()
                if not (history.doubt or history.rival):
                    return self._given.option(*entries)
        return ""

    def _first_reading(self) -> History:
        """Returns the history with the likeliest option of every choice, and with remarks on what was not used."""
        mapping = deepcopy(self._mapping)  # the steps below add entries, which must not reach `_suggestion`
        unmatched_remark = _unmatched_entries_remark(self._client_rows, mapping)
        name_choices = name_numbered_operations(self._table, mapping) if self._format == "porcupine-json" else []
        self._normalize_table(mapping)
        clients = self._table.clients(mapping.fields.get("process"))
        unmapped = [name for name in mapping.unused(clients.columns) if _has_values(clients, name)]
        if self._format == CONVERTED:
            if unknown := _without_own_fields(unmapped):
                raise HistoryError(clients.lines[0], f"an operation has the unknown field {short_repr(unknown[0])}")
            history = self._read([])
        else:
            columns, field_choices = self._find_choices(clients, mapping, unmapped)
            history = self._read_likeliest([*name_choices, *field_choices], columns)
            if self._builtin:
                history = self._validate(history, mapping, columns, _without_own_fields(unmapped))
        return history.with_remark(unmatched_remark, self._unused_fields_remark(history, unmapped))

    def _normalize_table(self, mapping: FieldMap) -> None:
        """Rewrites `_table` into the form that all readings start from. Raises HistoryError for a missing field."""
        table = self._table.copy()
        expects_rows = self._format in (*ROW_FORMATS, CONVERTED) and "type" not in mapping.fields
        has_rows = mapping.has_rows or expects_rows
        _require_fields(self._format, table, mapping, has_rows=has_rows)
        if has_rows and self._options.get("order") == "lines":
            raise BadOption(
                f"--order lines does not apply to {self._format}, where start and end times give the order."
            )
        if self._home_made and not has_rows:
            name_completions(table, mapping)
        if table.untyped:
            parse_cells(table, mapping, strings=self._builtin and self._options.get("strings"))
        if self._home_made and self._builtin:
            drop_zero_values(table, mapping)
        self._table = table

    def _find_choices(
        self, clients: Table, mapping: FieldMap, unmapped: Sequence[str]
    ) -> tuple[Choices | None, list[Choice]]:
        """Returns the table's columns by operation and the choices in them, or None and no choices if all is clear."""
        doubtful_fields = unmapped
        if not self._home_made:
            doubtful_fields = [name for name in unmapped if _may_matter_in_known_format(clients, mapping, name)]
            if not doubtful_fields and mapping.fields.keys().isdisjoint(("status", "success")):
                return None, []
        without_inferred_roles = replace(deepcopy(self._mapping), fields=self._given.fields)
        columns = UnusedFields(
            clients, mapping, without_inferred_roles, builtin=self._builtin, home_made=self._home_made
        )
        may_extend_key = self._home_made or "key" not in mapping.fields
        return columns, [*columns.of_roles(), *columns.of_unused(doubtful_fields, keys=may_extend_key)]

    def _read_likeliest(self, choices: Sequence[Choice], columns: Choices | None) -> History:
        """Reads the history with the first option of each choice, and attaches the means to try the other options."""
        if columns and self._home_made and self._options.get("ignore_nil_reads") is None and columns.defines_nil():
            self._options = self._options | {"ignore_nil_reads": False}
        settled_choices = [choice for choice in choices if len(choice.options) == 1]
        open_choices = [choice for choice in choices if len(choice.options) > 1]
        self._inferred_entries += _likeliest_entries(settled_choices)
        history = self._read(_likeliest_entries(open_choices))
        if columns is None:
            return history
        zero = columns.zero() if self._home_made else None
        return history.annotated(readings=Readings(open_choices, self._read, self._given.option, zero))

    def _validate(self, history: History, mapping: FieldMap, columns: Choices | None, unused: Sequence[str]) -> History:
        """Rejects or doubts a history whose values seem to be in other fields."""
        if columns is None or not self._home_made:
            reject_unusable_values(history, mapping, unused)
            return history
        if unused and "expected" not in mapping.fields and "cas" in columns.counts:
            for op in history.operations:
                if op.f == "cas" and not isinstance(op.invoke.value, list | tuple):
                    raise HistoryError(history.line_of(op.invoked), "the cas has no 'expected' field")
        reject_unusable_values(history, mapping, unused)
        if any(columns.informative):  # some read returned a value that was written
            return history
        return self._doubt_results(history, columns, columns.holders(unused))

    def _unused_fields_remark(self, history: History, unmapped: Sequence[str]) -> str:
        """Lists the unmapped fields to which no choice gave a role. That includes the fields that a choice ignored."""
        with_role = FieldMap.parse({**history.mapping, "ignore": []}).names
        names = unmapped if self._home_made else _without_own_fields(unmapped)
        return unused_fields_remark(name for name in names if name not in with_role)

    def _read(self, entries: Sequence[str]) -> History:
        """Builds the history with these further --map entries."""
        given = self._given.extended([*self._inferred_entries, *entries])
        mapping = infer_map(self._client_rows, given)
        options = self._options.copy()
        marks_missing_keys = any("absent" in meanings.values() for meanings in given.values.values())
        if marks_missing_keys and options.get("ignore_nil_reads") is None:
            options["ignore_nil_reads"] = False
        table = self._table.copy()
        if mapping.key_fields and not mapping.has_rows:
            name_completions(table, mapping)
        history = history_from_table(self._format, table, mapping, given, options)
        return apply_order(history.annotated(mapping=mapping.entries()), options.get("order"))

    def _doubt_results(self, history: History, columns: Choices, holders: Sequence[str]) -> History:
        """Handles a history in which no read returns anything that was written.

        The results are probably in another form, or in one of the fields `holders`."""
        why = "no read returns anything that was written, so the file may have been misread"
        if holders and (option := self._suggestion()):
            ignore = self._given.option(*(f"ignore={name}" for name in holders))
            return history.annotated(doubt=f"{why}: try {option}, or pass {ignore} if that field is not the result")
        if not columns.is_register or not columns.written:
            return history
        reads = [op for op in history.operations if op.f in READS and op.outcome is EventType.OK and op.value]
        role = columns.result_role or "value"
        is_confirmed_by_user = "ok" in self._given.values.get(role, {}).values()
        if is_confirmed_by_user or not reads:
            return history
        types = {type(value) for value in columns.written}
        if self._has_jepsen_names and all(type(op.value) in types and str(op.value).isalnum() for op in reads):
            return history  # plain values in standard fields are unlikely to have been misread
        # A verdict counts only if a second history, in which these reads are indeterminate, gets the same verdict.
        without_results = (msgspec.structs.replace(op.completion, type=EventType.INFO) for op in reads if op.completion)
        advice = (
            f"{why} (line {history.line_of(reads[0].returned)} has {short_repr(reads[0].value)}): pass "
            f"{self._given.option(f'{role}.ok=*')} if the system returned such values; otherwise {WAY_OUT}"
        )
        return history.annotated(rival=Rival(partial(history.with_events, [*without_results]), advice, lenient=True))


def _has_values(table: Table, name: str) -> bool:
    return not {*map(type, table.values(name))} <= {NoneType}


def _without_own_fields(names: Iterable[str]) -> list[str]:
    """Omits the fields that raftstorm itself writes, which are read without a mapping."""
    return [name for name in names if name not in OWN_FIELDS]


def _unmatched_entries_remark(table: Table, mapping: FieldMap) -> str:
    entries = [f"{scope}.{mapping.values[scope][text]}={text}" for scope, text in absent_values(table, mapping)]
    return f"These --map entries match no value: {', '.join(entries)}." if entries else ""


def _require_fields(format: str, table: Table, mapping: FieldMap, *, has_rows: bool) -> None:
    required = ("f", "start", "end") if has_rows else ("type",)
    missing = [role for role in required if role not in mapping.fields]
    if format == "porcupine-kv" and "key" not in (*mapping.fields, *table.columns):
        missing.append("key")
    is_derivable = "duration" in mapping.fields and missing in (["start"], ["end"])
    if missing and not is_derivable:
        record = "row" if has_rows else "event"
        raise HistoryError(table.lines[0], f"the {record} has no {missing[0]!r} field")


def _may_matter_in_known_format(table: Table, mapping: FieldMap, name: str) -> bool:
    if name in NATIVE_FIELDS:  # such a field, like `node`, is never the key
        return may_matter(table.values(name), keyed=True)
    return name not in OWN_FIELDS and may_matter(table.values(name), keyed="key" in mapping.fields)


def _likeliest_entries(choices: Iterable[Choice]) -> list[str]:
    return [entry for choice in choices for entry in choice.options[0].entries]


READERS: Final[Mapping[str, Callable[..., History]]] = {name: partial(read_format, name) for name in FORMATS}
read_raftstorm = READERS["raftstorm"]
read_jepsen_edn = READERS["jepsen-edn"]
read_porcupine_kv = READERS["porcupine-kv"]
read_elle_edn = READERS["elle-edn"]
read_jepsen_json = READERS["jepsen-json"]
read_jepsen_log = READERS["jepsen-log"]
