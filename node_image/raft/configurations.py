"""Tracks the configurations in the log (paper, section 6; dissertation 4.1).

The latest configuration is active from the moment it is appended, committed or not, on leaders and followers alike. If
its entry is truncated, the previous one becomes active again. A restart derives the same result from the stored
snapshot and log.

A configuration entry's data is msgpack: [voters, outgoing, learners], each sorted by name.
"""

from __future__ import annotations

from typing import Any

import msgpack

from .types import Configuration, Entry


def encode_configuration(configuration: Configuration) -> bytes:
    sets = (configuration.voters, configuration.outgoing, configuration.learners)
    packed: bytes = msgpack.packb([sorted(names) for names in sets])
    return packed


def decode_configuration(data: bytes) -> Configuration:
    """Decodes a cluster configuration from a log entry's data. Raises ValueError if it is malformed."""
    try:
        voters, outgoing, learners = msgpack.unpackb(data)
        return Configuration(_names(voters), _names(outgoing), _names(learners))
    except (TypeError, ValueError, msgpack.UnpackException) as error:
        raise ValueError(f"not a configuration: {error}") from error


def _names(value: Any) -> frozenset[str]:
    if type(value) is not list or not all(type(name) is str for name in value):
        raise TypeError("expected a list of node names")
    return frozenset(value)


class Configurations:
    """The initial or snapshot configuration followed by those in the log, each with its index, oldest first."""

    __slots__ = ("_history",)

    def __init__(self, index: int, configuration: Configuration) -> None:
        self._history = [(index, configuration)]

    @property
    def index(self) -> int:
        """The log index of the active configuration."""
        return self._history[-1][0]

    @property
    def active(self) -> Configuration:
        return self._history[-1][1]

    @property
    def previous(self) -> Configuration | None:
        """The configuration that becomes active again if the latest one is truncated."""
        return self._history[-2][1] if len(self._history) > 1 else None

    def at(self, index: int) -> Configuration:
        """Returns the configuration as of `index`, which must not have been compacted away."""
        return next(configuration for at, configuration in reversed(self._history) if at <= index)

    def is_initial_at(self, index: int) -> bool:
        """Returns True if no entry or snapshot up to `index` has a configuration."""
        return not any(0 < at <= index for at, _ in self._history)

    def appended(self, entry: Entry) -> bool:
        """Records a configuration entry of the log, which may be a duplicate. Returns True if it is new."""
        if entry.index <= self.index:
            return False
        self._history.append((entry.index, decode_configuration(entry.data)))
        return True

    def truncate(self, index: int) -> bool:
        """Drops the configurations from `index` on. Returns True if the active one changed."""
        last = self.index
        while len(self._history) > 1 and self.index >= index:
            self._history.pop()
        return self.index < last

    def compact(self, index: int) -> None:
        """Drops the configurations that were superseded at or before a snapshot's `index`."""
        while len(self._history) > 1 and self._history[1][0] <= index:
            del self._history[0]
