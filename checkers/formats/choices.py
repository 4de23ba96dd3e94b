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
from functools import cached_property
from itertools import compress, islice
from operator import and_
from typing import Any, Final, NamedTuple

from raftstorm.checkers.formats.field_map import FLAGS, OUTCOMES, VOCABULARY, FieldMap, likely_meaning, spelling
from raftstorm.checkers.formats.flag_use import FlagUse
from raftstorm.checkers.formats.map_hints import Columns
from raftstorm.checkers.formats.records import CONDITIONAL, RETURNING, marks_completions
from raftstorm.checkers.formats.table import Table
from raftstorm.checkers.formats.time_choices import rounding_choices, tie_choices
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
_AS_FLAG: Final = {"ok": "true", "fail": "false", "info": "unknown", "absent": "absent", "null": "null"}
"""What --map calls each outcome in an entry about the flag."""


def as_pattern(text: str) -> str:
    """Replaces what a printed --map cannot hold: commas separate its entries, and control characters are escaped."""
    return "".join(each if each.isprintable() and each != "," else "*" for each in text)


def _message_pattern(text: str, key: Any = None) -> str:
    """Returns a pattern for --map that also matches the same message about another key, address or time."""
    words = re.split(r"([\s,]+)", text)
    if len(words) == 1:
        return text
    name = spelling(key)
    # A word with a digit, a comma and the key's name each become a wildcard. Adjacent wildcards are then merged.
    general = ("*" if re.search(r"\d|,", word) or word.strip("'\":.") == name else word for word in words)
    pattern = re.sub(r"\*[\s*]*\*", "*", "".join(general))
    return pattern if re.search("[a-z]", pattern) else text


class _StatusUse(NamedTuple):
    """The statuses that occur in a file."""

    anywhere: set[str]
    on_reads_with_results: set[str]
    on_updates: set[str]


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
        return "success" in self.mapping.fields and self._flag_use().is_true_on_unconditional_updates

    def of_roles(self) -> Iterator[Choice]:
        """Yields the choices about the fields that have a role. Known formats define their errors and responses."""
        roles = self.mapping.fields
        if "status" in roles:
            yield from self._statuses()
        if "success" in roles:
            yield from self._flags()
        if "duration" in roles and "round" not in self._given.settings:
            yield from rounding_choices(self)
        if "error" in roles and self._home_made:
            yield from self._errors()
        if self._builtin and self._home_made:
            yield from self._placeholders()
        if self.mapping.has_rows and "process" in roles and "ties" not in self._given.settings:
            yield from tie_choices(self)

    def _choice(self, role: str, text: str, meanings: Sequence[str], f: str | None = None) -> Choice:
        """Returns the choice between the outcomes that a value may stand for, on all operations or on those named f."""
        scope = f"{f}:{role}" if f else role
        options = []
        for meaning in meanings:
            word = _AS_FLAG[meaning] if role == "success" else meaning
            entry = f"{scope}.{word}={as_pattern(text)}"
            # A read without a result proves nothing, whether it failed or its outcome is unknown.
            is_equivalent_to_first = f in RETURNING and {meaning, meanings[0]} <= {"fail", "info"}
            options.append(Option((entry,), _MEANINGS[meaning], lenient=meaning == "info" or is_equivalent_to_first))
        name = self.mapping.fields[role]
        value = f"{name!r} = {text}" if text else f"a missing {name!r}"
        subject = f"what {value} means for a {f}" if f else f"what {value} means"
        return Choice(subject, options)

    def _role_texts(self, role: str) -> list[str]:
        return self.texts(self.mapping.fields.get(role))

    def _is_undeclared(self, role: str, text: str, f: str | None = None) -> bool:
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
            texts = self._role_texts(role)
            successes = self._success_texts(role) | {""}  # an empty field reports no failure
            if not successes.issuperset(texts):
                mask = [is_ok and text in successes for is_ok, text in zip(mask, texts, strict=True)]
        if "success" in self.mapping.fields:
            mask = [is_ok and not failed for is_ok, failed in zip(mask, self._failed_by_flag(), strict=True)]
        return mask

    def _success_texts(self, role: str) -> set[str]:
        """Returns a role's values that stand for success, because they say so or a read with a result has them."""
        texts = self._role_texts(role)
        return {text for text in set(texts) if self._is_success(role, text)} | set(compress(texts, self.informative))

    def _failed_by_flag(self) -> list[bool]:
        """Marks the unconditional operations whose flag is not true, although it is on others of the same name."""
        pairs = [*zip(self.kinds, self._role_texts("success"), strict=True)]
        true_pairs = {(f, text) for f, text in {*pairs} if self._known_meaning("success", text) == "true"}
        flagged_kinds = {f for f, _ in true_pairs if f not in CONDITIONAL}
        return [f in flagged_kinds and (f, text) not in true_pairs for f, text in pairs]

    def _is_success(self, role: str, text: str) -> bool:
        if role == "error" and FLAGS.get(text) == "true":  # `error: true` is a failure, unless the user says otherwise
            return self._given.meaning(role, text) in ("ok", "null")
        meaning = self._known_meaning(role, text) or likely_meaning(text)
        return meaning in ("ok", "null") or (role == "error" and bool(_NO_ERROR.fullmatch(text)))

    def _known_meaning(self, role: str, text: str) -> str | None:
        """Returns the meaning that the user's entries or the standard vocabulary give to a value."""
        return self._given.meaning(role, text) or VOCABULARY.get(role, OUTCOMES).get(text)

    @cached_property
    def _has_few_results(self) -> bool:
        """True if too few reads have results to show what success looks like: a failed read may keep an old value."""
        return sum(self.informative) < MIN_EVIDENCE

    # The status

    def _statuses(self) -> Iterator[Choice]:
        """Yields a choice for each failure that may mean a missing key, and for each status that we do not know."""
        texts = self._role_texts("status")
        use = _StatusUse(
            anywhere=set(texts) - {""},
            on_reads_with_results=set(compress(texts, self.informative)),
            on_updates=set(compress(texts, self.is_update)),
        )
        if self._home_made and self._may_be_absent:
            yield from self._failures_of_empty_reads(use)

        unrecognized = {text for text in use.anywhere if self._known_meaning("status", text) is None}
        if self._has_type:  # the type gives the outcome, so most statuses can be ignored
            for text in sorted(unrecognized - self._statuses_that_may_contradict_type()):
                unrecognized.remove(text)
                yield self._choice("status", text, ["null"])
        if len(unrecognized) <= MAX_OUTCOMES:
            for text in sorted(unrecognized):
                if meanings := self._status_meanings(text, use):
                    yield self._choice("status", text, meanings)

    def _statuses_that_may_contradict_type(self) -> set[str]:
        """Returns the statuses of the operations whose type is ok, except for HTTP's codes for success."""
        has_type_ok = (self._known_meaning("type", text) == "ok" for text in self._role_texts("type"))
        statuses = set(compress(self._role_texts("status"), has_type_ok))
        return {text for text in statuses if not _HTTP_SUCCESS.fullmatch(text)}

    def _failures_of_empty_reads(self, use: _StatusUse) -> Iterator[Choice]:
        """Yields whether a status such as "error" means a missing key, if only reads without results have it."""
        texts, errors = self._role_texts("status"), self._role_texts("error")
        only_on_empty_reads = use.anywhere - use.on_updates - use.on_reads_with_results
        for text in sorted(only_on_empty_reads & {"fail", "failed", "error"}):
            has_error_texts = all(error for status, error in zip(texts, errors, strict=True) if status == text)
            if self._is_undeclared("status", text) and not has_error_texts:
                yield self._choice("status", text, [OUTCOMES[text], "absent"])

    def _status_meanings(self, text: str, use: _StatusUse) -> list[str]:
        """Returns what a status that we do not know may mean, or an empty list if the user must say."""
        usual_meaning = likely_meaning(text)
        if usual_meaning is None:
            return self._meanings_from_use(text, use)
        if usual_meaning == "ok":
            return self._meanings_of_apparent_success(use)
        if usual_meaning == "info":
            return ["info"]
        if text in use.on_reads_with_results:  # the word says that these reads failed, and yet they have results
            return []
        return ["absent", "info"] if usual_meaning == "absent" else ["fail", "info"]

    def _meanings_from_use(self, text: str, use: _StatusUse) -> list[str]:
        """Guesses the meanings of an opaque status, such as "7", from the operations that have it."""
        looks_false = FLAGS.get(text.strip("0")) == "false"  # a word such as "no", but not 0, which often means success
        if use.on_reads_with_results == {text} and not looks_false:
            return self._meanings_of_apparent_success(use)
        if text in use.on_reads_with_results:
            return []
        if text in use.on_updates:
            return ["fail", "info", "ok"]
        meanings = ["absent", "info"] if self._may_be_absent else ["info"]
        return [*meanings, "ok"] if self._is_success_unclear(use) else meanings

    def _meanings_of_apparent_success(self, use: _StatusUse) -> list[str]:
        return ["ok", "fail", "info"] if self._is_success_unclear(use) and len(use.anywhere) > 1 else ["ok"]

    def _is_success_unclear(self, use: _StatusUse) -> bool:
        return self._has_few_results and not any(self._is_success("status", text) for text in use.anywhere)

    # The flag

    def _flags(self) -> Iterator[Choice]:
        """Yields the choices about flags that are not true.

        Such a flag may mean refused, timed out or not found, or be a default value that means nothing."""
        use = self._flag_use()
        failure_texts = set()
        for f, text in use.not_true_counts:
            is_mapped = text in self._given.values.get(f"{f}:success", ())
            is_unrecognized = bool(text) and not self._known_meaning("success", text)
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

    def _flag_meanings(self, use: FlagUse, f: str, text: str) -> list[str]:
        """Returns what a flag that is not true may mean on operations named f, or an empty list if nothing is open."""
        if use.is_unset(text):
            return ["null", "info"] if f in use.true_on and self._is_undeclared("success", text) else []
        if f in RETURNING:
            return use.read_meanings(f, text, has_few_results=self._has_few_results, may_be_absent=self._may_be_absent)
        return use.never_true_update_meanings(f, text)

    def _failure_flags(self, use: FlagUse, texts: set[str]) -> Iterator[Choice]:
        """Yields whether the flags that mark failed updates mean a definite failure, or possibly a timeout."""
        # A failure is definite if another field would record a timeout, or if the flag is the system's response.
        has_errors = any(self._role_texts("error"))
        is_definite = self._has_status or has_errors or use.is_response or "unknown" in self.mapping.fields
        for text in sorted(texts):
            fails_by_default = bool(text) and (is_definite or "success" in self._given.fields)
            if self._is_undeclared("success", text) and not fails_by_default:
                yield self._choice("success", text, ["fail"] if is_definite else ["fail", "info"])

    def _flag_use(self) -> FlagUse:
        texts = self._role_texts("success")
        meanings = {text: self._known_meaning("success", text) for text in set(texts)}
        pairs = list(zip(self.kinds, texts, strict=True))
        not_true = {text for text, meaning in meanings.items() if meaning in ("false", None)}
        without_error = Counter(compress(pairs, self._completed_without_error()))
        return FlagUse(
            not_true_counts={(f, text): count for (f, text), count in without_error.items() if f and text in not_true},
            true_on={f for f, text in set(pairs) if meanings[text] == "true"},
            with_results=set(compress(pairs, self.informative)),
            omits_false=all(meaning in ("true", None) for text, meaning in meanings.items() if text),
            has_cas="cas" in self.counts,
        )

    def _completed_without_error(self) -> list[bool]:
        successes = self._success_texts("error")
        rows = zip(self.completed, self._role_texts("error"), strict=True)
        return [is_complete and error in successes for is_complete, error in rows]

    # Errors and responses

    def _errors(self) -> Iterator[Choice]:
        """Yields the choices about error texts. One may mean no error, a definite failure, or a missing key."""
        texts = self._role_texts("error")
        no_error = self._texts_for_no_error(texts)
        for text in sorted(no_error):  # a choice with one option is applied, and so needs no subject or meaning
            entry = f"error.null={as_pattern(_message_pattern(text))}"
            yield Choice(subject="", options=[Option((entry,), meaning="")])
        kinds_by_pattern: dict[str, set[str]] = {}
        for f, text, key in compress(zip(self.kinds, texts, self.keys, strict=True), map(bool, texts)):
            if f and text not in no_error and self._is_undeclared("error", text, f):
                kinds_by_pattern.setdefault(_message_pattern(text, key), set()).add(f)
        for pattern, kinds in kinds_by_pattern.items():
            yield from self._error_choices(pattern, kinds)

    def _texts_for_no_error(self, texts: Sequence[str]) -> set[str]:
        """Returns the values of the error field that stand for no error, unless the user has given them a meaning."""
        distinct = {text for text in {*texts} if text and self._is_undeclared("error", text)}
        no_error = {text for text in distinct if self._is_success("error", text)}
        if no_error or "" in texts:
            return no_error
        # Every operation has a text, so one of them stands for none: the commonest among the reads with results.
        return {text for text, _ in Counter(compress(texts, self.informative)).most_common(1)} & distinct

    def _error_choices(self, pattern: str, kinds: set[str]) -> list[Choice]:
        """Returns the choices about one error, which occurs on the operations named in `kinds`."""
        is_boolean = pattern in FLAGS  # such an error says that something went wrong, but not what
        usual_meaning = None if is_boolean else likely_meaning(pattern)
        reads = sorted(kinds & RETURNING)
        if usual_meaning == "absent" and self._builtin:
            return [self._choice("error", pattern, ["absent", "info"], f) for f in reads]
        if self._has_status:  # the status gives the outcome
            return []
        may_be_definite = usual_meaning == "fail" or is_boolean
        if may_be_definite and kinds - RETURNING:
            return [self._choice("error", pattern, ["fail", "info"])]
        # An unknown error that no write returns may mean "not found".
        if usual_meaning is None and kinds.isdisjoint(("write", "put")) and self._may_be_absent:
            return [self._choice("error", pattern, ["info", "absent"], f) for f in reads]
        return []

    def _placeholders(self) -> Iterator[Choice]:
        """Yields a choice for each response, such as "NOT_FOUND", that nobody wrote and that may be an outcome."""
        role = self.result_role
        if role is None or not self.is_register:
            return
        written = [str(value) for value in islice(self.written, SAMPLE_SIZE)]
        responses = self._unwritten_responses(written)
        if len(responses) > MAX_OUTCOMES:
            return
        for text, example in sorted(responses.items()):
            if not self._is_undeclared(role, text):
                continue
            match None if text.isdecimal() else likely_meaning(text):
                case "info" | "absent" as meaning:
                    yield self._choice(role, text, [meaning])
                case "fail":
                    yield self._choice(role, text, ["fail", "info"])
                case None if any(self.informative) and _is_unlike_written_values(text, example, written):
                    yield self._literal_or_placeholder(role, text)

    def _literal_or_placeholder(self, role: str, text: str) -> Choice:
        literal = Option((f"{role}.ok={as_pattern(text)}",), "the system returned it")
        placeholder = self._choice(role, text, ["absent", "info"])
        lenient_options = [option._replace(lenient=True) for option in placeholder.options]
        return Choice(placeholder.subject, [literal, *lenient_options])

    def _unwritten_responses(self, written: Sequence[str]) -> dict[str, str]:
        """Finds the strings, and -1, that operations returned although nothing wrote them.

        Returns one example for each pattern, as in {"no key *": "No key k1"}."""
        update_responses = compress(self.role("output"), self.is_update)
        are_values_scalar = any(self.informative) and not any(map(_is_list_or_object, written))
        examples = {}
        for response in {*self._unwritten_results, *update_responses} - self.written - {""}:
            if isinstance(response, str) and _is_list_or_object(response):
                may_be_placeholder = are_values_scalar and response in self._unwritten_results
            else:
                may_be_placeholder = isinstance(response, str) or response == -1
            if may_be_placeholder:
                examples[_message_pattern(spelling(response))] = str(response)
        return examples

    @cached_property
    def _unwritten_results(self) -> set[Any]:
        """What successful reads of a register returned although nothing wrote it."""
        if not (self._builtin and self.is_register):
            return set()
        reads: Iterator[bool] = (not is_update for is_update in self.is_update)
        if self.mapping.fields.keys() & {"type", "status", "success", "error"}:
            reads = map(and_, reads, self._succeeded)
        return set(compress(self.results, reads)) - self.written - {None}

    # Missing keys

    def defines_nil(self) -> bool:
        """Returns True if the file records both results and failures. A read of null then means a missing key."""
        return bool(self.mapping.fields.keys() & {"status", "success", "error"}) and any(self.informative)

    def zero(self) -> Any:
        """Returns 0 or "" if a register's reads return it or a cas expects it, although nothing wrote it."""
        expected = compress(self.role("expected"), (f == "cas" for f in self.kinds)) if "cas" in self.counts else ()
        unwritten = self._unwritten_results | ({*expected} - self.written)
        return next((each for each in (0, "") if each in unwritten and self.is_register), None)


def _is_list_or_object(text: str) -> bool:
    """`Columns` provides such a value as its text. An empty text counts too."""
    return text[:1] in ("[", "{", "")


def _is_unlike_written_values(pattern: str, example: str, written: Sequence[str]) -> bool:
    longest = max(map(len, written), default=0)
    return shape(example) not in map(shape, written) or len(pattern) > 2 * longest + 1


def shape(text: str) -> str:
    """Returns a value's pattern of letters and digits: both v12 and k3 have the shape a0."""
    return re.sub("[0-9]+", "0", re.sub("[A-Z]+", "A", re.sub("[a-z]+", "a", text)))
