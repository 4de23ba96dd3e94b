"""The display during a run, on stderr: a live panel on a terminal, plain lines elsewhere."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from types import TracebackType
from typing import Protocol, Self

from rich.console import Console, Group, RenderableType
from rich.live import Live
from rich.progress_bar import ProgressBar
from rich.table import Table
from rich.text import Text

from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.checkers.faults.fault_event import FaultEvent
from raftstorm.harness.checking.time_budgets import KEY_PROGRESS
from raftstorm.harness.errors import WarningText
from raftstorm.results.model.fault_intervals import place_text, size_text
from raftstorm.results.storage.phase_names import phase_label
from raftstorm.results.storage.sanitize import for_terminal, printable

REFRESH_S = 0.25
LINE_EVERY_S = 60.0
RATE_OVER_S = 2.0
MAIN = "main"
CHECKING = "checking"
SERVING = (MAIN, "healing", "final reads", "reads after restart")
"""Phases in which clients can reach nodes. In other phases a rate, a leader and faults would be misleading."""


def start_stopwatch(from_s: float = 0.0) -> Callable[[], float]:
    started_s = time.monotonic() - from_s
    return lambda: time.monotonic() - started_s


@dataclass
class Progress:
    """The progress of a run. The run updates it, and displays only read it."""

    phase: str = "starting"
    phase_began_s: float = 0.0
    phase_seconds: float | None = None
    """How long the phase lasts, if that is known."""
    detail: str = ""
    """What the phase is doing at the moment."""
    now_s: Callable[[], float] = lambda: 0.0
    ok: int = 0
    fail: int = 0
    info: int = 0
    leader: Callable[[], str] = lambda: "-"
    """Describes the leader. The text is empty for a system that has none."""
    faults: dict[str, str] = field(default_factory=dict)
    """Active faults, by id."""
    notices: set[str] | None = None
    """What a series has printed so far, if it gives each run only one line and repeats no notice."""
    is_building: bool = False
    """True while images are built or pulled."""
    long_waits_s: float = 0.0
    """How much longer than usual the run may wait for a system that has a long recovery limit."""
    is_out_of_time: bool = False
    """Set by a search, to end the main phase as its time limit would."""
    on_refresh: Callable[[], object] = bool
    warnings: list[str] = field(default_factory=list)
    """Those of the notices that are warnings."""
    _samples: list[tuple[float, int]] = field(default_factory=list)

    def begin(self, phase: str, seconds: float | None = None) -> None:
        self.phase, self.phase_seconds, self.phase_began_s, self.detail = phase_label(phase), seconds, self.now_s(), ""

    def note(self, detail: str) -> None:
        self.detail = detail

    def is_news(self, notice: str) -> bool:
        """Records a notice. Returns False if it is not to be shown again."""
        if isinstance(notice, WarningText):
            self.warnings.append(notice.message)
        printed = set() if self.notices is None else self.notices
        is_new = notice not in printed
        printed.add(notice)
        return is_new

    def observe(self, event: Event) -> None:
        """Counts one recorded event."""
        if event.process == NEMESIS:
            self._observe_fault(event)
        elif event.type is EventType.OK:
            self.ok += 1
        elif event.type is EventType.FAIL:
            self.fail += 1
        elif event.type is EventType.INFO:
            self.info += 1

    def _observe_fault(self, event: Event) -> None:
        fault = FaultEvent.of(event)
        if fault.confirms_injection:
            place = place_text(fault.details).replace(" | ", " / ")  # bars separate the parts of the line
            self.faults[fault.attempt] = " ".join(filter(None, (fault.kind, place, size_text(fault.details))))
        elif fault.confirms_healing:
            self.faults.pop(fault.attempt, None)

    @property
    def elapsed_s(self) -> float:
        return self.now_s() - self.phase_began_s

    @property
    def remaining_s(self) -> float | None:
        return None if self.phase_seconds is None else max(0.0, self.phase_seconds - self.elapsed_s)

    def sample(self) -> None:
        """Notes how many operations have completed. Displays call it at every refresh."""
        self.on_refresh()
        now = self.now_s()
        self._samples = [mark for mark in self._samples if mark[0] > now - RATE_OVER_S] + [(now, self.done)]

    @property
    def done(self) -> int:
        return self.ok + self.fail + self.info

    def rate(self) -> float:
        """Returns completed operations per second over about the last two seconds."""
        if len(self._samples) < 2 or self._samples[0][0] == self._samples[-1][0]:
            return 0.0
        (began, before), (now, done) = self._samples[0], self._samples[-1]
        return (done - before) / (now - began)

    def view(self) -> RenderableType:
        """Renders the progress as a live panel."""
        return panel(self)

    def line(self) -> str:
        """Renders the progress as one line. Before the first operation it shows only the phase."""
        if self.detail or not self.done:
            return f"{self.phase} {self.elapsed_s:.0f} s" + (f" | {self.detail}" if self.detail else "")
        remaining = "" if self.remaining_s is None else f", {self.remaining_s:.0f} s to go"
        counts = f"ok {self.ok} failed {self.fail} indeterminate {self.info}"
        if self.phase not in SERVING:
            return f"{self.phase} {self.elapsed_s:.0f} s{remaining} | {counts}"
        faults = printable(", ".join(self.faults.values())) or "none"
        leader = f"leader {name} | " if (name := self.leader()) else ""
        return (
            f"{self.phase} {self.elapsed_s:.0f} s{remaining} | {self.rate():.0f} ops/s | "
            f"{counts} | {leader}faults: {faults}"
        )


class Display(Protocol):
    """A display of a run's progress. `refresh` is called about four times a second."""

    progress: Progress

    def __enter__(self) -> Self: ...
    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None: ...
    def refresh(self) -> None: ...
    def echo(self, text: str) -> None: ...


class PlainDisplay:
    """Prints a line at every change of phase, and once a minute."""

    def __init__(self, progress: Progress, console: Console) -> None:
        self.progress = progress
        self._console = console
        self._last_line: tuple[str, float] = ("", 0.0)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        pass

    def refresh(self) -> None:
        self.progress.sample()
        phase, shown_s = self._last_line
        now = self.progress.now_s()
        if (phase != self.progress.phase and self.progress.notices is None) or now - shown_s >= LINE_EVERY_S:
            self._last_line = (self.progress.phase, now)
            self.echo(self.progress.line())

    def echo(self, text: str) -> None:
        if self.progress.is_news(text):
            self._console.print(for_terminal(text), markup=False, highlight=False, soft_wrap=True)


class LiveDisplay:
    """A panel that is redrawn in place."""

    def __init__(self, progress: Progress, console: Console) -> None:
        self.progress = progress
        self._console = console
        self._live = Live(console=console, auto_refresh=False, transient=True)

    def __enter__(self) -> Self:
        self._live.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._live.stop()

    def refresh(self) -> None:
        self.progress.sample()
        self._live.update(self.progress.view(), refresh=True)

    def echo(self, text: str) -> None:
        if self.progress.is_news(text):
            self._console.print(for_terminal(text), markup=False, highlight=False)


def panel(progress: Progress) -> Group:
    """Renders the live panel: the phase with its progress bar, then the clients, the leader and the faults."""
    remaining = "" if progress.remaining_s is None else f"   {progress.remaining_s:.0f} s to go"
    head = Text.assemble((progress.phase, "bold"), f"   {progress.elapsed_s:.0f} s{remaining}   {progress.detail}")
    head.truncate(110, overflow="ellipsis")
    parts: list[RenderableType] = [head]
    if progress.phase_seconds is not None:
        done = min(progress.elapsed_s, progress.phase_seconds)
        bar = Table.grid()  # a bar alone does not end its line
        bar.add_row(ProgressBar(total=progress.phase_seconds, completed=done, width=60))
        parts.append(bar)
    if progress.done or progress.phase in SERVING:
        parts.append(_status_table(progress))
    return Group(*parts)


def _status_table(progress: Progress) -> Table:
    counts = f"ok {progress.ok}  failed {progress.fail}  indeterminate {progress.info}"
    table = Table.grid(padding=(0, 2))
    if progress.phase not in SERVING:
        table.add_row("operations", counts)
        return table
    table.add_row("operations", f"{progress.rate():.0f}/s   {counts}")
    if leader := progress.leader():
        table.add_row("leader", leader)
    table.add_row("faults", Text(printable(", ".join(progress.faults.values())) or "none"))
    return table


class RunConsole(Console):
    """A console that ignores a broken pipe, so that the run still finishes and stores its verdict."""

    def on_broken_pipe(self) -> None:
        self.quiet = True


def echo_detail(output: Display, text: str) -> None:
    """Prints a line, unless the run is one of a series, in which it gets only one line."""
    if output.progress.notices is None:
        output.echo(text)


def quiet_display(progress: Progress) -> Display:
    return PlainDisplay(progress, Console(quiet=True))


def display(progress: Progress) -> Display:
    """Returns a live panel if stderr is a terminal, and a line-based display otherwise."""
    console = RunConsole(stderr=True)
    return LiveDisplay(progress, console) if console.is_terminal else PlainDisplay(progress, console)


@contextmanager
def refresh_in_background(output: Display) -> Iterator[None]:
    """Refreshes the display from a thread while checkers run. Nothing else may use the display meanwhile."""
    ended = threading.Event()

    def redraw() -> None:
        while not ended.wait(REFRESH_S):
            output.progress.note(KEY_PROGRESS.words())
            output.refresh()

    thread = threading.Thread(target=redraw, daemon=True)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()
