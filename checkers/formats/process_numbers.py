"""Assigns process numbers to records that have a name or no process at all."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import count, islice
from typing import Final

import msgspec

from raftstorm.checkers.events import NEMESIS
from raftstorm.checkers.formats.records import Record
from raftstorm.checkers.formats.table import short_repr
from raftstorm.checkers.history import HistoryError

MAX_PROCESS: Final = 2**62
MAX_LISTED: Final = 10


def has_processes(records: Sequence[Record]) -> bool:
    """Returns whether the records name their process. Raises HistoryError if only some do."""
    anonymous = [record for record in records if record.process is None]
    if anonymous and len(anonymous) < sum(record.process != NEMESIS for record in records):
        raise HistoryError(anonymous[0].line, "the event has no 'process' field, although others do")
    return not anonymous


def with_processes(records: Sequence[Record]) -> Sequence[Record]:
    """Attributes records without processes to one sequential client. Raises HistoryError if operations overlap."""
    return records if has_processes(records) else [*_as_one_client(records)]


def _as_one_client(records: Sequence[Record]) -> Iterator[Record]:
    process, busy = 0, False
    for record in records:
        if record.process == NEMESIS:
            yield record
            continue
        if busy == (record.type == "invoke"):
            raise HistoryError(record.line, "a 'process' field is needed to pair invocations with completions")
        yield msgspec.structs.replace(record, process=process)
        busy = not busy
        process += record.type == "info"  # as in Jepsen, an indeterminate operation retires its process


def number_processes(records: Sequence[Record]) -> str:
    """Replaces process names with unused numbers, in place. Returns a remark that lists the numbers."""
    named = [each for each in records if type(each.process) is not int or abs(each.process) >= MAX_PROCESS]
    named = [each for each in named if each.process not in (None, NEMESIS)]
    if not named:
        return ""
    taken = {record.process for record in records if type(record.process) is int}
    free = (number for number in count() if number not in taken)
    numbers: dict[str | int, int] = {}
    for record in named:
        name = record.process
        if not isinstance(name, str) and type(name) is not int:
            raise HistoryError(record.line, f"process {short_repr(name)} is neither an integer nor a name")
        if name not in numbers:
            numbers[name] = next(free)
        record.process = numbers[name]
    listed = ", ".join(f"{number} is {short_repr(name)}" for name, number in islice(numbers.items(), MAX_LISTED))
    return (
        f"Processes are numbered in order of appearance: {listed}{', and so on' if len(numbers) > MAX_LISTED else ''}."
    )
