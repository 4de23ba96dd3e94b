"""The evidence in a history file about which operations succeeded, and how the file records that.

A field's *role* is what it holds, such as `status`. The *flag* is the field with the role `success`. A `text` is a
value in its normalized spelling, or "" for a missing one. These lists from `Columns` have one entry per operation:

    kinds         its name, `f`
    completed     whether it ended
    results       what it returned
    informative   whether it is a *read with a result*: it returned something, which for a register is in `written`

A read with a result evidently succeeded, so its status, flag and error show how the file records success.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator
from functools import cached_property
from itertools import compress
from operator import and_
from typing import Any, Final

from raftstorm.checkers.formats.field_map import FLAGS, OUTCOMES, VOCABULARY, FieldMap, likely_meaning
from raftstorm.checkers.formats.flag_use import FlagUse
from raftstorm.checkers.formats.map_hints import Columns
from raftstorm.checkers.formats.records import CONDITIONAL, RETURNING, marks_completions
from raftstorm.checkers.formats.table import Table
from raftstorm.checkers.readings import MIN_EVIDENCE

_NO_ERROR: Final = re.compile(r"\W*(nil|null|none|undefined|0|false|no.?err(or)?|)\W*")


class OutcomeColumns(Columns):
    def __init__(self, table: Table, mapping: FieldMap, declared: FieldMap, *, builtin: bool, home_made: bool) -> None:
        super().__init__(table, mapping)
        self.declared = declared
        """The --map entries that are beyond question. `mapping` also has those that were guessed from names."""
        self.builtin = builtin
        """True if the model is one of ours, so that the operations' meanings are known."""
        self.home_made = home_made
        """True if the file's format does not define its fields, as in CSV."""
        self.has_type = "type" in mapping.fields and not marks_completions(mapping)
        """True if an event's type gives the outcome, and not only the end of the operation."""
        self.has_status = self.has_type or "status" in mapping.fields

    def role_texts(self, role: str) -> list[str]:
        return self.texts(self.mapping.fields.get(role))

    def is_undeclared(self, role: str, text: str, f: str | None = None) -> bool:
        """Returns True if the user's entries give a value no meaning."""
        return self.declared.meaning(role, text, f) is None

    def known_meaning(self, role: str, text: str) -> str | None:
        """Returns the meaning that the user's entries or the standard vocabulary give to a value."""
        return self.declared.meaning(role, text) or VOCABULARY.get(role, OUTCOMES).get(text)

    def is_success(self, role: str, text: str) -> bool:
        if role == "error" and FLAGS.get(text) == "true":  # `error: true` is a failure, unless the user says otherwise
            return self.declared.meaning(role, text) in ("ok", "null")
        meaning = self.known_meaning(role, text) or likely_meaning(text)
        return meaning in ("ok", "null") or (role == "error" and bool(_NO_ERROR.fullmatch(text)))

    def _success_texts(self, role: str) -> set[str]:
        """Returns a role's values that stand for success, because they say so or a read with a result has them."""
        texts = self.role_texts(role)
        return {text for text in set(texts) if self.is_success(role, text)} | set(compress(texts, self.informative))

    @cached_property
    def succeeded(self) -> list[bool]:
        """Whether nothing in an operation's record speaks against its success."""
        mask = self.completed
        for role in self.mapping.fields.keys() & {"type", "status", "error"}:
            texts = self.role_texts(role)
            successes = self._success_texts(role) | {""}  # an empty field reports no failure
            if not successes.issuperset(texts):
                mask = [is_ok and text in successes for is_ok, text in zip(mask, texts, strict=True)]
        if "success" in self.mapping.fields:
            mask = [is_ok and not failed for is_ok, failed in zip(mask, self._failed_by_flag(), strict=True)]
        return mask

    def _failed_by_flag(self) -> list[bool]:
        """Marks the unconditional operations whose flag is not true, although it is on others of the same name."""
        pairs = [*zip(self.kinds, self.role_texts("success"), strict=True)]
        true_pairs = {(f, text) for f, text in {*pairs} if self.known_meaning("success", text) == "true"}
        flagged_kinds = {f for f, _ in true_pairs if f not in CONDITIONAL}
        return [f in flagged_kinds and (f, text) not in true_pairs for f, text in pairs]

    @cached_property
    def has_few_results(self) -> bool:
        """True if too few reads have results to show what success looks like: a failed read may keep an old value."""
        return sum(self.informative) < MIN_EVIDENCE

    def flag_use(self) -> FlagUse:
        texts = self.role_texts("success")
        meanings = {text: self.known_meaning("success", text) for text in set(texts)}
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
        rows = zip(self.completed, self.role_texts("error"), strict=True)
        return [is_complete and error in successes for is_complete, error in rows]

    @cached_property
    def states_outcomes(self) -> bool:
        """True if a field with a role says of each update whether it succeeded."""
        if self.has_status or "error" in self.mapping.fields:
            return True
        return "success" in self.mapping.fields and self.flag_use().is_true_on_unconditional_updates

    @cached_property
    def may_be_absent(self) -> bool:
        """True if a read's status, flag or error may stand for a missing key.

        It cannot if some successful read returned nothing, because that is then how the file records a missing key."""
        empty = (f in RETURNING and not result for f, result in zip(self.kinds, self.results, strict=True))
        return self.builtin and not any(compress(self.succeeded, empty))

    def defines_nil(self) -> bool:
        """Returns True if the file records both results and failures. A read of null then means a missing key."""
        return bool(self.mapping.fields.keys() & {"status", "success", "error"}) and any(self.informative)

    @cached_property
    def unwritten_results(self) -> set[Any]:
        """What successful reads of a register returned although nothing wrote it."""
        if not (self.builtin and self.is_register):
            return set()
        reads: Iterator[bool] = (not is_update for is_update in self.is_update)
        if self.mapping.fields.keys() & {"type", "status", "success", "error"}:
            reads = map(and_, reads, self.succeeded)
        return set(compress(self.results, reads)) - self.written - {None}

    def zero(self) -> Any:
        """Returns 0 or "" if a register's reads return it or a cas expects it, although nothing wrote it."""
        expected = compress(self.role("expected"), (f == "cas" for f in self.kinds)) if "cas" in self.counts else ()
        unwritten = self.unwritten_results | ({*expected} - self.written)
        return next((each for each in (0, "") if each in unwritten and self.is_register), None)
