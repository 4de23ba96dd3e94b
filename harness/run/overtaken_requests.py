"""Finds the requests of a script that did not keep their recorded order."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from raftstorm.checkers.events import EventType, EventWithRequests
from raftstorm.checkers.units import NS
from raftstorm.harness.driver.load.turns import BLOCKED_S

AT_ONCE_NS: Final = NS // 20


UNANSWERED_NS: Final = BLOCKED_S * NS - AT_ONCE_NS


class _Sent(NamedTuple):
    time: int
    response_time: int
    place: tuple[int, int]
    completion: EventWithRequests


def overtaken_requests(completions: Sequence[EventWithRequests]) -> Iterator[tuple[int, int]]:
    """Yields the requests of a script that others have overtaken only because they were slow.

    A script goes on when a session gets no response, since that may wait for a lock (driver/load/turns.py). If it
    does, the server itself rules out the recorded order, as many fixes do. So only the other delays count."""
    sent = sorted(
        _Sent(request.time, request.response_time or event.time, (position, number), event)
        for position, event in enumerate(completions)
        for number, request in enumerate(event.requests)
    )
    for own, following in pairwise(sent):
        is_in_progress = own.completion is not following.completion and own.completion.time > following.time
        was_awaited = 0 <= following.time - own.response_time < AT_ONCE_NS
        is_overtaken = is_in_progress and following.time - own.time > UNANSWERED_NS and not was_awaited
        if is_overtaken and not any(_releases(other, own) for other in sent):
            yield own.place


def _releases(other: _Sent, waiting: _Sent) -> bool:
    """A lock is released when its transaction ends, or when the server aborts either party to a deadlock."""
    if other.completion is waiting.completion or abs(other.response_time - waiting.response_time) > AT_ONCE_NS:
        return False
    ended = [each for each in (other, waiting) if each.completion.time - each.response_time < AT_ONCE_NS]
    is_prompt = other.response_time - other.time < UNANSWERED_NS  # a stalled server also answers two requests at once
    return (other in ended and is_prompt) or any(each.completion.type is EventType.FAIL for each in ended)
