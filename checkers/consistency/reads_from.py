"""Determines which write each read returned.

A read's source is known if exactly one write invoked before the read returned, or the initial state, has that value.
With several candidates the read is *ambiguous*: refutations ignore it, and an unrefuted level is unknown. With none it
is *invented*.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Final

from raftstorm.checkers.sequential.steps import KeyedValue, RegisterStep

INITIAL: Final = -1
"""The source of a read that returned the initial value."""


@dataclass
class ReadsFrom:
    """The steps in invocation order, with their reads-from relation. Steps are identified by index."""

    steps: Sequence[RegisterStep]
    source: Mapping[int, int]
    """The source of each reading step, except for ambiguous and invented reads."""
    ambiguous: Sequence[int] = ()
    invented: Sequence[int] = ()
    restarts: Sequence[int] = ()
    """The sorted event indexes at which a node stopped or started, and may have lost state."""

    @cached_property
    def sessions(self) -> dict[int, list[int]]:
        """Maps each session to its steps in order."""
        sessions: dict[int, list[int]] = {}
        for number, step in enumerate(self.steps):
            sessions.setdefault(step.session, []).append(number)
        return sessions

    @cached_property
    def position(self) -> list[int]:
        """The position of each step within its session."""
        positions = [0] * len(self.steps)
        for own in self.sessions.values():
            for position, number in enumerate(own):
                positions[number] = position
        return positions

    def part(self, numbers: Collection[int]) -> ReadsFrom:
        """Returns the relation restricted to the given steps.

        A read whose source is dropped no longer constrains anything.
        """
        kept = sorted(numbers)
        new = {number: position for position, number in enumerate(kept)} | {INITIAL: INITIAL}
        source = {new[n]: new[self.source[n]] for n in kept if n in self.source and self.source[n] in new}
        return ReadsFrom([self.steps[number] for number in kept], source, restarts=self.restarts)

    def before(self, number: int) -> Sequence[int]:
        """Returns the earlier steps of the same session."""
        return self.sessions[self.steps[number].session][: self.position[number]]


def resolve_reads(steps: Sequence[RegisterStep], initial: bytes, restarts: Sequence[int] = ()) -> ReadsFrom:
    """Builds the reads-from relation by finding the write that each read returned."""
    writers: dict[KeyedValue, list[int]] = {}
    for number, step in enumerate(steps):
        if step.writes is not None:
            writers.setdefault((step.key, step.writes), []).append(number)
    source: dict[int, int] = {}
    ambiguous: list[int] = []
    invented: list[int] = []
    for number, step in enumerate(steps):
        if step.reads is None:
            continue
        end = step.returned
        own = writers.get((step.key, step.reads), ())
        possible = [w for w in own if w != number and steps[w].invoked < end]
        possible += [INITIAL] if step.reads == initial else []
        if len(possible) == 1:
            source[number] = possible[0]
        else:
            (ambiguous if possible else invented).append(number)
    unobserved = _may_not_have_happened(steps, source)
    for number in unobserved:
        source.pop(number, None)
    invented = [number for number in invented if number not in unobserved]
    return ReadsFrom(steps, source, ambiguous, invented, restarts)


def _may_not_have_happened(steps: Sequence[RegisterStep], source: Mapping[int, int]) -> set[int]:
    """Returns the indeterminate steps that are not known to have been observed, even transitively."""
    unknown = {number for number, step in enumerate(steps) if not step.is_ok}
    seen = [write for number, write in source.items() if write in unknown and number not in unknown]
    while seen:
        number = seen.pop()
        if number in unknown:
            unknown.discard(number)
            seen += [source[number]] if number in source else []
    return unknown


def is_write(step: RegisterStep) -> bool:
    """Returns True for any step except a plain read. Such steps are linearizable in every read mode."""
    return not step.is_read
