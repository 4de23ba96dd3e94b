"""The part of occasions.py for the rules about changes of the members."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from raftstorm.checkers.raft.member_changes import Standing
from raftstorm.checkers.raft.polled_invariants import AGREES, ELECTS, KEEPS_CHANGES
from raftstorm.checkers.raft.records import Members, Poll
from raftstorm.harness.scenarios.observer import FOLLOWERS_LOG, Unsupported, campaigns
from raftstorm.harness.scenarios.scenario import Records

BRINGS_MEMBERS: Final = "snapshots-bring-their-members"
OVERLAPS: Final = "majorities-overlap"
OVERLAPS_LATER: Final = "majorities-overlap-across-terms"
ONLY_VOTERS: Final = "only-voters-count"
VOTERS_ELECT: Final = "only-voters-elect"
CATCHES_UP: Final = "added-nodes-catch-up"


def _last_of_others(records: Records) -> list[Poll]:
    return [*{poll.node: poll for poll in records.others}.values()]


def _agreed(records: Records) -> Members:
    """Returns the configuration that the node used in the end, like the others, once it had applied a later entry."""
    first, last = records.own[0], records.own[-1]
    later = [poll for poll in _last_of_others(records) if poll.reached > first.reached and poll.term >= last.term]
    is_shared = any(poll.members == last.members for poll in later)
    records.require(last.members and is_shared and last.reached > first.reached, "caught up with the configuration")
    assert last.members is not None
    return last.members


def _dropped_change(records: Records) -> None:
    stale = records.own[0]
    records.restart()
    _agreed(records)
    records.require(stale.uncommitted and records.own[-1].term > stale.term, "had entries that a later leader replaced")


def _kept_change(records: Records) -> None:
    before, crash, _ = records.restart()
    members = _agreed(records)
    records.require({*members.voters} <= {*crash.nodes}, "crashed together with all other voters")
    is_changed = any(poll.members and poll.members != members and poll.sent < before.sent for poll in records.polls)
    records.require(is_changed and before.members == members, "kept a new configuration")


def _adopted_snapshot(records: Records) -> None:
    before, members = records.own[0], _agreed(records)
    records.restart()
    changed = records.others[0]
    has_missed = before.members != members if before.members else before.end < changed.reached
    records.require(has_missed and changed.members == members, "had missed the change")


def _held_second_change(records: Records) -> None:
    first = records.own[0]
    is_replaced = any(poll.role == "leader" and poll.term > first.term for poll in records.others)
    records.require(first.uncommitted and is_replaced, "appended entries while the others went on without it")
    _committed_nothing(records)


def _held_early_change(records: Records) -> None:
    first = records.own[0]
    has_rival = any(poll.uncommitted and (poll.last_term or 0) < first.term for poll in records.others)
    records.require(first.role == "leader" and has_rival, "led while a former leader had an uncommitted entry")
    _committed_nothing(records)


def _committed_nothing(records: Records) -> None:
    first, last = records.own[0], records.own[-1]
    known = max(poll.reached for poll in records.polls if poll.polled <= first.polled and poll.node != records.node)
    records.suspect(last.reached > max(known, first.reached), "committed an entry without a majority")


def _ignored_copy(records: Records) -> None:
    """The leader is the node under test. A copy that must not count may be its own."""
    members, last = records.own[0].members, records.own[-1]
    polls = [last, *_last_of_others(records)]
    if any(poll.last_index is None for poll in polls):
        raise Unsupported(FOLLOWERS_LOG)
    voters = members.voters if members else ()
    ends = sorted((poll.end for poll in polls if poll.node in voters), reverse=True)
    records.require(ends and len(ends) == len(voters), "had voters that all reported their logs")
    # The first entry that no majority has. Earlier voters may have committed some that these lack.
    index = max(ends[len(voters) // 2], records.own[0].reached) + 1
    holders = {poll.node for poll in polls if poll.end >= index}
    is_one_short = records.node in holders and len(holders & {*voters}) == len(voters) // 2 < len(holders)
    records.require(is_one_short, "had an entry that half of its voters and one non-voter had")
    records.suspect(
        any(poll.reached >= index for poll in polls), f"committed entry {index} without a majority of its voters"
    )
    copied_ns = max(min(it.polled for it in records.polls if it.node == node and it.end >= index) for node in holders)
    later = (poll for poll in records.after(records.own[0]) if copied_ns < poll.sent <= last.sent)
    has_led = any(poll.role == "leader" for poll in later)
    records.require(has_led, f"still led when entry {index} had been copied")


def _ignored_vote(records: Records) -> None:
    first, last = records.own[0], records.own[-1]
    voters = first.members.voters if first.members else ()
    has_campaigned = last.term > first.term or any(map(campaigns, records.own[1:]))
    has_outsider = voters and any(poll.node not in voters for poll in records.others)
    records.require(has_campaigned and has_outsider, "campaigned beside a non-voter")
    has_won = any(poll.role == "leader" and poll.term >= first.term for poll in (*records.own, *records.others))
    records.suspect(has_won, "or its neighbour won an election without a majority of the voters")


def _elected_after_change(records: Records) -> None:
    first, last = records.own[0], records.own[-1]
    leaders = (poll for poll in (last, *records.others) if poll.role == "leader" and poll.term > first.term)
    is_changed = any(poll.members != first.members and last.term >= poll.term for poll in leaders)
    records.require(is_changed, "took part in an election under another configuration than it had known")


def _caught_up_as_member(records: Records) -> None:
    was_out = any(poll.members and poll.members.standing(records.node) is Standing.OUT for poll in records.others)
    records.require(was_out and records.node in _agreed(records), "was removed and added again")


MEMBER_OCCASIONS: Final[Mapping[str, Callable[[Records], None]]] = {
    AGREES: _dropped_change,
    KEEPS_CHANGES: _kept_change,
    BRINGS_MEMBERS: _adopted_snapshot,
    OVERLAPS: _held_second_change,
    OVERLAPS_LATER: _held_early_change,
    ONLY_VOTERS: _ignored_copy,
    VOTERS_ELECT: _ignored_vote,
    ELECTS: _elected_after_change,
    CATCHES_UP: _caught_up_as_member,
}
