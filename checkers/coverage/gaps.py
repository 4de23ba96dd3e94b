"""The gaps that any result can have. evidence.py finds those of a run, and needs numpy, which is slow to import."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from raftstorm.checkers.coverage.unread_writes import Key, unread_writes
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.history import History
from raftstorm.checkers.verdict import Gap, Result

CoverageNote = str | Gap
"""A sentence about what was tested, or a gap."""


def assess_file(history: History) -> Iterator[CoverageNote]:
    """Another tool decided what to read, so its unread writes are only counted."""
    if history.functions >= {"send", "poll"} and "read" not in history.functions:
        return  # the offset checks count the messages that nobody saw
    if unread := unread_writes(history):
        yield unread_gap(unread, "no later read saw", "so a loss would not show.", harmless=True)


def warnings_of(results: Iterable[Result]) -> Iterator[Gap]:
    for result in results:
        if isinstance(warnings := result.details.get("warnings"), list | tuple):
            yield from (Gap(result.checker, str(text)) for text in warnings)


def unread_gap(unread: Mapping[Key, int], who: str, consequence: str, harmless: bool) -> Gap:
    total, names = sum(unread.values()), [key for key in unread if key is not None]
    more = f" and {len(names) - 3:,} more keys" if len(names) > 4 else ""
    keys = f" to {', '.join(names[:3] if more else names)}{more}" if names else ""
    text = f"{who.capitalize()} {plural(total, 'acknowledged write')}{keys}, {consequence}"
    return Gap("unread-writes", text, harmless, total)
