"""Checks elections and leaders: one leader and one vote per term, terms that never decrease, and leaders' logs."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from itertools import accumulate, groupby, pairwise

from msgspec.structs import replace

from raftstorm.checkers.raft.records import LAG_NS, START, Poll, Polls, State, States, cited, records
from raftstorm.checkers.verdict import Anomaly


def two_leaders(traces: States) -> Iterator[Anomaly]:
    """A leader has the votes of a majority, and two majorities share a node, which votes once in a term."""
    leaders: dict[int, tuple[str, State]] = {}
    reported: set[tuple[int, str]] = set()
    for node, record in records(traces):
        if record.role != "leader":
            continue
        term = record.term
        other, earlier = leaders.setdefault(term, (node, record))
        if other != node and (term, node) not in reported:
            reported.add((term, node))
            yield Anomaly(
                kind="two-leaders",
                text=f"{other} and {node} both led in term {term} (election safety, Raft paper, figure 3)",
                details={"term": term, "nodes": [other, node], **cited(earlier, record)},
            )


def term_and_vote_violations(traces: States) -> Iterator[Anomaly]:
    """Compares records of one process only, which needs no disk to remember its term and vote."""
    for node, trace in traces.items():
        term, pid = 0, None
        votes: dict[int, State] = {}
        for previous, record in pairwise([*trace[:1], *trace]):
            # A kill can tear the last line, which also destroys the next process's start record.
            if record.event == START or record.pid != pid:
                term, votes, pid = 0, {}, record.pid
            if record.term < term:
                yield Anomaly(
                    kind="term-went-back",
                    text=f"{node} went back from term {term} to term {record.term} (persistent state, figure 2)",
                    details={"node": node, "from": term, "to": record.term, **cited(previous, record)},
                )
            term = record.term
            vote = record.vote
            if vote is not None and (first := votes.setdefault(term, record)).vote != vote:
                earlier, votes[term] = first.vote, record
                if not _has_adopted_leader(record):
                    yield Anomaly(
                        kind="voted-twice",
                        text=f"{node} voted for {earlier} and then for {vote} in term {term} (figure 2, votedFor)",
                        details={"node": node, "term": term, "votes": [earlier, vote], **cited(first, record)},
                    )


def _has_adopted_leader(record: State) -> bool:
    """A user's server may store the term's elected leader as its vote. That grants nothing."""
    return isinstance(record, Poll) and record.role != "leader" and record.vote == (record.leader or "")


def restarts(traces: Polls) -> Iterator[tuple[str, Poll, Poll]]:
    """Yields the first poll after each possible restart of a member, with the last whose term and vote were synced."""
    for node, trace in traces.items():
        synced: Poll | None = None
        for previous, record in pairwise(trace):
            if previous.synced:
                synced = previous
            elif synced is not None and synced.term == previous.term:  # it was no restart that changed the vote
                synced = replace(synced, vote=None)
            if synced is not None and synced.member == record.member and previous.pid != record.pid:
                yield node, synced, record


def lost_terms_and_votes(traces: Polls) -> Iterator[Anomaly]:
    """A node must sync its term and vote before others rely on them. Until then, it may report them and lose them."""
    source = "(persistent state, Raft paper, figure 2)"
    for node, before, after in restarts(traces):
        term, vote, details = before.term, before.vote, {"node": node, **cited(before, after)}
        if after.term < term:
            verb = "led" if before.role == "leader" else "voted or committed entries in"
            text = f"{node} had {verb} term {term}, and came back in term {after.term} {source}"
            yield Anomaly(kind="lost-term", text=text, details=details)
        elif after.was_stopped and _has_lost_vote(before, after):
            now = "without a vote" if after.vote is None else f"with a vote for {after.vote}"
            text = f"{node} had voted for {vote} in term {term}, and came back in that term {now} {source}"
            yield Anomaly(kind="lost-vote", text=text, details=details)


def _has_lost_vote(before: Poll, after: Poll) -> bool:
    return after.term == before.term and before.vote not in (None, after.vote) and not _has_adopted_leader(after)


def withdrawn_votes(traces: Polls) -> Iterator[Anomaly]:
    """Finds the votes that a node gave up within their term, and for which no restart is to blame.

    After a missed poll, a supervisor may have restarted the server unnoticed, so only a synced vote counts then."""
    losses = [pair for trace in traces.values() for pair in _cleared_votes(trace)]
    for _, before, after in restarts(traces):
        if not after.was_stopped and _has_lost_vote(before, after):
            losses.append((before, after))
    # A vote for the id 0 is stored as none, so it vanishes if that node is elected and stored as the vote.
    leaders = {(poll.term, poll.leader) for _, poll in records(traces) if poll.is_leader}
    for before, after in losses:
        if after.vote is None and after.leader == "0" and (after.term, "0") in leaders:
            continue
        now = "no vote" if after.vote is None else f"a vote for {after.vote}"
        yield Anomaly(
            kind="withdrawn-vote",
            text=f"{after.node} had voted for {before.vote} in term {after.term}, and later had {now} in that term "
            "(Raft paper, figure 2, votedFor)",
            details={"node": after.node, "term": after.term, **cited(before, after)},
        )


def _cleared_votes(trace: Sequence[Poll]) -> Iterator[tuple[Poll, Poll]]:
    """Yields the last poll with a vote and the first without it, if both are of one process and one term.

    A server may enter a term in two steps. For a moment, it then shows the old vote with the new term, or no vote with
    the old term."""
    states = [[*polls] for _, polls in groupby(trace, key=lambda poll: (poll.pid, poll.term, poll.vote))]
    for position, (voted, cleared) in enumerate(pairwise(states)):
        before, after = voted[-1], cleared[0]
        if (before.pid, before.term) != (after.pid, after.term) or after.vote is not None:
            continue
        previous = states[max(0, position - 1)][-1]
        has_old_vote = _is_next_term(previous, before) and previous.vote == before.vote
        if has_old_vote and _is_momentary(voted):
            continue
        is_leaving = position + 2 < len(states) and _is_next_term(cleared[-1], states[position + 2][0])
        if not (is_leaving and _is_momentary(cleared)):
            yield before, after


def _is_next_term(earlier: Poll, later: Poll) -> bool:
    return earlier.pid == later.pid and earlier.term < later.term


def _is_momentary(polls: Sequence[Poll]) -> bool:
    return polls[-1].sent - polls[0].polled < LAG_NS


# Checks leader append-only and leader completeness, using the lengths of logs.


def shortened_logs(traces: States) -> Iterator[Anomaly]:
    """Compaction removes only the beginning of a log, so a leader's last index never falls."""
    for node, trace in traces.items():
        led: State | None = None
        for record in trace:
            if record.role != "leader" or record.last_index is None:
                led = None
                continue
            same = led is not None and (led.term, led.pid) == (record.term, record.pid)
            if led is not None and same and record.last_index < (led.last_index or 0):
                yield Anomaly(
                    kind="leader-cut-its-log",
                    text=f"{node}, leading term {record.term}, had a log up to index {led.last_index}, and then "
                    f"up to {record.last_index} (leader append-only, Raft paper, figure 3)",
                    details={"node": node, "term": record.term, "from": led.last_index, **cited(led, record)},
                )
            led = record


def incomplete_leaders(traces: States) -> Iterator[Anomaly]:
    """Finds leaders whose log lacks an entry that was known to be committed in an earlier term.

    The nodes' clocks need not agree. A follower's poll may not show in which term its commit index arose
    (`known_term`), so it counts only against the leaders that were polled after it.
    """
    known: dict[int, tuple[int, str, State]] = {}
    leaders: dict[int, tuple[str, int, State]] = {}
    for node, record in records(traces):
        if record.role == "leader" and record.last_index is not None:
            leaders.setdefault(record.term, (node, record.last_index, record))
    polled = sorted((poll.sent, term) for term, (_, _, poll) in leaders.items() if isinstance(poll, Poll))
    highest = [0, *accumulate((term for _, term in polled), max)]
    for node, record in records(traces):
        term = record.known_term
        if isinstance(record, Poll) and record.role != "leader" and record.commit and not record.last_term:
            term = max(term, highest[bisect_left(polled, (record.polled, 0))])
        if term not in known or (record.commit or 0, node) > known[term][:2]:
            known[term] = record.commit or 0, node, record
    committed, by, when = 0, "", 0
    for term in sorted(known):
        if term in leaders and leaders[term][1] < committed:
            leader, last_index, leading = leaders[term]
            yield Anomaly(
                kind="incomplete-leader",
                text=f"{leader} led term {term} with a log up to index {last_index}, though {by} knew in term {when} "
                f"that index {committed} was committed (leader completeness, Raft paper, figure 3)",
                details={"node": leader, "term": term, "last_index": last_index, "committed": committed}
                | cited(known[when][2], leading),
            )
        if known[term][0] > committed:
            (committed, by, _), when = known[term], term
