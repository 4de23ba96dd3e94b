"""The moments at which a search can strike: every crash point, log event and change of role that its runs have seen.

Tasks of a server that overlap by chance make hundreds of crash points from a few calls and a few unsynced changes. So a
point is listed as its call and file alone. It is listed once more, together with one unsynced change, if:

- that change is regularly unsynced when a server renames a file or syncs another one, as it is if a sync is missing;
- a file is being rewritten in place, so that its own sync comes too late;
- the sync of a directory completes a rename.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from pathlib import PurePosixPath
from typing import Final, NamedTuple

from raftstorm.checkers.crash_points import RENAMING, TRUNCATION, CrashPoint, Unsynced
from raftstorm.harness.exploring.real_search.log_events import LOG, crash_point_in, point_event
from raftstorm.harness.exploring.real_search.reach import CATCH_UP, ELECTION, OUTAGE, START_UP, STEADY, Reach
from raftstorm.harness.exploring.real_search.timing import Observed

CALL_ORDER: Final = ("rename", "sync", "truncate", "remove", "create", "write")
"""Calls that commit a change are tried first. A crash at the next sync can lose all that a crash at a write can."""
REGULAR_SHARE: Final = 0.25
"""A case occurs regularly if it is at least this frequent, relative to the most common case."""
MIN_SHARE: Final = 0.5
"""An event belongs to each situation that has at least this share of the occurrences in its most common one."""
RUNS_TO_RECUR: Final = 3
"""After this many runs, a crash point that has occurred only once probably has a random name, and is not awaited."""
LINES_PER_EPISODE: Final = {ELECTION: 0.1, START_UP: 0.1, CATCH_UP: 0.1, OUTAGE: 0.2, STEADY: 1.0}
"""A line that is logged less often than this in a situation would hardly come while a trigger waits there."""


class CrashOrder(NamedTuple):
    """A sort key for the moments at which to crash a server. The lowest is tried first."""

    keeps_files: bool
    """False if unsynced content replaces a file, which is the likeliest way to lose data."""
    call: int
    """The position in CALL_ORDER."""
    never_recurred: bool
    frequency: int
    """The occurrences, so that the steps of a recovery precede routine ones. It is negated if a change is unsynced,
    because a rare unsynced change is only left over from another task by chance."""


class Moment(NamedTuple):
    event: str
    point: CrashPoint | None
    situations: frozenset[str]
    occurrences: int
    roles: frozenset[str] = frozenset()
    """The roles in which it has occurred. If there are none, it may occur in any."""
    replaces_a_file: bool = False
    """Whether unsynced content has taken the place of a file's, through a truncation or a rename."""

    @property
    def completes_a_rename(self) -> bool:
        """Whether a file has just been replaced, and the server has yet to act on that."""
        return self.point is not None and _completes_a_rename(self.point)

    @property
    def crash_order(self) -> CrashOrder:
        call = CALL_ORDER.index(self.point.call) if self.point and self.point.call in CALL_ORDER else 0
        if self.completes_a_rename:
            call = CALL_ORDER.index("rename")
        is_at_risk = self.point is not None and bool(self.point.unsynced) and not self.completes_a_rename
        return CrashOrder(
            keeps_files=not self.replaces_a_file,
            call=call,
            never_recurred=self.occurrences == 1,
            frequency=-self.occurrences if is_at_risk else self.occurrences,
        )


def listed_events(event: str) -> list[str]:
    """Returns the entries of the list that an occurrence of an event counts for. The first is the most general."""
    if (point := crash_point_in(event)) is None:
        return [event]
    choices = [(), *((change,) for change in point.unsynced)]
    return [point_event(CrashPoint(point.call, point.path, unsynced)) for unsynced in choices]


def count_situations(runs: Iterable[Observed]) -> dict[str, Counter[str]]:
    """Returns how often each listed event has occurred in each situation."""
    situations: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for run in runs:
        for seen, counts in run.reach.events.items():
            for event in listed_events(seen):
                situations[event].update(counts)
    unlisted = _unlisted(situations)
    return {event: counts for event, counts in situations.items() if event not in unlisted}


def _unlisted(situations: Mapping[str, Counter[str]]) -> set[str]:
    """Returns the points at which a change was unsynced only by chance, or was about to be synced."""
    points = {event: point for event in situations if (point := crash_point_in(event)) and point.unsynced}
    most: Counter[Unsynced] = Counter()
    for event, point in points.items():
        most[point.unsynced[0]] = max(most[point.unsynced[0]], situations[event].total())
    return {
        event
        for event, point in points.items()
        if situations[event].total() < REGULAR_SHARE * most[point.unsynced[0]]
        or not (_may_depend_on_its_change(point) or _completes_a_rename(point))
    }


def _may_depend_on_its_change(point: CrashPoint) -> bool:
    """Returns whether a server may need what is unsynced if the power fails at this point."""
    [change] = point.unsynced
    if point.call != "sync":
        return point.call == "rename" and change.is_content
    if change.is_content:
        return change.kind == TRUNCATION or change.path != point.path
    return point.path != str(PurePosixPath(change.path).parent)


def _completes_a_rename(point: CrashPoint) -> bool:
    directories = [str(PurePosixPath(change.path).parent) for change in point.unsynced if change.kind == RENAMING]
    return point.call == "sync" and point.path in directories


def list_moments(runs: Sequence[Observed], changed: frozenset[str], declared: Iterable[str] = ()) -> list[Moment]:
    """Returns the moments that can occur in a run that changes these parameters. `declared` events always can."""
    needed: dict[str, frozenset[str]] = {}  # the parameters that every run with an event had changed
    roles: defaultdict[str, set[str]] = defaultdict(set)
    for run in runs:
        for seen, own in run.reach.event_roles.items():
            for event in listed_events(seen):
                roles[event].update(own)
        for event in {event for seen in run.reach.events for event in listed_events(seen)}:
            needed[event] = needed.get(event, run.changed) & run.changed
    situations = {event: counts for event, counts in count_situations(runs).items() if needed[event] <= changed}
    points = {event: crash_point_in(event) for event in situations}
    renamed = {point.path for point in points.values() if point and point.call == "rename" and point.unsynced}
    moments = []
    for event, counts in situations.items():
        capable = [run.reach for run in runs if needed[event] <= run.changed]
        if not (recurring := _recurring(event, counts, capable, len(runs))):
            continue
        point, usual = points[event], _usual_situations(recurring)
        moments.append(Moment(event, point, usual, counts.total(), frozenset(roles[event]), _replaces(point, renamed)))
    anywhere = frozenset({STEADY, ELECTION, START_UP, CATCH_UP})
    return [Moment(event, None, anywhere, 0) for event in declared] + moments


def _recurring(event: str, counts: Counter[str], capable: Sequence[Reach], runs: int) -> Counter[str]:
    """Returns the counts of the situations in which an event is worth awaiting. `capable` runs had its settings."""
    if event.startswith(LOG):
        return Counter({name: count for name, count in counts.items() if _is_predictable(event, name, capable)})
    is_random = crash_point_in(event) is not None and counts.total() == 1 and runs >= RUNS_TO_RECUR
    return Counter() if is_random else counts


def _is_predictable(line: str, situation: str, runs: Sequence[Reach]) -> bool:
    """Returns whether bringing a situation about is likely to make a node log a line.

    The rarest lines are not: they have a random id in their text, or follow from an accident that is not repeated."""
    by_run = [run.events.get(line, {}) for run in runs]
    counts = [situations.get(situation, 0) for situations in by_run]
    if situation not in LINES_PER_EPISODE:  # a kind of fault, which few runs inject
        total = sum(sum(situations.values()) for situations in by_run)
        return sum(counts) >= MIN_SHARE * total
    is_in_most_runs = 2 * sum(map(bool, counts)) >= len(runs)
    return is_in_most_runs and sum(counts) >= LINES_PER_EPISODE[situation] * sum(len(run.episodes) for run in runs)


def _replaces(point: CrashPoint | None, renamed: Collection[str]) -> bool:
    """Returns whether unsynced content has replaced a file's, by a truncation or by a rename to one of `renamed`."""
    if point is None or not point.unsynced:
        return False
    [change] = point.unsynced
    return change.is_content and (change.path in renamed or (change.kind, change.path) == (TRUNCATION, point.path))


def _usual_situations(counts: Counter[str]) -> frozenset[str]:
    most = max(counts.values())
    usual = {situation for situation, count in counts.items() if count >= MIN_SHARE * most}
    if counts[STEADY] >= REGULAR_SHARE * most:
        # A trigger on any node would fire before an election had been provoked. One on an absent node waits.
        return frozenset({STEADY, *(usual & {START_UP})})
    return frozenset(usual)
