"""The command prompt, with completion and history. It always has the focus, and only Enter submits a command."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from textual.events import Key
from textual.widgets import Input

from raftstorm.harness.live.screen.completion import complete


class CommandLine(Input):
    """The command prompt, which passes each entered line to `submit`.

    `candidates` lists the completions of a line's last word."""

    def __init__(self, candidates: Callable[[str], list[str]], submit: Callable[[str], object]) -> None:
        super().__init__(
            compact=True, select_on_focus=False, placeholder="Type a command, ? for help, or quit to detach"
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
