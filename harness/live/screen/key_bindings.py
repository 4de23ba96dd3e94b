"""Keyboard shortcuts. They are all function keys, so that typed text can never trigger one."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from rich.text import Text


class Key(NamedTuple):
    name: str
    label: str
    command: str = ""
    """The command to send. It is empty if the screen handles the key itself."""


KILL: Final = Key("F2", "kill leader", "kill leader")
ISOLATE: Final = Key("F3", "isolate", "isolate leader")
UNDO: Final = Key("F4", "undo", "undo")
HEAL: Final = Key("F5", "heal", "heal")
STOP: Final = Key("F10", "stop", "stop")

DEFAULT: Final = (KILL, ISOLATE, UNDO, HEAL, Key("F6", "pause load"), STOP)
SIMULATED: Final = (
    *(KILL, ISOLATE, UNDO),
    *(Key("F6", "run 1s", "run 1s"), Key("F7", "step", "step"), Key("F8", "back", "back")),
    STOP,
)
FINISHED: Final = (Key("↑ ↓ ← → PgUp PgDn", "scroll"), Key("q", "quit"))


def render(keys: Iterable[Key]) -> Text:
    text = Text(no_wrap=True, overflow="ellipsis")
    for key in keys:
        text.append(key.name, "bold reverse")
        text.append(f" {key.label}  ")
    return text
