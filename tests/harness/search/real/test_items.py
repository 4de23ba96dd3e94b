"""Which events of earlier runs are worth waiting for, and in which situations."""

import pytest

from raftstorm.harness.search.real.items import list_awaited_events
from raftstorm.harness.search.real.situations import ELECTION, START_UP, STEADY
from raftstorm.harness.search.real.timing import Observed
from raftstorm.results.bugs.main_phase import MainPhase, Played


def awaited_events(*events_by_run):
    """Returns the events by event, after runs of two episodes each."""
    episodes = (Played("family", "name", 1, True),) * 2
    runs = [Observed(frozenset(), MainPhase(seconds=1, events=events, episodes=episodes)) for events in events_by_run]
    return {awaited.event: awaited for awaited in list_awaited_events(runs, frozenset())}


@pytest.mark.parametrize(
    ("call", "change", "is_listed"),
    [
        ("rename db", "new data of db", True),
        ("rename db", "creating tmp", False),
        ("write wal", "new data of db", False),
        ("sync wal", "new data of db", True),
        ("sync wal", "new data of wal", False),
        ("sync wal", "truncation of wal", True),
        ("sync wal", "creating dir/db", True),
        ("sync dir", "creating dir/db", False),
        ("sync dir", "renaming tmp to dir/db", True),
        ("remove dir", "renaming tmp to dir/db", False),
    ],
)
def test_an_unsynced_change_counts_only_where_it_may_do_harm(call, change, is_listed):
    event = f"disk {call}; unsynced: {change}"
    assert (event in awaited_events({event: {STEADY: 2}})) is is_listed


@pytest.mark.parametrize(("count", "is_listed"), [(2, False), (3, True)])
def test_a_change_that_is_seldom_unsynced_at_a_call_is_there_by_chance(count, is_listed):
    rare, usual = "disk sync wal; unsynced: new data of db", "disk sync db; unsynced: new data of db"
    assert (rare in awaited_events({rare: {STEADY: count}, usual: {STEADY: 12}})) is is_listed


@pytest.mark.parametrize(
    ("change", "other_point", "replaces"),
    [
        ("truncation of wal", "write db", True),
        ("truncation of db", "write db", False),
        ("new data of db", "rename db; unsynced: new data of db", True),
        ("new data of db", "rename db", False),
        ("new data of db", "sync db; unsynced: new data of wal", False),
        ("creating db", "rename db; unsynced: new data of db", False),
        ("creating wal", "write db", False),
    ],
)
def test_unsynced_content_replaces_a_file_by_a_truncation_or_a_rename(change, other_point, replaces):
    event = f"disk sync wal; unsynced: {change}"
    assert awaited_events({event: {STEADY: 2}, f"disk {other_point}": {STEADY: 2}})[event].replaces_a_file is replaces


@pytest.mark.parametrize(
    ("event", "counts", "runs", "situations"),
    [
        ("disk sync wal", {STEADY: 1}, 2, {STEADY}),
        ("disk sync wal", {STEADY: 1}, 3, None),
        ("disk sync wal", {STEADY: 2}, 3, {STEADY}),
        ("elected", {ELECTION: 1}, 3, {ELECTION}),
        ("disk sync wal", {ELECTION: 8, START_UP: 4, STEADY: 1}, 1, {ELECTION, START_UP}),
        ("disk sync wal", {ELECTION: 8, START_UP: 4, STEADY: 2}, 1, {STEADY, START_UP}),
        ("disk sync wal", {ELECTION: 8, START_UP: 3, STEADY: 2}, 1, {STEADY}),
        ("log saved", {STEADY: 1}, 1, None),
        ("log saved", {STEADY: 2}, 1, {STEADY}),
        ("log saved", {ELECTION: 9}, 2, {ELECTION}),
        ("log saved", {ELECTION: 9}, 3, None),
        ("log saved", {"compact": 3, "backup": 2}, 3, {"compact"}),
    ],
)
def test_where_to_wait_for_an_event_that_one_of_the_runs_has_seen(event, counts, runs, situations):
    awaited = awaited_events({event: counts}, *[{}] * (runs - 1)).get(event)
    assert (awaited and awaited.situations) == situations
