"""The lines of the nodes' traces as typed records (docs/internals/trace-format.md)."""

from __future__ import annotations

from collections import deque
from collections.abc import Hashable, Mapping, Sequence
from itertools import repeat
from operator import attrgetter
from typing import Any, Final

import msgspec

from raftstorm.checkers.checker import Recording, derived_once
from raftstorm.checkers.json_lines import JsonLines
from raftstorm.checkers.raft.records import State

_REPEATING: Final = ("role", "vote", "leader", "event", "voters", "hash", "snapshot")
"""The fields whose values recur, from line to line or on other nodes. Sharing them halves the memory of a trace."""


class Snapshot(msgspec.Struct, frozen=True, gc=False):
    index: int | None = None
    digest: str | int = ""


class TraceLine(State, kw_only=True, gc=False):
    last_term: int | None = None
    durable_index: int | None = None
    applied: int | None = None
    hash: str | int | None = None
    checkpoints: tuple[tuple[int, str | int], ...] = ()
    """The hashes at earlier indexes."""
    snapshot: Snapshot | None = None
    voters: tuple[str, ...] | None = None
    outgoing: tuple[str, ...] = ()
    learners: tuple[str, ...] = ()


Traces = Mapping[str, Sequence[TraceLine]]
_decoder = msgspec.json.Decoder(TraceLine)


@derived_once
def trace_lines(recording: Recording) -> Traces:
    """Raises ValidationError for a malformed line."""
    shared: dict[Hashable, Hashable] = {}
    return {node: _convert(trace, shared) for node, trace in recording.traces.items()}


def _convert(trace: Sequence[Mapping[str, Any]], shared: dict[Hashable, Hashable]) -> list[TraceLine]:
    if not isinstance(trace, JsonLines):
        return msgspec.convert([*trace], list[TraceLine])
    lines = []
    for chunk in trace.decoded_chunks(_decoder):
        for field in _REPEATING:
            values = [*map(attrgetter(field), chunk)]
            first_uses = map(shared.setdefault, values, values)
            deque(map(setattr, chunk, repeat(field), first_uses), maxlen=0)  # a loop takes twice as long
        lines += chunk
    return lines
