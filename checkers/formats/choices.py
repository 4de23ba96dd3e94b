"""Finds the values of a history file that have several possible meanings, such as a status "error" on a read.

`role_choices` examines the fields whose *role* is known, in this order: the status, the success flag, the durations,
the error, the responses and the times. Each ambiguous value becomes a `Choice`, with one option per meaning that the
data allows, likeliest first. For example, the status 409 gives:

    what 'status' = 409 means:   status.fail=409 (it had no effect), or status.info=409 (the outcome is unknown)

checkers/readings.py then checks each combination of options, and a choice with one option is simply applied. Values
that the user's --map entries have *declared* get no choice.

A `text` is a value in its normalized spelling, or "" for a missing one. `columns` has lists with one entry per
operation: `kinds` holds its name `f`, and `informative` marks the *reads with results*, which evidently succeeded.
It is `home_made` if the format does not define its fields, as in CSV, and `builtin` if the model is one of ours.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import compress, islice
from typing import Any, Final, NamedTuple

from raftstorm.checkers.formats.field_map import FLAGS, OUTCOMES, likely_meaning, spelling
from raftstorm.checkers.formats.flag_use import FlagUse
from raftstorm.checkers.formats.outcome_columns import OutcomeColumns
from raftstorm.checkers.formats.records import RETURNING
from raftstorm.checkers.formats.time_choices import rounding_choices, tie_choices
from raftstorm.checkers.history import Choice, Option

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
_AS_FLAG: Final = {"ok": "true", "fail": "false", "info": "unknown", "absent": "absent", "null": "null"}
"""What --map calls each outcome in an entry about the flag."""


def role_choices(columns: OutcomeColumns) -> Iterator[Choice]:
    """Yields the choices about the fields that have a role. Known formats define their errors and responses."""
    roles = columns.mapping.fields
    if "status" in roles:
        yield from _statuses(columns)
    if "success" in roles:
        yield from _flags(columns)
    if "duration" in roles and "round" not in columns.declared.settings:
        yield from rounding_choices(columns)
    if "error" in roles and columns.home_made:
        yield from _errors(columns)
    if columns.builtin and columns.home_made:
        yield from _placeholders(columns)
    if columns.mapping.has_rows and "process" in roles and "ties" not in columns.declared.settings:
        yield from tie_choices(columns)


def _choice(columns: OutcomeColumns, role: str, text: str, meanings: Sequence[str], f: str | None = None) -> Choice:
    """Returns the choice between the outcomes that a value may stand for, on all operations or on those named f."""
    scope = f"{f}:{role}" if f else role
    options = []
    for meaning in meanings:
        word = _AS_FLAG[meaning] if role == "success" else meaning
        entry = f"{scope}.{word}={as_pattern(text)}"
        # A read without a result proves nothing, whether it failed or its outcome is unknown.
        is_equivalent_to_first = f in RETURNING and {meaning, meanings[0]} <= {"fail", "info"}
        options.append(Option((entry,), _MEANINGS[meaning], lenient=meaning == "info" or is_equivalent_to_first))
    name = columns.mapping.fields[role]
    value = f"{name!r} = {text}" if text else f"a missing {name!r}"
    subject = f"what {value} means for a {f}" if f else f"what {value} means"
    return Choice(subject, options)


def as_pattern(text: str) -> str:
    """Replaces what a printed --map cannot hold: commas separate its entries, and control characters are escaped."""
    return "".join(each if each.isprintable() and each != "," else "*" for each in text)


# The status


class _StatusUse(NamedTuple):
    """The statuses that occur in a file."""

    anywhere: set[str]
    on_reads_with_results: set[str]
    on_updates: set[str]


def _statuses(columns: OutcomeColumns) -> Iterator[Choice]:
    """Yields a choice for each failure that may mean a missing key, and for each status that we do not know."""
    texts = columns.role_texts("status")
    use = _StatusUse(
        anywhere=set(texts) - {""},
        on_reads_with_results=set(compress(texts, columns.informative)),
        on_updates=set(compress(texts, columns.is_update)),
    )
    if columns.home_made and columns.may_be_absent:
        yield from _failures_of_empty_reads(columns, use)

    unrecognized = {text for text in use.anywhere if columns.known_meaning("status", text) is None}
    if columns.has_type:  # the type gives the outcome, so most statuses can be ignored
        for text in sorted(unrecognized - _statuses_that_may_contradict_type(columns)):
            unrecognized.remove(text)
            yield _choice(columns, "status", text, ["null"])
    if len(unrecognized) <= MAX_OUTCOMES:
        for text in sorted(unrecognized):
            if meanings := _status_meanings(columns, text, use):
                yield _choice(columns, "status", text, meanings)


def _failures_of_empty_reads(columns: OutcomeColumns, use: _StatusUse) -> Iterator[Choice]:
    """Yields whether a status such as "error" means a missing key, if only reads without results have it."""
    texts, errors = columns.role_texts("status"), columns.role_texts("error")
    only_on_empty_reads = use.anywhere - use.on_updates - use.on_reads_with_results
    for text in sorted(only_on_empty_reads & {"fail", "failed", "error"}):
        has_error_texts = all(error for status, error in zip(texts, errors, strict=True) if status == text)
        if columns.is_undeclared("status", text) and not has_error_texts:
            yield _choice(columns, "status", text, [OUTCOMES[text], "absent"])


def _statuses_that_may_contradict_type(columns: OutcomeColumns) -> set[str]:
    """Returns the statuses of the operations whose type is ok, except for HTTP's codes for success."""
    has_type_ok = (columns.known_meaning("type", text) == "ok" for text in columns.role_texts("type"))
    statuses = set(compress(columns.role_texts("status"), has_type_ok))
    return {text for text in statuses if not _HTTP_SUCCESS.fullmatch(text)}


def _status_meanings(columns: OutcomeColumns, text: str, use: _StatusUse) -> list[str]:
    """Returns what an unrecognized status may mean, by the first case that applies, or [] if the user must say."""
    usual_meaning = likely_meaning(text)  # None for an opaque status, such as "7"
    has_word_for_success = any(columns.is_success("status", status) for status in use.anywhere)
    is_success_unclear = columns.has_few_results and not has_word_for_success
    looks_false = FLAGS.get(text.strip("0")) == "false"  # a word such as "no", but not 0, which often means success
    is_opaque_success = usual_meaning is None and use.on_reads_with_results == {text} and not looks_false

    if usual_meaning == "ok" or is_opaque_success:
        return ["ok", "fail", "info"] if is_success_unclear and len(use.anywhere) > 1 else ["ok"]
    if usual_meaning == "info":
        return ["info"]
    if text in use.on_reads_with_results:  # it does not seem to mean success, and yet these reads have results
        return []
    if usual_meaning == "absent":
        return ["absent", "info"]
    if usual_meaning == "fail":
        return ["fail", "info"]
    # A result describes the first meaning as a fact, so for any other status that is the one which claims least.
    if usual_meaning is not None:
        return ["info", "fail"]
    if text in use.on_updates:
        return ["info", "fail", "ok"]
    meanings = ["absent", "info"] if columns.may_be_absent else ["info"]  # only reads without results have it
    return [*meanings, "ok"] if is_success_unclear else meanings


# The success flag


def _flags(columns: OutcomeColumns) -> Iterator[Choice]:
    """Yields the choices about flags that are not true. They may mean refused, timed out, not found or nothing."""
    use = columns.flag_use()
    on_failed_updates = set()
    for f, text in use.not_true_counts:
        is_mapped = text in columns.declared.values.get(f"{f}:success", ())
        is_unrecognized = bool(text) and not columns.known_meaning("success", text)
        if is_mapped or is_unrecognized:
            continue
        if use.is_unset(text):  # it is missing, in a file that writes both true and false
            if f in use.true_on and columns.is_undeclared("success", text):
                yield _choice(columns, "success", text, ["null", "info"], f)
        elif f in RETURNING:
            meanings = use.read_meanings(
                f, text, has_few_results=columns.has_few_results, may_be_absent=columns.may_be_absent
            )
            is_default = bool(text) and meanings == ["fail"]  # a false flag means "fail" without any entry
            if not is_default:
                yield _choice(columns, "success", text, meanings, f)
        elif use.shows_failed_update(f, text):
            on_failed_updates.add(text)  # all kinds of update share one choice
        else:
            yield _choice(columns, "success", text, use.never_true_update_meanings(f, text), f)
    yield from _failure_flags(columns, use, on_failed_updates)


def _failure_flags(columns: OutcomeColumns, use: FlagUse, texts: set[str]) -> Iterator[Choice]:
    """Yields whether the flags that mark failed updates mean a definite failure, or possibly a timeout."""
    # A failure is definite if another field would record a timeout, or if the flag is the system's response.
    has_errors = any(columns.role_texts("error"))
    is_definite = columns.has_status or has_errors or use.is_response or "unknown" in columns.mapping.fields
    for text in sorted(texts):
        fails_by_default = bool(text) and (is_definite or "success" in columns.declared.fields)
        if columns.is_undeclared("success", text) and not fails_by_default:
            yield _choice(columns, "success", text, ["fail"] if is_definite else ["fail", "info"])


# The error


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


def _errors(columns: OutcomeColumns) -> Iterator[Choice]:
    """Yields the choices about error texts. One may mean no error, a definite failure, or a missing key."""
    texts = columns.role_texts("error")
    no_error = _texts_for_no_error(columns, texts)
    for text in sorted(no_error):  # a choice with one option is applied, and so needs no subject or meaning
        entry = f"error.null={as_pattern(_message_pattern(text))}"
        yield Choice(subject="", options=[Option((entry,), meaning="")])
    kinds_by_pattern: dict[str, set[str]] = {}
    for f, text, key in compress(zip(columns.kinds, texts, columns.keys, strict=True), map(bool, texts)):
        if f and text not in no_error and columns.is_undeclared("error", text, f):
            kinds_by_pattern.setdefault(_message_pattern(text, key), set()).add(f)
    for pattern, kinds in kinds_by_pattern.items():
        yield from _error_choices(columns, pattern, kinds)


def _texts_for_no_error(columns: OutcomeColumns, texts: Sequence[str]) -> set[str]:
    """Returns the values of the error field that stand for no error, unless the user has given them a meaning."""
    distinct = {text for text in {*texts} if text and columns.is_undeclared("error", text)}
    no_error = {text for text in distinct if columns.is_success("error", text)}
    if no_error or "" in texts:
        return no_error
    # Every operation has a text, so one of them stands for none: the commonest among the reads with results.
    return {text for text, _ in Counter(compress(texts, columns.informative)).most_common(1)} & distinct


def _error_choices(columns: OutcomeColumns, pattern: str, kinds: set[str]) -> list[Choice]:
    """Returns the choices about one error, which occurs on the operations named in `kinds`."""
    is_boolean = pattern in FLAGS  # such an error says that something went wrong, but not what
    usual_meaning = None if is_boolean else likely_meaning(pattern)
    reads = sorted(kinds & RETURNING)
    if usual_meaning == "absent" and columns.builtin:
        return [_choice(columns, "error", pattern, ["absent", "info"], f) for f in reads]
    if columns.has_status:  # the status gives the outcome
        return []
    may_be_definite = usual_meaning == "fail" or is_boolean
    if may_be_definite and kinds - RETURNING:
        return [_choice(columns, "error", pattern, ["fail", "info"])]
    # An unknown error that no write returns may mean "not found".
    if usual_meaning is None and kinds.isdisjoint(("write", "put")) and columns.may_be_absent:
        return [_choice(columns, "error", pattern, ["info", "absent"], f) for f in reads]
    return []


# The responses


def _placeholders(columns: OutcomeColumns) -> Iterator[Choice]:
    """Yields a choice for each response, such as "NOT_FOUND", that nobody wrote and that may be an outcome."""
    role = columns.result_role
    if role is None or not columns.is_register:
        return
    written = [str(value) for value in islice(columns.written, SAMPLE_SIZE)]
    responses = _unwritten_responses(columns, written)
    if len(responses) > MAX_OUTCOMES:
        return
    for text, example in sorted(responses.items()):
        if not columns.is_undeclared(role, text):
            continue
        match None if text.isdecimal() else likely_meaning(text):
            case "info" | "absent" as meaning:
                yield _choice(columns, role, text, [meaning])
            case "fail":
                yield _choice(columns, role, text, ["fail", "info"])
            case None if any(columns.informative) and _is_unlike_written_values(text, example, written):
                yield _literal_or_placeholder(columns, role, text)


def _unwritten_responses(columns: OutcomeColumns, written: Sequence[str]) -> dict[str, str]:
    """Finds the strings, and -1, that operations returned although nothing wrote them.

    Returns one example for each pattern, as in {"no key *": "No key k1"}."""
    update_responses = compress(columns.role("output"), columns.is_update)
    are_values_scalar = any(columns.informative) and not any(map(_is_list_or_object, written))
    examples = {}
    for response in {*columns.unwritten_results, *update_responses} - columns.written - {""}:
        if isinstance(response, str) and _is_list_or_object(response):
            may_be_placeholder = are_values_scalar and response in columns.unwritten_results
        else:
            may_be_placeholder = isinstance(response, str) or response == -1
        if may_be_placeholder:
            examples[_message_pattern(spelling(response))] = str(response)
    return examples


def _is_list_or_object(text: str) -> bool:
    """`Columns` provides such a value as its text. An empty text counts too."""
    return text[:1] in ("[", "{", "")


def _is_unlike_written_values(pattern: str, example: str, written: Sequence[str]) -> bool:
    longest = max(map(len, written), default=0)
    return shape(example) not in map(shape, written) or len(pattern) > 2 * longest + 1


def shape(text: str) -> str:
    """Returns a value's pattern of letters and digits: both v12 and k3 have the shape a0."""
    return re.sub("[0-9]+", "0", re.sub("[A-Z]+", "A", re.sub("[a-z]+", "a", text)))


def _literal_or_placeholder(columns: OutcomeColumns, role: str, text: str) -> Choice:
    literal = Option((f"{role}.ok={as_pattern(text)}",), "the system returned it")
    placeholder = _choice(columns, role, text, ["absent", "info"])
    lenient_options = [option._replace(lenient=True) for option in placeholder.options]
    return Choice(placeholder.subject, [literal, *lenient_options])
