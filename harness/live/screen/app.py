"""The Textual application of `raftstorm live`: shows a run's events and sends it the user's commands."""

from __future__ import annotations

import asyncio
import textwrap
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, ClassVar, Final, NamedTuple

from rich.text import Text
from textual.app import App, ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import Horizontal, Vertical
from textual.events import Resize
from textual.widgets import Static

from raftstorm.harness.control_socket.async_client import Connection
from raftstorm.harness.errors import CannotRun, RaftstormError
from raftstorm.harness.live.screen import panels
from raftstorm.harness.live.screen.command_line import FAILURE_LABELS, CommandLine, EventLog, candidates
from raftstorm.results.storage.sanitize import printable

PANELS: Final = ("head", "nodes", "faults", "clients", "alarm", "progress", "keys")
PAGE: Final = 8
"""The lines or columns scrolled by one key press."""
SLOW_S: Final = 1.0
"""A command that takes longer than this shows progress."""
STOPPING: Final = "stopping gracefully; press Ctrl-C again to abort"


@dataclass(eq=False)
class PendingCommand:
    line: str
    sent_s: float = field(default_factory=time.monotonic)
    logged: bool = False


class LiveScreen(App[None]):
    """The terminal interface of a live run.

    Ctrl-C calls `interrupt` if it is given, and otherwise detaches from the run."""

    CSS_PATH = Path(__file__).with_name("app.tcss")
    ENABLE_COMMAND_PALETTE = False
    BINDINGS: ClassVar[list[BindingType]] = [Binding("ctrl+c", "interrupt", priority=True)]

    def __init__(self, folder: Path, interrupt: Callable[[], object] | None = None) -> None:
        super().__init__()
        self.end: Mapping[str, Any] | None = None
        """The run's final event, once it has arrived."""
        self.lost = False
        """True if the run disappeared without a final event."""
        self._folder = folder
        self._interrupt = interrupt or self.exit
        self._client: Connection | None = None
        self._phase, self._phase_s = "starting", time.monotonic()
        self._started = asyncio.Event()
        """Set once the run accepts commands. Commands that are typed earlier wait for it."""
        self._status: Mapping[str, Any] | None = None
        self._vocabulary: Mapping[str, Any] = {}
        self._resume_load: float | None = None
        self._refreshing = False
        self._shortcuts: Sequence[Key] = ()
        self._violation_s: float | None = None
        self._stop_warning = ""
        self._pending: list[PendingCommand] = []
        self._held: list[Mapping[str, Any]] = []
        """Events that wait for a pending response, which may make them redundant."""
        # Widgets are kept rather than queried, because events can still arrive during shutdown.
        self._panels = {name: Static(id=name, markup=False) for name in PANELS}
        self._event_log = EventLog()
        self._prompt = CommandLine(self._candidates, self._submit)

    def compose(self) -> ComposeResult:
        with Vertical():  # clipped on a small terminal, so that the prompt stays visible
            yield from (self._panels[name] for name in ("head", "nodes", "faults", "clients"))
            yield self._event_log
        yield self._panels["alarm"]
        yield self._panels["progress"]
        yield Horizontal(Static(">"), self._prompt, id="prompt")
        yield self._panels["keys"]

    def on_mount(self) -> None:
        self._panels["nodes"].update(Text("Starting the nodes…", "dim"))
        self._panels["faults"].update(Text("none", "dim"))
        self._panels["faults"].border_title = "active faults"
        self._panels["clients"].border_title = "clients, last minute"
        self._prompt.focus()
        self._bind(DEFAULT)
        self.set_interval(1, self._tick)
        self.run_worker(self._follow(), exit_on_error=True)

    def _bind(self, shortcuts: Sequence[Key]) -> None:
        self._shortcuts = shortcuts
        scroll = partial(self._event_log.scroll_relative, animate=False)
        actions: dict[str, Callable[[], object]] = {
            "f1": partial(self._submit, "help"),
            "f6": self._toggle_load,
            "escape": self._cancel,
            "pageup": partial(scroll, y=-PAGE),
            "pagedown": partial(scroll, y=PAGE),
            **{key.name.lower(): partial(self._submit, key.command) for key in (HEAL, *shortcuts) if key.command},
        }
        if self.end is not None:
            arrows = {"up": (0, -1), "down": (0, 1), "left": (-PAGE, 0), "right": (PAGE, 0)}
            actions |= {name: partial(scroll, *step) for name, step in arrows.items()}
            actions |= {"q": self.exit, "escape": self.exit}
        self._prompt.keys = actions
        self._show_keys()

    # Events.

    async def _follow(self) -> None:
        """Handles events until the run ends, reconnecting if the connection breaks."""
        while self.end is None:
            try:
                self._client = await Connection.open(self._folder)
            except CannotRun:
                self.lost = True
                self.exit()
                return
            self.run_worker(self._subscribe(self._client))
            async for event in self._client.events():
                self._handle(event)
            self._client = None

    async def _subscribe(self, client: Connection) -> None:
        try:
            response = await client.request(["watch"])
        except RaftstormError:
            return
        self._event_log.reset()
        for event in response.get("past", ()):
            self._handle(event)
        self._phase = response["phase"]
        self._show_head()
        await self._fetch_status()

    def _handle(self, event: Mapping[str, Any]) -> None:
        match event["event"]:
            case "status":
                self._show_status(event["status"])
                return
            case "phase":
                self._phase, self._phase_s, self._status = event["text"], time.monotonic(), None
                self._show_head()
            case kind if kind in FAILURE_LABELS:
                self._alarm(event)
            case "back":
                self._rewind(event["at_s"])
                if self._pending:
                    return
            case "end":
                self._finish(event)
                return
            case "still":
                self._started.set()
                self.run_worker(self._fetch_vocabulary())
            case "fault" | "leader":
                self.run_worker(self._fetch_status())
        if self._pending:
            self._held.append(event)
        else:
            self._event_log.add(event)

    def _rewind(self, to_s: float) -> None:
        self._held.clear()
        self._event_log.rewind(to_s)
        self._panels["alarm"].display = self._violation_s is not None and self._violation_s <= to_s

    async def _fetch_status(self) -> None:
        """Updates the panels without waiting for the next periodic status."""
        if self._client is None or self._refreshing:
            return
        self._refreshing = True
        with suppress(RaftstormError):
            if status := (await self._client.request(["status"]))["status"]:
                self._show_status(status)
        self._refreshing = False

    async def _fetch_vocabulary(self) -> None:
        if self._client is None:
            return
        with suppress(RaftstormError):
            self._vocabulary = await self._client.request(["words"])
            self._resume_load = self._resume_load or self._vocabulary.get("load")
            if "step" in self._vocabulary["verbs"]:
                self._bind(SIMULATED)
            self._show_keys()  # the user may have begun to type

    def _show_status(self, status: Mapping[str, Any]) -> None:
        if not self._vocabulary:
            self.run_worker(self._fetch_vocabulary())
        self._status = status
        self._started.set()
        self._prompt.placeholder = "Type a command, ? for help, or quit to detach"
        if status.get("load") != 0:
            self._resume_load = status.get("load")
        width = self.size.width - 2
        self._panels["nodes"].update(panels.nodes(status, width))
        self._panels["faults"].update(panels.faults(status, width))
        self._panels["clients"].update(panels.clients(status))
        self._show_head()

    def _show_head(self) -> None:
        seconds = time.monotonic() - self._phase_s
        exact = self._shortcuts == SIMULATED
        parts = [self._phase] if self.end is not None else panels.headline(self._phase, self._status, seconds, exact)
        self._panels["head"].update(printable(f" {'  │  '.join([*parts, self._folder.name])}"), layout=False)

    def _alarm(self, event: Mapping[str, Any]) -> None:
        self._violation_s = event.get("at_s", 0.0)
        alarm = self._panels["alarm"]
        alarm.update(Text(printable(f"✗ {FAILURE_LABELS[event['event']].upper()}: {event['text']}")))
        alarm.display = True

    def _finish(self, event: Mapping[str, Any]) -> None:
        self.end = event
        self._started.set()
        self.add_class("log-only", "finished")
        self._panels["alarm"].display = False
        summary = event.get("summary") or event["text"]
        if self._stop_warning and event["verdict"] == "unknown":
            summary = f"{textwrap.fill(self._stop_warning, self.size.width - 2)}\n\n{summary}"
        self._event_log.show_verdict(summary)
        self._phase, self._status = event["text"], None
        self._show_head()
        self._prompt.placeholder = "The run has ended."
        self._bind(FINISHED)

    # Commands.

    def _submit(self, line: str) -> None:
        if line in ("q", "quit", "exit"):
            self.exit()
        elif self.end is None:
            self.remove_class("log-only")
            self.run_worker(self._execute(PendingCommand(line)))

    async def _execute(self, command: PendingCommand) -> None:
        self._pending.append(command)
        self.set_timer(SLOW_S, self._tick)
        if self._phase == "starting" and command.line != "stop":
            await self._started.wait()
        try:
            if self._client is None:
                raise CannotRun("The screen is not connected to the run yet.")
            response = {**await self._client.request(command.line.split()), "event": "response"}
        except RaftstormError as error:
            response = {"event": "refused", "text": f"✗ {error}"}
        self._pending.remove(command)
        self._stop_warning = response.get("warning", self._stop_warning)
        if self.end is None:
            self._held = [event for event in self._held if event["text"] not in response["text"]]
            self._log_command(command, response.get("at_s"))
            self._event_log.add(response)
            self._event_log.anchor()
            self.call_after_refresh(self._fit_response, response["text"])
        self._tick()

    def _log_command(self, command: PendingCommand, at_s: float | None = None) -> None:
        """Logs the command, followed by the events that arrived while it was pending."""
        if not command.logged:
            command.logged = True
            self._event_log.add({"event": "command", "text": f"> {command.line}", "at_s": at_s})
        for event in self._held:
            self._event_log.add(event)
        self._held.clear()

    def _fit_response(self, response: str) -> None:
        """Hides the panels until Esc or the next command, if a response would not fit below them."""
        width = max(1, self.size.width - 3)
        needed = 1 + sum(len(textwrap.wrap(line, width)) or 1 for line in response.splitlines())
        if needed > self._event_log.size.height:
            self.add_class("log-only")
        self._show_keys()

    def _tick(self) -> None:
        """Updates the title bar and the progress of slow commands."""
        self._show_head()
        now_s = time.monotonic()
        slow = [command for command in self._pending if now_s - command.sent_s >= SLOW_S and self.end is None]
        for command in slow:
            self._log_command(command)
        self._panels["progress"].display = bool(slow)
        if slow:
            waiting = "; ".join(f"{command.line} ({now_s - command.sent_s:.0f} s)" for command in slow)
            self._panels["progress"].update(printable(f"in progress: {waiting}"))

    def _toggle_load(self) -> None:
        paused = self._status is not None and self._status.get("load") == 0
        self._submit(f"load {self._resume_load or 'max'}" if paused else "load 0")

    def _cancel(self) -> None:
        self._prompt.clear()
        self.remove_class("log-only")
        self._show_keys()

    def action_interrupt(self) -> None:
        if self.end is not None:
            self.exit()
            return
        self._event_log.add({"event": "response", "text": STOPPING})
        self._interrupt()

    def on_input_changed(self) -> None:
        self._show_keys()

    def _candidates(self, line: str) -> list[str]:
        active = self._status["faults"] if self._status else ()
        return candidates(line, self._vocabulary, [fault["fault"] for fault in active])

    def _show_keys(self) -> None:
        """Shows the shortcuts, or the completions while the user is typing."""
        text = render(self._shortcuts)
        if self.end is None and self._prompt.value:
            words = self._candidates(self._prompt.value)
            text = Text(printable("  ".join(words)) if words else "Enter: run   Esc: clear")
            text.truncate(self.size.width - 2, overflow="ellipsis")
        elif self.end is None and self.has_class("log-only"):
            text = render([Key("Esc", "show the cluster")])
        self._panels["keys"].update(text)

    def on_resize(self, event: Resize) -> None:
        if self._status is not None:
            self._show_status(self._status)


# Keyboard shortcuts. They are all function keys, so that typed text can never trigger one.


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
