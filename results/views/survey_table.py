"""The table of what a system survives: a search's faults on each role and connection, and what came of them."""

from __future__ import annotations

from collections.abc import Iterator
from math import ceil
from pathlib import Path
from typing import Final, NamedTuple

import msgspec
from markupsafe import Markup
from tabulate import tabulate

from raftstorm.checkers.formatting.plural import plural
from raftstorm.results.storage.untrusted_values import plain
from raftstorm.results.views.template_cache import html_environment

TITLE: Final = "How long writes stopped, or which failure followed"
NOTICEABLE_S: Final = 0.25
MAX_NAME: Final = 60
THE_LEADER: Final = "the leader"
ONE_NODE: Final = "one node"
ALL_NODES: Final = "all nodes"


class Shown(NamedTuple):
    text: str
    style: str = ""


class FailureReference(msgspec.Struct):
    number: int
    has_other_suspects: bool

    def __str__(self) -> str:
        return f"{self.number}?" if self.has_other_suspects else str(self.number)


class CellResult(msgspec.Struct):
    role: str
    called: str
    """If set, the row is the connection from `role` to this role."""
    fault: str
    target: str
    """Which of the role's nodes were hit, if it has several."""
    tried: bool = False
    had_no_effect: bool = False
    writes_stopped_s: float | None = None
    for_whole_fault: bool = False
    run_passed: bool = False
    failures: list[FailureReference] = []
    is_expected: bool = False
    after_fault_s: float = 0.0

    @property
    def shown(self) -> Shown:
        if self.failures:
            noun = "failures" if len(self.failures) > 1 else "failure"
            return Shown(f"{noun} {', '.join(map(str, self.failures))}", "failed")
        if self.is_expected:
            return Shown("expected failure", "stopped")
        if not self.tried or self.had_no_effect:
            return Shown("not tried", "soft")
        if self.writes_stopped_s is None:
            return Shown("cut short", "soft")
        mark = "" if self.run_passed else "*"
        if self.writes_stopped_s < NOTICEABLE_S:
            return Shown(f"no gap{mark}", "served" if self.run_passed else "")
        if self.for_whole_fault:
            after = f" + {self.after_fault_s:.1f} s" if self.after_fault_s >= NOTICEABLE_S else ""
            return Shown(f"whole fault{after}{mark}", "stopped")
        return Shown(f"{self.writes_stopped_s:.1f} s{mark}", "served" if self.run_passed else "")


class SurveyTable(msgspec.Struct):
    cells: list[CellResult]
    episodes: int
    pending: int
    """This many of the survey's `episodes` are still to be played, which would take about `needs_s`."""
    needs_s: int
    titles: dict[int, str] = {}
    """The failures by number, for a summary that does not number them itself."""

    @property
    def shortfall(self) -> str:
        """Says that the survey is incomplete, if it is."""
        if not self.pending:
            return ""
        done = f"{self.episodes - self.pending} of {plural(self.episodes, 'fault')}"
        return f"the survey is incomplete ({done}), and needs about {plural(ceil(self.needs_s / 60), 'more minute')}"

    def grids(self) -> Iterator[list[list[Shown]]]:
        """Yields the roles and then the connections, which have other faults. The first row is the header."""
        for is_connection in (False, True):
            rows: dict[str, dict[str, Shown]] = {}
            for cell in sorted(self.cells, key=self._row_name):
                if bool(cell.called) is is_connection:
                    rows.setdefault(self._row_name(cell), {})[plain(cell.fault, MAX_NAME)] = cell.shown
            if rows:
                fullest_first = sorted(rows.values(), key=len, reverse=True)
                faults = dict.fromkeys(fault for row in fullest_first for fault in row)
                header = [*map(Shown, ("connection" if is_connection else "role", *faults))]
                blank = Shown("-", "soft")
                yield [header, *([Shown(name), *(rows[name].get(each, blank) for each in faults)] for name in rows)]

    @staticmethod
    def _row_name(cell: CellResult) -> str:
        return plain(f"{cell.role} to {cell.called}" if cell.called else cell.role, MAX_NAME)

    def notes(self) -> Iterator[str]:
        faults: dict[str, dict[str, list[str]]] = {}
        for cell in self.cells:
            if cell.target not in ("", ALL_NODES):
                faults.setdefault(cell.role, {}).setdefault(cell.target, []).append(cell.fault)
        victims = [
            f"{target} of {role}" + (f" ({', '.join(own)})" if len(by_target) > 1 else "")
            for role, by_target in faults.items()
            for target, own in by_target.items()
        ]
        on_all = dict.fromkeys(cell.fault for cell in self.cells if cell.target == ALL_NODES)
        sentences = [f"Faults hit {', '.join(victims)}."] if victims else []
        sentences += [f"A {fault} hits all nodes of a role." for fault in on_all]
        if sentences:
            yield plain(" ".join(sentences), 600)
        yield from self._legend()

    def _legend(self) -> Iterator[str]:
        failures = [failure for cell in self.cells for failure in cell.failures]
        if any(failure.has_other_suspects for failure in failures):
            yield "? The failure may be due to another fault of its run."
        measured = [cell for cell in self.cells if cell.writes_stopped_s is not None]
        if any(not (cell.run_passed or cell.failures or cell.is_expected) for cell in measured):
            yield "* Its run failed or was inconclusive, so this fault may have caused a failure."
        for number in sorted({failure.number for failure in failures} & self.titles.keys()):
            yield f"Failure {number} is {plain(self.titles[number], 200)}."

    def lines(self) -> Iterator[str]:
        """Yields the table for a terminal, indented below a title."""
        for grid in self.grids():
            rows = [[shown.text for shown in row] for row in grid]
            yield from (f"  {line}" for line in tabulate(rows, tablefmt="plain", disable_numparse=True).splitlines())
        yield from (f"  {note}" for note in self.notes())

    def html(self) -> Markup:
        template = html_environment(Path(__file__).parent).get_template("survey_table.html.j2")
        return Markup(template.render(table=self, title=TITLE))
