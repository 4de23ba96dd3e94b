"""Guesses the meaning of a history file's unused fields: those to which the mapping (field_map.py) gives no role.

Such a field, `name`, may be irrelevant, like `host`. But ignoring it could give a wrong verdict if it is:

1. the time of an event;
2. the status of every operation, which excludes all other meanings;
3. a part of the key (key_parts.py);
4. the client;
5. a mark on the operations that failed (failure_marks.py).

Each meaning that the data allows becomes an option of a `Choice`. checkers/readings.py checks the history with each,
and asks the user if verdicts differ. A *lenient* option is tried only if the history is invalid with the first one.

`columns` has lists with one entry per operation: `field(name)` holds a field's values, `texts(name)` the same as text,
and `informative` marks the reads with results.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import compress, pairwise
from typing import Any

from raftstorm.checkers.formats.choices import MAX_OUTCOMES, SAMPLE_SIZE, as_pattern
from raftstorm.checkers.formats.failure_marks import NOT_OK, failure_mark_options, holds_outcomes
from raftstorm.checkers.formats.field_map import FLAGS, likely_meaning, spelling
from raftstorm.checkers.formats.key_parts import key_options
from raftstorm.checkers.formats.map_hints import alternates, as_times
from raftstorm.checkers.formats.outcome_columns import OutcomeColumns
from raftstorm.checkers.formats.table import short_repr
from raftstorm.checkers.formats.time_columns import row_times
from raftstorm.checkers.history import Choice, Option
from raftstorm.checkers.readings import MIN_EVIDENCE


def unused_field_choices(columns: OutcomeColumns, names: Sequence[str], *, may_extend_key: bool) -> Iterator[Choice]:
    """Yields a choice for each field that may matter."""
    for name in names:
        options = [Option((f"ignore={name}",), "it does not matter"), *_as_clock(columns, name)]
        if _may_group_operations(columns, name):
            if statuses := _as_status(columns, name):
                yield Choice(f"what {short_repr(name)} means", statuses)
                continue
            if may_extend_key:
                options += key_options(columns, name)
            options += _as_process(columns, name)
            options += failure_mark_options(columns, name)
        if len(options) > 1:
            yield Choice(f"the unused field {short_repr(name)}", _likeliest_first(options))


def _as_clock(columns: OutcomeColumns, name: str) -> Iterator[Option]:
    """Yields an option if the events have no time, and the field gives them another order in which they pair up."""
    if columns.mapping.has_rows or "time" in columns.mapping.fields:
        return
    times = as_times(columns.table.values(name))
    are_mostly_distinct = 2 * len(set(times)) > len(times) + 1
    if times != sorted(times) and are_mostly_distinct:
        order = sorted(range(len(times)), key=times.__getitem__)
        processes = columns.table.values(columns.mapping.fields.get("process"))
        if alternates((processes[row] for row in order), (columns.invocations[row] for row in order)):
            yield Option((f"time={name}",), "it is the time")


def _may_group_operations(columns: OutcomeColumns, name: str) -> bool:
    """Returns False for a field that is unique to each operation, or that follows from its other fields."""
    values = columns.field(name)
    is_unique = len(set(values)) == len(values) and len(values) > MAX_OUTCOMES
    return not (is_unique or _is_duration(columns, values) or _is_length_of_value(columns, values))


def _is_duration(columns: OutcomeColumns, values: Sequence[Any]) -> bool:
    """Returns True if the values are the operations' durations in some unit, exactly or rounded."""
    values, starts, ends = (column[:SAMPLE_SIZE] for column in (values, columns.role("start"), columns.role("end")))
    if not all(as_times(column) for column in (values, starts, ends)):
        return False
    numbers = [float(value) for value in values if re.fullmatch(r"[\d.e-]+", str(value))]
    if len(numbers) != len(starts):
        return False
    times = as_times([*starts, *ends])  # converted together, so that they get the same unit
    durations = [end - start for start, end in zip(times, times[len(starts) :], strict=False)]
    if len(durations) != len(numbers):
        return False
    for power in range(-3, 4):  # the two units may differ by any of these powers of 1000
        error = max(abs(number - ns * 1000.0**power) for number, ns in zip(numbers, durations, strict=True))
        if error < 1e-6 or (error <= 1 and len(set(numbers)) >= MIN_EVIDENCE):
            return True
    return False


def _is_length_of_value(columns: OutcomeColumns, values: Sequence[Any]) -> bool:
    rows = zip(values, columns.arguments, columns.results, strict=True)
    return all(spelling(size) == str(len(str(argument or result or ""))) for size, argument, result in rows)


def _as_status(columns: OutcomeColumns, name: str) -> list[Option]:
    """Returns options if all values are words or codes for outcomes, and every read with a result says ok."""
    texts = columns.texts(name)
    meanings = {text: likely_meaning(text) for text in sorted(set(texts))}
    are_outcomes = set(meanings.values()) <= {"ok", "absent", *NOT_OK} and meanings.keys().isdisjoint(FLAGS)
    on_results = {meanings[text] for text in compress(texts, columns.informative)}
    if columns.has_status or not are_outcomes or on_results != {"ok"}:
        return []
    literal, cautious = [f"status={name}"], [f"status={name}"]
    for text, meaning in meanings.items():
        literal.append(f"status.{meaning}={as_pattern(text)}")
        cautious.append(f"status.{'ok' if meaning == 'ok' else 'info'}={as_pattern(text)}")
    options = [Option(tuple(literal), "it is the outcome")]
    if cautious != literal:
        options.append(Option(tuple(cautious), "those values mark unknown outcomes", lenient=True))
    return options


def _as_process(columns: OutcomeColumns, name: str) -> Iterator[Option]:
    """Yields an option if the field would order two rows: one ends at the instant at which the next starts."""
    if not columns.mapping.has_rows or "process" in columns.mapping.fields:
        return
    starts, ends = row_times(columns.table, columns.mapping)
    spans_by_client: defaultdict[str, list[tuple[int, int]]] = defaultdict(list)
    for client, start, end in zip(columns.texts(name), starts, ends, strict=False):
        if start is not None:
            spans_by_client[client].append((start, end or 0))
    gaps: list[int] = []
    for spans in spans_by_client.values():
        gaps += [next_start - end for (_, end), (next_start, _) in pairwise(sorted(spans))]
    if gaps and min(gaps) == 0:  # with a negative gap, the field cannot name sequential clients
        yield Option((f"process={name}",), "it names the client")


def _likeliest_first(options: list[Option]) -> list[Option]:
    if not any(option.likeliest for option in options):
        return options
    # `lenient` is relative to the first option, which is no longer to ignore the field.
    ordered = sorted(options, key=lambda option: option.likeliest, reverse=True)
    return [option._replace(lenient=False) for option in ordered]


def may_matter(values: Sequence[Any], *, keyed: bool) -> bool:
    """Returns True if an unused field of a known format looks like an outcome, or like the key that the file lacks."""
    scalars = [each for each in values if not isinstance(each, list | dict | tuple | frozenset | None)]
    distinct = set(scalars)
    if len(distinct) <= MAX_OUTCOMES and holds_outcomes({*map(spelling, distinct)}):
        return True
    is_on_most_events = len(scalars) > len(values) / 2
    return not keyed and is_on_most_events and 1 < len(distinct) < len(scalars) / 2
