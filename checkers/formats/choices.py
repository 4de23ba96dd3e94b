"""Finds out which values of a history file have several possible meanings, such as a status "error" on a read.

Each becomes a `Choice`, with one option per meaning, and checkers/readings.py checks each combination. An option
consists of --map entries. It is left out only if the data contradicts it, and a choice with one option is simply
applied. A choice that the user's own entries settle is not raised.

A field's *role* is what it holds, such as `status` or `error` (field_map.py). The *flag* is the field with the role
`success`. This module covers the fields that have a role, and unused_fields.py the others. A variable `text` is a value
in its normalized spelling, or "" for a missing one, and `f` is the name of an operation. A value's possible *meanings*
are keys of `_MEANINGS`, with the likeliest first.

The lists that `Columns` (map_hints.py) provides have one entry per operation: `kinds` holds their names, and
`informative` marks the *reads with results*, which returned something that was written. Such a read evidently
succeeded, so its status, flag and error show how the file records success.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import chain, compress, islice
from operator import and_, eq
from typing import Any, Final

from raftstorm.checkers.formats.field_map import FLAGS, OUTCOMES, VOCABULARY, FieldMap, likely_meaning, spelling
from raftstorm.checkers.formats.map_hints import Columns
from raftstorm.checkers.formats.records import CONDITIONAL, RETURNING, marks_completions, row_times
from raftstorm.checkers.formats.table import Table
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
_HTTP_SUCCESS: Final = re.compile(r"[23]\d\d")
_NO_ERROR: Final = re.compile(r"\W*(nil|null|none|undefined|0|false|no.?err(or)?|)\W*")
_AS_FLAG: Final = {"ok": "true", "fail": "false", "info": "unknown", "absent": "absent"}
"""What --map calls each outcome in an entry about the flag."""


def as_pattern(text: str) -> str:
    """Replaces what a printed --map cannot hold: commas separate its entries, and control characters are escaped."""
    return "".join(each if each.isprintable() and each != "," else "*" for each in text)


def _template(text: str, key: Any = None) -> str:
    """Returns a pattern for --map that also matches the same message about another key, address or time."""
    words = re.split(r"([\s,]+)", text)
    if len(words) == 1:
        return text
    name = spelling(key)
    # A word with a digit, a comma and the key's name each become a wildcard. Adjacent wildcards are then merged.
    general = ("*" if re.search(r"\d|,", word) or word.strip("'\":.") == name else word for word in words)
    pattern = re.sub(r"\*[\s*]*\*", "*", "".join(general))
    return pattern if re.search("[a-z]", pattern) else text


@dataclass(frozen=True)
class _FlagUse:
    """How a file uses its success flag. Pairs are an operation's name and the flag's spelling."""

    unclear: dict[tuple[str, str], int]
    """By pair, the number of operations that completed without an error, although their flag is not true."""
    true_on: set[str]
    """The operations whose flag is ever true."""
    with_results: set[tuple[str, str]]
    """The pairs that occur on reads with results."""
    omits_false: bool
    """True if the flag is either true or missing."""
    has_cas: bool

    @property
    def varies_on_unconditional_updates(self) -> bool:
        """True if the flag varies on an update that can only succeed or fail."""
        return any(f in self.true_on and f not in (*RETURNING, *CONDITIONAL) for f, _ in self.unclear)

    @property
    def is_response(self) -> bool:
        """True if the flag only says whether a conditional update took effect."""
        if not self.true_on <= {*CONDITIONAL} or not (self.true_on or self.has_cas):
            return False
        # On other operations, a few false flags may be real failures. Many are the default of a field that is unused.
        others = sum(number for (f, text), number in self.unclear.items() if text and f not in CONDITIONAL)
        return bool(self.with_results) or others == 0 or others >= MIN_EVIDENCE

    def is_unset(self, text: str) -> bool:
        """Returns True for a missing flag in a file that writes both true and false, so that it means neither."""
        return not text and not self.omits_false

    def shows_failed_update(self, f: str, text: str) -> bool:
        """Returns True if a flag that is not true shows that an update named f did not succeed."""
        flag_applies = f in self.true_on or f in CONDITIONAL
        return f not in RETURNING and flag_applies and not self.is_unset(text)


class Choices(Columns):
    """Finds the choices about a table's fields that have a role.

    `mapping` is complete, while `given` has only the entries that the user gave.
    `builtin` is true if the model is one of ours, so that the operations' meanings are known. `home_made` is true if
    the file's format does not define its fields, as in CSV."""

    def __init__(self, table: Table, mapping: FieldMap, given: FieldMap, *, builtin: bool, home_made: bool) -> None:
        super().__init__(table, mapping)
        self._given, self._builtin, self._home_made = given, builtin, home_made
        self._has_type = "type" in mapping.fields and not marks_completions(mapping)
        self._has_status = self._has_type or "status" in mapping.fields

    @cached_property
    def _states_outcomes(self) -> bool:
        """True if a field with a role says of each update whether it succeeded."""
        if self._has_status or "error" in self.mapping.fields:
            return True
        return "success" in self.mapping.fields and not self._flag_use().true_on <= {*CONDITIONAL, *RETURNING}

    def of_roles(self) -> Iterator[Choice]:
        """Yields the choices about the fields that have a role. Known formats define their errors and responses."""
        finders = {"status": self._statuses, "success": self._flags, "duration": self._rounding}
        if self._home_made:
            finders["error"] = self._errors
        for role, find in finders.items():
            if role in self.mapping.fields:
                yield from find()
        if self._builtin and self._home_made:
            yield from self._placeholders()
        if self.mapping.has_rows and "process" in self.mapping.fields and "ties" not in self._given.settings:
            yield from self._ties()

    def _choice(self, role: str, text: str, meanings: Sequence[str], f: str | None = None) -> Choice:
        """Returns the choice between the outcomes that a value may stand for, on all operations or on those named f."""
        prefix = f"{f}:" if f else ""
        spelled = _AS_FLAG if role == "success" else {}
        options = []
        for meaning in meanings:
            entry = f"{prefix}{role}.{spelled.get(meaning, meaning)}={as_pattern(text)}"
            # A read without a result proves nothing, whether it failed or its outcome is unknown.
            is_equivalent_to_first = f in RETURNING and {meaning, meanings[0]} <= {"fail", "info"}
            options.append(Option((entry,), _MEANINGS[meaning], lenient=meaning == "info" or is_equivalent_to_first))
        name = self.mapping.fields[role]
        value = f"{name!r} = {text}" if text else f"a missing {name!r}"
        return Choice(f"what {value} means{f' for a {f}' if f else ''}", options)

    def _is_open(self, role: str, text: str, f: str | None = None) -> bool:
        """Returns True if the user's entries give a value no meaning."""
        return self._given.meaning(role, text, f) is None

    @cached_property
    def _may_be_absent(self) -> bool:
        """True if a read's status, flag or error may stand for a missing key.

        It cannot if some successful read returned nothing, because that is then how the file records a missing key."""
        empty = (f in RETURNING and not result for f, result in zip(self.kinds, self.results, strict=True))
        return self._builtin and not any(compress(self._succeeded, empty))

    @cached_property
    def _succeeded(self) -> list[bool]:
        """Whether nothing in an operation's record speaks against its success."""
        mask = self.completed
        for role in self.mapping.fields.keys() & {"type", "status", "error"}:
            texts = self.texts(self.mapping.fields[role])
            successes = {*compress(texts, self.informative)} | {""}  # an empty field reports no failure
            successes |= {text for text in {*texts} if self._is_success(role, text)}
            if not successes.issuperset(texts):
                mask = [is_ok and text in successes for is_ok, text in zip(mask, texts, strict=True)]
        if "success" in self.mapping.fields:
            mask = [is_ok and not failed for is_ok, failed in zip(mask, self._failed_by_flag(), strict=True)]
        return mask

    def _failed_by_flag(self) -> list[bool]:
        """Marks the unconditional operations whose flag is not true, although it is on others of the same name."""
        pairs = [*zip(self.kinds, self.texts(self.mapping.fields["success"]), strict=True)]
        true_pairs = {(f, text) for f, text in {*pairs} if self._stated("success", text) == "true"}
        flagged_kinds = {f for f, _ in true_pairs if f not in CONDITIONAL}
        return [f in flagged_kinds and (f, text) not in true_pairs for f, text in pairs]

    def _is_success(self, role: str, text: str) -> bool:
        if role == "error" and FLAGS.get(text) == "true":  # `error: true` is a failure, unless the user says otherwise
            return self._given.meaning(role, text) in ("ok", "null")
        meaning = self._stated(role, text) or likely_meaning(text)
        return meaning in ("ok", "null") or (role == "error" and bool(_NO_ERROR.fullmatch(text)))

    def _stated(self, role: str, text: str) -> str | None:
        """Returns the meaning that the user's entries or the standard vocabulary give to a value."""
        return self._given.meaning(role, text) or VOCABULARY.get(role, OUTCOMES).get(text)

    @cached_property
    def _has_few_results(self) -> bool:
        """True if too few reads have results to show what success looks like: a failed read may keep an old value."""
        return sum(self.informative) < MIN_EVIDENCE

    def _statuses(self) -> Iterator[Choice]:
        """Yields a choice for each status that we do not know, and for each failure that may mean a missing key."""
        texts = self.texts(self.mapping.fields["status"])
        distinct = {*texts} - {""}
        on_results, on_updates = {*compress(texts, self.informative)}, {*compress(texts, self.is_update)}
        if self._home_made and self._may_be_absent:
            yield from self._failures_of_empty_reads(distinct - on_updates - on_results)
        unknown = sorted(text for text in distinct if self._stated("status", text) is None)
        if self._has_type:  # a status that we do not know matters only if it may contradict the type ok
            is_ok = (self._stated("type", each) == "ok" for each in self.texts(self.mapping.fields["type"]))
            may_contradict = {text for text in {*compress(texts, is_ok)} if not _HTTP_SUCCESS.fullmatch(text)}
            yield from (self._choice("status", text, ["null"]) for text in unknown if text not in may_contradict)
            unknown = [text for text in unknown if text in may_contradict]
        if len(unknown) <= MAX_OUTCOMES:
            for text in unknown:
                if meanings := self._status_meanings(text, distinct, on_results, on_updates):
                    yield self._choice("status", text, meanings)

    def _failures_of_empty_reads(self, statuses: set[str]) -> Iterator[Choice]:
        """Yields whether a failure means a missing key, given the `statuses` that only reads without results have."""
        texts, errors = (self.texts(self.mapping.fields.get(role)) for role in ("status", "error"))
        for text in sorted(statuses & {"fail", "failed", "error"}):
            has_error_texts = all(error for status, error in zip(texts, errors, strict=True) if status == text)
            if self._is_open("status", text) and not has_error_texts:
                yield self._choice("status", text, [OUTCOMES[text], "absent"])

    def _status_meanings(self, text: str, distinct: set[str], on_results: set[str], on_updates: set[str]) -> list[str]:
        """Returns what a status that we do not know may mean, or an empty list if the user must say.

        The sets hold all statuses of the file, those of reads with results, and those of updates."""
        likely = likely_meaning(text)
        is_success_unclear = self._has_few_results and not any(self._is_success("status", each) for each in distinct)
        looks_false = FLAGS.get(text.strip("0")) == "false"  # a word such as "no", but not 0, which often means success
        is_on_all_results = likely is None and on_results == {text} and not looks_false
        if likely == "ok" or is_on_all_results:
            return ["ok", "fail", "info"] if is_success_unclear and len(distinct) > 1 else ["ok"]
        if likely == "info":
            return ["info"]
        if text in on_results:  # the word contradicts the results, so the user must explain it
            return []
        if likely == "absent":
            return ["absent", "info"]
        if likely is not None:
            return ["fail", "info"]
        if text in on_updates:
            return ["fail", "info", "ok"]
        meanings = ["absent", "info"] if self._may_be_absent else ["info"]
        return [*meanings, "ok"] if is_success_unclear else meanings

    def _flags(self) -> Iterator[Choice]:
        """Yields the choices about flags that are not true.

        Such a flag may mean refused, timed out or not found, or be a default value that means nothing."""
        use, failure_texts = self._flag_use(), set()
        for f, text in use.unclear:
            is_mapped = text in self._given.values.get(f"{f}:success", ())
            is_unrecognized = bool(text) and not self._stated("success", text)
            if is_mapped or is_unrecognized:
                continue
            if use.shows_failed_update(f, text):
                failure_texts.add(text)
                continue
            meanings = self._flag_meanings(use, f, text)
            is_default = bool(text) and meanings == ["fail"]  # a false flag means "fail" without any entry
            if meanings and not is_default:
                yield self._choice("success", text, meanings, f)
        yield from self._failure_flags(use, failure_texts)

    def _failure_flags(self, use: _FlagUse, texts: set[str]) -> Iterator[Choice]:
        """Yields whether the flags that mark failed updates mean a definite failure, or possibly a timeout."""
        # A failure is definite if another field would record a timeout, or if the flag is the system's response.
        has_errors = any(self.texts(self.mapping.fields.get("error")))
        is_definite = self._has_status or has_errors or use.is_response or "unknown" in self.mapping.fields
        for text in sorted(texts):
            fails_by_default = bool(text) and (is_definite or "success" in self._given.fields)
            if self._is_open("success", text) and not fails_by_default:
                yield self._choice("success", text, ["fail"] if is_definite else ["fail", "info"])

    def _flag_use(self) -> _FlagUse:
        texts, errors = (self.texts(self.mapping.fields.get(role)) for role in ("success", "error"))
        no_error = {
            *compress(errors, self.informative),
            *(text for text in {*errors} if self._is_success("error", text)),
        }
        stated = {text: self._stated("success", text) for text in {*texts}}
        pairs = [*zip(self.kinds, texts, strict=True)]
        rows = zip(pairs, self.completed, errors, strict=True)
        answered = Counter(pair for pair, is_complete, error in rows if is_complete and error in no_error)
        return _FlagUse(
            unclear={(f, text): n for (f, text), n in answered.items() if f and stated[text] in ("false", None)},
            true_on={f for f, text in {*pairs} if stated[text] == "true"},
            with_results={*compress(pairs, self.informative)},
            omits_false=all(meaning in ("true", None) for text, meaning in stated.items() if text),
            has_cas="cas" in self.counts,
        )

    def _flag_meanings(self, use: _FlagUse, f: str, text: str) -> list[str]:
        """Returns what a flag that is not true may mean on operations named f, or an empty list if nothing is open."""
        if use.is_unset(text):
            return ["null", "info"] if f in use.true_on and self._is_open("success", text) else []
        if f in RETURNING:
            return self._read_flag_meanings(use, f, text)
        # The flag is never true on these updates. That all of them failed is plausible only if they are few.
        return ["null"] if use.is_response or use.unclear[f, text] >= MIN_EVIDENCE else ["null", "fail", "info"]

    def _read_flag_meanings(self, use: _FlagUse, f: str, text: str) -> list[str]:
        """Returns what a flag that is not true may mean on reads named f."""
        if f not in use.true_on:  # the flag is never true on such reads, so it may not apply to them
            if use.is_response or not text:
                return ["null"]
            if (f, text) in use.with_results:
                return ["null", "info"] if self._has_few_results else ["null"]
        is_failure = use.varies_on_unconditional_updates and use.unclear[f, text] > 1
        return ["fail", "absent"] if self._may_be_absent and not is_failure else ["fail"]

    def _errors(self) -> Iterator[Choice]:
        """Yields the choices about error texts. One may mean no error, a definite failure, or a missing key."""
        texts = self.texts(self.mapping.fields["error"])
        no_error = self._texts_for_no_error(texts)
        for text in sorted(no_error):  # a choice with one option is applied, and so needs no subject or meaning
            yield Choice(subject="", options=[Option((f"error.null={as_pattern(_template(text))}",), meaning="")])
        kinds_by_pattern: dict[str, set[str]] = {}
        for f, text, key in compress(zip(self.kinds, texts, self.keys, strict=True), map(bool, texts)):
            if f and text not in no_error and self._is_open("error", text, f):
                kinds_by_pattern.setdefault(_template(text, key), set()).add(f)
        for pattern, kinds in kinds_by_pattern.items():
            yield from self._error_choices(pattern, kinds)

    def _texts_for_no_error(self, texts: Sequence[str]) -> set[str]:
        """Returns the values of the error field that stand for no error, unless the user has given them a meaning."""
        distinct = {text for text in {*texts} if text and self._is_open("error", text)}
        no_error = {text for text in distinct if self._is_success("error", text)}
        if no_error or "" in texts:
            return no_error
        # Every operation has a text, so one of them stands for none: the commonest among the reads with results.
        return {text for text, _ in Counter(compress(texts, self.informative)).most_common(1)} & distinct

    def _error_choices(self, pattern: str, kinds: set[str]) -> Iterator[Choice]:
        """Yields the choices about one error, which occurs on the operations named in `kinds`."""
        is_boolean = pattern in FLAGS  # such an error says that something went wrong, but not what
        likely = None if is_boolean else likely_meaning(pattern)
        reads, updates = sorted(kinds & RETURNING), kinds - RETURNING
        if (likely == "fail" or is_boolean) and not self._has_status and updates:
            yield self._choice("error", pattern, ["fail", "info"])
        elif likely == "absent" and self._builtin:
            yield from (self._choice("error", pattern, ["absent", "info"], f) for f in reads)
        elif likely is None and not self._has_status and kinds.isdisjoint(("write", "put")) and self._may_be_absent:
            # An unknown error that no write returns may mean "not found".
            yield from (self._choice("error", pattern, ["info", "absent"], f) for f in reads)

    def _placeholders(self) -> Iterator[Choice]:
        """Yields a choice for each placeholder: a response that nobody wrote, and that may stand for an outcome."""
        role = self.result_role
        if role is None or not self.is_register:
            return
        written = [*map(str, islice(self.written, SAMPLE_SIZE))]
        responses = self._unwritten_responses(written)
        if len(responses) > MAX_OUTCOMES:
            return
        shapes, longest = {*map(shape, written)}, max(map(len, written), default=0)
        for text, example in sorted(responses.items()):
            if not self._is_open(role, text):
                continue
            is_unlike_values = shape(example) not in shapes or len(text) > 2 * longest + 1
            likely = None if text.isdecimal() else likely_meaning(text)
            if likely in ("info", "absent"):
                yield self._choice(role, text, [likely])
            elif likely == "fail":
                yield self._choice(role, text, ["fail", "info"])
            elif likely is None and any(self.informative) and is_unlike_values:
                literal = Option((f"{role}.ok={as_pattern(text)}",), "the system returned it")
                others = self._choice(role, text, ["absent", "info"])
                yield Choice(others.subject, [literal, *(each._replace(lenient=True) for each in others.options)])

    def _unwritten_responses(self, written: Sequence[str]) -> dict[str, str]:
        """Finds the strings, and -1, that operations returned although nothing wrote them.

        Returns one example for each of their patterns (see `_template`)."""
        of_updates = compress(self.field(self.mapping.fields.get("output")), self.is_update)
        ordinary = {None, "", 0, True}  # empty responses and booleans; False equals 0
        found = {*self._unwritten, *of_updates} - self.written - ordinary
        # A list or an object from a read is a placeholder only if the real values are neither.
        has_only_scalars = any(self.informative) and not any(each[:1] in "[{" for each in written)
        objects = self._unwritten if has_only_scalars else ()
        return {
            _template(spelling(each)): str(each)
            for each in found
            if each == -1 or (isinstance(each, str) and (each[0] not in "[{" or each in objects))
        }

    @property
    def _succeeded_reads(self) -> Iterator[bool]:
        reads = (not each for each in self.is_update)
        has_outcomes = self.mapping.fields.keys() & {"type", "status", "success", "error"}
        return map(and_, reads, self._succeeded) if has_outcomes else reads

    def _rounding(self) -> Iterator[Choice]:
        """Yields whether durations in whole units were rounded down. They certainly were if the times are finer."""
        if "round" in self._given.settings:
            return
        exact = Option(("round=none",), "they are exact")
        rounded = Option(("round=down",), "they were cut to whole units", lenient=True)
        times = [*chain(*row_times(self.table, self.mapping))]
        widened = [*chain(*row_times(self.table, self.mapping.extended(rounded.entries)))]
        # The entry round=down lengthens each duration by one unit, so the first difference shows that unit.
        unit = next((abs(old - new) for old, new in zip(times, widened, strict=True) if old and new and old != new), 1)
        recorded = [time for time in times if time is not None]
        has_finer_times = any((time - recorded[0]) % unit for time in recorded)
        yield Choice("whether the durations were rounded", [rounded] if has_finer_times else [exact, rounded])

    def _ties(self) -> Iterator[Choice]:
        """Yields a choice if a client has several operations at one instant, and its rows are not oldest first.

        Only the lines can order such operations, and they might then be newest first."""
        if "duration" not in self.mapping.fields and sum(map(eq, self.role("start"), self.role("end"))) < 2:
            return  # a shortcut for most files, which avoids converting the times
        clients = self.role("process")
        starts, ends = row_times(self.table, self.mapping)
        instants = Counter(compress(zip(clients, starts, strict=True), map(eq, starts, ends)))
        # For each client that has several operations at one instant, the start of its previous row.
        previous_start: dict[Any, int] = {client: 0 for (client, _), number in instants.items() if number > 1}
        for client, time in zip(clients, starts, strict=True):
            if client in previous_start and time is not None:
                if time < previous_start[client]:
                    reverse = Option(("ties=reversed",), "later ones come first")
                    forward = Option(("ties=lines",), "they are in the order in which they ran")
                    yield Choice("the order of a client's rows with equal times", [reverse, forward])
                    return
                previous_start[client] = time

    @cached_property
    def _unwritten(self) -> set[Any]:
        """Returns what successful reads of a register returned although nothing wrote it."""
        if not (self._builtin and self.is_register):
            return set()
        return {*compress(self.results, self._succeeded_reads)} - self.written - {None}

    def defines_nil(self) -> bool:
        """Returns True if the file records both results and failures. A read of null then means a missing key."""
        return bool(self.mapping.fields.keys() & {"status", "success", "error"}) and any(self.informative)

    def zero(self) -> Any:
        """Returns 0 or "" if a register's reads return it or a cas expects it, although nothing wrote it."""
        expected = compress(self.role("expected"), (f == "cas" for f in self.kinds)) if "cas" in self.counts else ()
        unwritten = self._unwritten | ({*expected} - self.written)
        return next((each for each in (0, "") if each in unwritten and self.is_register), None)


def shape(text: str) -> str:
    """Returns a value's pattern of letters and digits: both v12 and k3 have the shape a0."""
    return re.sub("[0-9]+", "0", re.sub("[A-Z]+", "A", re.sub("[a-z]+", "a", text)))
