"""Guesses the meaning of a history file's unused fields: those to which the mapping (field_map.py) gives no role.

Such a field may be irrelevant, like `host`. It may also hold the outcome, a part of the key, the client or the time,
and ignoring it could then give a wrong verdict. `UnusedFields.of_unused` returns a `Choice` for each field, with one
option per possible meaning. checkers/readings.py checks the history with each, and asks the user if verdicts differ.

If the file states no outcomes, a meaning is left out only if the data contradicts it. If it does state them, a meaning
needs evidence: a word for a failure, or anomalies that all disappear with that meaning.

The lists that `Columns` (map_hints.py) provides have one entry per operation. `kinds` holds the operations' names,
`texts(name)` a field's values as text, and `informative` marks the *reads with results*, which returned something that
was written. A *lenient* option is tried only if the history is invalid with the choice's first option.

Throughout, `name` is the field under consideration.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import compress, pairwise, repeat
from typing import Any, Final, NamedTuple

from raftstorm.checkers.formats.choices import MAX_OUTCOMES, SAMPLE_SIZE, Choices, as_pattern
from raftstorm.checkers.formats.failure_marks import (
    NOT_OK,
    Group,
    GroupEvidence,
    failure_options,
    is_response,
    names_operation,
    unknown_outcome_options,
)
from raftstorm.checkers.formats.field_map import FLAGS, likely_meaning, normal_name, spelling
from raftstorm.checkers.formats.map_hints import alternates, as_times
from raftstorm.checkers.formats.records import row_times
from raftstorm.checkers.formats.table import short_repr
from raftstorm.checkers.history import Choice, Option
from raftstorm.checkers.readings import MIN_EVIDENCE

_PLACES: Final = frozenset(
    ("node", "host", "hostname", "server", "replica", "endpoint", "addr", "zone", "region", "dc")
)


class _CrossingReads(NamedTuple):
    """Counts the reads that cross a split by `shard`: a read of x has shard=a, but its latest update has shard=b."""

    total: int
    saw_other: int
    """The read returned the update in shard b, which suggests that `shard` is no part of the key."""
    saw_own: int
    """The read returned the latest update in shard a, which suggests that `shard` is part of the key."""


def may_matter(values: Sequence[Any], *, keyed: bool) -> bool:
    """Returns True if an unused field of a known format looks like an outcome, or like the key that the file lacks."""
    scalars = [each for each in values if not isinstance(each, list | dict | tuple | frozenset | None)]
    distinct = set(scalars)
    if len(distinct) <= MAX_OUTCOMES and _holds_outcomes({*map(spelling, distinct)}):
        return True
    is_on_most_events = len(scalars) > len(values) / 2
    return not keyed and is_on_most_events and 1 < len(distinct) < len(scalars) / 2


def _holds_outcomes(texts: set[str]) -> bool:
    return any(likely_meaning(text) in NOT_OK for text in texts) or (bool(texts) and texts <= {"", *FLAGS})


class UnusedFields(Choices):
    def of_unused(self, names: Sequence[str], *, keys: bool) -> Iterator[Choice]:
        """Yields a choice for each field that may matter. `keys` says whether a field may be part of the key."""
        for name in names:
            options = [Option((f"ignore={name}",), "it does not matter"), *self._as_clock(name)]
            if self._may_group_operations(name):
                if statuses := self._as_status(name):
                    yield Choice(f"what {short_repr(name)} means", statuses)
                    continue
                if keys:
                    options += self._as_key(name)
                options += self._as_process(name)
                options += self._as_failure_mark(name)
            if len(options) > 1:
                yield Choice(f"the unused field {short_repr(name)}", _likeliest_first(options))

    def _may_group_operations(self, name: str) -> bool:
        """Returns False for a field that is unique to each operation, or that follows from its other fields."""
        values = self.field(name)
        is_unique = len(set(values)) == len(values) and len(values) > MAX_OUTCOMES
        return not (is_unique or self._is_duration(values) or self._is_length_of_value(values))

    def _is_duration(self, values: Sequence[Any]) -> bool:
        """Returns True if the values are the operations' durations in some unit, exactly or rounded."""
        values, starts, ends = (column[:SAMPLE_SIZE] for column in (values, self.role("start"), self.role("end")))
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

    def _is_length_of_value(self, values: Sequence[Any]) -> bool:
        rows = zip(values, self.arguments, self.results, strict=True)
        return all(spelling(size) == str(len(str(argument or result or ""))) for size, argument, result in rows)

    # The field as the outcome: either a complete status, or a mark on only some operations

    def _as_status(self, name: str) -> list[Option]:
        """Returns options if all values are words or codes for outcomes, and every read with a result says ok."""
        texts = self.texts(name)
        meanings = {text: likely_meaning(text) for text in sorted(set(texts))}
        are_outcomes = set(meanings.values()) <= {"ok", "absent", *NOT_OK} and meanings.keys().isdisjoint(FLAGS)
        on_results = {meanings[text] for text in compress(texts, self.informative)}
        if self._has_status or not are_outcomes or on_results != {"ok"}:
            return []
        literal, cautious = [f"status={name}"], [f"status={name}"]
        for text, meaning in meanings.items():
            literal.append(f"status.{meaning}={as_pattern(text)}")
            cautious.append(f"status.{'ok' if meaning == 'ok' else 'info'}={as_pattern(text)}")
        options = [Option(tuple(literal), "it is the outcome")]
        if cautious != literal:
            options.append(Option(tuple(cautious), "those values mark unknown outcomes", lenient=True))
        return options

    def _as_failure_mark(self, name: str) -> Iterator[Option]:
        """Yields an option for each value that may mark failures, and for each that may be the only mark of success."""
        sizes = self._group_sizes(name, self._succeeded)
        if self._is_identifier({group.text for group in sizes}):
            return
        if not self._states_outcomes or self._contradicts_outcomes(name, sizes):
            evidence = self._group_evidence(name, sizes)
            yield from failure_options(name, evidence, lenient=False)
            yield from unknown_outcome_options(name, evidence)
        elif self._is_flag_of_updates(name) or is_response(sizes):
            yield from failure_options(name, self._group_evidence(name, sizes), lenient=True)

    def _is_identifier(self, texts: set[str]) -> bool:
        """Returns True if a field has too many values to be an outcome, or numbers the operations of a short file."""
        if len(texts) > MAX_OUTCOMES:
            return True
        numbers_operations = len(texts) == len(self.kinds) and all(re.search("[0-9]", text) for text in texts)
        return numbers_operations and not _holds_outcomes(texts)

    def _group_sizes(self, name: str, chosen: Iterable[bool]) -> Counter[Group]:
        """Counts the `chosen` operations by their name and their value in a field."""
        sizes = Counter(compress(zip(self.kinds, self.texts(name), strict=True), chosen))
        return Counter({Group(f, text): size for (f, text), size in sizes.items() if f})

    def _contradicts_outcomes(self, name: str, groups: Collection[Group]) -> bool:
        """Returns True if a field suggests that some operations failed, although the file says that they succeeded."""
        if any(likely_meaning(group.text) in NOT_OK for group in groups):
            return True
        if any(re.search("[0-9]", group.text) for group in groups):  # it is a count, or the name of a node
            return False
        if is_response(groups):
            return True
        return self.is_register and all(self._succeeded) and self._is_flag_of_updates(name)

    def _is_flag_of_updates(self, name: str) -> bool:
        """Returns True for a boolean field that varies, but not among the reads with results."""
        texts = self.texts(name)
        is_varying_flag = len(set(texts)) > 1 and set(texts) <= {"", *FLAGS}
        return is_varying_flag and len(set(compress(texts, self.informative))) < 2

    def _group_evidence(self, name: str, sizes: Counter[Group]) -> GroupEvidence:
        returned = set(compress(self.results, self.informative))
        read_back = self._group_sizes(name, (argument in returned for argument in self.arguments))
        texts = self.texts(name)
        if self._has_few_results and all(text in FLAGS or text.isalpha() for text in set(texts)):
            return GroupEvidence(sizes, read_back, success_texts=set())  # a few reads do not show what a word means
        return GroupEvidence(sizes, read_back, success_texts=set(compress(texts, self.informative)))

    # The field as a part of the key

    def _as_key(self, name: str) -> list[Option]:
        """Returns an option if the field may name separate objects that share a key, as `shard` or `table` would."""
        split_keys = list(zip(self.keys, self.texts(name), strict=True))
        if not self._splits_keys(name, split_keys):
            return []
        rows = self._sample_in_time_order()
        crossing = self._count_crossing_reads(split_keys, rows)
        min_saw_other = 2 if self._is_like_an_epoch(name, rows) else MIN_EVIDENCE
        if crossing.saw_other >= min_saw_other and crossing.saw_other > 2 * crossing.saw_own:
            return []  # reads keep returning updates that have another value in the field
        needs_evidence = self._states_outcomes and not self._is_too_short_for_evidence()
        if needs_evidence and self._is_one_shared_object(name, rows):
            return []
        return [self._key_option(name, crossing, needs_evidence=needs_evidence)]

    def _sample_in_time_order(self) -> list[int]:
        """Returns the first rows, sorted by their start times if they have any."""
        if starts := as_times(self.role("start")[:SAMPLE_SIZE]):
            return sorted(range(len(starts)), key=starts.__getitem__)
        return list(range(min(len(self.kinds), SAMPLE_SIZE)))

    def _is_too_short_for_evidence(self) -> bool:
        return self._has_few_results if self.is_register else len(self.kinds) <= MIN_EVIDENCE

    def _is_like_an_epoch(self, name: str, rows: Sequence[int]) -> bool:
        texts = self.texts(name)
        numbers = as_times([texts[row] for row in rows])
        return bool(numbers) and numbers == sorted(numbers) and not self._is_too_short_for_evidence()

    def _key_option(self, name: str, crossing: _CrossingReads, *, needs_evidence: bool) -> Option:
        parts = (*self.mapping.key_fields, name)
        # A history that is valid although many reads cross the split shows that the field is no part of the key.
        evidence_against = crossing.saw_other if self.is_register else crossing.total
        min_saw_own = 2 if needs_evidence else 1
        return Option(
            entries=tuple(f"key={part}" for part in parts),
            meaning="it is part of the key" if len(parts) > 1 else "it is the key",
            lenient=needs_evidence or evidence_against >= MIN_EVIDENCE,
            likeliest=crossing.saw_own >= min_saw_own and crossing.saw_own > 4 * crossing.saw_other,
        )

    def _splits_keys(self, name: str, split_keys: Sequence[tuple[Any, str]]) -> bool:
        """Returns True if a field divides some key's operations in a way that could name separate objects."""
        texts = set(self.texts(name))
        if self.invocations and all(each is None for each in compress(self.table.values(name), self.invocations)):
            return False  # a client knows the key when it invokes an operation
        if len(set(split_keys)) == len(set(self.keys)):
            return False
        is_unique, is_flag = len(texts) == len(split_keys), texts <= {"", "true", "false"}
        return not (is_unique or is_flag or self._describes_kind(name))

    def _describes_kind(self, name: str) -> bool:
        """Returns True if a field follows from the operation. In a short file, its values must also name operations."""
        groups = self._group_sizes(name, repeat(True))
        return len(groups) == len(self.counts) and (all(map(names_operation, groups)) or not self._has_few_results)

    def _count_crossing_reads(self, split_keys: Sequence[tuple[Any, str]], rows: Iterable[int]) -> _CrossingReads:
        """`split_keys` has each row's key and its value in the field."""
        total = saw_other = saw_own = 0
        has_reads = not all(self.is_update)
        added = set(zip(split_keys, self.arguments, strict=True)) if "add" in self.counts else set()
        for row, latest_update, own_update in self._rows_across_split(split_keys, rows):
            if self.informative[row] or not has_reads:  # in a file without reads, every operation counts
                total += 1
            result = self.results[row]
            latest_argument = self.arguments[latest_update]
            if self.informative[row] and self.is_register:
                is_own = own_update is not None and result == self.arguments[own_update]
                if result == latest_argument and not is_own:
                    saw_other += 1
                elif is_own and result != latest_argument:
                    saw_own += 1
            elif added and (split_keys[row], latest_argument) not in added and _is_listed(latest_argument, result):
                saw_other += 1  # a read of a set lists an element that was added only under another value
        return _CrossingReads(total, saw_other, saw_own)

    def _rows_across_split(
        self, split_keys: Sequence[tuple[Any, str]], rows: Iterable[int]
    ) -> Iterator[tuple[int, int, int | None]]:
        """Yields each row whose previous update would change if the keys were split.

        With the row come the latest update of its key, which may be the row itself, and the previous update of its
        split key."""
        update_of_key: dict[Any, int] = {}
        update_of_split_key: dict[tuple[Any, str], int] = {}
        for row in rows:
            own_update = update_of_split_key.get(split_keys[row])
            would_change = update_of_key.get(self.keys[row]) != own_update
            if self.is_update[row]:
                update_of_split_key[split_keys[row]] = update_of_key[self.keys[row]] = row
            if would_change:
                yield row, update_of_key[self.keys[row]], own_update

    def _is_one_shared_object(self, name: str, order: Sequence[int]) -> bool:
        """Returns True if operations with different values in a field share a lock, a source of ids or a rising number.

        Separate objects would often collide, for example by generating the same id. Splitting a shared one can hide
        any anomaly, so a valid verdict after the split would be no evidence for it."""
        rows = [row for row in order if self._succeeded[row]]
        results = [self.results[row] for row in rows if self.informative[row]]
        if self.counts.keys() == {"generate"}:
            total, collisions = len(results), len(results) - len(set(results))
        elif self.counts.keys() == {"inc", "read"} and {*map(type, results)} == {int}:
            total, collisions = len(results), sum(1 for earlier, later in pairwise(results) if later < earlier)
        elif "acquire" in self.counts and self._is_place_of_client(name):  # clients with a lock each may take turns too
            total, collisions = self._count_lock_collisions(name, rows)
        else:
            return False
        # Separate objects that are used in turn collide once each, so the field must change more often than that.
        texts = self.texts(name)
        changes = sum(1 for earlier, later in pairwise(rows) if texts[earlier] != texts[later])
        return total >= MIN_EVIDENCE * max(1, collisions) and changes >= 2 * collisions

    def _is_place_of_client(self, name: str) -> bool:
        """Returns True if a field is named after a place, such as a host, and each client has one value in it."""
        is_place = not _PLACES.isdisjoint(normal_name(name).split("_")) and "lock" not in normal_name(name)
        clients = self.role("process")
        return is_place and len(set(zip(clients, self.texts(name), strict=True))) == len(set(clients))

    def _count_lock_collisions(self, name: str, rows: Iterable[int]) -> tuple[int, int]:
        """Counts all acquisitions, and those of a lock that was held under another value of the field."""
        texts = self.texts(name)
        holders_by_key: defaultdict[Any, set[str]] = defaultdict(set)
        acquisitions = collisions = 0
        for row in rows:
            holders = holders_by_key[self.keys[row]]
            holders.discard(texts[row])
            if self.kinds[row] == "acquire":
                acquisitions += 1
                if holders:
                    collisions += 1
                holders.add(texts[row])
        return acquisitions, collisions

    # The field as the client or the time

    def _as_process(self, name: str) -> Iterator[Option]:
        """Yields an option if the field would order two rows: one ends at the instant at which the next starts."""
        if not self.mapping.has_rows or "process" in self.mapping.fields:
            return
        starts, ends = row_times(self.table, self.mapping)
        spans_by_client: defaultdict[str, list[tuple[int, int]]] = defaultdict(list)
        for client, start, end in zip(self.texts(name), starts, ends, strict=False):
            if start is not None:
                spans_by_client[client].append((start, end or 0))
        gaps: list[int] = []
        for spans in spans_by_client.values():
            gaps += [next_start - end for (_, end), (next_start, _) in pairwise(sorted(spans))]
        if gaps and min(gaps) == 0:  # with a negative gap, the field cannot name sequential clients
            yield Option((f"process={name}",), "it names the client")

    def _as_clock(self, name: str) -> Iterator[Option]:
        """Yields an option if the events have no time, and the field gives them another order in which they pair up."""
        if self.mapping.has_rows or "time" in self.mapping.fields:
            return
        times = as_times(self.table.values(name))
        are_mostly_distinct = 2 * len(set(times)) > len(times) + 1
        if times != sorted(times) and are_mostly_distinct:
            order = sorted(range(len(times)), key=times.__getitem__)
            processes = self.table.values(self.mapping.fields.get("process"))
            if alternates((processes[row] for row in order), (self.invocations[row] for row in order)):
                yield Option((f"time={name}",), "it is the time")


def _likeliest_first(options: list[Option]) -> list[Option]:
    if not any(option.likeliest for option in options):
        return options
    # `lenient` is relative to the first option, which is no longer to ignore the field.
    ordered = sorted(options, key=lambda option: option.likeliest, reverse=True)
    return [option._replace(lenient=False) for option in ordered]


def _is_listed(element: Any, result: Any) -> bool:
    """Returns True if a read's list contains an element. `Columns` provides a list as its text."""
    return isinstance(result, str) and repr(element) in result[1:-1].split(", ")
