"""Lists the moments at which a search can inject a fault: those events of its runs that are likely to recur.

An event (log_events.py) is a log line, a change of role or a crash point. Each run counts its events by *situation*,
such as during an election (reach.py), so an episode can bring that situation about and then wait for the event.

A crash point is a call to the disk, its file, and the changes that were unsynced at that time. A server's tasks overlap
by chance, which makes hundreds of different points from a few calls. So the list has each call and file once, without
any changes. It has the call again together with a single unsynced change, if that is regularly the case and either:

- the server renames a file or syncs another one while the change is unsynced, which suggests a missing sync;
- the change is the truncation of the very file that is being synced, which is thus rewritten in place; or
- the change is a rename, and the call is the sync of the directory that completes it.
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
"""Something occurs regularly if its count is at least this share of the count of its most common alternative."""
MIN_SHARE: Final = 0.5
"""An event belongs to each situation that has at least this share of the occurrences in its most common one."""
RUNS_TO_RECUR: Final = 3
"""After this many runs, a crash point that has occurred only once probably has a random name, and is not awaited."""
LINES_PER_EPISODE: Final = {ELECTION: 0.1, START_UP: 0.1, CATCH_UP: 0.1, OUTAGE: 0.2, STEADY: 1.0}
"""By situation, how often a line must have been logged for each episode played, to be worth waiting for."""


class CrashOrder(NamedTuple):
    """A sort key for the moments at which to crash a server. The lowest is tried first."""

    keeps_files: bool
    """False if unsynced content replaces a file, which is the likeliest way to lose data."""
    call: int
    """The position in CALL_ORDER."""
    never_recurred: bool
    rank_by_frequency: int
    """With an unsynced change, frequent moments come first, because a rare one is a chance overlap with another task.
    Without one, rare moments come first, because they are steps of a recovery rather than routine work."""


class Moment(NamedTuple):
    """An event that an episode can wait for."""

    event: str
    point: CrashPoint | None
    situations: frozenset[str]
    """The situations in which it usually occurs."""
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
        point = self.point or CrashPoint()
        call = "rename" if self.completes_a_rename else point.call
        has_data_at_risk = bool(point.unsynced) and not self.completes_a_rename
        return CrashOrder(
            keeps_files=not self.replaces_a_file,
            call=CALL_ORDER.index(call) if call in CALL_ORDER else 0,
            never_recurred=self.occurrences == 1,
            rank_by_frequency=-self.occurrences if has_data_at_risk else self.occurrences,
        )


def listed_events(event: str) -> list[str]:
    """Returns the events under which an observed one is counted.

    For a crash point, these are its call and file alone, and then those with each of its unsynced changes."""
    point = crash_point_in(event)
    if point is None:
        return [event]
    with_one_change = [CrashPoint(point.call, point.path, (change,)) for change in point.unsynced]
    return [point_event(each) for each in (CrashPoint(point.call, point.path), *with_one_change)]


def count_situations(runs: Iterable[Observed]) -> dict[str, Counter[str]]:
    """Returns how often each listed event has occurred in each situation."""
    situations: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for run in runs:
        for seen, counts in run.reach.events.items():
            for event in listed_events(seen):
                situations[event].update(counts)
    unlisted = _unlisted_points(situations)
    return {event: counts for event, counts in situations.items() if event not in unlisted}


def _unlisted_points(situations: Mapping[str, Counter[str]]) -> set[str]:
    """Returns the crash points with an unsynced change that do not meet the conditions in the module's docstring."""
    points = {event: point for event in situations if (point := crash_point_in(event)) and point.unsynced}
    highest_count: Counter[Unsynced] = Counter()  # for each change, the count of the most frequent point that has it
    for event, point in points.items():
        [change] = point.unsynced
        highest_count[change] = max(highest_count[change], situations[event].total())
    unlisted = set()
    for event, point in points.items():
        [change] = point.unsynced
        is_regular = situations[event].total() >= REGULAR_SHARE * highest_count[change]
        matters = _may_depend_on_its_change(point) or _completes_a_rename(point)
        if not (is_regular and matters):
            unlisted.add(event)
    return unlisted


def _may_depend_on_its_change(point: CrashPoint) -> bool:
    """Returns whether a server may need what is unsynced if the power fails at this point."""
    [change] = point.unsynced
    if point.call == "rename":
        return change.is_content
    if point.call != "sync":
        return False
    if change.kind == TRUNCATION:
        return True
    # A sync of the changed file, or for a change of name one of its directory, is about to make the change durable.
    synced_through = change.path if change.is_content else str(PurePosixPath(change.path).parent)
    return point.path != synced_through


def _completes_a_rename(point: CrashPoint) -> bool:
    directories = [str(PurePosixPath(change.path).parent) for change in point.unsynced if change.kind == RENAMING]
    return point.call == "sync" and point.path in directories


def list_moments(runs: Sequence[Observed], changed: frozenset[str], declared: Iterable[str] = ()) -> list[Moment]:
    """Returns the moments that can occur in a run in which these server parameters are `changed` from their defaults.

    The events that the system's client class has `declared` are included even if no run has seen them."""
    anywhere = frozenset({STEADY, ELECTION, START_UP, CATCH_UP})
    moments = [Moment(event, None, anywhere, 0) for event in declared]
    needed, roles = _needed_parameters(runs), _roles_by_event(runs)
    possible = {event: counts for event, counts in count_situations(runs).items() if needed[event] <= changed}
    points = {event: crash_point_in(event) for event in possible}
    renamed = {point.path for point in points.values() if point and point.call == "rename" and point.unsynced}
    for event, counts in possible.items():
        comparable = [run.reach for run in runs if needed[event] <= run.changed]
        recurring = _recurring(event, counts, comparable, len(runs))
        if recurring:
            point, usual = points[event], _usual_situations(recurring)
            replaces_a_file = _replaces_a_file(point, renamed)
            moments.append(Moment(event, point, usual, counts.total(), frozenset(roles[event]), replaces_a_file))
    return moments


def _needed_parameters(runs: Sequence[Observed]) -> dict[str, frozenset[str]]:
    """Returns for each listed event the parameters that it seems to need: those changed in every run that saw it."""
    needed: dict[str, frozenset[str]] = {}
    for run in runs:
        for seen in run.reach.events:
            for event in listed_events(seen):
                needed[event] = needed.get(event, run.changed) & run.changed
    return needed


def _roles_by_event(runs: Sequence[Observed]) -> defaultdict[str, set[str]]:
    roles: defaultdict[str, set[str]] = defaultdict(set)
    for run in runs:
        for seen, seen_in in run.reach.event_roles.items():
            for event in listed_events(seen):
                roles[event].update(seen_in)
    return roles


def _recurring(event: str, counts: Counter[str], comparable: Sequence[Reach], total_runs: int) -> Counter[str]:
    """Returns the `counts` of only those situations in which an event is worth waiting for.

    The `comparable` runs had the server settings that the event needs."""
    if event.startswith(LOG):
        return Counter({name: count for name, count in counts.items() if _is_predictable(event, name, comparable)})
    has_random_name = crash_point_in(event) is not None and counts.total() == 1 and total_runs >= RUNS_TO_RECUR
    return Counter() if has_random_name else counts


def _is_predictable(line: str, situation: str, runs: Sequence[Reach]) -> bool:
    """Returns whether bringing a situation about is likely to make a node log a line.

    That rules out the rarest lines, which have a random id in their text or follow from a one-off accident."""
    counts: Counter[str] = Counter()
    for run in runs:
        counts.update(run.events.get(line, {}))
    if situation not in LINES_PER_EPISODE:  # it is a kind of fault, which few runs inject
        return counts[situation] >= MIN_SHARE * counts.total()
    runs_with_line = [run for run in runs if run.events.get(line, {}).get(situation)]
    episodes = sum(len(run.episodes) for run in runs)
    return len(runs_with_line) >= len(runs) / 2 and counts[situation] >= LINES_PER_EPISODE[situation] * episodes


def _replaces_a_file(point: CrashPoint | None, renamed: Collection[str]) -> bool:
    """Returns whether unsynced content has replaced a file's, by a truncation or by a rename to one of `renamed`."""
    if point is None or not point.unsynced:
        return False
    [change] = point.unsynced
    if change.kind == TRUNCATION and change.path == point.path:
        return True
    return change.is_content and change.path in renamed


def _usual_situations(counts: Counter[str]) -> frozenset[str]:
    """Returns the situations in which to wait for an event, given its count in each."""
    most = max(counts.values())
    usual = {situation for situation, count in counts.items() if count >= MIN_SHARE * most}
    if counts[STEADY] >= REGULAR_SHARE * most:
        # The event also occurs in a healthy cluster, so a trigger would fire before it reached any other situation.
        # Start-up is the exception, because that trigger watches only a node that is down.
        return frozenset({STEADY, *(usual & {START_UP})})
    return frozenset(usual)
