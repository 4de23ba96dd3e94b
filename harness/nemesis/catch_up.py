"""The wait for nodes to catch up: at the start, after healing, after the final restart and in scenarios.

Its limit counts only the time in which no lagging node advances, because a correct follower may be slow. Two more
things keep correct nodes waiting. After a long partition, TCP may not resend for a minute. And a new leader that
appends no entry of its own learns what is committed only with its next write.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Final, NamedTuple

from raftstorm.checkers.units import NS
from raftstorm.harness.world import World

MAX_LIMITS: Final = 10
"""The wait ends after this many times its limit, even if a node still advances."""
MAX_RETRANSMISSION_S: Final = 120


class Lag(NamedTuple):
    """Why a node has not caught up."""

    node: str
    text: str
    position: int | None = None
    goal: int = 0
    unwritten_term: int | None = None
    """The term of a leader that may need a write before the node can advance."""


class Behind(NamedTuple):
    lags: Sequence[Lag]
    still_since_ns: int
    is_stalled: bool
    """True if none of the nodes has advanced for the whole limit."""

    def __str__(self) -> str:
        return ", ".join(lag.text for lag in self.lags)


async def wait_caught_up(
    world: World,
    lagging: Callable[[], Sequence[Lag]],
    pause: Callable[[], Awaitable[object]],
    limit_s: float,
    *,
    write: Callable[[], Awaitable[object]] | None = None,
    write_after_s: float = 1.0,
    first_advance_s: float = 0.0,
    is_backing_off: Callable[[], Awaitable[bool]] | None = None,
    or_until: Callable[[], bool] = bool,
) -> Behind | None:
    """Returns None once no node lags, or else those that do.

    Each term gets at most one `write`, since more could trigger a snapshot, which repairs a stuck log. Without
    `write`, nodes that only wait for one count as caught up. Nobody is given up on before `first_advance_s`."""
    began_ns = still_since_ns = asked_ns = world.now()
    first, highest, written = dict[str, Lag](), dict[str, int](), set[int | None]([None])
    total_s = first_advance_s + max(MAX_LIMITS * limit_s, MAX_RETRANSMISSION_S)
    while lags := lagging():
        for lag in lags:
            if lag.position is not None:
                before = highest.get(lag.node, lag.position)
                # A server may write by itself. Following that is no reason to go on waiting.
                if before < min(lag.position, first.setdefault(lag.node, lag).goal):
                    still_since_ns = world.now()
                highest[lag.node] = max(before, lag.position)
        now_ns = world.now()
        if is_backing_off and max(still_since_ns, asked_ns) + NS < now_ns < began_ns + MAX_RETRANSMISSION_S * NS:
            asked_ns = now_ns
            still_since_ns = now_ns if await is_backing_off() else still_since_ns
        is_stalled = now_ns > max(still_since_ns + int(limit_s * NS), began_ns + int(first_advance_s * NS))
        if is_stalled or or_until() or now_ns > began_ns + total_s * NS:
            return Behind(lags, still_since_ns, is_stalled)
        terms = {lag.unwritten_term for lag in lags} - written
        if not terms or now_ns < still_since_ns + write_after_s * NS:
            await pause()
        elif write is None:
            break
        elif await write():
            written |= terms
    return None
