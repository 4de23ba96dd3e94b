"""Finds what a field without a role may be: an outcome, a part of the key, the client or the clock.

The default is doubt. A field's name plays no part, and a possibility is left out only if the data contradicts it.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import compress, pairwise
from typing import Any, Final, NamedTuple

from raftstorm.checkers.formats.choices import MAX_OUTCOMES, SAMPLE_SIZE, Choices
from raftstorm.checkers.formats.field_map import FLAGS, likely_meaning, spelling
from raftstorm.checkers.formats.map_hints import REGISTER, alternates, as_times
from raftstorm.checkers.formats.records import RETURNING, row_times
from raftstorm.checkers.formats.table import short_repr
from raftstorm.checkers.history import Choice, Option
from raftstorm.checkers.readings import MIN_EVIDENCE

_NOT_OK: Final = ("fail", "info")


class Group(NamedTuple):
    """The operations of one kind that have one value in a field."""

    f: str
    text: str


def may_matter(values: Sequence[Any], *, keyed: bool) -> bool:
    """Returns False if an unused field of events in a known format cannot raise a choice."""
    present = [each for each in values if not isinstance(each, list | dict | tuple | frozenset | None)]
    distinct = {*present}
    if len(distinct) <= MAX_OUTCOMES and _holds_outcomes({*map(spelling, distinct)}):
        return True
    return not keyed and len(distinct) > 1 and 2 * len(distinct) < len(present) and 2 * len(present) >= len(values) + 1


def _holds_outcomes(texts: set[str]) -> bool:
    return any(likely_meaning(text) in ("fail", "info") for text in texts) or (bool(texts) and texts <= {"", *FLAGS})


class UnusedFields(Choices):
    def of_unused(self, names: Sequence[str], *, keys: bool) -> Iterator[Choice]:
        """Yields a choice for each field that may matter. Without `keys`, none may be part of the key."""
        for name in names:
            values, options = self.field(name), [Option((f"ignore={name}",), "it does not matter")]
            options += self._as_clock(name)
            if (len({*values}) < len(values) or len(values) <= MAX_OUTCOMES) and not self._is_derived(values):
                if statuses := self._as_status(name):
                    yield Choice(f"what {short_repr(name)} means", statuses)
                    continue
                options += [*(self._as_key(name) if keys else ()), *self._as_process(name), *self._as_outcome(name)]
            if any(option.likeliest for option in options):
                options.sort(key=lambda each: not each.likeliest)
                options = [each._replace(lenient=False) for each in options]
            if len(options) > 1:
                yield Choice(f"the unused field {short_repr(name)}", options)

    def _as_status(self, name: str) -> list[Option]:
        """A field is the status if all values are words or codes for outcomes, and only ok reads have results."""
        texts = self.texts(name)
        likely = {text: likely_meaning(text) for text in sorted({*texts})}
        if self._has_status or not {*likely.values()} <= {"ok", "absent", *_NOT_OK} or likely.keys() & FLAGS.keys():
            return []
        if {likely[text] for text in compress(texts, self.informative)} != {"ok"}:
            return []
        stated = (f"status.{meaning}={_pattern(text)}" for text, meaning in likely.items())
        cautious = (f"status.{'ok' if each == 'ok' else 'info'}={_pattern(text)}" for text, each in likely.items())
        options = [Option((f"status={name}", *stated), "it is the outcome")]
        if {"fail", "absent"} & {*likely.values()}:
            options.append(Option((f"status={name}", *cautious), "those values mark unknown outcomes", lenient=True))
        return options

    def _is_derived(self, values: Sequence[Any]) -> bool:
        """Returns True for a field that holds each operation's duration in some unit, or the length of its value."""
        sample = [as_times(each[:SAMPLE_SIZE]) for each in (values, *map(self.role, ("start", "end")))]
        if all(sample):
            both = as_times([*self.role("start")[:SAMPLE_SIZE], *self.role("end")[:SAMPLE_SIZE]])
            spans = [end - start for start, end in zip(both, both[len(sample[0]) :], strict=False)]
            numbers = [float(each) for each in values[:SAMPLE_SIZE] if re.fullmatch(r"[\d.e-]+", str(each))]
            if len(numbers) == len(spans):
                for scale in (1000.0**power for power in range(-3, 4)):
                    errors = [abs(number - span * scale) for number, span in zip(numbers, spans, strict=True)]
                    if max(errors) < 1e-6 or (max(errors) <= 1 and len({*numbers}) >= MIN_EVIDENCE):
                        return True
        pairs = zip(values, self.arguments, self.results, strict=True)
        return all(spelling(size) == str(len(str(argument or result or ""))) for size, argument, result in pairs)

    def _as_outcome(self, name: str) -> Iterator[Option]:
        """Any value may mark operations without effect, and any value may be the only one that marks success."""
        groups = [*map(Group, self.kinds, self.texts(name))]
        sizes = Counter(group for group in compress(groups, self._succeeded) if group.f)
        texts = sorted({group.text for group in sizes})
        is_identifier = len(texts) == len(groups) and all(re.search("[0-9]", text) for text in texts)
        if len(texts) > MAX_OUTCOMES or (is_identifier and not _holds_outcomes({*texts})):
            return
        returned = {*compress(self.results, self.informative)}
        seen = Counter(compress(groups, (each in returned for each in self.arguments)))
        suspects = self._suspects(name, sizes, seen)
        for text in texts:
            failed = [each for each in suspects if each.text == text and each.f not in RETURNING]
            failed = [each for each in failed if seen[each] < MIN_EVIDENCE or likely_meaning(text) == "fail"]
            if failed and likely_meaning(text) != "info":
                yield Option(_marks(name, "fail", failed), f"{text or 'its absence'} marks operations without effect")
        for unknown in self._unknown_outcomes(suspects, sizes):
            values = " or ".join(dict.fromkeys(group.text or "its absence" for group in unknown))
            yield Option(_marks(name, "info", unknown), f"{values} marks unknown outcomes", lenient=True)

    def _suspects(self, name: str, sizes: Counter[Group], seen: Counter[Group]) -> list[Group]:
        """Returns the groups that may not have succeeded."""
        good = self._successful_values(name)
        on_updates = {group.text for group in sizes if group.f not in RETURNING}
        # A value that only one kind of update has may mark its success, so the values that it shares are in doubt too.
        marked_kinds = {group.f for group in sizes if group.text not in good and group.f not in RETURNING}

        def is_suspect(group: Group) -> bool:
            others = [size for each, size in sizes.items() if each.f == group.f and each != group]
            if likely_meaning(group.text) in _NOT_OK:
                return True
            if likely_meaning(group.text) == "ok" and group.text not in FLAGS:
                return False
            if group.text in good:
                is_usual = seen[group] >= MIN_EVIDENCE and sizes[group] > sum(others)
                return group.f in marked_kinds and bool(others) and not is_usual
            if others:
                return True
            # All operations of the kind have this value. It describes the kind, unless they may all have failed.
            if group.f in RETURNING:
                return len(on_updates) > 1 and group.text in on_updates
            may_be_answer = len(on_updates) > 1 or group.text in FLAGS or (group.f == "cas" and bool(group.text))
            return may_be_answer and not seen[group] and not self._names_kind(group)

        return sorted(filter(is_suspect, sizes))

    def _successful_values(self, name: str) -> set[str]:
        """Returns the values of reads with results. A few reads prove nothing about a flag or a word."""
        texts = self.texts(name)
        is_word = all(text in FLAGS or text.isalpha() for text in {*texts})
        return set() if self._has_few_results and is_word else {*compress(texts, self.informative)}

    @staticmethod
    def _unknown_outcomes(suspects: Sequence[Group], sizes: Counter[Group]) -> Iterable[tuple[Group, ...]]:
        """Returns the suspects that remain for each value that may stand for success, the most common value first."""
        successes = dict.fromkeys(
            group.text for group, _ in sizes.most_common() if likely_meaning(group.text) not in _NOT_OK
        )
        found = [tuple(each for each in suspects if each.text != text) for text in successes]
        if len({group.text for group in sizes}) == 1 or not successes:
            found = [tuple(suspects)]
        return dict.fromkeys(filter(None, found))

    @staticmethod
    def _names_kind(group: Group) -> bool:
        return group.text == str(group.f)[:1] or group.text.lstrip("/").startswith((str(group.f), *REGISTER))

    def _describes_kind(self, name: str) -> bool:
        """Returns True if a field follows from the operation. In a short file, its values must also name operations."""
        groups = {*map(Group, self.kinds, self.texts(name))}
        return len(groups) == len(self.counts) and (all(map(self._names_kind, groups)) or not self._has_few_results)

    def _as_key(self, name: str) -> list[Option]:
        """A field may be part of the key if it splits a key's operations, unless reads keep crossing its groups."""
        texts = self.texts(name)
        groups = [*zip(self.keys, texts, strict=True)]
        if self.invocations and all(each is None for each in compress(self.table.values(name), self.invocations)):
            return []
        if len({*groups}) == len({*self.keys}) or len({*texts}) == len(groups) or self._describes_kind(name):
            return []
        if {*texts} <= {"", "true", "false"}:  # a flag names no object
            return []
        starts = as_times(self.role("start")[:SAMPLE_SIZE]) or range(min(len(groups), SAMPLE_SIZE))
        latest: dict[Any, Any] = {}  # key or group -> the row of its latest update
        mixed = crossed = stayed = 0
        has_reads = not all(self.is_update)
        for row in sorted(range(len(starts)), key=starts.__getitem__):
            group, key = groups[row], (self.keys[row],)
            own, last = latest.get(group), latest.get(key)
            if self.is_update[row]:
                latest[group] = latest[key] = row
            mixed += own != last and (self.informative[row] or not has_reads)
            if own != last and self.informative[row] and self.is_register:
                sees_own = own is not None and self.results[row] == self.arguments[own]
                sees_other = self.results[row] == self.arguments[latest[key]]
                crossed, stayed = crossed + (sees_other > sees_own), stayed + (sees_own > sees_other)
        if crossed >= MIN_EVIDENCE and crossed > 2 * stayed:
            return []
        parts = (*self.mapping.key_fields, name)
        # Well-mixed groups that pass as one object are one object. Of a register, reads must show the mixing.
        lenient = (crossed if self.is_register else mixed) >= MIN_EVIDENCE
        meaning = "it is part of the key" if len(parts) > 1 else "it is the key"
        return [Option(tuple(f"key={each}" for each in parts), meaning, lenient, likeliest=stayed > 4 * crossed)]

    def _as_process(self, name: str) -> Iterator[Option]:
        """A row's client matters only if it ends one operation at the instant at which it starts the next."""
        if self.mapping.has_rows and "process" not in self.mapping.fields:
            times, texts = row_times(self.table, self.mapping), self.texts(name)
            rows = zip(texts, times, times[len(texts) :], strict=False)
            spans = sorted((text, start, end or 0) for text, start, end in rows if start is not None)
            gaps = [b[1] - a[2] for a, b in pairwise(spans) if a[0] == b[0]]
            if min(gaps, default=1) == 0:
                yield Option((f"process={name}",), "it names the client")

    def _as_clock(self, name: str) -> Iterator[Option]:
        """A field may be the missing time of events if it gives them another order in which they still pair up."""
        if self.mapping.has_rows or "time" in self.mapping.fields:
            return
        times = as_times(self.table.values(name))
        if times != sorted(times) and 2 * len({*times}) > len(times) + 1:
            order = sorted(range(len(times)), key=times.__getitem__)
            processes = self.table.values(self.mapping.fields.get("process"))
            if alternates(map(processes.__getitem__, order), map(self.invocations.__getitem__, order)):
                yield Option((f"time={name}",), "it is the time")


def _marks(name: str, outcome: str, groups: Iterable[Group]) -> tuple[str, ...]:
    return tuple(f"{group.f}:{outcome}={name}={_pattern(group.text)}" for group in groups)


def _pattern(text: str) -> str:
    """Commas separate the entries of --map."""
    return text.replace(",", "*")
