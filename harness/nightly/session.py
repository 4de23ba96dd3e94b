"""A session of a night: from when somebody starts it until all runs are made, the time is over, or somebody ends it."""

from __future__ import annotations

import time
from collections.abc import Sequence
from functools import partial
from typing import Final

from raftstorm.harness.nightly.config import NUMBERS, Retention
from raftstorm.harness.nightly.paired_runs import run_pairs
from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.harness.nightly.runners import Crews
from raftstorm.harness.nightly.scheduler import AGAIN, Scheduler
from raftstorm.harness.nightly.show import NightProgress, finding
from raftstorm.harness.nightly.shrinking import shrink_failures
from raftstorm.harness.nightly.store import NightlyStore, result_folders
from raftstorm.harness.run.interrupts import interruptible
from raftstorm.harness.run.progress import Display, display
from raftstorm.results.nightly.journal_entry import JournalEntry

LATER_SHARE: Final = 0.2
"""Of a night's budget, for making failures small, and for comparing versions where something looks slower. What is not
needed goes to other runs."""


def run_session(
    book: NightlyStore, planned: Sequence[PlannedRun], budget_s: float | None, keep: Retention, crews: Crews
) -> bool:
    """Whether somebody interrupted it. Raises CannotRun where the journal cannot be written."""
    began = time.monotonic() - book.used_s()
    asked = sum(not run.canary for run in planned)
    progress = NightProgress(now_s=lambda: time.monotonic() - began, planned=asked, ended=book.ended)
    progress.phase, progress.phase_seconds = "night", budget_s

    def left_s(kept_s: float = 0.0) -> float:
        return float("inf") if budget_s is None else budget_s - kept_s - progress.now_s()

    with display(progress) as shown, interruptible(shown.say) as stopping:
        shown.say(f"night {book.folder.name}, seed {book.plan.seed}, in {book.folder}")
        shift = partial(
            Scheduler,
            book,
            stopping=stopping,
            tick=shown.refresh,
            told=_Teller(book.ended, shown),
            keeps_valid=keep.valid != NUMBERS,
            crews=crews,
        )
        later_s = LATER_SHARE * (budget_s or 0.0)
        shift(left_s=partial(left_s, later_s)).work(planned)
        progress.phase = "making failures small"
        shrink_failures(book, left_s, stopping, shown.refresh)
        earlier = [folder for folder in result_folders(book.folder.parent, book.plan.file) if folder < book.folder]
        run_pairs(book.folder, earlier, planned, left_s, stopping, shown.say, crews)
        if later_s:
            progress.phase = "night"
            shift(left_s=left_s).work(planned)
        return stopping()


class _Teller:
    """Tells at once of a failure that the night had not seen, and of what raftstorm or the machine is to blame for."""

    def __init__(self, ended: Sequence[JournalEntry], shown: Display) -> None:
        self._known = {seen.failure for one in ended if not one.canary for seen in one.failures}
        self._shown = shown

    def __call__(self, ended: JournalEntry) -> None:
        found = {seen.failure for seen in ended.failures}
        if not ended.canary and (found - self._known or ended.came in AGAIN):
            self._known |= found
            self._shown.say(finding(ended))
