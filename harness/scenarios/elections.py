"""Elections: sections 5.2 and 5.4.1 of the Raft paper."""

from __future__ import annotations

from contextlib import suppress
from itertools import product
from typing import Final

from raftstorm.checkers.counterexample import join_and
from raftstorm.harness.scenarios.campaigns import (
    campaign,
    lose_leader,
    open_ballot,
    pass_pre_vote,
    respond_once,
    star,
    stop_before,
)
from raftstorm.harness.scenarios.faults import KILL, PACKETS, PAUSE
from raftstorm.harness.scenarios.observer import NotReached, Suspicious, Unsupported, campaigns
from raftstorm.harness.scenarios.progress import settle
from raftstorm.harness.scenarios.scenario import Witness, scenario
from raftstorm.harness.scenarios.stage import LONE_START, Stage

RACES: Final = 4
"""How often a step is repeated if the nodes' timers must fall within a short time."""


@scenario("voters-compare-logs", needs=(PAUSE,))
async def short_log_campaigns(stage: Stage) -> Witness:
    """A node that lacks a committed entry asks for the votes of those that have it (5.4.1)."""
    rest = stage.others(candidate := stage.others(await stage.elect())[0])
    await stage.connect(rest)
    return await _ask_for_votes(stage, candidate, "lacked a committed entry")


@scenario("voters-compare-logs", needs=("last_index", PAUSE))
async def old_log_campaigns(stage: Stage) -> Witness:
    """A former leader campaigns with a longer log than the voters', but of an older term (5.4.1)."""
    old = await stage.elect()
    stale = await stage.append(old, stage.rng.randint(10, 20), stage.others(old))
    return await _ask_for_votes(stage, old, "had a longer but older log", longer_than=stale.end)


async def _ask_for_votes(stage: Stage, candidate: str, log: str, longer_than: int | None = None) -> Witness:
    """Commits without a node that is cut off, and then lets it ask a bare majority."""
    rest = stage.others(candidate)
    leader = await stage.commit(*rest, count=2, together=False)
    if longer_than is not None and stage[leader].end >= longer_than:
        raise NotReached(f"the stale log of {candidate} was not the longer one")
    voters = stage.others(leader, candidate)[: len(stage.nodes) // 2]
    term = stage[leader].term
    await stage.see(voters[:1], lambda poll: poll.reached > stage[candidate].reached, "no follower learnt of a commit")
    if stage[candidate].role == "leader" or (stage.has_pre_vote and stage[candidate].term < term):
        await _learn_term(stage, candidate, leader, voters)
    else:
        await stage.connect()
        await lose_leader(stage, leader, [candidate, *voters])
    pause, before = await stage.pause(*voters), stage[voters[0]]
    await stage.connect([candidate, *voters])
    if stage.has_pre_vote:
        await stage.sleep(2 * stage.election_s)
    else:  # a voter that wakes up may first begin an election of its own
        await campaign(stage, candidate, above=max(stage[node].term for node in voters) + 1)
    asking = stage[candidate]
    await stage.undo(pause)
    await stage.glance()
    if stage.has_pre_vote and campaigns(stage[candidate]) and stage[candidate].term > asking.term:
        await _break_tie(stage, candidate, voters)
    if stage.has_pre_vote:  # a refusal leaves no trace, but a voter's own election shows that the link works
        await stage.elect(candidate, *voters)
    await stage.look()
    request = "a pre-vote" if stage.has_pre_vote else f"a vote in term {asking.term}"
    text = f"{candidate} {log}, asked {join_and(sorted(voters))} for {request}, and lost"
    return Witness(before.node, text, [asking, before, stage[before.node]])


async def _learn_term(stage: Stage, candidate: str, leader: str, voters: list[str]) -> None:
    """A former leader's first request is rejected with the current term. Ends with all nodes disconnected."""
    term = stage[leader].term
    await stage.connect(stage.others(candidate), [candidate, voters[0]])
    has_term = await stage.within(3 * stage.election_s, lambda: stage[candidate].term >= term)
    await stage.connect()
    await lose_leader(stage, leader, [candidate, *voters] if has_term else voters)
    if not has_term:  # the voters ignore it while they have a leader
        stage.needs(KILL, LONE_START)
        await respond_once(stage, candidate, voters, [])
        await stage.wait(lambda: stage[candidate].term >= term, f"{candidate} did not learn of term {term}")
        await stage.connect()
        await lose_leader(stage, leader, [candidate])
        await stage.drop_messages(*voters)  # its answer to their pre-votes would reach them before its own


async def _break_tie(stage: Stage, candidate: str, voters: list[str]) -> None:
    """Helps a candidate that has passed the pre-vote at the same time as a voter, so that the harm can show.

    A timer that counts ticks stands still in a pause, and one that reads a clock expires. So both are tried. In a later
    attempt, the voters first restart, which resets their timers and loses their own pre-votes."""
    if KILL in stage.faults.kinds and stage.attempt:
        await stage.undo(await stage.kill(*voters))
        if await stage.within(3 * stage.election_s, lambda: stage.observer.leader([candidate, *voters])):
            return
    for race in range(RACES):
        if race % 2 == 0:
            await stage.connect()
        pause = await stage.pause(*([candidate] if race % 2 == 0 else voters))
        await stage.sleep(2 * stage.election_s)
        await stage.connect([candidate, *voters])
        await stage.undo(pause)
        await stage.glance()
        if stage.observer.leader([candidate, *voters]):
            return


@scenario("one-vote-a-term", needs=(PAUSE,))
async def two_candidates(stage: Stage) -> Witness:
    """Two candidates with equal logs ask the same voters in one term (5.2)."""
    for race in range(RACES):
        if witness := await _race(stage, margin=race % 2):
            return witness
        await settle(stage)
    raise NotReached(f"in {RACES} tries, no candidate was still waiting for a vote when another had won its term")


async def _race(stage: Stage, margin: int) -> Witness | None:
    """With a `margin`, the candidates are so many terms further, in case a voter campaigns as it wakes up."""
    one, other, *rest = stage.others(leader := await stage.elect())
    voters = [leader, *rest]
    await stage.equal_logs()
    await stage.connect()
    waiting = [] if stage.has_pre_vote else [await stage.pause(one, other)]  # or else their terms would drift apart
    await lose_leader(stage, leader, voters)
    pause, before = await stage.pause(*voters), stage[leader]
    await stage.connect(*star(one, voters), *star(other, voters))
    if stage.has_pre_vote:
        await stage.sleep(2 * stage.election_s)
    else:
        await stage.undo(*waiting)
        above = max(stage[node].term for node in voters) + margin
        await stage.within(10 * stage.election_s, lambda: stage[one].term == stage[other].term > above)
    await stage.undo(pause)
    await stage.within(stage.election_s, lambda: stage.observer.leader([one, other]))
    await stage.glance()
    winner, loser = sorted([stage[one], stage[other]], key=lambda poll: poll.role != "leader")
    won = next(poll for poll in stage.since(0, winner.node) if (poll.role, poll.term) == (winner.role, winner.term))
    await stage.look()
    if winner.role != "leader" or loser.term != winner.term or not campaigns(loser):
        return None
    text = f"{one} and {other} both asked {join_and(sorted(voters))} in term {won.term}, and only {won.node} won"
    # After a pre-vote, the winner's first append may overtake the second request, which many voters then ignore.
    return Witness(before.node, text, [before, won, loser, stage[before.node]], may_be_luck=stage.has_pre_vote)


@scenario("one-vote-a-term", needs=(PAUSE,))
async def candidate_after_append(stage: Stage) -> Witness:
    """A voter has accepted the winner's first append, and then gets another request of that term (5.2)."""
    has_votes = stage.reports("vote")
    if stage.has_pre_vote and not has_votes:
        raise Unsupported("needs vote, because with pre-vote no second candidate can ask in the same term")
    majority, absent = stage.halves(old := await stage.elect())
    majority, rival = [old, *majority], absent[0]
    await stage.equal_logs()
    await stage.connect()
    pause, before = await stage.pause(*absent), {node: stage[node] for node in majority}
    await lose_leader(stage, old, majority)
    await stage.connect(majority)
    await stage.see(majority, lambda poll: poll.role == "leader" and poll.term > before[old].term, "no node won")
    winner = stage[await stage.elect(*majority)]
    voter, *_ = voters = [node for node in majority if node != winner.node]
    await stage.look()
    if has_votes and stage[voter].vote:
        await stage.commit(winner.node, count=2, together=False)
        after = await stage.see([voter], lambda poll: poll.reached > winner.reached, f"{voter} accepted no append")
        text = f"{voter} still had its vote of term {winner.term} after it had accepted entries from {winner.node}"
        return Witness(voter, text, [before[voter], winner, after])
    cleared = f"{voter} elected {winner.node} in term {winner.term}, but then reported no vote"
    if stage.has_pre_vote:
        for _ in range(RACES):
            with suppress(NotReached):
                await _ask_after_append(stage)
                break
        raise Suspicious(cleared, is_final=True)
    pause = await stop_before(stage, rival, winner.term, pause)
    await stage.connect(majority, *star(rival, voters))
    await stage.undo(pause)
    asking = await stage.see([rival], lambda poll: poll.term >= winner.term, f"{rival} began no election")
    if not await stage.within(3 * stage.election_s, lambda: stage[rival].role == "leader"):
        reason = f"{voter} refused {rival} also in later terms, so its vote of term {winner.term} decided nothing"
        raise Suspicious(cleared, is_final=True) if has_votes else Unsupported(f"needs vote: {reason}")
    await stage.observer.refresh()
    text = f"{voter} followed {winner.node} in term {winner.term}, and elected {rival} only in a later term"
    return Witness(voter, text, [before[voter], winner, asking, stage[voter]])


async def _ask_after_append(stage: Stage) -> None:
    """Provokes a second vote in spite of pre-vote. The rival passes its pre-vote first, and its request comes late."""
    await settle(stage)
    leader = await stage.elect()
    rival = stage.others(leader)[0]
    await stage.equal_logs()
    helpers, (voter, *_) = stage.halves(rival, leader)
    await stage.connect()
    await lose_leader(stage, leader, stage.nodes)
    holds, held = [], []
    if PACKETS in stage.faults.kinds:  # a cut keeps the request only if TCP resends it
        held = [(rival, voter)]
        await stage.connect(one_way=held)
        holds = [await stage.hold([rival], [voter])]
    asking = await pass_pre_vote(stage, rival, helpers, held)
    await stage.sleep(stage.election_s)  # the helpers have just reset their timers, so the voter would win
    await stage.connect([voter, *helpers], one_way=held)
    winner = await stage.elect(voter, *helpers)
    if winner == voter or stage[winner].term != asking.term:
        raise NotReached(f"{voter} did not elect another node in term {asking.term}")
    await stage.look()
    await stage.connect(one_way=held)
    await lose_leader(stage, winner, [voter])
    await stage.connect(one_way=[(rival, voter)])
    await stage.undo(*holds)
    await stage.look()


@scenario("elected-by-a-quorum", needs=(PAUSE,))
async def late_vote(stage: Stage) -> Witness:
    """A vote is granted when its candidate campaigns in a later term already (5.1)."""
    first, voters, absent, pause, away = await open_ballot(stage)
    candidate, asleep = first.node, max(stage[node].term for node in voters)
    if stage.has_pre_vote:
        await respond_once(stage, candidate, absent, [*product(voters, [candidate])])
    else:  # the voters must still be in an older term when they are polled
        await campaign(stage, candidate, above=first.term + 2)
    await stage.undo(pause)
    await stage.glance()
    later, votes = stage[candidate], [stage[node] for node in voters]
    await stage.look()
    await stage.connect()
    await stage.undo(*away)
    await stage.look()
    if any(vote.term <= asleep or vote.vote != first.vote for vote in votes) or later.role != first.role:
        raise NotReached(f"{join_and(voters)} did not grant the late request while {candidate} was a candidate")
    text = f"{candidate} campaigned in term {later.term} when {join_and(sorted(voters))} got its request of term"
    return Witness(candidate, f"{text} {votes[0].term}", [first, later, *votes])
