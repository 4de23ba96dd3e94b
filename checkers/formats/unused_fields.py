"""Finds what a field without a role may be: an outcome, a part of the key, the client or the clock.

If the file states no outcomes, a possibility is left out only if the data contradicts it.
If it does, a possibility needs evidence: a word for a failure, or anomalies that all disappear under that reading.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import compress, pairwise, repeat
from operator import gt
from typing import Any, Final, NamedTuple

from raftstorm.checkers.formats.choices import MAX_OUTCOMES, SAMPLE_SIZE, Choices, as_pattern
from raftstorm.checkers.formats.field_map import FLAGS, likely_meaning, normal_name, spelling
from raftstorm.checkers.formats.map_hints import REGISTER, alternates, as_times
from raftstorm.checkers.formats.records import CONDITIONAL, RETURNING, row_times
from raftstorm.checkers.formats.table import short_repr
from raftstorm.checkers.history import Choice, Option
from raftstorm.checkers.readings import MIN_EVIDENCE

_NOT_OK: Final = ("fail", "info")
_PLACES: Final = frozenset(
    ("node", "host", "hostname", "server", "replica", "endpoint", "addr", "zone", "region", "dc")
)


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


def _is_response(groups: Collection[Group]) -> bool:
    """Returns True if only updates that can be refused depart from a field's usual value."""
    usual = {group.text for group in groups if group.f not in (*CONDITIONAL, "acquire")}
    return len(usual) == 1 and any(group.text not in usual for group in groups)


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
        stated = (f"status.{meaning}={as_pattern(text)}" for text, meaning in likely.items())
        cautious = (f"status.{'ok' if each == 'ok' else 'info'}={as_pattern(text)}" for text, each in likely.items())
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
        sizes = self._group_sizes(name, self._succeeded)
        texts = sorted({group.text for group in sizes})
        is_identifier = len(texts) == len(self.kinds) and all(re.search("[0-9]", text) for text in texts)
        if len(texts) > MAX_OUTCOMES or (is_identifier and not _holds_outcomes({*texts})):
            return
        is_doubted = not self._states_outcomes or self._contradicts_outcomes(name, sizes)
        if not (is_doubted or self._is_flag_of_updates(name) or _is_response(sizes)):
            return
        returned = {*compress(self.results, self.informative)}
        seen = self._group_sizes(name, map(returned.__contains__, self.arguments))
        suspects = self._suspects(name, sizes, seen)
        for text in texts:
            failed = [each for each in suspects if each.text == text and each.f not in RETURNING]
            failed = [each for each in failed if seen[each] < MIN_EVIDENCE or likely_meaning(text) == "fail"]
            if failed and likely_meaning(text) != "info":
                meaning = f"{text or 'its absence'} marks operations without effect"
                yield Option(_marks(name, "fail", failed), meaning, lenient=not is_doubted)
        for unknown in self._unknown_outcomes(suspects, sizes) if is_doubted else ():
            values = " or ".join(dict.fromkeys(group.text or "its absence" for group in unknown))
            yield Option(_marks(name, "info", unknown), f"{values} marks unknown outcomes", lenient=True)

    def _group_sizes(self, name: str, chosen: Iterable[bool]) -> Counter[Group]:
        sizes = Counter(compress(zip(self.kinds, self.texts(name), strict=True), chosen))
        return Counter({Group(f, text): size for (f, text), size in sizes.items() if f})

    def _contradicts_outcomes(self, name: str, groups: Collection[Group]) -> bool:
        """Returns True if a field suggests that some operations did not succeed, although the file says so."""
        if any(likely_meaning(group.text) in _NOT_OK for group in groups):
            return True
        if any(re.search("[0-9]", group.text) for group in groups):  # it is a count, or the name of a node
            return False
        return _is_response(groups) or (self.is_register and all(self._succeeded) and self._is_flag_of_updates(name))

    def _is_flag_of_updates(self, name: str) -> bool:
        texts = self.texts(name)
        return len({*texts}) > 1 and {*texts} <= {"", *FLAGS} and len({*compress(texts, self.informative)}) < 2

    def _suspects(self, name: str, sizes: Counter[Group], seen: Counter[Group]) -> list[Group]:
        """Returns the groups that may not have succeeded."""
        good = self._successful_values(name)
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
            return bool(others) or self._may_all_have_failed(group, sizes, seen)

        return sorted(filter(is_suspect, sizes))

    def _may_all_have_failed(self, group: Group, sizes: Counter[Group], seen: Counter[Group]) -> bool:
        """All operations of the group's kind have its value. Unless they may all have failed, it describes the kind."""
        on_updates = {each.text for each in sizes if each.f not in RETURNING}
        if group.f in RETURNING:
            return len(on_updates) > 1 and group.text in on_updates
        if group.f in CONDITIONAL and group.text in FLAGS and _is_response(sizes):
            return True
        may_be_answer = len(on_updates) > 1 or group.text in FLAGS or (group.f == "cas" and bool(group.text))
        return may_be_answer and not seen[group] and not self._names_kind(group)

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
        groups = self._group_sizes(name, repeat(True))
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
        order = sorted(range(len(starts)), key=starts.__getitem__)
        mixed, crossed, stayed = self._crossings(groups, order)
        numbers = as_times([texts[row] for row in order])
        is_short = self._has_few_results if self.is_register else len(groups) <= MIN_EVIDENCE
        is_counter = bool(numbers) and numbers == sorted(numbers) and not is_short
        if crossed >= (2 if is_counter else MIN_EVIDENCE) and crossed > 2 * stayed:
            return []
        needs_evidence = self._states_outcomes and not is_short  # a short file has no room for any
        if needs_evidence and self._rarely_collides(name, order):
            return []
        parts = (*self.mapping.key_fields, name)
        # Well-mixed groups that pass as one object are one object. Of a register, reads must show the mixing.
        lenient = needs_evidence or (crossed if self.is_register else mixed) >= MIN_EVIDENCE
        meaning = "it is part of the key" if len(parts) > 1 else "it is the key"
        likeliest = stayed > max(4 * crossed, 1 if needs_evidence else 0)
        return [Option(tuple(f"key={each}" for each in parts), meaning, lenient, likeliest)]

    def _crossings(self, groups: Sequence[tuple[Any, str]], order: Iterable[int]) -> tuple[int, int, int]:
        """Counts the reads that follow another group's update, those that saw it, and those that saw their own."""
        latest: dict[Any, Any] = {}  # key or group -> the row of its latest update
        mixed = crossed = stayed = 0
        has_reads = not all(self.is_update)
        added = {*zip(groups, self.arguments, strict=True)} if "add" in self.counts else set()
        for row in order:
            group, key = groups[row], (self.keys[row],)
            own, last = latest.get(group), latest.get(key)
            if self.is_update[row]:
                latest[group] = latest[key] = row
            mixed += own != last and (self.informative[row] or not has_reads)
            if own != last and self.informative[row] and self.is_register:
                sees_own = own is not None and self.results[row] == self.arguments[own]
                sees_other = self.results[row] == self.arguments[latest[key]]
                crossed, stayed = crossed + (sees_other > sees_own), stayed + (sees_own > sees_other)
            elif own != last and added and (group, self.arguments[latest[key]]) not in added:
                elements = str(self.results[row]) if isinstance(self.results[row], str) else ""
                crossed += repr(self.arguments[latest[key]]) in elements[1:-1].split(", ")
        return mixed, crossed, stayed

    def _rarely_collides(self, name: str, order: Sequence[int]) -> bool:
        """Returns True if groups share a lock, a source of ids or a rising number. Separate ones would often collide.

        Splitting such an object can hide any anomaly, so a pass after the split is no evidence. Clients with a lock
        each may take turns too, so there only a field that is named after a place is ruled out."""
        rows = [row for row in order if self._succeeded[row]]
        results = [self.results[row] for row in rows if self.informative[row]]
        clients, texts = self.role("process"), self.texts(name)
        is_place = not _PLACES.isdisjoint(normal_name(name).split("_")) and "lock" not in normal_name(name)
        if self.counts.keys() == {"generate"}:
            total, collisions = len(results), len(results) - len({*results})
        elif self.counts.keys() == {"inc", "read"} and {*map(type, results)} == {int}:
            total, collisions = len(results), sum(map(gt, results, results[1:]))
        elif "acquire" in self.counts and is_place and len({*zip(clients, texts, strict=True)}) == len({*clients}):
            holders: defaultdict[Any, set[str]] = defaultdict(set)
            total = collisions = 0
            for row in rows:
                holders[self.keys[row]].discard(texts[row])
                if self.kinds[row] == "acquire":
                    total, collisions = total + 1, collisions + bool(holders[self.keys[row]])
                    holders[self.keys[row]].add(texts[row])
        else:
            return False
        # Separate objects that are used in turn collide once each, so the groups must change more often.
        changes = sum(texts[a] != texts[b] for a, b in pairwise(rows))
        return total >= MIN_EVIDENCE * max(1, collisions) and changes >= 2 * collisions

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
    return tuple(f"{group.f}:{outcome}={name}={as_pattern(group.text)}" for group in groups)
