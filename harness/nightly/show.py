"""What a person sees of a night: how far it is, and what failed."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

from rich.console import Group, RenderableType
from rich.table import Table
from rich.text import Text

from raftstorm.harness.batch import durations
from raftstorm.harness.run.progress import Progress
from raftstorm.results.nightly.journal_entry import JournalEntry, Outcome


@dataclass
class NightProgress(Progress):
    planned: int = 0
    """Runs, without the canary's."""
    ended: Sequence[JournalEntry] = ()
    """The journal."""
    line_every_s: float = 60.0

    def line(self) -> str:
        left = "" if self.remaining_s is None else f", {durations.format_duration(self.remaining_s)} to go"
        return f"{self.phase} {durations.format_duration(self.elapsed_s)}{left} | {self._counts()}"

    def view(self) -> RenderableType:
        left = "" if self.remaining_s is None else f"   {durations.format_duration(self.remaining_s)} to go"
        head = Text.assemble((self.phase, "bold"), f"   {durations.format_duration(self.elapsed_s)}{left}")
        facts = Table.grid(padding=(0, 2))
        facts.add_row("runs", Text(self._counts()))
        return Group(head, facts)

    def _counts(self) -> str:
        return f"{counts(self.ended)}; {self.planned} planned"


def finding(ended: JournalEntry) -> str:
    """A run that did not end well, in a few lines."""
    what = "; ".join(str(seen.failure) for seen in ended.failures) or ended.reason or ""
    return f"{ended.came}: {ended.cell}, seed {ended.seed}: {what}\n  {ended.command}"


def counts(ended: Sequence[JournalEntry]) -> str:
    """ "12 runs: 10 valid, 2 invalid" """
    came = Counter(one.came for one in ended if not one.canary)
    each = ", ".join(f"{came[kind]} {kind}" for kind in Outcome if came[kind])
    return f"{came.total()} runs" + (f": {each}" if each else "")
