"""Lists the events at which a search can inject a fault: those of earlier runs that are likely to recur.

An event (log_events.py) is a log line, a change of role or a crash point. A crash point is a call to the disk, its
file, and the changes that were unsynced at that time, as in "sync wal; unsynced: new data of snap".

Each run counts its events by *situation*, such as during an election (situations.py). So an episode can bring that
situation about, and then wait for the event. The events are derived from those counts in three steps:

1. `listed_events` splits each crash point, so that it has at most one unsynced change.
2. `count_situations` adds up the runs, and drops the crash points whose unsynced change is irrelevant.
3. `list_awaited_events` drops the events that the next run is unlikely to see, and finds the others'
   usual situations.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from pathlib import PurePosixPath
from typing import Final, NamedTuple

from raftstorm.checkers.faults.crash_points import RENAMING, TRUNCATION, CrashPoint, Unsynced
from raftstorm.harness.search.real.log_events import LOG, crash_point_in, point_event
from raftstorm.harness.search.real.situations import CATCH_UP, ELECTION, OUTAGE, START_UP, STEADY
from raftstorm.harness.search.real.timing import Observed
from raftstorm.results.bugs.main_phase import MainPhase

CALL_ORDER: Final = ("rename", "sync", "truncate", "remove", "create", "write")
"""Calls that commit a change are tried first. A crash at the next sync can lose all that a crash at a write can."""
REGULAR_SHARE: Final = 0.25
"""Something occurs regularly if its count is at least this share of the count of its most common alternative."""
MIN_SHARE: Final = 0.5
"""An event belongs to each situation that has at least this share of the occurrences in its most common one."""
RUNS_TO_RECUR: Final = 3
"""After this many runs, a crash point that has occurred only once is no longer awaited."""
LINES_PER_EPISODE: Final = {ELECTION: 0.1, START_UP: 0.1, CATCH_UP: 0.1, OUTAGE: 0.2, STEADY: 1.0}
"""By situation, how often a line must have been logged for each episode played, to be worth waiting for."""


def _completes_a_rename(point: CrashPoint) -> bool:
    """Returns whether the call syncs the directory in which a file has just been renamed."""
    directories = [str(PurePosixPath(change.path).parent) for change in point.unsynced if change.kind == RENAMING]
    return point.call == "sync" and point.path in directories


class CrashOrder(NamedTuple):
    """A sort key for the events at which to crash a server. The lowest is tried first."""

    keeps_files: bool
    """False if unsynced content replaces a file, which is the likeliest way to lose data."""
    call: int
    """The position in CALL_ORDER."""
    never_recurred: bool
    rank_by_frequency: int
    """With an unsynced change, frequent events come first, because a rare one is a chance overlap with another task.
    Without one, rare events come first, because they are steps of a recovery rather than routine work."""


class AwaitedEvent(NamedTuple):
    """An event that an episode can wait for."""

    event: str
    point: CrashPoint | None
    situations: frozenset[str]
    """The situations in which it usually occurs."""
    occurrences: int
    roles: frozenset[str] = frozenset()
    """The roles in which it has occurred. If there are none, it may occur in any."""
    replaces_a_file: bool = False
    """Whether a truncation or a rename has discarded a file's old content, while the new content is unsynced."""

    @property
    def completes_a_rename(self) -> bool:
        """Whether a file has just been replaced, and the server has yet to act on that."""
        return self.point is not None and _completes_a_rename(self.point)

    @property
    def has_data_at_risk(self) -> bool:
        if self.point is None or self.completes_a_rename:
            return False
        return bool(self.point.unsynced)

    @property
    def crash_order(self) -> CrashOrder:
        point = self.point or CrashPoint()
        call = "rename" if self.completes_a_rename else point.call
        return CrashOrder(
            keeps_files=not self.replaces_a_file,
            call=CALL_ORDER.index(call) if call in CALL_ORDER else 0,
            never_recurred=self.occurrences == 1,
            rank_by_frequency=-self.occurrences if self.has_data_at_risk else self.occurrences,
        )


def listed_events(raw_event: str) -> list[str]:
    """Returns the *listed events*: the simpler events under which an observed event is counted.

    A server's tasks overlap by chance, which makes hundreds of crash points from a few calls. So "sync wal" with the
    unsynced changes A and B counts as "sync wal", as "sync wal" with A, and as "sync wal" with B."""
    point = crash_point_in(raw_event)
    if point is None:
        return [raw_event]
    with_one_change = [point_event(CrashPoint(point.call, point.path, (change,))) for change in point.unsynced]
    return [without_unsynced(raw_event), *with_one_change]


def without_unsynced(event: str) -> str:
    """Reduces a crash point to its call and file. Other events stay as they are."""
    point = crash_point_in(event)
    return event if point is None else point_event(CrashPoint(point.call, point.path))


def count_situations(runs: Iterable[Observed]) -> dict[str, Counter[str]]:
    """Returns how often each listed event has occurred in each situation, without the irrelevant crash points."""
    situations: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for run in runs:
        for raw_event, counts in run.main_phase.events.items():
            for event in listed_events(raw_event):
                situations[event].update(counts)
    irrelevant = set(_irrelevant_points({event: counts.total() for event, counts in situations.items()}))
    return {event: counts for event, counts in situations.items() if event not in irrelevant}


def _irrelevant_points(occurrences: Mapping[str, int]) -> Iterator[str]:
    """Yields the listed events of the crash points whose unsynced change is there by chance, or is harmless.

    If a change was unsynced at 40 calls of "sync wal" but at only 3 of "sync vote", the 3 count as chance."""
    points_by_change: defaultdict[Unsynced, dict[str, CrashPoint]] = defaultdict(dict)
    for event in occurrences:
        if point := crash_point_in(event):
            for change in point.unsynced:
                points_by_change[change][event] = point
    for change, points in points_by_change.items():
        regular_count = REGULAR_SHARE * max(occurrences[event] for event in points)
        for event, point in points.items():
            may_do_harm = _may_lack_a_sync(point, change) or _completes_a_rename(point)
            if occurrences[event] < regular_count or not may_do_harm:
                yield event


def _may_lack_a_sync(point: CrashPoint, change: Unsynced) -> bool:
    """Returns whether the server commits something at this point that may depend on the unsynced change."""
    if point.call == "rename":
        return change.is_content
    if point.call != "sync":
        return False
    if change.kind == TRUNCATION:  # a file is being rewritten in place
        return True
    # New content becomes durable when its file is synced, and a new name when its directory is synced.
    path_to_sync = change.path if change.is_content else str(PurePosixPath(change.path).parent)
    return point.path != path_to_sync


def list_awaited_events(
    runs: Sequence[Observed], changed: frozenset[str], declared: Iterable[str] = ()
) -> list[AwaitedEvent]:
    """Returns the events that can occur in a run in which these server parameters are `changed` from their defaults.

    The events that the system's client class has `declared` are included even if no run has seen them."""
    anywhere = frozenset({STEADY, ELECTION, START_UP, CATCH_UP})
    awaited_events = [AwaitedEvent(event, point=None, situations=anywhere, occurrences=0) for event in declared]

    needed_parameters = _needed_parameters(runs)
    roles = _roles_by_event(runs)
    counts_by_event = count_situations(runs)
    possible_events = [event for event in counts_by_event if needed_parameters[event] <= changed]
    rename_targets = _unsynced_rename_targets(possible_events)
    for event in possible_events:
        counts = counts_by_event[event]
        point = crash_point_in(event)
        if point is not None and counts.total() == 1 and len(runs) >= RUNS_TO_RECUR:
            continue  # its file probably has a random name
        usable_counts = counts
        if event.startswith(LOG):
            comparable_runs = [run.main_phase for run in runs if needed_parameters[event] <= run.changed]
            predictable = [situation for situation in counts if _is_predictable(event, situation, comparable_runs)]
            usable_counts = Counter({situation: counts[situation] for situation in predictable})
        if usable_counts:
            situations = _usual_situations(usable_counts)
            replaces_a_file = _replaces_a_file(point, rename_targets)
            awaited_events.append(
                AwaitedEvent(event, point, situations, counts.total(), frozenset(roles[event]), replaces_a_file)
            )
    return awaited_events


def _needed_parameters(runs: Sequence[Observed]) -> dict[str, frozenset[str]]:
    """Returns for each listed event the parameters that it seems to need: those changed in every run that saw it."""
    needed: dict[str, frozenset[str]] = {}
    for run in runs:
        for raw_event in run.main_phase.events:
            for event in listed_events(raw_event):
                needed[event] = needed.get(event, run.changed) & run.changed
    return needed


def _roles_by_event(runs: Sequence[Observed]) -> defaultdict[str, set[str]]:
    roles: defaultdict[str, set[str]] = defaultdict(set)
    for run in runs:
        for raw_event, roles_in_run in run.main_phase.event_roles.items():
            for event in listed_events(raw_event):
                roles[event].update(roles_in_run)
    return roles


def _unsynced_rename_targets(events: Iterable[str]) -> set[str]:
    points = filter(None, map(crash_point_in, events))
    return {point.path for point in points if point.call == "rename" and point.unsynced}


def _is_predictable(line: str, situation: str, runs: Sequence[MainPhase]) -> bool:
    """Returns whether bringing a situation about is likely to make a node log a line.

    That rules out the rarest lines, which have a random id in their text or follow from a one-off error."""
    counts: Counter[str] = Counter()
    for run in runs:
        counts.update(run.events.get(line, {}))
    if situation not in LINES_PER_EPISODE:  # it is a kind of fault, which few runs inject
        return counts[situation] >= MIN_SHARE * counts.total()
    runs_with_line = [run for run in runs if run.events.get(line, {}).get(situation)]
    episodes = sum(len(run.episodes) for run in runs)
    return len(runs_with_line) >= len(runs) / 2 and counts[situation] >= LINES_PER_EPISODE[situation] * episodes


def _usual_situations(counts: Counter[str]) -> frozenset[str]:
    """Returns the situations in which to wait for an event, given its count in each."""
    most = max(counts.values())
    usual = {situation for situation, count in counts.items() if count >= MIN_SHARE * most}
    if counts[STEADY] >= REGULAR_SHARE * most:
        # The event also occurs in a healthy cluster, so a trigger would fire before it reached any other situation.
        # Start-up is the exception, because that trigger watches only a node that is down.
        usual = {STEADY, START_UP} if START_UP in usual else {STEADY}
    return frozenset(usual)


def _replaces_a_file(point: CrashPoint | None, rename_targets: Collection[str]) -> bool:
    if point is None or not point.unsynced:
        return False
    [change] = point.unsynced
    if change.kind == TRUNCATION and change.path == point.path:
        return True
    return change.is_content and change.path in rename_targets
