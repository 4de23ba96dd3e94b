"""The display keeps updating while a run is checked."""

from __future__ import annotations

import io
import threading

from rich.console import Console

from raftstorm.harness.checking.time_budgets import budgets
from raftstorm.harness.run.progress import PlainDisplay, Progress, refresh_in_background


class Shown(PlainDisplay):
    """Collects printed `lines`; `twice` is set as soon as there are two."""

    def __init__(self, progress: Progress) -> None:
        super().__init__(progress, Console(file=io.StringIO()))
        self.shown_progress = progress
        self.lines: list[str] = []
        self.twice = threading.Event()

    def refresh(self) -> None:
        self.lines.append(self.shown_progress.line())
        if len(self.lines) > 1:
            self.twice.set()


def test_checking_shows_key_progress() -> None:
    progress = Progress(ok=7)
    progress.begin("checking")
    shown = Shown(progress)
    with budgets(60, 3) as budget, refresh_in_background(shown):
        answers = budget().map(abs, [-1, 2, -3])
        assert [next(answers), next(answers)] == [1, 2]
        assert shown.twice.wait(30)
    assert shown.lines[-1] == "checking 0 s | 2 of 3 keys"
