"""Finds the choices that a file leaves open, from its data. checkers/readings.py checks each combination.

Field names play no part here. An option is left out only if the data contradicts it, and a choice with one option is a
conclusion. Every option consists of --map entries, and a choice that the user's entries settle is not raised.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from functools import cached_property, partial
from itertools import compress, islice, pairwise
from operator import eq
from typing import Any, Final

from raftstorm.checkers.formats.field_map import FLAGS, OUTCOMES, VOCABULARY, FieldMap, likely_meaning, spelling
from raftstorm.checkers.formats.map_hints import REGISTER, Columns, alternates, as_times
from raftstorm.checkers.formats.records import CONDITIONAL, RETURNING, marks_completions, row_times
from raftstorm.checkers.formats.table import Table, short_repr
from raftstorm.checkers.history import Choice, Option
from raftstorm.checkers.readings import MIN_EVIDENCE

MAX_OUTCOMES: Final = 10
"""A field with more distinct values than this is not an outcome."""
SAMPLE_SIZE: Final = 5_000
"""The number of operations that show whether a field behaves like a key."""
_MEANINGS: Final = {
    "ok": "it succeeded",
    "fail": "it had no effect",
    "info": "the outcome is unknown",
    "absent": "the read found nothing",
    "null": "the flag does not apply to it",
}
_NO_ERROR: Final = re.compile(r"\W*(nil|null|none|undefined|0|false|no.?err(or)?|)\W*")
_AS_FLAG: Final = {"ok": "true", "fail": "false", "info": "unknown", "absent": "absent"}


def may_matter(values: Sequence[Any], *, keyed: bool) -> bool:
    """Returns False if an unused field of events in a known format cannot raise a choice."""
    present = [each for each in values if not isinstance(each, list | dict | tuple | frozenset | None)]
    distinct = {*present}
    if len(distinct) <= MAX_OUTCOMES and _holds_outcomes({*map(spelling, distinct)}):
        return True
    return not keyed and len(distinct) > 1 and 2 * len(distinct) < len(present) and 2 * len(present) >= len(values) + 1


def _holds_outcomes(texts: set[str]) -> bool:
    return any(likely_meaning(text) in ("fail", "info") for text in texts) or (bool(texts) and texts <= {"", *FLAGS})


def _template(text: str, key: Any = None) -> str:
    """Returns a pattern for --map that also matches the same message about another key, address or time."""
    words = re.split(r"([\s,]+)", text)
    if len(words) == 1:
        return text
    name = spelling(key)
    general = ("*" if re.search(r"\d|,", word) or word.strip("'\":.") == name else word for word in words)
    pattern = re.sub(r"\*[\s*]*\*", "*", "".join(general))
    return pattern if re.search("[a-z]", pattern) else text.replace(",", "*")


class Choices(Columns):
    def __init__(self, table: Table, mapping: FieldMap, given: FieldMap, *, builtin: bool, home_made: bool) -> None:
        super().__init__(table, mapping)
        self._given, self._builtin, self._home_made = given, builtin, home_made
        self._has_status = "status" in mapping.fields or ("type" in mapping.fields and not marks_completions(mapping))

    def of_roles(self) -> Iterator[Choice]:
        """Yields the choices about the fields that have a role. Known formats define their errors and responses."""
        finders = {"status": self._statuses, "success": self._flags, "duration": self._rounding}
        finders |= {"error": self._errors} if self._home_made else {}
        for role, find in finders.items():
            if role in self.mapping.fields:
                yield from find()
        if self._builtin and self._home_made:
            yield from self._placeholders()
        if self.mapping.has_rows and "process" in self.mapping.fields and "ties" not in self._given.settings:
            yield from self._ties()

    def _choice(self, role: str, text: str, meanings: Sequence[str], f: str | None = None) -> Choice:
        """Returns the choice between the outcomes that a value may stand for, on all operations or on those named f."""
        prefix, spelled = f"{f}:" if f else "", _AS_FLAG if role == "success" else {}
        options = []
        for meaning in meanings:
            entry = f"{prefix}{role}.{spelled.get(meaning, meaning)}={text}"
            is_same = f in RETURNING and {meaning, meanings[0]} <= {"fail", "info"}
            options.append(Option((entry,), _MEANINGS[meaning], meaning == "info" or is_same))
        name = self.mapping.fields[role]
        value = f"{name!r} = {text}" if text else f"a missing {name!r}"
        return Choice(f"what {value} means{f' for a {f}' if f else ''}", options)

    def _is_open(self, role: str, text: str, f: str | None = None) -> bool:
        return self._given.meaning(role, text, f) is None

    @cached_property
    def _may_be_absent(self) -> bool:
        """False if some successful read returned nothing, which shows how the file records a missing key."""
        empty = (f in RETURNING and not result for f, result in zip(self.kinds, self.results, strict=True))
        return self._builtin and not any(compress(self._succeeded, empty))

    @cached_property
    def _succeeded(self) -> list[bool]:
        """Whether nothing in an operation's record speaks against its success."""
        mask = self.completed
        for role in self.mapping.fields.keys() & {"type", "status", "error"}:
            texts = self.texts(self.mapping.fields[role])
            good = {*compress(texts, self.informative)} | {""}
            good |= {text for text in {*texts} if self._is_success(role, text)}
            if not good.issuperset(texts):
                mask = [each and text in good for each, text in zip(mask, texts, strict=True)]
        if "success" in self.mapping.fields:
            flags = [*zip(self.kinds, self.texts(self.mapping.fields["success"]), strict=True)]
            true = {pair for pair in {*flags} if self._stated("success", pair[1]) == "true"}
            applies = {f for f, _ in true if f not in CONDITIONAL}
            mask = [each and (pair in true or pair[0] not in applies) for each, pair in zip(mask, flags, strict=True)]
        return mask

    def _is_success(self, role: str, text: str) -> bool:
        meaning = self._stated(role, text) or likely_meaning(text)
        return meaning in ("ok", "null") or (role == "error" and bool(_NO_ERROR.fullmatch(text)))

    def _stated(self, role: str, text: str) -> str | None:
        return self._given.meaning(role, text) or VOCABULARY.get(role, OUTCOMES).get(text)

    @cached_property
    def _has_few_results(self) -> bool:
        """A failed read may keep a value from before, so a few results do not show which outcome is the good one."""
        return sum(self.informative) < MIN_EVIDENCE

    def _statuses(self) -> Iterator[Choice]:
        texts, errors = (self.texts(self.mapping.fields.get(role)) for role in ("status", "error"))
        distinct = {*texts} - {""}
        unknown = sorted(text for text in distinct if self._stated("status", text) is None)
        good, on_updates = {*compress(texts, self.informative)}, {*compress(texts, self.is_update)}
        for text in sorted(distinct & {"fail", "failed", "error"} - on_updates - good) if self._home_made else ():
            is_explained = all(compress(errors, (each == text for each in texts)))
            if self._is_open("status", text) and self._may_be_absent and not is_explained:
                yield self._choice("status", text, [OUTCOMES[text], "absent"])
        is_guess = self._has_few_results and not any(self._is_success("status", text) for text in distinct)
        for text in unknown if len(unknown) <= MAX_OUTCOMES else ():
            likely = likely_meaning(text)
            if likely == "ok" or ({text} == good and likely is None and FLAGS.get(text.strip("0")) != "false"):
                meanings = ["ok", *["fail", "info"] * (is_guess and len(distinct) > 1)]
            elif likely == "info":
                meanings = ["info"]
            elif text in good:  # the word contradicts the results, so the user must explain it
                continue
            elif likely == "absent" or (likely is None and text not in on_updates):
                meanings = ["absent", "info"] if likely == "absent" or self._may_be_absent else ["info"]
                meanings += ["ok"] * (is_guess and likely is None)
            else:
                meanings = ["fail", "info", *["ok"] * (likely is None)]
            yield self._choice("status", text, meanings)

    def _flags(self) -> Iterator[Choice]:
        """A flag that is not true may mean refused, timed out or not found, or be a zero value that means nothing."""
        texts, errors = (self.texts(self.mapping.fields.get(role)) for role in ("success", "error"))
        no_error = {*compress(errors, self.informative), *filter(partial(self._is_success, "error"), {*errors})}
        counts = Counter(zip(self.kinds, texts, self.informative, errors, self.completed, strict=True))
        true = {f for f, text, *_ in counts if self._stated("success", text) == "true"}
        unclear: Counter[tuple[str, str]] = Counter()
        for (f, text, _, error, completed), number in counts.items():
            if f and completed and error in no_error and self._stated("success", text) in ("false", None):
                unclear[f, text] += number
        with_results = {(f, text) for f, text, has_result, *_ in counts if has_result}
        omits_false = all(self._stated("success", text) in ("true", None) or not text for _, text, *_ in counts)
        marks_failures = any(f in true and f not in (*RETURNING, *CONDITIONAL) for f, _ in unclear)
        others = sum(number for (f, text), number in unclear.items() if text and f not in CONDITIONAL)
        is_response = true <= {*CONDITIONAL} and bool(true or "cas" in self.counts)
        is_response &= bool(with_results) or not 0 < others < MIN_EVIDENCE
        failures = set()
        for (f, text), number in unclear.items():
            if text in self._given.values.get(f"{f}:success", ()) or (text and not self._stated("success", text)):
                continue
            if not text and not omits_false:  # the file writes both true and false, so this is neither
                meanings = ["null", "info"] if f in true and self._is_open("success", text) else []
            elif f in RETURNING and f not in true and ((f, text) in with_results or is_response or not text):
                meanings = ["null", *["info"] * (self._has_few_results and bool(text) and not is_response)]
            elif f in RETURNING:
                meanings = ["fail", *["absent"] * (self._may_be_absent and not (marks_failures and number > 1))]
            elif f in true or f in CONDITIONAL:
                failures.add(text)
                continue
            else:  # that all operations of a kind failed is plausible only if they are few
                meanings = ["null"] if is_response or number >= MIN_EVIDENCE else ["null", "fail", "info"]
            if meanings and (meanings != ["fail"] or not text):
                yield self._choice("success", text, meanings, f)
        is_definite = self._has_status or any(errors) or is_response or "unknown" in self.mapping.fields
        for text in sorted(failures):
            if self._is_open("success", text) and not (text and (is_definite or "success" in self._given.fields)):
                yield self._choice("success", text, ["fail"] if is_definite else ["fail", "info"])

    def _errors(self) -> Iterator[Choice]:
        """An error text may stand for no error, for a certain failure, or on a read for a missing key."""
        texts = self.texts(self.mapping.fields["error"])
        distinct = {text for text in {*texts} if text and self._is_open("error", text)}
        harmless = {text for text in distinct if self._is_success("error", text)}
        if distinct and "" not in texts:  # every operation has a text, so one of them stands for none
            harmless |= {text for text, _ in Counter(compress(texts, self.informative)).most_common(1)} & distinct
        for text in sorted(harmless):
            yield Choice("", [Option((f"error.null={_template(text)}",), "")])
        found: dict[str, set[str]] = {}
        for f, text, key in compress(zip(self.kinds, texts, self.keys, strict=True), map(bool, texts)):
            if f and text not in harmless and self._is_open("error", text, f):
                found.setdefault(_template(text, key), set()).add(f)
        for pattern, kinds in found.items():
            likely, reads = likely_meaning(pattern), sorted(kinds & RETURNING)
            if likely == "fail" and not self._has_status and kinds - RETURNING:
                yield self._choice("error", pattern, ["fail", "info"])
            elif likely == "absent" and self._builtin:
                yield from (self._choice("error", pattern, ["absent", "info"], f) for f in reads)
            elif likely is None and kinds.isdisjoint(("write", "put")) and self._may_be_absent:
                yield from (self._choice("error", pattern, ["info", "absent"], f) for f in reads)

    def _placeholders(self) -> Iterator[Choice]:
        """A response that nobody wrote may be a word for a timeout or for a missing key."""
        role = self.result_role
        if role is None or not self.is_register:
            return
        responses = compress(self.field(self.mapping.fields.get("output")), self.is_update)
        found = {*self._unwritten, *responses} - self.written - {None, "", 0, True}
        written = [*map(str, islice(self.written, SAMPLE_SIZE))]
        objects = self._unwritten if any(self.informative) and not any(each[:1] in "[{" for each in written) else ()
        texts = {
            _template(spelling(each)): str(each)
            for each in found
            if each == -1 or (isinstance(each, str) and (each[0] not in "[{" or each in objects))
        }
        shapes, longest = {*map(_shape, written)}, max(map(len, written), default=0)
        if len(texts) <= MAX_OUTCOMES:
            for text in sorted(filter(partial(self._is_open, role), texts)):
                is_odd = _shape(texts[text]) not in shapes or len(text) > 2 * longest + 1
                likely = likely_meaning(text) if not text.isdecimal() else None
                if likely in ("info", "absent"):
                    yield self._choice(role, text, [likely])
                elif likely == "fail":
                    yield self._choice(role, text, ["fail", "info"])
                elif likely is None and any(self.informative) and is_odd:
                    literal = Option((f"{role}.ok={text}",), "the system returned it")
                    others = self._choice(role, text, ["absent", "info"])
                    yield Choice(others.subject, [literal, *(each._replace(lenient=True) for each in others.options)])

    @property
    def _succeeded_reads(self) -> Iterator[bool]:
        reads = (not each for each in self.is_update)
        has_outcomes = self.mapping.fields.keys() & {"type", "status", "success", "error"}
        return map(min, reads, self._succeeded) if has_outcomes else reads

    def _rounding(self) -> Iterator[Choice]:
        """A duration in whole units may have been rounded down. It certainly was if the times are finer."""
        if "round" not in self._given.settings:
            exact, down = ("round=none",), ("round=down",)
            times, step = row_times(self.table, self.mapping), row_times(self.table, self.mapping.extended(down))
            unit = next((abs(a - b) for a, b in zip(times, step, strict=True) if a and b and a != b), 1)
            known = [time for time in times if time is not None]
            options = [Option(exact, "they are exact"), Option(down, "they were cut to whole units", lenient=True)]
            is_coarse = any((time - known[0]) % unit for time in known)
            yield Choice("whether the durations were rounded", options[is_coarse:])

    def _ties(self) -> Iterator[Choice]:
        """Only the lines order a client's instant operations, and lines that are not oldest first prove no order."""
        process, start, end = (self.field(self.mapping.fields.get(role)) for role in ("process", "start", "end"))
        if "duration" in self.mapping.fields:
            start = start if "start" in self.mapping.fields else end
        elif sum(map(eq, start, end)) < 2:
            return
        times, size = row_times(self.table, self.mapping), len(start)
        instants = Counter(compress(zip(process, times, strict=False), map(eq, times, times[size:])))
        latest: dict[Any, int] = {client: 0 for (client, _), number in instants.items() if number > 1}
        for client, time in zip(process, times, strict=False):
            if client in latest and time is not None:
                if time < latest[client]:
                    options = [Option(("ties=reversed",), "later ones come first")]
                    options.append(Option(("ties=lines",), "they are in the order in which they ran"))
                    yield Choice("the order of a client's rows with equal times", options)
                    return
                latest[client] = time

    @cached_property
    def _unwritten(self) -> set[Any]:
        """Returns what successful reads of a register returned although nothing wrote it."""
        is_known = self._builtin and self.is_register
        return {*compress(self.results, self._succeeded_reads)} - self.written - {None} if is_known else set()

    def defines_nil(self) -> bool:
        """Returns True if the file records both results and failures, so that a read of nothing found nothing."""
        return bool(self.mapping.fields.keys() & {"status", "success", "error"}) and any(self.informative)

    def zero(self) -> Any:
        """Returns 0 or "" if a register's reads return it or a cas expects it, although nothing wrote it."""
        expected = compress(self.role("expected"), (f == "cas" for f in self.kinds)) if "cas" in self.counts else ()
        unwritten = self._unwritten | ({*expected} - self.written)
        return next((each for each in (0, "") if each in unwritten and self.is_register), None)

    def of_unused(self, names: Sequence[str], *, keys: bool) -> Iterator[Choice]:
        """Yields a choice for each unused field that may be an outcome, a clock, a client, or with `keys` a key."""
        for name in names:
            values, options = self.field(name), [Option((f"ignore={name}",), "it does not matter")]
            options += self._as_clock(name)
            if (1 < len({*values}) < len(values) or len(values) <= MAX_OUTCOMES) and not self._is_derived(values):
                outcomes = [*self._as_outcome(name)]
                if outcomes and not self._has_status and self._names_outcomes(name):
                    yield Choice(f"what {short_repr(name)} means", outcomes)
                    continue
                options += [*(self._as_key(name) if keys else ()), *self._as_process(name), *outcomes]
            if any(option.likeliest for option in options):
                options = [
                    each._replace(lenient=False) for each in sorted(options, key=lambda each: not each.likeliest)
                ]
            if len(options) > 1:
                yield Choice(f"the unused field {short_repr(name)}", options)

    def _names_outcomes(self, name: str) -> bool:
        """Returns True if all values are words or codes for outcomes, and only reads that are ok have a result."""
        texts = self.texts(name)
        with_results = {*map(likely_meaning, {*compress(texts, self.informative)})}
        return with_results == {"ok"} and all(likely_meaning(text) and text not in FLAGS for text in {*texts})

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
        """A value may stand for a failure if no read with that value returned anything."""
        role = next((role for role in ("status", "success") if role not in self.mapping.fields), None)
        texts = self.texts(name)
        counts = Counter(compress(zip(self.kinds, texts, strict=True), self._succeeded))
        distinct = {text for _, text in counts}
        is_stated = self._has_status or "success" in self.mapping.fields
        if role is None or not 1 < len(distinct) <= MAX_OUTCOMES or (is_stated and not _holds_outcomes(distinct)):
            return
        on_updates = {text for f, text in counts if f not in RETURNING}
        good = {*compress(texts, self.informative)} or {max(counts, key=counts.__getitem__)[1]}
        good |= {text for text in distinct if likely_meaning(text) == "ok" and text not in FLAGS}
        good -= {text for text in distinct if likely_meaning(text) in ("fail", "info")}
        suspects = sorted(distinct - good)
        if good.isdisjoint(on_updates) and not _holds_outcomes(on_updates - {""} if len(on_updates) > 1 else set()):
            suspects = [text for text in suspects if likely_meaning(text) in ("fail", "info", "absent")]
        suspects = [  # a value that all operations of a kind have describes that kind
            text
            for text in suspects
            if likely_meaning(text) or any(n < self.counts[f] or n == 1 for (f, t), n in counts.items() if t == text)
        ]
        options = [*self._outcome_options(role, name, suspects, on_updates)]
        if self._has_few_results and not is_stated and not self._describes_kind(name):
            if distinct <= FLAGS.keys():
                successes = {text for text in on_updates if FLAGS[text] == "true"}
            else:  # names of servers and requests have digits, and codes that we know have a likely meaning
                successes = (
                    on_updates if all(text.isalpha() and not likely_meaning(text) for text in distinct) else set()
                )
            for text in sorted(successes):
                options += self._outcome_options(role, name, sorted(distinct - {text}), on_updates)
        yield from {option.entries: option for option in options}.values()

    def _outcome_options(self, role: str, name: str, suspects: Sequence[str], on_updates: set[str]) -> Iterator[Option]:
        texts, spelled = self.texts(name), _AS_FLAG if role == "success" else {}

        def entries(meanings: dict[str, str]) -> tuple[str, ...]:
            every = dict.fromkeys(sorted({*texts}), "ok") | dict.fromkeys(suspects, "info") | meanings
            values = (f"{role}.{spelled.get(each, each)}={text.replace(',', '*')}" for text, each in every.items())
            return (f"{role}={name}", *values)

        returned = {*compress(self.results, self.informative)}
        seen = Counter(compress(texts, (each is not None and each in returned for each in self.arguments)))
        likely = {text: each for text in suspects if (each := likely_meaning(text)) in ("fail", "absent")}
        if likely:
            yield Option(entries(likely), "it is the outcome")
        for text in suspects:
            if text in on_updates and likely_meaning(text) in (None, "ok") and seen[text] < MIN_EVIDENCE:
                yield Option(
                    entries(likely | {text: "fail"}), f"{text or 'its absence'} marks operations without effect"
                )
        if suspects:
            yield Option(entries({}), "those values mark unknown outcomes", lenient=True)

    def _describes_kind(self, name: str) -> bool:
        """Returns True if a field follows from the operation. In a short file, its values must also name operations."""
        pairs = {*zip(self.kinds, self.texts(name), strict=True)}
        is_named = all(text == str(f)[:1] or text.lstrip("/").startswith((str(f), *REGISTER)) for f, text in pairs)
        return len(pairs) == len(self.counts) and (is_named or not self._has_few_results)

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
            spans = sorted(zip(texts, times, (each or 0 for each in times[len(texts) :]), strict=False))
            gaps = [b[1] - a[2] for a, b in pairwise(spans) if a[0] == b[0] and b[1] is not None]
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


def _shape(text: str) -> str:
    """Returns a value's pattern of letters and digits: both v12 and k3 have the shape a0."""
    return re.sub("[0-9]+", "0", re.sub("[A-Z]+", "A", re.sub("[a-z]+", "a", text)))
