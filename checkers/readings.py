"""Checks a history file under every plausible reading, and gives a verdict only if they agree.

A reader can report three kinds of ambiguity, which are handled in this order:

1. `history.doubt` is a reason to give no verdict at all.
2. `history.rival` is one other history that the file may stand for, such as one that ignores suspicious results.
3. `history.readings` has open choices, such as whether a field is part of the key (formats/choices.py). A *reading*
   takes one option of each. The *first* reading takes every first option, and is the history that the reader returns.

A *lenient* rival or option can only remove anomalies, so it needs no check if the history is valid without it.

A reading is *implausible* if, for example, every write failed. For the first reading, that makes the verdict unknown.
Any other implausible reading is ignored, except that one that passes without a successful read counts as unknown.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import islice, product
from math import prod
from typing import Final

from raftstorm.checkers.coverage.stats import count
from raftstorm.checkers.errors import BadOption, HistoryError
from raftstorm.checkers.history import Choice, History, Readings
from raftstorm.checkers.operations.operation import QUERIES
from raftstorm.checkers.operations.timestamp_order import Check, check_both_orders, verdict_of, withhold
from raftstorm.checkers.verdict import Result, Verdict

MAX_READINGS: Final = 48
MIN_EVIDENCE: Final = 5
"""The number of operations from which a pattern is no longer taken for chance."""
WAY_OUT: Final = "a Python file as --format can read any layout (see `raftstorm docs checking`)"
Reading = tuple[int, ...]
"""The position of the option that is taken for each choice."""


def check_every_reading(history: History, check: Check) -> list[Result]:
    """Checks a history from a file. The verdict is unknown if it rests on a guess about what the file means."""
    results = check_both_orders(history, check)
    verdict, rival = verdict_of(results), history.rival
    if history.doubt:
        return withhold(results, history.doubt)
    # An unknown verdict is final, unless it may be due to nil reads or equal timestamps. Its advice may then hold for
    # the first reading only, so the others are checked too.
    if verdict is Verdict.UNKNOWN and not history.ambiguous_nil and not history.split_clients:
        return results
    if rival is not None and verdict is not Verdict.UNKNOWN:
        is_implied = rival.lenient and verdict is Verdict.VALID
        if not is_implied and verdict_of(check_both_orders(rival.read(), check)) is not verdict:
            return withhold(results, rival.advice)
    if history.readings is None:
        return results
    reason = implausibility(history, verdict)
    first_verdict = Verdict.UNKNOWN if reason else verdict  # then any reading with a definite verdict is asked about
    question = _Comparison(history.readings, check, first_verdict).question()
    if reason:
        return withhold(results, f"{reason}, so the file may have been misread; {question or WAY_OUT}")
    return withhold(results, question) if question else results


def open_question(history: History) -> str:
    """Returns what a file leaves open, whether or not a verdict depends on it, or "" if nothing is open."""
    if history.doubt:
        return history.doubt
    if history.rival:
        return history.rival.advice
    if not history.readings or not history.readings.choices:
        return ""
    choice = history.readings.choices[0]
    answers = (f"{history.readings.option(*option.entries)} if {option.meaning}" for option in choice.options)
    return f"its meaning depends on {choice.subject}: pass {', or '.join(answers)}"


def implausibility(history: History, verdict: Verdict) -> str:
    """Returns why a verdict is more likely to come from misreading the file than from the system, or else ""."""
    if verdict is Verdict.VALID and _lacks_reads(history):
        return "no read succeeded"
    for f, outcomes in count(history.operations).items():
        total = sum(outcomes.values())
        if f in ("write", "put") and total > 1 and outcomes["fail"] == total:
            return f"every {f} failed"
        if verdict is Verdict.VALID and f != "crash" and not outcomes["ok"] and total >= MIN_EVIDENCE:
            return f"no {f} succeeded"
    return ""


def _lacks_reads(history: History) -> bool:
    reads = [outcomes["ok"] for f, outcomes in count(history.operations).items() if f in QUERIES]
    return bool(reads) and not any(reads)


class _Comparison:
    """Compares the verdict of the first reading with those of the others."""

    def __init__(self, readings: Readings, check: Check, first_verdict: Verdict) -> None:
        self._readings, self._choices, self._check = readings, readings.choices, check
        self._first = (0,) * len(self._choices)
        self._first_verdict = first_verdict
        self._verdicts: dict[Reading, Verdict | None] = {self._first: first_verdict}

    def question(self) -> str:
        """Returns the choice on which the verdict depends, with the option for each answer, or "" if there is none."""
        ranges = [_options_to_check(choice, self._first_verdict) for choice in self._choices]
        for reading in islice(_nearest_first(ranges), MAX_READINGS):
            if self._verdict(reading) not in (None, self._first_verdict):
                return self._ask(reading)
        if prod(map(len, ranges)) <= MAX_READINGS:
            return ""
        option = self._readings.option(*self._entries(self._first))
        subjects = "; ".join(choice.subject for choice in self._choices)
        return (
            f"the file has too many readings to check ({subjects}): the likeliest is {option} ({self._first_verdict})"
        )

    def _ask(self, differing: Reading) -> str:
        """Asks about one choice in which the reading differs. An answer's verdict is stated if nothing else is open."""
        choice = next(choice for choice, taken in zip(self._choices, differing, strict=True) if taken != 0)
        answers = []
        is_decisive = True  # whether each answer to this choice determines the verdict
        for position, option in enumerate(choice.options):
            verdicts, checked_all = self._verdicts_with_option(choice, position)
            answer = f"{self._readings.option(*option.entries)} if {option.meaning}"
            if len(verdicts) == 1 and checked_all:
                answers.append(f"{answer} ({verdicts.pop()})")
            elif verdicts:  # an option without any plausible reading is not offered
                answers.append(answer)
                is_decisive = False
        if is_decisive or self._first_verdict is Verdict.UNKNOWN:
            return f"the verdict depends on {choice.subject}: pass {', or '.join(answers)}"
        complete = self._readings.option(*self._entries(self._first))
        return (
            f"the verdict depends on {choice.subject}, among other choices: pass {complete} if all of that is right "
            f"({self._first_verdict}); to settle only this choice, pass {', or '.join(answers)}"
        )

    def _verdicts_with_option(self, fixed_choice: Choice, position: int) -> tuple[set[Verdict], bool]:
        """Returns the verdicts of the plausible readings that take one option, and whether all were checked."""
        ranges = [[position] if choice is fixed_choice else range(len(choice.options)) for choice in self._choices]
        limit = MAX_READINGS // 2
        verdicts = [self._verdict(reading) for reading in islice(_nearest_first(ranges), limit)]
        return {verdict for verdict in verdicts if verdict is not None}, prod(map(len, ranges)) <= limit

    def _entries(self, reading: Reading) -> list[str]:
        """Returns the --map entries that select a reading."""
        options = (choice.options[at] for choice, at in zip(self._choices, reading, strict=True))
        return [entry for option in options for entry in option.entries]

    def _verdict(self, reading: Reading) -> Verdict | None:
        """Returns a reading's verdict: None if it is implausible, and unknown if it cannot be checked."""
        if reading not in self._verdicts:
            # A lenient option needs no check if the reading is valid with that choice's first option instead.
            lenient = [at for at, taken in enumerate(reading) if taken and self._choices[at].options[taken].lenient]
            implied = any(self._verdict(_with_option(reading, at, 0)) is Verdict.VALID for at in lenient)
            self._verdicts[reading] = Verdict.VALID if implied else self._check_reading(reading)
        return self._verdicts[reading]

    def _check_reading(self, reading: Reading) -> Verdict | None:
        try:
            history = self._readings.read(self._entries(reading))
            verdict = verdict_of(check_both_orders(history, self._check))
        except (BadOption, HistoryError):
            return Verdict.UNKNOWN
        if verdict is Verdict.VALID and _lacks_reads(history):
            return Verdict.UNKNOWN
        return None if implausibility(history, verdict) else verdict


def _options_to_check(choice: Choice, first_verdict: Verdict | None) -> list[int]:
    """Returns the positions of a choice's options, without the lenient ones if the first reading is valid."""
    if first_verdict is not Verdict.VALID:
        return list(range(len(choice.options)))
    return [at for at, option in enumerate(choice.options) if at == 0 or not option.lenient]


def _with_option(reading: Reading, choice: int, option: int) -> Reading:
    return (*reading[:choice], option, *reading[choice + 1 :])


def _nearest_first(ranges: Sequence[Sequence[int]]) -> Iterator[Reading]:
    """Yields the first reading, then those that differ from it in one choice, and then the rest.

    `ranges` has, for each choice, the positions of the options to combine."""
    first = tuple(options[0] for options in ranges)
    near = [first]
    for choice, options in enumerate(ranges):
        near += [_with_option(first, choice, option) for option in options[1:]]
    yield from near
    yield from (reading for reading in product(*ranges) if reading not in near)


def describe_checked(history: History) -> str:
    """Returns how many operations of each kind were checked, and how many tell nothing and were left out."""
    checked, left_out = [], []
    for f, outcomes in count(history.operations).items():
        indeterminate = 0 if f in QUERIES else outcomes["info"]
        used = outcomes["ok"] + indeterminate
        checked.append(f"{used:,} {f} ({indeterminate:,} indeterminate)" if indeterminate else f"{used:,} {f}")
        if unused := sum(outcomes.values()) - used:
            left_out.append(f"{unused:,} {f}")
    failed = f"Left out {', '.join(left_out)} that failed or had no result." if left_out else "Left out none."
    return f"Checked {', '.join(checked)}. {failed}"
