"""The scrolling log of commands, responses and events."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from math import inf
from typing import Any, Final

from rich.table import Table
from rich.text import Text
from textual.events import Resize
from textual.widgets import RichLog

from raftstorm.results.storage.phase_names import phase_label
from raftstorm.results.storage.sanitize import for_terminal

TIME_WIDTH: Final = 9
MAX_ENTRIES: Final = 2000
FAILURE_LABELS: Final = {"contradiction": "anomaly", "finding": "violation"}
"""The events that make a run invalid, and their labels."""
_STYLES: Final = {
    "command": "bold cyan",
    "refused": "bold red",
    "fault": "yellow",
    "contradiction": "bold red",
    "finding": "bold red",
    "quiet": "red",
    "answers": "green",
    "phase": "dim",
}


class EventLog(RichLog):
    can_focus = False

    def __init__(self) -> None:
        super().__init__(id="log", min_width=0, max_lines=MAX_ENTRIES, auto_scroll=False)
        self._entries: deque[tuple[float, Mapping[str, Any]]] = deque(maxlen=MAX_ENTRIES)
        self._width = 0

    def on_mount(self) -> None:
        self.border_title = "log (PgUp, PgDn)"
        self.anchor()  # follows new entries until the user scrolls up

    def add(self, event: Mapping[str, Any]) -> None:
        """Appends a log entry. An entry without a time gets the time of the previous entry."""
        at_s = event.get("at_s")
        self._entries.append((self._entries[-1][0] if at_s is None and self._entries else at_s or 0.0, event))
        self.write(_render(event))

    def on_resize(self, event: Resize) -> None:
        if event.size.width != self._width and self._entries:
            self.rewind(inf)  # rewraps every entry
        self._width = event.size.width

    def rewind(self, to_s: float) -> None:
        """Redraws the log without the entries after `to_s`."""
        events = [event for at_s, event in self._entries if at_s <= to_s]
        self.reset()
        for event in events:
            self.add(event)

    def reset(self) -> None:
        self._entries.clear()
        self.clear()

    def show_verdict(self, text: str) -> None:
        self.border_title = "verdict"
        self.reset()
        self.anchor(False)
        self.write(Text(for_terminal(text)))
        self.scroll_home(animate=False)


def _render(event: Mapping[str, Any]) -> Table:
    """Renders any event, including unknown kinds. Commands and responses get the full width."""
    kind, at_s = event["event"], event.get("at_s")
    text = str(event.get("text", kind))
    if kind == "phase":
        text = phase_label(text)
    if kind in FAILURE_LABELS:
        text = f"✗ {FAILURE_LABELS[kind]}: {event.get('kind', text)}"
    row = Table.grid(padding=(0, 2))
    cells = [Text(for_terminal(text), _STYLES.get(kind, ""))]
    if kind not in ("command", "response", "refused"):
        row.add_column(width=TIME_WIDTH, justify="right")
        cells.insert(0, Text("" if at_s is None else f"{at_s:.2f} s", "dim"))
    row.add_column(overflow="fold")
    row.add_row(*cells)
    return row
