"""The callback interface for recording or counting the events of a simulated cluster."""

from __future__ import annotations

from typing import Any, Protocol


class Observer(Protocol):
    """Receives message and node events. `number` identifies a message from sending to delivery."""

    def sent(self, number: int, sender: str, to: str, message: Any) -> None: ...
    def delivered(self, number: int, sender: str, to: str) -> None: ...
    def lost(self, number: int, sender: str, to: str) -> None: ...

    def on_event(self, node: str, event: str, **fields: Any) -> None:
        """Reports start, crash, pause, resume, or role (a change of term, role or commit index)."""
