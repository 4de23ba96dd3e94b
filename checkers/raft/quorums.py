"""Checks that a majority stood behind each election and each commit.

Polls cannot show who did. But a node that voted never leaves that term or that vote, and one that helped to commit an
entry never loses it. So any later poll can rule a node out, and a rule is broken if too few remain. Scenarios make that
likely, by leaving a bare majority connected. They also show which nodes are voters: in other runs, `Poll.quorum` is 0,
and these rules find nothing.

Once the members have changed, a majority is one of the voters that the leader itself reports, and in a joint
configuration also one of the outgoing voters. That holds whether changes take effect when they are appended or applied.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from functools import partial
from itertools import accumulate, groupby, pairwise, product

from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.raft import elections, entries
from raftstorm.checkers.raft.records import LAG_NS, Poll, Polls, cited, records
from raftstorm.checkers.raft.state_hashes import different_hashes
from raftstorm.checkers.verdict import Anomaly


def _since(trace: Sequence[Poll], time_ns: int) -> int:
    return bisect_left(trace, time_ns, key=lambda poll: poll.sent)


def mark_own_quorums(trace: Sequence[Poll], since_ns: float) -> None:
    """Sets `quorum` where a node's election or commit falls between polls with the same configuration.

    A status may pair an old commit index with a new configuration, so commits count only beyond the second poll.
    An older term's entry counts only beyond this term's first poll, since its leader may have had other voters."""
    led_term, term_starts = None, {poll.term: poll for poll in trace[::-1]}
    for (members, _), group in groupby(trace, key=lambda poll: (poll.members, poll.member)):
        stretch = [*group]
        for at, poll in enumerate(stretch):
            is_elected = poll.role == "leader" and poll.term != led_term
            led_term = poll.term if poll.role == "leader" else led_term
            if at and members and poll.polled >= since_ns and poll.term == led_term:
                has_campaigned = stretch[0].term < poll.term or "candidate" in stretch[0].role
                last_term = poll.last_term if poll.reached == poll.last_index else _term_of(poll.reached, poll)
                starts = [stretch[1]] if last_term == poll.term else [stretch[1], term_starts[poll.term]]
                poll.inherited = max(each.end if each.commit is None else each.reached for each in starts)
                has_committed = poll.reached > poll.inherited
                poll.quorum = len(members.voters) // 2 + 1 if (has_campaigned if is_elected else has_committed) else 0


def _electorates(polls: Polls, claim: Poll) -> list[tuple[Collection[str], int]]:
    """Returns each set of voters of which an election or a commit needed a majority, with the size of that."""
    if claim.members is None:
        return [(polls.keys(), claim.quorum)]
    return [(voters, len(voters) // 2 + 1) for voters in (claim.members.voters, claim.members.outgoing) if voters]


def _among(polls: Polls, claim: Poll) -> str:
    """Names the voters, unless they are simply all nodes."""
    is_everyone = all({*voters} == polls.keys() for voters, _ in _electorates(polls, claim))
    return "" if is_everyone else f" with {claim.members}"


def _ruled_out(polls: Polls, since_ns: int, is_out: Callable[[Poll], bool], asked_ns: int = 0) -> list[Poll]:
    """Returns each node's first poll from this time on that rules it out.

    A node that was paused after `asked_ns` may have responded, without having published that yet. One that has been
    emptied since is another member."""
    found = []
    for trace in filter(None, polls.values()):
        later, joined_ns = trace[_since(trace, since_ns) :], since_ns - LAG_NS if since_ns else trace[0].sent
        current = (poll for poll in later if poll.joined <= joined_ns and poll.paused <= asked_ns)
        found.append(next(filter(is_out, current), None))
    return sorted(filter(None, found), key=lambda poll: poll.polled)


def _too_many(polls: Polls, out: Sequence[Poll], claim: Poll, *, for_commit: bool = False) -> Sequence[Poll]:
    """Returns as many of these polls as it takes to leave no majority, or none."""
    for voters, majority in _electorates(polls, claim):
        quorum = majority
        if for_commit and claim.half_can_commit:
            quorum = min(majority, (len(voters) + 1) // 2)
        own = [poll for poll in out if poll.node in voters]
        enough = len(voters) - quorum + 1
        if len(own) >= enough:
            return own[:enough]
    return ()


def _names(polls: Sequence[Poll]) -> str:
    return join_and(sorted(poll.node for poll in polls))


def _restarted(polls: Polls, out: Sequence[Poll], since_ns: int) -> list[Poll]:
    return [
        poll
        for poll in out
        if any(each.restarted and since_ns <= each.polled <= poll.polled for each in polls[poll.node])
    ]


# Elections


def elected(polls: Polls) -> list[Poll]:
    """Returns the first poll of each leader in each term."""
    first: dict[tuple[str, int], Poll] = {}
    for node, poll in records(polls):
        if poll.role == "leader" and (poll.quorum > 1 or poll.members):
            first.setdefault((node, poll.term), poll)
    return [poll for poll in first.values() if poll.quorum > 1]


def rules_out_vote(leader: Poll, poll: Poll) -> bool:
    """Returns whether a later poll shows that its node did not vote for this leader."""
    has_other_vote = None not in (poll.vote, leader.vote) and poll.vote not in (leader.vote, leader.node)
    return poll.term < leader.term or (poll.term == leader.term and has_other_vote)


def _non_voters(polls: Polls) -> Iterator[tuple[Poll, list[Poll]]]:
    votes = {(node, poll.term, poll.vote) for node, poll in records(polls) if poll.vote}
    share_ids = len({each[1:] for each in votes}) < len(votes)
    for leader in elected(polls):
        asked_ns = max([0, *(poll.sent - LAG_NS for poll in polls[leader.node] if poll.term < leader.term)])
        out = _ruled_out(polls, leader.polled + LAG_NS, partial(rules_out_vote, leader), asked_ns)
        voters = {node for node in polls if not share_ids or (node, leader.term, leader.vote) in votes}
        out = [poll for poll in out if poll.term < leader.term or poll.node not in voters]
        yield leader, [poll for poll in out if poll.node != leader.node and not _has_fallen(polls[poll.node], poll)]


def _has_fallen(trace: Sequence[Poll], poll: Poll) -> bool:
    """A term that fell without a restart is a violation of its own, and is no evidence about a vote."""
    return any(each.pid == poll.pid and each.term > poll.term for each in trace[: _since(trace, poll.sent)])


def _deciding_votes(polls: Polls) -> Iterator[tuple[Poll, list[str]]]:
    """Yields each leader that needed every vote that it can have had, with those voters."""
    for leader, out in _non_voters(polls):
        absent = {poll.node for poll in out} - {poll.node for poll in _restarted(polls, out, leader.previous)}
        for voters, quorum in _electorates(polls, leader):
            if len({*voters} - absent) == quorum:
                yield leader, [node for node in polls if node in voters and node not in (*absent, leader.node)]


def mark_deciding_votes(polls: Polls) -> None:
    """A vote that elected a leader was synced."""
    for leader, voters in _deciding_votes(polls):
        for poll in (poll for node in voters for poll in polls[node]):
            poll.synced |= (poll.term, poll.vote) == (leader.term, leader.vote) and poll.sent > leader.polled


def leaders_without_quorum(polls: Polls) -> Iterator[Anomaly]:
    """Leaves out a term with two leaders, which is reported as that."""
    leaders = Counter(poll.term for poll in elected(polls))
    for leader, out in (each for each in _non_voters(polls) if leaders[each[0].term] == 1):
        restarted = _restarted(polls, out, leader.previous)
        running = _too_many(polls, [poll for poll in out if poll not in restarted], leader)
        if proof := running or _too_many(polls, out, leader):
            after = "" if running else f" after the restart of {_names(restarted)}"
            earlier = (each for poll in restarted for each in polls[poll.node] if each.polled < poll.polled)
            was_lost = not running and any(each.term == leader.term for each in earlier)
            yield Anomaly(
                kind="unsynced-vote" if was_lost else "leader-without-quorum",
                text=f"{leader.node} led term {leader.term}{_among(polls, leader)}, but{after} no majority had a vote "
                f"for it: {join_and([_describe_vote(poll, leader) for poll in proof])} (Raft paper, 5.2)",
                details={"node": leader.node, **cited(leader, *proof)},
            )


def _describe_vote(poll: Poll, leader: Poll) -> str:
    return f"{poll.node} was in term {poll.term}" if poll.term < leader.term else f"{poll.node} voted for {poll.vote}"


def votes_for_older_logs(polls: Polls) -> Iterator[Anomaly]:
    """Finds the voter that let a node lead without a committed entry.

    A log may have grown after its last poll before the election. So this only names the rule behind a proven harm."""
    harms = (entries.replaced_commits, elections.incomplete_leaders, entries.different_commits, different_hashes)
    if not any(any(find(polls)) for find in harms):
        return
    deciding = {(leader.term, node) for leader, voters in _deciding_votes(polls) for node in voters}
    committed = {(poll.term, poll.reached) for _, poll in records(polls)}
    for leader, (node, trace) in product(elected(polls), polls.items()):
        own, voter = _before_term(polls[leader.node], leader.term), _before_term(trace, leader.term)
        has_voted = leader.vote and any((poll.term, poll.vote) == (leader.term, leader.vote) for poll in trace)
        if not (own and voter and (has_voted or (leader.term, node) in deciding)):
            continue
        if voter.log_end > own.log_end and voter.log_end in committed:
            yield Anomaly(
                kind="vote-for-older-log",
                text=f"{node} had the committed entry {voter.end} of term {voter.last_term}, and elected {own.node} in "
                f"term {leader.term}, whose log ended with entry {own.end} of term {own.last_term} (Raft paper, 5.4.1)",
                details={"node": node, "index": voter.end, **cited(voter, leader)},
            )


def _before_term(trace: Sequence[Poll], term: int) -> Poll | None:
    """Returns a node's last poll before this term, if that shows the log with which it entered the term."""
    at = next((at for at, poll in enumerate(trace) if poll.term >= term), 0)
    last = trace[at - 1] if at and trace[at - 1].pid == trace[at].pid else None
    return last if last and last.last_term is not None and last.last_term < term else None


# Commits


def _lacks(index: int, term: int, poll: Poll) -> bool:
    """A `term` of 0 rules out no log."""
    is_short = poll.last_index is not None and poll.last_index < index
    return poll.reached < index and (is_short or (poll.last_term is not None and poll.last_term < term))


def _term_of(index: int, poll: Poll) -> int:
    is_settled = poll.role == "leader" or index <= poll.stable
    return next((entry.term for entry in poll.log if entry.position == index and is_settled), 0)


def commit_claims(polls: Polls) -> Iterator[Poll]:
    """Yields each poll that is the first to treat some index as committed."""
    highest = 0
    for poll in sorted((poll for _, poll in records(polls)), key=lambda poll: poll.polled):
        if poll.reached > max(highest, poll.inherited) and poll.quorum > 1:
            yield poll
        if poll.quorum > 1 or (poll.role == "leader" and poll.members):
            highest = max(highest, poll.reached)


def commits_without_quorum(polls: Polls) -> Iterator[Anomaly]:
    # No poll lacks an entry that it has reached, which leaves only a few to look at for each claim.
    floors = {node: [*accumulate((poll.reached for poll in trace[::-1]), min)][::-1] for node, trace in polls.items()}
    for claim in commit_claims(polls):
        behind = {node: trace[: bisect_left(floors[node], claim.reached)] for node, trace in polls.items()}
        lacks = partial(_lacks, claim.reached, _term_of(claim.reached, claim))
        lacking = _ruled_out(behind, claim.polled + LAG_NS, lacks)
        if proof := _too_many(polls, lacking, claim, for_commit=True):
            yield _missing_copies(polls, claim, proof)
            return


def _missing_copies(polls: Polls, claim: Poll, proof: Sequence[Poll]) -> Anomaly:
    """Names the rule by what became of the entry on the nodes that lack it."""
    index, term = claim.reached, _term_of(claim.reached, claim)
    lost = [poll for poll in proof if any(_has(index, term, each, poll.polled) for each in polls[poll.node])]
    restarted = _restarted(polls, lost or proof, claim.previous)
    verb, kind, how = "committed", "commit-without-quorum", ""
    if claim.commit is not None and claim.commit < index and not lost:
        verb, kind = "applied", "applied-without-commit"
    elif restarted:
        kind, how = "lost-copy", f" after the restart of {_names(restarted)}"
    elif lost:
        kind, how = "removed-copy", f", which {_names(lost)} had removed"
    return Anomaly(
        kind=kind,
        text=f"{claim.node} had {verb} entry {index} in term {claim.term}{_among(polls, claim)}, but later no "
        f"majority had that entry{how}: {_names(proof)} lacked it (Raft paper, 5.3)",
        details={"node": (restarted or lost or [claim])[0].node, "index": index, **cited(claim, *proof)},
    )


def _has(index: int, term: int, poll: Poll, before_ns: int) -> bool:
    return poll.polled < before_ns and any(entry[:2] == (index, term) for entry in poll.log)


def commits_of_old_terms(polls: Polls) -> Iterator[Anomaly]:
    """A leader's commit index may rightly pass through old entries, if it shows the progress of the state machine.

    So the entry must not have been on a majority when the term began, and no entry of that term may be on one yet.
    Section 5.4.2 also allows a leader to commit an entry that every node has."""
    for first in elected(polls):
        leading = [poll for poll in polls[first.node] if (poll.role, poll.term) == ("leader", first.term)]
        steps = (pair for trace in polls.values() for pair in pairwise(trace))
        copies = (new for old, new in steps if old.term == new.term == first.term and new.end > old.end)
        own = (entry for poll in (*leading, *copies) for entry in poll.log)  # a follower shows what it has been sent
        old_end = max((entry.position for entry in own if entry.term < first.term), default=0)
        inherited = max((poll.reached for _, poll in records(polls) if poll.term < first.term), default=0)
        claims = {poll.commit: poll for poll in leading[::-1] if poll.commit and inherited < poll.commit <= old_end}
        for index, claim in sorted(claims.items()):
            lacks = partial(_lacks, index, 0)
            lacking = _ruled_out(_since_election(polls, first), 0, lacks)
            was_uncommitted = _too_many(polls, lacking, claim, for_commit=True)
            # With LAG_NS, a leader's first entry would arrive before any poll counts.
            later = _ruled_out(polls, claim.polled, partial(_ends_before, claim))
            proof = _too_many(polls, later, claim, for_commit=True)
            if was_uncommitted and proof and _ruled_out(polls, claim.polled, lacks):
                yield Anomaly(
                    kind="committed-old-term",
                    text=f"{claim.node}, leading term {claim.term}, committed entry {index} of an older term, while "
                    f"{_names(proof)} had no entry of term {claim.term} (Raft paper, 5.4.2 and figure 8)",
                    details={"node": claim.node, "index": index, **cited(claim, *proof)},
                )


def _since_election(polls: Polls, leader: Poll) -> Polls:
    return {
        node: [poll for poll in trace if poll.term >= leader.term or poll.sent > leader.polled]
        for node, trace in polls.items()
    }


def _ends_before(leader: Poll, poll: Poll) -> bool:
    is_before = poll.last_term is not None and poll.last_term < leader.term
    return is_before and poll.node != leader.node and poll.reached <= leader.reached
