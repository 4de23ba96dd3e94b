"""The command prompt, with completion and history, and the scrolling log of commands and events above it."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping, Sequence
from itertools import takewhile
from math import inf
from typing import Any, Final

from rich.table import Table
from rich.text import Text
from textual.events import Key, Resize
from textual.widgets import Input, RichLog

from raftstorm.results.storage.phase_names import phase_label
from raftstorm.results.storage.sanitize import for_terminal

TIMES: Final = ("5s", "10s", "30s", "2m")
_ARGUMENTS: Final[Mapping[str, Sequence[str]]] = {
    "random-faults": ("on", "off"),
    "load": ("0", "100", "500", "max"),
    "again": ("--for", "--hold"),
    "wait": ("5s", "until"),
    "wait until": ("healed", "serving"),
    "run": ("1s", "10s", "until"),
    "run until": ("commit", "leader", "message", "response", "violation"),
    "run until leader": ("changes",),
    "back": ("100ms", "1s", "10s"),
}
_NO_COMPLETION: Final = ("help", "note", "heal", "status", "stop", "step", "messages", "hold", "drop", "deliver")
"""Commands whose arguments cannot be completed."""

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
    "scenario": "bold",
    "answers": "green",
    "phase": "dim",
}


class CommandLine(Input):
    """The command prompt, which passes each entered line to `submit`.

    `candidates` lists the completions of a line's last word."""

    def __init__(self, candidates: Callable[[str], list[str]], submit: Callable[[str], object]) -> None:
        super().__init__(
            compact=True, select_on_focus=False, placeholder="Wait for the cluster, or type quit to detach"
        )
        self.cursor_blink = False
        self.keys: Mapping[str, Callable[[], object]] = {}
        """Actions by key name. They take precedence over editing."""
        self._candidates = candidates
        self._submit = submit
        self._history: list[str] = []
        self._position = 0

    async def _on_key(self, event: Key) -> None:
        actions: dict[str, Callable[[], object]] = {
            "enter": self._enter,
            "tab": lambda: self._fill(complete(self.value, self._candidates(self.value))),
            "up": lambda: self._recall(-1),
            "down": lambda: self._recall(1),
            **self.keys,
        }
        if not self.value:
            actions["question_mark"] = lambda: self._submit("help")
        if action := actions.get(event.key):
            action()
            event.stop()
            event.prevent_default()

    def _fill(self, text: str) -> None:
        self.value = text
        self.cursor_position = len(text)

    def _enter(self) -> None:
        line = self.value.lstrip(">: ").strip()  # a line copied from the manual includes its prompt
        self._fill("")
        if line:
            if self._history[-1:] != [line]:
                self._history.append(line)
            self._submit(line)
        self._position = len(self._history)

    def _recall(self, step: int) -> None:
        self._position = max(0, min(len(self._history), self._position + step))
        self._fill((*self._history, "")[self._position])


# Tab completion for live commands.


def candidates(line: str, vocabulary: Mapping[str, Any], faults: Sequence[str]) -> list[str]:
    """Lists the completions of a line's last word, given the run's command vocabulary and the active fault ids."""
    *before, prefix = line.split(" ")
    before = [word for word in before if word]
    return [word for word in _next(before, vocabulary, faults) if word.startswith(prefix) and word != prefix]


def _next(before: Sequence[str], vocabulary: Mapping[str, Any], faults: Sequence[str]) -> Sequence[str]:
    if not before:
        return [verb for verb in vocabulary.get("verbs", ()) if verb != "words"]
    verb, *rest = before
    if verb in _NO_COMPLETION:
        return ()
    if verb == "undo":
        return () if rest else faults
    if verb in ("logs", "scenario"):
        return () if rest else vocabulary.get("nodes" if verb == "logs" else "scenarios", ())
    if before[-1] == "--for":
        return TIMES
    if verb in _ARGUMENTS:
        return _ARGUMENTS.get(" ".join(before), ())
    names = [name for name in vocabulary.get("nodes", ()) if name not in rest]
    variants = vocabulary.get("kinds", {}).get(verb, ()) if not rest else ()
    groups = ("/",) if verb in vocabulary.get("grouping", ()) and rest and rest[-1] != "/" else ()
    duration_flags = () if not rest or {"--for", "--hold"} & set(rest) else ("--for", "--hold")
    return [*names, *(name for name in variants if name not in names), *groups, *duration_flags]


def complete(line: str, words: Sequence[str]) -> str:
    """Extends the line by the candidates' common prefix, and adds a space if there is only one."""
    if not words:
        return line
    kept = line[: len(line) - len(line.split(" ")[-1])]
    if len(words) == 1:
        return f"{kept}{words[0]} "
    return kept + "".join(
        first for first, last in takewhile(lambda two: two[0] == two[1], zip(min(words), max(words), strict=False))
    )


class EventLog(RichLog):
    """The scrolling log of commands, responses and events."""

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
