"""Checks that a command is reported as definitely failed only if it can never take effect.

Once a leader has appended a command, it may report a definite failure only after something is committed at that index,
or an entry of a later term before it. Only the leader's own clients are tracked, since forwarded commands arrive
under the follower's request numbers.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from raftstorm.harness.simulation.interface import Committed, Report

RequestKey = tuple[str, int, Any]
"""The node, connection and id of a client request."""


class DefiniteFailureChecker:
    def __init__(self, note: Report, committed: Sequence[Committed]) -> None:
        self._note = note
        self._committed = committed
        self._current: RequestKey | None = None
        self._positions: dict[RequestKey, tuple[int, int]] = {}
        """The term and index of each request that was proposed and has no response yet."""

    def on_request(self, node: str, connection: int, request: dict[str, Any]) -> None:
        number = request.get("id")
        self._current = (node, connection, number) if type(number) is int else None

    def on_request_handled(self) -> None:
        self._current = None

    def on_propose(self, positions: Sequence[tuple[int, int]]) -> None:
        if self._current is not None and positions:
            self._positions[self._current] = positions[-1]

    def proposed_index(self, node: str, connection: int, number: int) -> int | None:
        """Returns the index at which the node proposed a request that has no response yet."""
        position = self._positions.get((node, connection, number))
        return None if position is None else position[1]

    def on_response(self, node: str, connection: int, response: dict[str, Any]) -> None:
        number = response.get("id")
        position = self._positions.pop((node, connection, number), None) if type(number) is int else None
        if position is None or response.get("ok") or not response.get("definite"):
            return
        term, index = position
        superseded = bool(self._committed) and self._committed[-1].entry.term > term
        if index > len(self._committed) and not superseded:
            what = (
                f"{node} tells a client that its command has failed ({response.get('error')}), but entry {index} of "
                f"term {term}, which holds it, may still be committed"
            )
            self._note("failures-are-definite", what, node=node, index=index, entry_term=term)
