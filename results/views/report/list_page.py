"""Prepares the report of a list of scenarios that several clusters have played. Each has a report of its own too."""

from __future__ import annotations

from typing import Any, NamedTuple
from urllib.parse import quote

from raftstorm.checkers.raft.scenario_log import Ending, Play
from raftstorm.checkers.verdict import Verdict
from raftstorm.results.analysis.list_verdict import list_verdict
from raftstorm.results.storage.recorded_cluster import system_name, tested_build
from raftstorm.results.storage.replay_command import command_for, replay_command
from raftstorm.results.storage.store import PARTS, REPRODUCERS, RunFolder
from raftstorm.results.storage.stored_verdict import PartResult, StoredVerdict, decode_verdict
from raftstorm.results.storage.untrusted_values import plain
from raftstorm.results.views.formatting import SYMBOLS
from raftstorm.results.views.headline import Headline, headlines


class ListedFailure(NamedTuple):
    headline: Headline
    scenario: str
    """Empty if it showed outside the scenarios."""
    report: str
    command: str


def list_variables(folder: RunFolder) -> dict[str, Any]:
    """A list that is running or was killed shows what its clusters have decided so far. Raises StoreError."""
    run, stored = folder.info(), folder.verdict()
    verdict = decode_verdict(stored or list_verdict(folder))
    owners = {name: part.name for part in verdict.runs for name in part.scenarios}

    def report_of(play: Play) -> str:
        return _part_report(owners[play.name]) if play.name in owners else ""

    return {
        "name": folder.name,
        "run": run,
        "system": system_name(run),
        "build": tested_build(run),
        "verdict": verdict,
        "word": plain(verdict.verdict, 20).capitalize(),
        "symbols": SYMBOLS,
        "parts": verdict.runs,
        "failed_outside": {part.name for part in verdict.runs if _has_failed_outside(part, verdict)},
        "failures": [_describe(each, verdict, folder) for each in headlines(verdict)],
        "replay": replay_command(folder.path),
        "report_of": report_of,
        "part_report": _part_report,
    }


def _has_failed_outside(part: PartResult, verdict: StoredVerdict) -> bool:
    """Returns True for an invalid cluster whose scenarios have all passed."""
    own = [play for play in verdict.scenarios if play.name in part.scenarios]
    return part.verdict == Verdict.INVALID and all(play.outcome is Ending.PASSED and not play.tolerated for play in own)


def _part_report(name: str) -> str:
    return f"{PARTS}/{quote(name, safe='')}/report.html"


def _describe(headline: Headline, verdict: StoredVerdict, folder: RunFolder) -> ListedFailure:
    own = [name for part in verdict.runs if part.name == headline.part for name in part.scenarios]
    violated = (play.name for play in verdict.scenarios if play.name in own and play.outcome is Ending.VIOLATED)
    scenario = plain(next(violated, ""), 80)
    reproducer = folder.path / REPRODUCERS / scenario / "reproducer.toml"
    has_reproducer = scenario and reproducer.exists()
    command = command_for("run", reproducer) if has_reproducer else replay_command(folder.path / PARTS / headline.part)
    return ListedFailure(headline, scenario, _part_report(headline.part), command)
