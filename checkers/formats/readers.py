"""Reads a file in any format by the same steps: decode it, map its fields to meanings, and validate the events.

`read_format` decodes the file into a `Table`, unless the fast path in raftstorm.py applies. `_Interpretation` infers
the mapping (field_map.py), collects what the file leaves open (choices.py), and builds the likeliest history.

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
from raftstorm.checkers.events import MAX_TIME_NS, EventType
from raftstorm.checkers.formats.choices import Choices
from raftstorm.checkers.formats.csv_rows import decode_csv, parse_cells
from raftstorm.checkers.formats.detect import reject_long_edn
from raftstorm.checkers.formats.edn import read_elements
from raftstorm.checkers.formats.edn_records import transcode_large
from raftstorm.checkers.formats.field_map import FieldMap, absent_values, infer_map, normal_name, spellings
from raftstorm.checkers.formats.file_decoding import decode_utf8, reject_large
from raftstorm.checkers.formats.history_builder import (
    EVENT_NS,
    NO_OPERATIONS,
    ReadOptions,
    build_history,
    reject_unusable_values,
)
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
from raftstorm.checkers.formats.micro_operations import elle_records, has_only_completions
from raftstorm.checkers.formats.operation_rows import row_records
from raftstorm.checkers.formats.porcupine_json import decode_porcupine, etcd_operations, name_numbered_operations
from raftstorm.checkers.formats.raftstorm import decode_standard_lines, without_cut_line
from raftstorm.checkers.formats.records import NATIVE_FIELDS, OWN_FIELDS, Record, event_records
from raftstorm.checkers.formats.table import Table, short_repr
from raftstorm.checkers.formats.timestamps import UNITS_NS, clock_kind, epoch_unit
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
    cut, json_lines = False, None
    if format == "raftstorm":
        options["ignore_nil_reads"] = bool(options.get("ignore_nil_reads"))  # this format defines null
        json_lines, cut = without_cut_line(data)
    elif format in EDN_FORMATS:
        if options.get("ignore_nil_reads") is None and _EXPLICIT_NIL.search(data):
            options["ignore_nil_reads"] = False
        reject_long_edn(data)
        json_lines = transcode_large(data)
    given.exact_operations = options.get("verbatim", False) or format == "raftstorm"
    history = None
    if json_lines is not None and format != "elle-edn":
        history = decode_standard_lines(json_lines, given, **options)  # the fast path, or None if it does not apply
    if history is not None:
        history = apply_order(history, options.get("order"))
    elif json_lines is not None:
        history = read_table(format, decode_json(json_lines), **options)
    else:
        history = read_table(format, decode_table(format, data, given, options.get("verbatim", False)), **options)
    if format == "raftstorm" and all([ours] == theirs for ours, theirs in history.mapping.items()):
        history = history.annotated(mapping={})  # every field has its standard name, so there is no mapping to show
    return history.annotated(cut=cut)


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
    table, remark = (table, "") if format == CONVERTED else without_markers(table, given)
    return _Interpretation(format, table, given, options).history().with_remark(remark)


class _Interpretation:
    """Builds a history from a table and the user's mapping.

    A `trial` tests a mapping before it is suggested to the user, and makes no suggestions of its own."""

    def __init__(self, format: str, table: Table, given: FieldMap, options: ReadOptions, trial: bool = False) -> None:
        self._format, self._given, self._options, self._trial = format, given, options, trial
        self._decoded = table
        """The table as it was decoded. A trial starts from it."""
        self._table = table.copy()
        """The working copy, which `split_objects` and `_prepare` rewrite."""
        self._builtin = not options["verbatim"]
        """True if the model is one of ours, so that the meanings of the operations are known."""
        fields = given.completed(table.columns).fields
        self._has_jepsen_names = all(normal_name(fields.get(role, "")) == role for role in _JEPSEN_ROLES)
        self._home_made = format in ("csv", "json-rows", "porcupine-json") or (
            format == "jepsen-json" and not (self._has_jepsen_names and "index" in fields)
        )
        members = split_objects(self._table, given, automatic=self._home_made, values=self._builtin)
        self._clients = self._table.clients(given.completed(self._table.columns).fields.get("process"))
        """The records of clients, without those of the nemesis."""
        if not self._clients.lines:
            raise HistoryError(table.lines[0] if table.lines else 1, NO_OPERATIONS)
        self._mapping = infer_map(self._clients, given)
        self._inferred: list[str] = []
        """The --map entries that follow from the data, whatever the reading."""
        if self._home_made and not self._mapping.has_rows:
            self._add_inferred(likely_types(self._clients, self._mapping))
        if unused_members := self._mapping.unused(members):
            with suppress(HistoryError):
                self._add_inferred(likely_values(self._clients, self._mapping, unused_members))

    def _add_inferred(self, entries: Iterable[str]) -> None:
        self._inferred += entries
        self._mapping = self._mapping.extended(self._inferred)

    def history(self) -> History:
        try:
            return self._first_reading()
        except HistoryError as error:
            if option := self._suggestion():
                raise HistoryError(error.line, f"{error.reason}; try {option}") from None
            if _NEEDS_MAP.search(error.reason):
                raise HistoryError(error.line, f"{error.reason}; {describe_fields(self._clients)}; {WAY_OUT}") from None
            raise HistoryError(error.line, f"{error.reason}; {WAY_OUT}" if self._home_made else error.reason) from None

    def _suggestion(self) -> str:
        """Returns a --map option that was tried and reads the file plausibly, or an empty string."""
        with suppress(BadOption, HistoryError):
            if not self._trial and (entries := likely_entries(self._clients, self._mapping)):
                given = self._given.extended(entries)
                history = _Interpretation(self._format, self._decoded, given, self._options, trial=True).history()
                if not (history.doubt or history.rival):
                    return self._given.option(*entries)
        return ""

    def _first_reading(self) -> History:
        """Returns the history with the likeliest option of every choice, and with remarks on what was not used."""
        mapping = deepcopy(self._mapping)
        declared = replace(deepcopy(mapping), fields=self._given.fields)  # without the inferred roles of fields
        unmatched_entries = [
            f"{role}.{mapping.values[role][text]}={text}" for role, text in absent_values(self._clients, mapping)
        ]
        name_choices = name_numbered_operations(self._table, mapping) if self._format == "porcupine-json" else []
        clients = self._prepare(mapping)
        unmapped = [name for name in mapping.unused(clients.columns) if _has_values(clients, name)]
        unused = [name for name in unmapped if name not in OWN_FIELDS]  # our own fields are read without a mapping
        if self._format == CONVERTED and unused:
            raise HistoryError(clients.lines[0], f"an operation has the unknown field {short_repr(unused[0])}")
        columns, field_choices = self._find_choices(clients, mapping, declared, unmapped)
        history = self._read_likeliest([*name_choices, *field_choices], columns)
        if self._builtin and self._format != CONVERTED:
            history = self._validate(history, mapping, columns, unused)
        if unmatched_entries:
            history = history.with_remark(f"These --map entries match no value: {', '.join(unmatched_entries)}.")
        # A choice may have given an unmapped field a role. One that is merely ignored is still mentioned.
        with_role = FieldMap.parse({**history.mapping, "ignore": []}).names
        to_mention = unmapped if self._home_made else unused
        return history.with_remark(unused_fields_remark(name for name in to_mention if name not in with_role))

    def _find_choices(
        self, clients: Table, mapping: FieldMap, declared: FieldMap, unmapped: Sequence[str]
    ) -> tuple[Choices | None, list[Choice]]:
        """Returns the table's columns by operation and the choices in them, or None and no choices if all is clear.

        Every unmapped field of a home-made file is in doubt. In a known format, only those that may matter are."""
        has_known_key = not self._home_made and "key" in mapping.fields
        doubtful = unmapped
        if not self._home_made:
            export_fields = OWN_FIELDS - NATIVE_FIELDS.keys()
            doubtful = [
                name
                for name in unmapped
                if name not in export_fields
                and may_matter(clients.values(name), keyed=has_known_key or name in NATIVE_FIELDS)
            ]
        may_be_ambiguous = self._home_made or doubtful or mapping.fields.keys() & {"status", "success"}
        if self._format == CONVERTED or not may_be_ambiguous:
            return None, []
        columns = UnusedFields(clients, mapping, declared, builtin=self._builtin, home_made=self._home_made)
        return columns, [*columns.of_roles(), *columns.of_unused(doubtful, keys=not has_known_key)]

    def _read_likeliest(self, choices: Sequence[Choice], columns: Choices | None) -> History:
        """Reads the history with the first option of each choice, and attaches the means to try the other options."""
        if columns and self._home_made and self._options.get("ignore_nil_reads") is None and columns.defines_nil():
            self._options = self._options | {"ignore_nil_reads": False}
        self._inferred += [entry for each in choices if len(each.options) == 1 for entry in each.options[0].entries]
        open_choices = [each for each in choices if len(each.options) > 1]
        history = self._read([entry for each in open_choices for entry in each.options[0].entries])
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

    def _prepare(self, mapping: FieldMap) -> Table:
        """Checks for the required fields, and normalizes `_table` for all readings. Returns the records of clients."""
        table, fields, format = self._table.copy(), mapping.fields, self._format
        has_rows = mapping.has_rows or (format in (*ROW_FORMATS, CONVERTED) and "type" not in fields)
        missing = [role for role in (("f", "start", "end") if has_rows else ("type",)) if role not in fields]
        if format == "porcupine-kv" and "key" not in (*fields, *table.columns):
            missing.append("key")
        is_derivable = "duration" in fields and missing in (["start"], ["end"])
        if missing and not is_derivable:
            raise HistoryError(table.lines[0], f"the {'row' if has_rows else 'event'} has no {missing[0]!r} field")
        if has_rows and self._options.get("order") == "lines":
            raise BadOption(f"--order lines does not apply to {format}, where start and end times give the order.")
        if self._home_made and not has_rows:
            name_completions(table, mapping)
        if table.untyped:
            parse_cells(table, mapping, strings=self._builtin and self._options.get("strings"))
        if self._home_made and self._builtin:
            drop_zero_values(table, mapping)
        self._table = table
        return table.clients(fields.get("process"))

    def _read(self, entries: Sequence[str]) -> History:
        """Builds the history with these further --map entries."""
        given = self._given.extended([*self._inferred, *entries])
        mapping, options = infer_map(self._clients, given), self._options.copy()
        if options.get("ignore_nil_reads") is None and any("absent" in each.values() for each in given.values.values()):
            options["ignore_nil_reads"] = False
        table = self._table.copy()
        if mapping.key_fields and not mapping.has_rows:
            name_completions(table, mapping)
        history = _build(self._format, table, mapping, given, options)
        return apply_order(history.annotated(mapping=mapping.entries()), options.get("order"))

    def _doubt_results(self, history: History, columns: Choices, holders: Sequence[str]) -> History:
        """Handles a history in which no read returns anything that was written.

        The results are probably in another form, or in one of the fields `holders`."""
        why = "no read returns anything that was written, so the file may have been misread"
        if holders and (option := self._suggestion()):
            ignore = self._given.option(*(f"ignore={name}" for name in holders))
            return history.annotated(doubt=f"{why}: try {option}, or pass {ignore} if that field is not the result")
        operations = history.operations if columns.is_register else ()
        reads = [op for op in operations if op.f in READS and op.outcome is EventType.OK and op.value]
        role, types = columns.result_role or "value", {*map(type, columns.written)}
        is_confirmed_by_user = "ok" in self._given.values.get(role, {}).values()
        if not (columns.written and reads) or is_confirmed_by_user:
            return history
        if self._has_jepsen_names and all(type(op.value) in types and str(op.value).isalnum() for op in reads):
            return history  # plain values in standard fields are unlikely to have been misread
        # The rival reading, in which these reads have no results, must give the same verdict.
        without_results = (msgspec.structs.replace(op.completion, type=EventType.INFO) for op in reads if op.completion)
        advice = (
            f"{why} (line {history.line_of(reads[0].returned)} has {short_repr(reads[0].value)}): pass "
            f"{self._given.option(f'{role}.ok=*')} if the system returned such values; otherwise {WAY_OUT}"
        )
        return history.annotated(rival=Rival(partial(history.with_events, [*without_results]), advice, lenient=True))


def _has_values(table: Table, name: str) -> bool:
    return not {*map(type, table.values(name))} <= {NoneType}


def _build(format: str, table: Table, mapping: FieldMap, given: FieldMap, options: ReadOptions) -> History:
    if mapping.has_rows:
        has_client_id = format == "porcupine-json" and "process" not in given.fields
        may_be_unset = has_client_id and spellings(table, mapping.fields.get("process")) == {"0"}  # Go's default value
        keyed = bool(options.get("keyed"))
        records, timeline, remark = row_records(table, mapping, keyed=keyed, doubt_order=may_be_unset)
        clock_remark = _settle_clock(format, records, table, mapping)
        history = timeline.annotate(build_history(records, **options).with_remark(remark, clock_remark))
    else:
        records = event_records(table, mapping, order=options.get("order"))
        clock_remark = _settle_clock(format, records, table, mapping)
        has_gaps = format == "raftstorm" and _has_gaps(records)
        if format == "elle-edn" or (options.get("elle_conventions", True) and has_only_completions(records)):
            if options.get("keyed"):
                raise HistoryError(1, "Elle transactions cannot be [key value] pairs: omit --keyed")
            records, options = elle_records(records), options | {"keyed": False}
        history = build_history(records, **options).with_remark(clock_remark)
        if has_gaps:
            history = history.with_remark("The indexes have gaps or duplicates: events may be missing.")
    if format == "etcd-report":
        return history.with_remark("Only key-value requests were checked, not watches.")
    return history


def _settle_clock(format: str, records: Sequence[Record], table: Table, mapping: FieldMap) -> str:
    """Guesses the unit of times that have none, and returns a remark on the guess, or an empty string.

    The records' times are rescaled in place if they count from 1970, or are too small to be nanoseconds."""
    role = next((role for role in ("time", "start", "end") if role in mapping.fields), "")
    name = mapping.fields.get(role)
    kind = next(filter(None, map(clock_kind, table.columns.get(name or "", ()))), None)
    if kind == "time of day":
        return "The times have no date, and are read as less than a day that may include midnight."
    if kind in (None, "date") or mapping.unit_ns(role):  # there are no times, or their unit is known
        return ""
    if kind == "integer" and (unit := epoch_unit(next(filter(clock_kind, table.values(name))))):
        earliest = min(record.time for record in records if record.time is not None)
        for record in records:
            record.time = record.time and min((record.time - earliest) * UNITS_NS[unit], MAX_TIME_NS)
        return f"The times have no unit and are read as {unit} since 1970; --map unit=UNIT sets one."
    if name == "time" and ("index" in mapping.fields or format not in ("csv", "jepsen-json")):
        return ""  # a file from Jepsen, whose times are nanoseconds
    if any(record.time and record.time >= EVENT_NS for record in records):
        if name == "time" or format in ("porcupine-json", "etcd-report"):
            return ""  # these are nanoseconds by convention
        shown_as = "nanoseconds, or as seconds if they have fractions"
    else:
        shown_as = "milliseconds"
        for record in records:
            record.time = record.time and record.time * EVENT_NS
    return f"The times have no unit and are shown as {shown_as}; --map unit=UNIT sets one."


def _has_gaps(records: Sequence[Record]) -> bool:
    indexes = {record.index for record in records if type(record.index) is int}
    return bool(indexes) and max(indexes) - min(indexes) + 1 != len(records)


READERS: Final[Mapping[str, Callable[..., History]]] = {name: partial(read_format, name) for name in FORMATS}
read_raftstorm, read_jepsen_edn, read_porcupine_kv, read_elle_edn, read_jepsen_json, read_jepsen_log, *_ = (
    READERS.values()
)
