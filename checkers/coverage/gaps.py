"""Describes gaps: things that a check did not cover. A gap makes the verdict unknown, unless it is harmless.

The gaps that only a run can have are in evidence.py, which needs numpy and is therefore slow to import.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence

from raftstorm.checkers.coverage.unread_writes import unread_writes
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.history import History
from raftstorm.checkers.operations.key_access import Key
from raftstorm.checkers.verdict import Gap, Result

CoverageNote = str | Gap
"""A sentence about what was tested, or a gap."""


def assess_file(history: History) -> Iterator[CoverageNote]:
    """Yields a gap if a file has writes that no later read saw. It is harmless, since another tool chose the reads."""
    is_kafka_history = history.functions >= {"send", "poll"} and "read" not in history.functions
    if is_kafka_history:  # invariants/log_offsets.py reports its unread messages
        return
    if unread := unread_writes(history):
        yield unread_gap(unread, "No later read saw", "so a loss would not show.", harmless=True)


def warnings_of(results: Iterable[Result]) -> Iterator[Gap]:
    for result in results:
        if isinstance(warnings := result.details.get("warnings"), list | tuple):
            yield from (Gap(result.checker, str(text)) for text in warnings)


def unread_gap(unread: Mapping[Key, int], subject: str, consequence: str, harmless: bool) -> Gap:
    """Describes the `unread` writes, as in "No later read saw 3 acknowledged writes to k1, so ..."."""
    total = sum(unread.values())
    writes = plural(total, "acknowledged write")
    if keys := [key for key in unread if key is not None]:
        writes += f" to {list_names(keys, 'more keys')}"
    return Gap("unread-writes", f"{subject} {writes}, {consequence}", harmless, count=total)


def list_names(names: Sequence[str], more: str = "more") -> str:
    """Lists up to four names, or else the first three and the number of the others."""
    if len(names) <= 4:
        return ", ".join(names)
    return f"{', '.join(names[:3])} and {len(names) - 3:,} {more}"
