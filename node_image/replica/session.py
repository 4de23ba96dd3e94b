"""Client sessions, which make a retried write take effect once (dissertation, section 6.3).

A client names its session and numbers its writes 1, 2, 3, ..., with one in flight at a time. The state machine keeps
each session's last sequence number and result. When a command is applied, its number is one of:

    above the last    the command runs, and its result is cached
    the last          the command is a retry: it returns the cached result and changes nothing
    below the last    the command fails with `stale-sequence`, since its original outcome is no longer known

Sessions expire by log position only, so every node drops the same sessions at the same entry: a session that none of
the last `ttl` entries used is gone when the next entry is applied.

**New or expired?** An unknown session is either new or expired, and applying a retry from an expired one would
duplicate a write. The command itself tells them apart:

- `opened` is a log index that the client learned before the session's first command, for example from the hello line.
  Every command of the session has a higher index, so the session cannot have expired by `opened + ttl`. Up to there an
  unknown session is new, whatever its number. Afterwards the command is rejected.
- Without `opened`, number 1 starts a session and a higher number is rejected. Such a client must not retry its first
  command after `ttl` further entries, and must reuse a number after a definite failure.

The rejection, `session-expired`, is definite only for that attempt. It says nothing about earlier ones.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, NamedTuple


class Result(NamedTuple):
    """The outcome of a command. Sessions cache it, so that a retry gets the original response."""

    log_index: int
    """The index of the entry that took effect. A retry reports the original index."""
    fields: dict[str, Any] | None = None
    """The response fields other than the index. They must not be modified."""
    error: str | None = None
    """The error code if the command was rejected, in which case it changed nothing."""


class Session(NamedTuple):
    seq: int
    result: Result
    used: int
    """The index of the last entry that used the session."""


class Sessions:
    """All live sessions, least recently used first."""

    def __init__(self, ttl_entries: int, sessions: Iterable[tuple[str, Session]] = ()) -> None:
        self._ttl_entries = ttl_entries
        self._sessions = dict(sessions)

    def __len__(self) -> int:
        return len(self._sessions)

    def last(self, session: str) -> Session | None:
        return self._sessions.get(session)

    def deduplicate(self, session: str, seq: int, opened: int, index: int) -> Result | None:
        """Returns the cached result or an error if the command must not be applied, and otherwise None."""
        last = self._sessions.get(session)
        if last is None:
            new = index <= opened + self._ttl_entries if opened >= 0 else seq == 1
            return None if new else Result(index, error="session-expired")
        if seq > last.seq:
            return None
        self._touch(session, last.seq, last.result, index)
        return last.result if seq == last.seq else Result(index, error="stale-sequence")

    def record(self, session: str, seq: int, result: Result) -> None:
        self._touch(session, seq, result, result.log_index)

    def expire(self, index: int) -> None:
        """Drops idle sessions. Call this with every entry's index before applying the entry."""
        oldest = index - 1 - self._ttl_entries
        while self._sessions:
            session = next(iter(self._sessions))
            if self._sessions[session].used > oldest:
                return
            del self._sessions[session]

    def dump(self) -> list[list[Any]]:
        return [[name, state.seq, list(state.result), state.used] for name, state in self._sessions.items()]

    @classmethod
    def load(cls, ttl_entries: int, dumped: Iterable[list[Any]]) -> Sessions:
        return cls(ttl_entries, ((name, Session(seq, Result(*result), used)) for name, seq, result, used in dumped))

    def _touch(self, session: str, seq: int, result: Result, index: int) -> None:
        self._sessions.pop(session, None)
        self._sessions[session] = Session(seq, result, index)
