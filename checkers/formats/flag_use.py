"""Infers what a history file's success flag, such as a field `ok`, means when it is not true.

It may mean that the operation had no effect ("fail"), timed out ("info"), or found no key ("absent"). It may also mean
nothing ("null"), as when only a cas sets the flag and all other operations keep its default of false.

`f` is the name of an operation, and `text` is its flag as text, or "" if the flag is missing. A *conditional* update,
such as a cas, can complete without having an effect. Lists of meanings have the likeliest first.
"""

from __future__ import annotations

from dataclasses import dataclass

from raftstorm.checkers.formats.records import CONDITIONAL, RETURNING
from raftstorm.checkers.readings import MIN_EVIDENCE


@dataclass(frozen=True)
class FlagUse:
    not_true_counts: dict[tuple[str, str], int]
    """By (f, text), the number of operations that completed without an error, although their flag is not true."""
    true_on: set[str]
    """The operations whose flag is ever true."""
    with_results: set[tuple[str, str]]
    """The (f, text) of the reads that returned a written value, and so evidently succeeded."""
    omits_false: bool
    """True if the flag is either true or missing."""
    has_cas: bool

    @property
    def is_true_on_unconditional_updates(self) -> bool:
        return any(map(_is_unconditional_update, self.true_on))

    @property
    def is_response(self) -> bool:
        """True if the flag only says whether a conditional update took effect."""
        if self.true_on.difference(CONDITIONAL):
            return False
        if not self.true_on and not self.has_cas:
            return False
        # On other operations, a few false flags may be real failures. Many are the default of a field that is unused.
        false_flags = sum(count for (f, text), count in self.not_true_counts.items() if text and f not in CONDITIONAL)
        return bool(self.with_results) or false_flags == 0 or false_flags >= MIN_EVIDENCE

    def is_unset(self, text: str) -> bool:
        """Returns True for a missing flag in a file that writes both true and false, so that it means neither."""
        return not text and not self.omits_false

    def shows_failed_update(self, f: str, text: str) -> bool:
        if f in RETURNING or self.is_unset(text):
            return False
        return f in self.true_on or f in CONDITIONAL

    def never_true_update_meanings(self, f: str, text: str) -> list[str]:
        too_many_to_be_failures = self.not_true_counts[f, text] >= MIN_EVIDENCE
        return ["null"] if self.is_response or too_many_to_be_failures else ["null", "fail", "info"]

    def read_meanings(self, f: str, text: str, *, has_few_results: bool, may_be_absent: bool) -> list[str]:
        if f not in self.true_on:  # the flag is never true on such reads, so it may not apply to them
            if self.is_response or not text:
                return ["null"]
            if (f, text) in self.with_results:
                return ["null", "info"] if has_few_results else ["null"]
        varies_on = self.true_on & {name for name, _ in self.not_true_counts}
        marks_failed_writes = any(map(_is_unconditional_update, varies_on))
        if marks_failed_writes and self.not_true_counts[f, text] > 1:
            return ["fail"]
        return ["fail", "absent"] if may_be_absent else ["fail"]


def _is_unconditional_update(f: str) -> bool:
    return f not in RETURNING and f not in CONDITIONAL
