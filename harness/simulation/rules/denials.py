"""What nodes deny: a command has failed for certain only if it never takes effect (docs/reference/client-protocol.md).
So once a leader has it in its log, its client hears of a failure only when something is committed at that place.

Only commands of a leader's own clients are followed. Others reach it in messages, under numbers of the follower's.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from raftstorm.harness.simulation.rules.seen import TellNoted

Question = tuple[str, int, Any]
"""The node that was asked, the client's connection and its number for the request."""


class Denials:
    """`committed`: all entries, the first one at place 0."""

    def __init__(self, noted: TellNoted, committed: Sequence[Any]) -> None:
        self._noted = noted
        self._committed = committed
        self._asked: Question | None = None
        """What the node that acts just now deals with."""
        self._places: dict[Question, tuple[int, int]] = {}
        """Term and index of what was proposed for it, until it is answered."""

    @contextmanager
    def asked(self, node: str, connection: int, request: dict[str, Any]) -> Iterator[None]:
        """While the node deals with a client's request."""
        number = request.get("id")
        self._asked = (node, connection, number) if type(number) is int else None
        try:
            yield
        finally:
            self._asked = None

    def proposed(self, places: Sequence[tuple[int, int]]) -> None:
        if self._asked is not None and places:
            self._places[self._asked] = places[-1]

    def answered(self, node: str, connection: int, response: dict[str, Any]) -> None:
        number = response.get("id")
        place = self._places.pop((node, connection, number), None) if type(number) is int else None
        if place is None or response.get("ok") or not response.get("definite"):
            return
        term, index = place
        if index > len(self._committed):
            what = (
                f"{node} tells a client that its command has failed ({response.get('error')}), and entry {index} of "
                f"term {term}, which holds it, may still be committed"
            )
            self._noted("failures-are-definite", what, node=node, index=index, entry_term=term)
