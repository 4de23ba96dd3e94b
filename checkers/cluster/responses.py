"""The one model of service: what each response shows about whether the system works.

Recovery, availability, failover times, a search's survey and a schedule's conditions all ask here.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Iterable
from enum import Enum, auto
from functools import lru_cache
from typing import Final

import msgspec

from raftstorm.checkers.events import NOT_LEADER, OTHER_SESSION, Event, EventType
from raftstorm.checkers.operations.key_access import written_keys
from raftstorm.checkers.operations.operation import BLIND_WRITES, REJECTIONS, Operation, is_read_only

CLIENT_BUG: Final = "exception"
TIMEOUTS: Final = ("timeout", "no-hello", "abandoned")
NOT_CONNECTED: Final = ("connect", "connection-refused", "no-hello")
"""The errors of requests that never left the client."""
STALE_SEQUENCE: Final = "stale-sequence"
"""The response to a deliberate retry whose session has moved on. That attempt certainly changed nothing."""
_REJECTIONS: Final = REJECTIONS | {STALE_SEQUENCE, OTHER_SESSION}
"""These are rejections even without the mark `refused`, which the bundled node's histories do not have."""
READS_IN_A_ROW: Final = 5
"""A node may have several replicas behind it, so it takes this many reads to show its final value."""
RECENT_WRITES: Final = 100
STALL_IN_GAPS: Final = 10
STALL_NS: Final = (250_000_000, 1_000_000_000)
"""A stall lasts STALL_IN_GAPS times the usual time between writes, within these bounds."""


class ResponseClass(Enum):
    TOOK_EFFECT = auto()
    REJECTED = auto()
    """On its merits: a comparison failed, or a lock was held. Even a store that is read-only can say so."""
    REDIRECTED = auto()
    """The node works, but another one serves such requests."""
    FAILED = auto()


_TOOK_EFFECT, _OK = ResponseClass.TOOK_EFFECT, EventType.OK  # looking up a member for each response is slow
_ANSWERS: Final = (_TOOK_EFFECT, ResponseClass.REJECTED)


@lru_cache(maxsize=256)
def error_code(error: str | None) -> str:
    return (error or "").partition(":")[0]


def classify(completion: Event | None) -> ResponseClass:
    if completion is not None and completion.type is _OK:
        return _TOOK_EFFECT if completion.actual is msgspec.UNSET else ResponseClass.REJECTED
    if completion is None or completion.type is EventType.INFO:
        return ResponseClass.FAILED
    code = error_code(completion.error)
    if completion.refused or code in _REJECTIONS:
        return ResponseClass.REJECTED
    return ResponseClass.REDIRECTED if code == NOT_LEADER else ResponseClass.FAILED


def is_answer(completion: Event | None) -> bool:
    return classify(completion) in _ANSWERS


def is_served(op: Operation) -> bool:
    return op.outcome is EventType.OK or is_answer(op.completion)


def is_redirected(op: Operation) -> bool:
    return classify(op.completion) is ResponseClass.REDIRECTED


def is_write(op: Operation) -> bool:
    """Returns True if the operation may change state and therefore goes through the log."""
    return not is_read_only(op.f, op.invoke.value, op.invoke.read)


class WriteEvidence:
    """Tells which responses to writes show that the system stores writes. It must be asked about all, in order."""

    def __init__(self) -> None:
        self._has_plain_writes = False

    def shows_service(self, invoke: Event, completion: Event | None) -> bool:
        if not self._has_plain_writes:
            self._has_plain_writes = is_plain_write(invoke)
        # Conditional updates alone, such as orders of a sold-out item, can show no more than an answer.
        return has_stored(invoke, completion) if self._has_plain_writes else is_answer(completion)


def _is_delete(invoke: Event) -> bool:
    return invoke.value is None and invoke.f == "write"


def is_plain_write(invoke: Event) -> bool:
    """Returns True for an update that a working system always stores."""
    return (invoke.f in BLIND_WRITES and not _is_delete(invoke)) or invoke.f == "txn"


def has_stored(invoke: Event, completion: Event | None) -> bool:
    """Deleting a missing key, finding a queue empty or testing a condition may succeed while nothing can be stored."""
    if completion is None or classify(completion) is not _TOOK_EFFECT:
        return False
    if invoke.f == "txn":
        return bool(written_keys(invoke))
    return not _is_delete(invoke) and (invoke.f, completion.value) != ("dequeue", None)


def served_writes(operations: Iterable[Operation]) -> list[Operation]:
    """Returns the writes that show that the system stored writes, in the order of their responses."""
    evidence, writes = WriteEvidence(), sorted(filter(is_write, operations), key=lambda op: op.returned)
    return [op for op in writes if evidence.shows_service(op.invoke, op.completion)]


def _capped_mean(gaps_ns: Collection[int]) -> float:
    """Unlike the median, this does not depend on whether the load arrives in groups. The cap discounts stalls."""
    return sum(min(gap_ns, min(STALL_NS)) for gap_ns in gaps_ns) / len(gaps_ns)


class Stalls:
    """Finds the *stalls*: unusually long times in which no write was served. A pause of the load is not one."""

    def __init__(self, now_ns: int) -> None:
        self.periods: list[tuple[int, int]] = []
        self.total_ns = 0
        self._began_ns = self._last_served_ns = now_ns
        self._gaps_ns: deque[int] = deque(maxlen=RECENT_WRITES)
        self._paused_since_ns: int | None = None

    def served(self, time_ns: int) -> None:
        gap_ns = time_ns - self._last_served_ns
        self._gaps_ns.append(gap_ns)
        if gap_ns > min(STALL_NS) and gap_ns > min(STALL_IN_GAPS * _capped_mean(self._gaps_ns), max(STALL_NS)):
            self.periods.append((self._last_served_ns, time_ns))
            self.total_ns += gap_ns
        self._last_served_ns = time_ns

    def load_changed(self, time_ns: int, per_second: float | None) -> None:
        if self._paused_since_ns is not None:  # leave the pause out of the time since the last write
            self._last_served_ns += time_ns - max(self._paused_since_ns, self._last_served_ns)
        self._paused_since_ns = time_ns if per_second == 0 else None

    def served_share(self, now_ns: int) -> float:
        return 1 - self.total_ns / max(1, now_ns - self._began_ns)
