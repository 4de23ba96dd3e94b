"""Decides whether the records of an attempt gave a rule an occasion to fail.

The checkers report what the polls prove to be wrong. That they found nothing is not enough to pass: the situation may
have been missed, or a field may be missing. So each function here asks for the opposite proof, that the node under test
was in the dangerous state and reacted as the rule demands. It raises `NotReached` with what the records lack.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from itertools import combinations, pairwise
from typing import Final

from raftstorm.checkers.raft.polled_invariants import ABANDONS_TRANSFER, RECOVERS
from raftstorm.checkers.raft.records import Poll
from raftstorm.harness.scenarios.member_occasions import MEMBER_OCCASIONS
from raftstorm.harness.scenarios.observer import Unsupported, campaigns
from raftstorm.harness.scenarios.scenario import Records


def require_occasion(rule: str, records: Records) -> None:
    records.require(len(records.own) > 1, "reacted")
    records.rule = rule
    OCCASIONS[rule](records)


# Elections


def _refused_older_log(records: Records) -> None:
    """A vote request raises the voter's term to the candidate's. A refused pre-vote leaves the candidate's as it is."""
    before, after = records.own[0], records.own[-1]
    candidate = next((poll for poll in records.others if campaigns(poll) and poll.reached < before.reached), None)
    records.require(candidate and after.term > before.term, "was asked by a candidate with an older log")
    assert candidate is not None
    later = records.after(candidate)
    has_begun_term = any(campaigns(new) and new.term > old.term for old, new in pairwise([candidate, *later]))
    has_passed_pre_vote = candidate.term <= before.term and has_begun_term
    won = next((poll for poll in later if poll.role == "leader"), None)
    # A leader in between may have given it the entries that it lacked.
    leaders = (poll for poll in records.polls if poll.role == "leader" and poll.term > before.term)
    has_won = won and all(poll.term >= won.term for poll in leaders)
    records.suspect(has_won, f"elected {candidate.node}, whose log was older")
    # Some libraries compare the logs only in the vote itself.
    records.require(not (has_passed_pre_vote or won), f"refused {candidate.node} because of its log")
    records.require(after.term >= candidate.term, f"got the request of {candidate.node}")


def _voted_once(records: Records) -> None:
    before, after = records.own[0], records.own[-1]
    winner = next((poll for poll in records.others if poll.role == "leader" and poll.term > before.term), None)
    records.require(winner and after.term >= winner.term, "took part in an election")
    assert winner is not None
    keeps_vote = after.term == winner.term and after.vote and after.reached > before.reached
    records.require(keeps_vote or _has_rival(records, winner), f"refused a second candidate in term {winner.term}")


def _has_rival(records: Records, first: Poll) -> bool:
    rivals = (poll for poll in records.others if poll.node != first.node and campaigns(poll))
    return any(poll.term == first.term and poll.sent > first.polled and not records.has_won(poll) for poll in rivals)


def _ignored_old_votes(records: Records) -> None:
    first, last = records.own[0], records.own[-1]
    votes = [poll for poll in records.others if poll.role == "follower" and first.term <= poll.term < last.term]
    has_votes = len({poll.node for poll in votes}) >= records.quorum - 1
    records.require(has_votes and campaigns(last), "was a candidate when it got the votes of an earlier term")
    records.suspect(any(poll.role == "leader" for poll in records.after(first)), "won after votes of an earlier term")


# Commitment


def _waited_for_own_term(records: Records) -> None:
    leader = records.own[-1]
    copies = [poll for poll in records.others if (poll.last_term or poll.term) < poll.term == leader.term]
    has_copies = len({poll.node for poll in copies if poll.end > leader.reached}) >= records.quorum - 1
    records.require(leader.role == "leader" and has_copies, "led while a majority had only its older entries")
    old = records.own[0]
    has_committed = any(old.reached < (poll.commit or 0) <= old.end for poll in records.after(old))
    # A commit index that shows the progress of the state machine passes through the older entries.
    records.require(not has_committed, "left the older entries uncommitted until one of its own term was")


def _bounded_commit(records: Records) -> None:
    stale, before, after = records.own[0], records.own[-2], records.own[-1]
    has_higher_commit = any(poll.role == "leader" and poll.reached > stale.reached for poll in records.others)
    has_accepted = before.reached < after.reached <= stale.reached and after.end == stale.end
    records.require(has_higher_commit and has_accepted, "accepted an append that ended before its stale entries")


def _waited_for_majority(records: Records) -> None:
    first, leading, last = records.own[0], records.own[-2], records.own[-1]
    old_copies = {poll.node for poll in records.others if poll.term == first.term and poll.end >= leading.end}
    new_copies = {poll.node for poll in records.others if poll.term == leading.term and poll.end >= leading.end}
    is_one_short = len(old_copies | new_copies) >= records.quorum - 1 > len(new_copies)
    records.require(leading.role == "leader" and is_one_short, "led again, and lacked just the copy that was replaced")
    records.suspect(last.reached >= leading.end, f"committed entry {leading.end} after an old acknowledgement")


def _replaced_stale_entries(records: Records) -> None:
    """The node later reads back what was committed at those indexes."""
    stale, back = records.own[0], records.own[-1]
    is_overtaken = any(poll.term > stale.term and poll.reached > stale.reached for poll in records.others)
    records.require(stale.uncommitted and is_overtaken, "had entries that a later leader replaced")
    records.require(back.term > stale.term and back.reached > stale.reached, "caught up")


def _kept_log(records: Records) -> None:
    records.require_log_ends()
    before, after = records.own[0], records.own[-1]
    stale = [poll for poll in records.others if poll.term < before.term and poll.end != before.end]
    has_responded = any(poll.term >= before.term for each in stale for poll in records.after(each))
    records.require(has_responded, "responded to a former leader")
    records.suspect(after.log_end != before.log_end, "changed its log for a former leader")


# Reads


def _read_after_own_commit(records: Records) -> None:
    first, last = records.own[0], records.own[-1]
    is_behind = any(poll.reached > last.reached for poll in records.others)
    records.require(first.role == last.role == "leader" and is_behind, "led without knowing of the last commit")
    records.require(_reads_after_write(records, last), "got a read of that write meanwhile")


def _confirmed_leadership(records: Records) -> None:
    before, after = records.own[0], records.own[-1]
    is_replaced = any(poll.role == "leader" and poll.term > before.term for poll in records.others)
    records.require(is_replaced and _reads_after_write(records, after), "got a read after it had been replaced")
    has_led = (after.role, after.term) == ("leader", before.term) or after.end > before.end == before.last_index
    records.require(has_led, "still acted as a leader when the read arrived")


def _reads_after_write(records: Records, before: Poll) -> bool:
    written = {each.invocation.key for each in records.requests(reads=False) if each.is_ok}
    reads = (each.invocation for each in records.requests(reads=True))
    return any(read.node == records.node and read.key in written and read.time < before.polled for read in reads)


# Snapshots


def _got_snapshot(records: Records) -> None:
    before, after = records.own[0], records.own[-1]
    records.require(after.term > before.term and after.reached > before.end, "got a snapshot beyond its log")


def _replaced_state(records: Records) -> None:
    """Only a key that the snapshot lacks shows whether the old state is gone."""
    _got_snapshot(records)
    _got_no_entries_first(records)
    if not records.witness.requests:
        raise Unsupported("needs delete(), and linearizable reads")
    records.require(all(each.is_ok for each in records.witness.requests), "had a key that was deleted meanwhile")


def _discarded_log(records: Records) -> None:
    """The next append would remove the stale entries in any case."""
    records.require_log_ends()
    stale, after = records.own[0], records.own[-1]
    is_discarded = stale.reached < after.end <= (after.snapshot_index or 0) and after.end < stale.end
    records.require(is_discarded, "discarded its stale entries with the snapshot")
    _got_no_entries_first(records)


def _got_no_entries_first(records: Records) -> None:
    stale, installed = records.own[0], records.own[-1]
    ends = {poll.end for poll in records.after(stale) if poll.polled < installed.polled} - {stale.end}
    records.require(not any(stale.reached < end < installed.reached for end in ends), "got a snapshot before any entry")


# Crashes


def _kept_term(records: Records) -> None:
    """A term that the log has too could be restored from there, unless the crash can have torn it."""
    before, crash, after = records.restart_alone()
    records.suspect(after.term < before.term, f"came back in term {after.term} from term {before.term}")
    is_unlogged = (after.last_term or 0) < before.term == after.term and after.role == "follower"
    records.require(crash.is_in_sync or is_unlogged, f"kept term {before.term}")


def _kept_vote(records: Records) -> None:
    before, _, after = records.restart_alone()
    records.suspect(before.vote and after.term == before.term and after.vote != before.vote, "lost its vote in a crash")
    has_vote = before.vote and (before.term, before.vote) == (after.term, after.vote)
    if not has_vote and all(poll.vote is None for poll in records.polls) and not records.others:
        raise Unsupported("needs vote, because with pre-vote no second candidate can ask in the same term")
    records.require(has_vote or _has_rival(records, after), f"kept its vote of term {before.term}")


def _kept_entry(records: Records) -> None:
    """The node's copy later decides an election."""
    _, crash, _ = records.restart()
    writes = [each for each in records.requests(reads=False) if each.invocation.time < crash.time]
    records.require(any(each.is_ok for each in writes), "crashed after a commit that needed its copy")


def _synced_before_acknowledging(records: Records) -> None:
    _, crash, _ = records.restart()
    is_pending = any(each.invocation.time < crash.time for each in records.requests(reads=False))
    records.require(crash.is_in_sync and is_pending, "lost power while it synced an entry")


def _recovered_log(records: Records) -> None:
    """A crash in a sync may undo the latest change, and nothing else may change."""
    before, crash, after = records.restart_alone()
    committed = max(poll.reached for poll in records.own if poll.sent < crash.time)
    if after.end < committed or not crash.is_in_sync:
        records.require_log_ends()
    is_kept = after.end >= committed if crash.is_in_sync else after.end == before.end
    records.suspect(not is_kept, f"had a log up to entry {before.end} before a crash, and up to {after.end} after it")


def _followed_newer_terms(records: Records) -> None:
    is_shown = any(later.term > earlier.term + 1 for earlier, later in combinations(records.own, 2))
    records.require(is_shown, "went through several newer terms")


# Progress, which the player has waited for


def _led_again(records: Records) -> None:
    first, last = records.own[0], records.own[-1]
    records.require(first.role == last.role == "leader" and first.term < last.term, "stepped down and led again")


def _lost_majority_halfway(records: Records) -> None:
    before, halfway = records.own[0], records.own[-1]
    records.require(halfway.end > before.end >= halfway.reached, "was cut off before it had committed the change")


OCCASIONS: Final[Mapping[str, Callable[[Records], None]]] = {
    "voters-compare-logs": _refused_older_log,
    "one-vote-a-term": _voted_once,
    "elected-by-a-quorum": _ignored_old_votes,
    "own-term-is-counted": _waited_for_own_term,
    "commits-follow-the-match": _bounded_commit,
    "committed-by-a-quorum": _waited_for_majority,
    "committed-for-good": _replaced_stale_entries,
    "previous-entries-match": _replaced_stale_entries,
    "only-committed-is-applied": _replaced_stale_entries,
    "only-conflicts-are-cut": _kept_log,
    "reads-wait-for-a-commit": _read_after_own_commit,
    "reads-are-confirmed": _confirmed_leadership,
    "who-is-behind-gets-a-snapshot": _got_snapshot,
    "snapshots-replace-the-state": _replaced_state,
    "snapshots-replace-other-logs": _discarded_log,
    "terms-are-kept": _kept_term,
    "votes-are-kept": _kept_vote,
    "entries-are-kept": _kept_entry,
    "entries-are-durable-first": _synced_before_acknowledging,
    "what-is-durable-stays": _recovered_log,
    "terms-only-grow": _followed_newer_terms,
    ABANDONS_TRANSFER: _led_again,
    RECOVERS: _lost_majority_halfway,
    **MEMBER_OCCASIONS,
}
"""By invariant id."""
