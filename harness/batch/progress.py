"""The progress display and the time budget of a batch."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from math import inf, isfinite

from rich.console import Group, RenderableType
from rich.text import Text

from raftstorm.checkers.formatting.durations import format_duration
from raftstorm.harness.run.interrupts import interruptible
from raftstorm.harness.run.progress import Display, Progress, display, quiet_display, start_stopwatch


@dataclass
class BatchProgress(Progress):
    """The progress and time budget of a running batch.

    With the default values, it displays nothing and has no time limit."""

    budget_s: float = inf
    status: Callable[[], Sequence[str]] = tuple
    """Returns the short facts that are displayed after the phase."""
    interrupted: Callable[[], bool] = lambda: False
    refresh: Callable[[], object] = lambda: None
    echo: Callable[[str], object] = lambda text: None

    def time_left_s(self) -> float:
        return self.budget_s - self.now_s()

    def should_stop(self) -> bool:
        return self.interrupted() or self.time_left_s() <= 0

    def line(self) -> str:
        return " | ".join([f"{self.phase} {self._times()}", *self.status()])

    def view(self) -> RenderableType:
        return Group(Text.assemble((self.phase, "bold"), f"   {self._times()}"), *map(Text, self.status()))

    def _times(self) -> str:
        left = f", {format_duration(max(0, self.time_left_s()))} left" if isfinite(self.budget_s) else ""
        return format_duration(self.now_s()) + left


@contextmanager
def show_progress(
    phase: str, budget_s: float | None = None, *, used_s: float = 0.0, within: Display | None = None
) -> Iterator[BatchProgress]:
    """Displays a batch on stderr and catches the first Ctrl-C. `used_s` is the time spent before it was resumed.

    A batch that is itself a task of a pool runs `within` that task's display, and shows only its phase there."""
    progress = BatchProgress(phase=phase, now_s=start_stopwatch(used_s), budget_s=inf if budget_s is None else budget_s)
    if within is not None:
        within.progress.begin(phase)
        progress.on_refresh = partial(_pass_on_delays, progress, within.progress)
    with quiet_display(progress) if within else display(progress) as output, interruptible(output.echo) as interrupted:
        progress.refresh, progress.echo, progress.interrupted = output.refresh, output.echo, interrupted
        yield progress


def _pass_on_delays(batch: Progress, task: Progress) -> None:
    task.is_building = batch.is_building
    task.long_waits_s = batch.long_waits_s
