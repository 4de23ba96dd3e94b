"""How much of a change to a repository's own node has run, and the sentences that say so."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from enum import StrEnum
from itertools import groupby
from typing import Final

import msgspec

from raftstorm.checkers.formatting.plural import plural
from raftstorm.results.storage.untrusted_values import plain

MAX_NAMED: Final = 8
SHORT_COMMIT: Final = 7


class Base(msgspec.Struct, frozen=True):
    """The commit with which the node is compared."""

    commit: str
    since: str
    """Completes "The change since ...", as in "the previous night"."""


class Execution(StrEnum):
    """From the weakest evidence to the strongest."""

    NOT_ENTERED = "function not entered"
    NOT_RUN = "not run"
    IN_FINAL_CHECKS = "only in final checks"
    """No checker of a history has seen its results."""
    RUN = "run"


class ChangedLine(msgspec.Struct, frozen=True, kw_only=True):
    """The first line of a changed statement."""

    file: str
    """Relative to the node's directory."""
    line: int
    function: str
    """It is empty for code that runs when the file is imported."""
    execution: Execution
    needs_real_nodes: bool = False
    """True if the simulator does not load the file."""
    has_untaken_branch: bool = False

    @property
    def place(self) -> str:
        return f"{self.file}:{self.line}"


class ChangeCoverage(msgspec.Struct, frozen=True, kw_only=True):
    base: Base | None = None
    lines: tuple[ChangedLine, ...] = ()
    traced_runs: int = 0
    has_unbuilt_dockerfile: bool = False
    """True if the Dockerfile has changed, and no nodes have started on Docker."""
    problem: str = ""
    """Why the change is unknown, although there must be one."""

    @property
    def needs_real_nodes(self) -> bool:
        """True if a run on real nodes could close one of the `gaps`."""
        return self.has_unbuilt_dockerfile or any(line.needs_real_nodes for line in self._not_entered())

    def gaps(self) -> list[str]:
        """Lists the reasons why a result cannot be valid."""
        gaps = [self.problem] if self.problem else []
        if simulated := [line for line in self._not_entered() if not line.needs_real_nodes]:
            advice = 'give it a workload, or mark it with "# pragma: no cover"'
            gaps.append(f"no traced run entered the changed code in {_functions(simulated)}: {advice}")
        if real := [line for line in self._not_entered() if line.needs_real_nodes]:
            gaps.append(
                f"no real node entered the changed code in {_functions(real)}, which the simulator does not run"
            )
        if self.has_unbuilt_dockerfile:
            gaps.append("the Dockerfile has changed, and no run on Docker has started")
        return gaps

    def sentences(self) -> list[str]:
        """Says how much of the change ran, and names what did not."""
        if self.base is None:
            return [] if self.problem else ["No earlier commit has the node, so no change was measured."]
        since = f"since {plain(self.base.since, 200)} ({plain(self.base.commit[:SHORT_COMMIT], SHORT_COMMIT)})"
        if not self.lines:
            return [f"The node has no changed code to run {since}."]
        not_run = [line for line in self.lines if line.execution in (Execution.NOT_ENTERED, Execution.NOT_RUN)]
        ran = f"{len(self.lines) - len(not_run)} of {plural(len(self.lines), 'line')} that changed {since} ran"
        sentences = [f"{ran}, in {plural(self.traced_runs, 'traced run')}."]
        details = {
            "Not run": not_run,
            "Run only by the final checks": [
                each for each in self.lines if each.execution is Execution.IN_FINAL_CHECKS
            ],
            "With a branch that was not taken": [line for line in self.lines if line.has_untaken_branch],
        }
        return sentences + [f"{label}: {_places(lines)}." for label, lines in details.items() if lines]

    def _not_entered(self) -> list[ChangedLine]:
        """Returns the first changed line of each function that no run has entered."""
        first: dict[tuple[str, str], ChangedLine] = {}
        for line in self.lines:
            if line.execution is Execution.NOT_ENTERED:
                first.setdefault((line.file, line.function), line)
        return [*first.values()]


def combine(parts: Sequence[ChangeCoverage]) -> ChangeCoverage:
    """Adds up the shards of a night, which have tested the same change."""
    strength = list(Execution).index
    best: dict[str, ChangedLine] = {}
    for line in (line for part in parts for line in part.lines):
        candidates = (best.get(line.place, line), line)
        best[line.place] = max(candidates, key=lambda each: (strength(each.execution), not each.has_untaken_branch))
    return ChangeCoverage(
        base=parts[0].base,
        lines=tuple(best.values()),
        traced_runs=sum(part.traced_runs for part in parts),
        has_unbuilt_dockerfile=all(part.has_unbuilt_dockerfile for part in parts),
        problem=next((part.problem for part in parts if part.problem), ""),
    )


def _functions(lines: Iterable[ChangedLine]) -> str:
    return _listing([f"{line.function} ({line.place})" if line.function else line.place for line in lines])


def _places(lines: Iterable[ChangedLine]) -> str:
    by_file = groupby(lines, key=lambda line: line.file)
    return _listing([f"{file}:{_listing([str(each.line) for each in same], ',')}" for file, same in by_file], "; ")


def _listing(items: Sequence[str], separator: str = ", ") -> str:
    more = f" and {len(items) - MAX_NAMED} more" if len(items) > MAX_NAMED else ""
    return plain(separator.join(items[:MAX_NAMED]), 800) + more
