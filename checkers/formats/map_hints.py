"""A view of a table with one entry per operation, and suggestions for a mapping that leaves a file unreadable.

Suggestions come from the values of fields, not from their names. Users follow them, so one is shown only after a trial
on the file.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from itertools import compress, islice, product
from typing import Any, Final, NamedTuple

from raftstorm.checkers.formats.field_map import (
    FLAGS,
    VOCABULARY,
    FieldMap,
    likely_meaning,
    role_of,
    spelling,
    spellings,
)
from raftstorm.checkers.formats.records import RETURNING
from raftstorm.checkers.formats.table import Table, short_repr
from raftstorm.checkers.formats.timestamps import clock_kind, to_nanoseconds
from raftstorm.checkers.formats.translation import translate_column
from raftstorm.checkers.history import READS, HistoryError

MAX_LISTED: Final = 20
SAMPLE_SIZE: Final = 2_000
REGISTER: Final = frozenset((*READS, "write", "put", "cas", "delete"))
_OPERATIONS: Final = REGISTER | RETURNING | {"set", "append", "add", "enqueue", "txn", "acquire"}


class Columns:
    """The fields of a table by operation. Values that cannot be hashed are replaced by their text."""

    def __init__(self, table: Table, mapping: FieldMap) -> None:
        self.table, self.mapping = table, mapping
        self._texts: dict[str | None, list[str]] = {}
        self.invocations = (
            [] if mapping.has_rows else [each == "invoke" for each in translate_column(table, mapping, "type")]
        )
        kinds = translate_column(table, mapping, "f")
        self.kinds: list[Any] = kinds if mapping.has_rows else [kinds[first] for first, _ in self._pairs]
        self.counts = Counter(self.kinds)
        self.is_register = self.counts.keys() <= REGISTER
        self.is_update = [f not in RETURNING for f in self.kinds]

    @cached_property
    def _pairs(self) -> list[list[int]]:
        """The rows of each operation's invocation and completion. Without a completion, they are the same."""
        pairs: list[list[int]] = []
        pending: dict[Any, list[int]] = {}
        for row, process in enumerate(self.table.hashable(self.mapping.fields.get("process"))):
            if self.invocations[row]:
                pairs.append(pending.setdefault(process, [row, row]))
            elif process in pending:
                pending.pop(process)[1] = row
        return pairs

    def field(self, name: str | None) -> list[Any]:
        """Returns a field's value for each operation: that of its completion, or else that of its invocation."""
        values = self.table.hashable(name)
        if self.mapping.has_rows:
            return values
        return [values[first] if values[last] is None else values[last] for first, last in self._pairs]

    def role(self, role: str) -> list[Any]:
        return self.field(self.mapping.fields.get(role))

    def texts(self, name: str | None) -> list[str]:
        if name not in self._texts:
            values = self.field(name)
            self._texts[name] = [*map({each: spelling(each) for each in {*values}}.__getitem__, values)]
        return self._texts[name]

    @cached_property
    def completed(self) -> list[bool]:
        if not self.mapping.has_rows:
            return [first != last for first, last in self._pairs]
        return [each is not None for each in self.role("end" if "end" in self.mapping.fields else "duration")]

    @cached_property
    def keys(self) -> list[Any]:
        names = self.mapping.key_fields
        return [*zip(*map(self.field, names), strict=True)] if len(names) > 1 else self.role("key")

    @cached_property
    def result_role(self) -> str | None:
        if "output" in self.mapping.fields and any(compress(self.role("output"), (not u for u in self.is_update))):
            return "output"
        return next((role for role in ("value", "output") if role in self.mapping.fields), None)

    @cached_property
    def results(self) -> list[Any]:
        """What each read returned, or each operation if none is known to be a read."""
        values = self.role(self.result_role or "output")
        if all(self.is_update):
            return self.role("output")
        return [None if is_update else value for is_update, value in zip(self.is_update, values, strict=True)]

    @cached_property
    def arguments(self) -> list[Any]:
        """What each update wrote. For a cas, that is its new value."""
        found: list[Any] = [None] * len(self.kinds)
        for name in filter(None, map(self.mapping.fields.get, ("new", "input", "value"))):
            values = self.table.values(name)
            values = values if self.mapping.has_rows else [values[first] for first, _ in self._pairs]
            if "cas" in self.counts and "expected" not in self.mapping.fields:
                pairs = zip(self.kinds, values, strict=True)
                values = [each[-1] if f == "cas" and isinstance(each, list) and each else each for f, each in pairs]
            rows = zip(found, Table([], {name: values}).hashable(name), self.is_update, strict=True)
            found = [value if is_update and known is None else known for known, value, is_update in rows]
        return found

    @cached_property
    def written(self) -> set[Any]:
        return {*self.arguments} - {None}

    @cached_property
    def informative(self) -> list[bool]:
        """Whether each operation returned something, which for a register must have been written."""
        return [*map((self.written - {"", 0}).__contains__ if self.is_register else bool, self.results)]

    def holders(self, names: Iterable[str]) -> list[str]:
        """Returns the fields in which most reads that have a value have one that was written."""
        found = []
        for name in names:
            if len({*self.texts(name)}) == 1 or {*self.texts(name)} <= {"", "true", "false"}:
                continue  # a constant or a flag may equal a written 1
            values = [each for each, u in zip(self.field(name), self.is_update, strict=True) if each and not u]
            texts = {*map(spelling, islice(self.written, 100 * SAMPLE_SIZE))} if self.table.untyped else self.written
            seen = sum((spelling(each) if self.table.untyped else each) in texts for each in values[:SAMPLE_SIZE])
            if 2 * seen >= min(len(values), SAMPLE_SIZE) > 0:
                found.append(name)
        return found


def as_times(values: Sequence[Any]) -> list[int]:
    """Returns the values in nanoseconds, or an empty list if they are not all times."""
    try:
        return to_nanoseconds(values, range(len(values)))
    except HistoryError:
        return []


def alternates(processes: Iterable[Any], invocations: Iterable[bool]) -> bool:
    """Returns True if the events of each process are an invocation, a completion, an invocation and so on."""
    busy: dict[str, bool] = {}
    for process, is_invocation in zip(map(repr, processes), invocations, strict=True):
        if busy.get(process, False) == is_invocation:
            return False
        busy[process] = is_invocation
    return True


def unused_fields_remark(names: Iterable[str]) -> str:
    listed = ", ".join(sorted(map(short_repr, names))[:10])
    return f"These fields were not used: {listed}." if listed else ""


def describe_fields(table: Table) -> str:
    """Returns the fields with sample values and the syntax of --map, for a file that has no suggested mapping."""
    fields = ", ".join(f"{short_repr(name)} ({_samples(table, name)})" for name in islice(table.columns, MAX_LISTED))
    return (
        f"the fields are {fields}{', ...' if len(table.columns) > MAX_LISTED else ''}: "
        "name them with --map MEANING=FIELD,... "
        "(process, f, key, value, status, and either two of start, end and duration, or type and time)"
    )


def _samples(table: Table, name: str) -> str:
    values = islice((each for each in table.values(name) if each is not None), 1000)
    return ", ".join(islice(dict.fromkeys(map(short_repr, values)), 3))


def likely_entries(table: Table, mapping: FieldMap) -> list[str]:
    """Returns entries that may complete a mapping. They need a trial before they are suggested."""
    guess, entries = mapping.completed(()), []
    for find in (_likely_words, _likely_missing_ends, _likely_times, _likely_numbers, _likely_process, likely_values):
        for entry in find(table, guess):
            guess.add(*entry.split("=", 1))
            entries.append(entry)
    return entries


def _likely_words(table: Table, guess: FieldMap) -> Iterator[str]:
    for name in guess.unused(table.columns):
        texts = spellings(table, name)
        if "type" not in guess.fields and len(texts) <= MAX_LISTED and "invoke" in map(likely_meaning, texts):
            yield f"type={name}"
        elif "f" not in guess.fields and not texts.isdisjoint(_OPERATIONS):
            yield f"f={name}"
    yield from likely_types(table, guess)


def likely_types(table: Table, guess: FieldMap) -> Iterator[str]:
    """Yields the meanings of event types such as call and return."""
    unknown = spellings(table, guess.fields.get("type")) - {"", *VOCABULARY["type"], *guess.values.get("type", ())}
    yield from (
        f"type.{each}={text}" for text in sorted(unknown) if (each := likely_meaning(text)) not in (None, "absent")
    )


def _likely_missing_ends(table: Table, guess: FieldMap) -> Iterator[str]:
    """An end of 0 or -1, or a duration of -1, stands for none."""
    fields = guess.fields
    if "start" in fields and "end" in fields:
        marked = {*zip(*(map(spelling, table.values(fields[role])) for role in ("start", "end")), strict=True)}
        found = {end for _, end in marked} - {*guess.values.get("end", ())}
        yield from (f"end.null={text}" for text in ("0", "-1") if text in found and (text, text) not in marked)
    if "duration" in fields and "-1" in spellings(table, fields["duration"]) - {*guess.values.get("duration", ())}:
        yield "duration.null=-1"


def _likely_times(table: Table, guess: FieldMap) -> Iterator[str]:
    """The start and the end are the only two fields that interleave, with one never before the other."""
    fields = guess.fields
    if ("type" in fields and not guess.has_rows) or len(fields.keys() & {"start", "end", "duration"}) > 1:
        return
    samples = {name: table.values(name)[:SAMPLE_SIZE] for name in table.columns}
    free = [name for name in guess.unused(samples) if as_times([each for each in samples[name] if each is not None])]
    pairs = product(*([fields[role]] if role in fields else free for role in ("start", "end")))
    spans = {(a, b): span for a, b in pairs if a != b and (span := _concurrency(samples[a], samples[b])) is not None}
    if len(spans) == 1 or (spans and len(table.lines) > MAX_LISTED):
        names = min(spans, key=spans.__getitem__)
        yield from (f"{role}={name}" for role, name in zip(("start", "end"), names, strict=True) if role not in fields)
    elif "start" in fields:
        yield from _likely_duration(samples[fields["start"]], free)


def _concurrency(first: Sequence[Any], second: Sequence[Any]) -> float | None:
    """Returns how many operations are open on average, or None if the fields cannot be their starts and ends."""
    rows = [pair for pair in zip(first, second, strict=True) if None not in pair]
    times = as_times([each for pair in rows for each in pair])
    starts, ends = times[::2], times[1::2]
    if not times or not all(map(int.__le__, starts, ends)) or max(starts) < min(ends):
        return None
    if 2 * min(len({*starts}), len({*ends})) <= len(rows):
        return None
    return (sum(ends) - sum(starts)) / (max(ends) - min(starts) or 1)


def _likely_duration(starts: Sequence[Any], names: Sequence[str]) -> Iterator[str]:
    durations = [name for name in names if FieldMap({"duration": name}).unit_ns("duration")]
    if not durations and all(clock_kind(each) == "integer" and len(str(each)) < 10 for each in starts):
        durations = [*names]  # without a unit, it must be that of the start
    if len(durations) == 1:
        yield f"duration={durations[0]}"


def _likely_numbers(table: Table, guess: FieldMap) -> Iterator[str]:
    numbers = {text: f for text, f in operation_shapes(table, guess).items() if text not in guess.values.get("f", ())}
    if "put" in numbers.values() and len({*numbers.values()}) == len(
        numbers
    ):  # of two that look like put, one may be append
        yield from (f"f.{f}={text}" for text, f in numbers.items())


def _likely_process(table: Table, guess: FieldMap) -> Iterator[str]:
    """The process is the only field by which overlapping events pair up."""
    if "type" in guess.fields and "process" not in guess.fields and not guess.has_rows:
        invocations = [each == "invoke" for each in translate_column(table, guess, "type")]
        names = [name for name in (None, *guess.unused(table.columns)) if alternates(table.values(name), invocations)]
        if len(names) == 1 and names[0] is not None:
            yield f"process={names[0]}"


def likely_values(table: Table, guess: FieldMap, candidates: Iterable[str] = ()) -> Iterator[str]:
    """Reads return what updates wrote. A key does so too, so a field is suggested only if it cannot be one."""
    if "f" not in guess.fields or not (guess.has_rows or "type" in guess.fields):
        return
    columns, free = Columns(table, guess), guess.unused(candidates or table.columns)
    if columns.written:
        names = [] if any(columns.informative) else columns.holders(free)
        yield from (f"output={name}" for name in names if len(names) == 1 and "output" not in guess.fields)
        return
    fields = {name: columns.field(name)[:SAMPLE_SIZE] for name in (*free, *filter(None, [guess.fields.get("output")]))}
    uses = {name: _Use.of(values, columns.is_update) for name, values in fields.items()}
    yield from _value_fields({name: use for name, use in uses.items() if not use.is_flag}, free, guess)


def _value_fields(uses: dict[str, _Use], free: Sequence[str], guess: FieldMap) -> Iterator[str]:
    """Finds the argument and the result among the fields: two separate ones, or one that holds both."""
    arguments = [name for name in uses if uses[name].written and not uses[name].read]
    pairs = [(a, b) for a in arguments for b in uses if uses[b].returns(uses[a])]
    shared = {name: use for name, use in uses.items() if name in free and use.returns(use) and len(use.written) > 1}
    most_shared = max((len(each.written) for each in shared.values()), default=0)
    if pairs := [(argument, result) for argument, result in pairs if len(uses[argument].written) >= most_shared]:
        yield from _separate_values(pairs, uses, free)
    elif shared:
        if all(len(uses[name].written) <= most_shared for name in arguments):
            yield from _shared_value(shared, has_key="key" in guess.fields)
    else:
        named = [name for name in arguments if name in free and role_of(name.rpartition(".")[2]) == "value"]
        if len(named) == 1:
            yield f"input={named[0]}"


class _Use(NamedTuple):
    """The distinct values that a field has on updates and on reads."""

    written: set[Any]
    read: set[Any]
    is_on_every_read: bool

    @classmethod
    def of(cls, values: Sequence[Any], is_update: Sequence[bool]) -> _Use:
        read = {*compress(values, (not each for each in is_update))}
        return cls({*compress(values, is_update)} - {None, "", 0}, read - {None, "", 0}, None not in read)

    @property
    def is_flag(self) -> bool:
        return {*map(spelling, self.written | self.read)} <= FLAGS.keys()

    def returns(self, argument: _Use) -> bool:
        return 2 * len(self.read & argument.written) >= len(self.read) > 0


def _separate_values(pairs: Sequence[tuple[str, str]], uses: dict[str, _Use], free: Sequence[str]) -> Iterator[str]:
    """A field that only updates have is no key. Of several, the argument has the most distinct values."""
    most = max(len(uses[argument].written) for argument, _ in pairs)
    best = [(argument, result) for argument, result in pairs if len(uses[argument].written) == most]
    if len(best) == 1:
        argument, result = best[0]
        yield f"input={argument}"
        if result in free:
            yield f"output={result}"


def _shared_value(uses: dict[str, _Use], *, has_key: bool) -> Iterator[str]:
    """Of several fields that reads and updates share, the most varied is the value only if it cannot be the key."""
    name, *others = sorted(uses, key=lambda each: len(uses[each].written), reverse=True)
    if others:
        size, rival = len(uses[name].written), len(uses[others[0]].written)
        if size == rival or (uses[name].is_on_every_read and not (has_key and size > 2 * rival)):
            return
    yield f"value={name}"


def operation_shapes(table: Table, mapping: FieldMap) -> dict[str, str]:
    """Names each numbered operation after the values that it has: put an input, get an output, and delete neither."""
    shapes: dict[str, str] = {}
    numbers = table.hashable(mapping.fields.get("f"))
    inputs, outputs = (table.values(mapping.fields.get(role)) for role in ("input", "output"))
    for f, argument, result in {*zip(numbers, map(bool, inputs), map(bool, outputs), strict=True)}:
        if isinstance(f, int | float) and shapes.setdefault(spelling(f), "delete") != "put" and (argument or result):
            shapes[spelling(f)] = "put" if argument else "get"
    return dict(sorted(shapes.items()))
