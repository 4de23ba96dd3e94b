"""The checklist of a run's Raft scenarios: a line for each family, and one for each reason to skip some."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.raft.scenario_log import SYMBOLS, Play, tally
from raftstorm.results.storage.untrusted_values import plain

SKIPPED: Final = "-"


class Family(NamedTuple):
    name: str
    plays: list[Play]

    @property
    def marks(self) -> str:
        return "".join(SKIPPED if play.is_skipped else SYMBOLS[play.outcome] for play in self.plays)

    @property
    def tally(self) -> str:
        return plain(tally(self.plays), 2000)


class Skipped(NamedTuple):
    reason: str
    """It includes the change that would enable them."""
    names: list[str]

    def __str__(self) -> str:
        which = self.names[0] if len(self.names) == 1 else f"each of {plural(len(self.names), 'scenario')}"
        return plain(f"{which} {self.reason}", 2000)


def families(plays: Sequence[Play]) -> list[Family]:
    by_name: dict[str, list[Play]] = {}
    for play in plays:
        by_name.setdefault(play.family or "scenarios", []).append(play)
    return [Family(plain(name, 40), own) for name, own in by_name.items()]


def skipped(plays: Sequence[Play]) -> list[Skipped]:
    """Returns the largest group first. A scenario that lacks several things is counted under each of them."""
    by_reason: dict[str, list[str]] = {}
    for play in (each for each in plays if each.is_skipped):
        for reason in _reasons(play):
            by_reason.setdefault(reason, []).append(play.name)
    groups = [Skipped(reason, names) for reason, names in by_reason.items()]
    return sorted(groups, key=lambda group: -len(group.names))


def _reasons(play: Play) -> list[str]:
    if play.lacks:
        return [f"needs {lack.what}. {lack.remedy}".strip() for lack in play.lacks]
    if play.member_needs:
        return [f"needs {join_and(play.member_needs)}."]
    return [f"{play.text.removeprefix('it ')}. {play.advice}".strip()]
