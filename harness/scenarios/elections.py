"""Elections: sections 5.2 and 5.4.1 of the Raft paper."""

from __future__ import annotations

from typing import Final

from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.traces.records import Poll
from raftstorm.harness.scenarios.faults import PACKETS, PAUSE
from raftstorm.harness.scenarios.observer import NotReached, campaigns
from raftstorm.harness.scenarios.progress import settle
from raftstorm.harness.scenarios.stage import Stage, Witness

RACES: Final = 6
"""How often a step is repeated if the wrong node may be the first to time out."""


async def short_log_campaigns(stage: Stage) -> Witness:
    """A node that lacks a committed entry asks for the vote of one that has it (5.4.1)."""
    seen, (near, behind) = None, stage.halves(leader := await stage.elect())
    await stage.connect([leader, *near])
    for _ in range(RACES):
        leader = await stage.commit(*stage.others(*behind), count=stage.rng.randint(1, 3))
        candidate, was_heard = await _ask_for_vote(stage, behind, leader)
        seen = candidate or seen
        if was_heard or not seen:  # only a lost race is worth repeating within an attempt
            break
        behind = [leader]
    if seen is None:
        raise NotReached("no node with a short log was seen as a candidate")
    return _lost_election(seen, "without a committed entry", was_heard=was_heard and seen is candidate)


async def old_log_campaigns(stage: Stage) -> Witness:
    """A former leader campaigns with a longer log than the voter's, but of an older term (5.4.1)."""
    seen, old = None, await stage.elect()
    for _ in range(RACES):
        near, far = stage.halves(old)
        stale = await stage.append(old, stage.rng.randint(10, 20), [near[0], *far])
        leader = await stage.commit(near[0], *far)
        is_longer = stale.end > stage[leader].end
        candidate, was_heard = await _ask_for_vote(stage, [old, *near[1:]], leader)
        seen = (is_longer and candidate) or seen
        if was_heard or not seen:
            break
        old = await stage.commit(*stage.others(leader))
    if seen is None:
        raise NotReached("no node with a longer but older log was seen as a candidate")
    return _lost_election(seen, "with a longer but older log", was_heard=was_heard and seen is candidate)


def _lost_election(seen: Poll, log: str, *, was_heard: bool) -> Witness:
    doubt = "" if was_heard else ", but the voter may have campaigned before it was asked"
    return Witness(seen.node, f"{seen.node} campaigned in term {seen.term} {log}, and lost{doubt}", [seen])


async def _ask_for_vote(stage: Stage, behind: list[str], leader: str) -> tuple[Poll | None, bool]:
    """Lets the first node of a minority reach one follower. Returns its poll as a candidate, and if it was heard.

    The voter must not win an election of its own first. It does not campaign while it has its leader, but many servers
    ignore candidates meanwhile. A pause also holds it back, except from pre-votes, where the two must race."""
    candidate, voter = behind[0], stage.others(leader, *behind)[0]
    star, term, began_ns = [[candidate, node] for node in (voter, *behind[1:])], stage[voter].term, stage.now()
    if stage.hears_candidates:
        await stage.connect(stage.others(*behind), *star)
        stage.hears_candidates = bool(await stage.within(4 * stage.election_s, lambda: stage[voter].term > term))
    elif stage.has_pre_vote and stage[candidate].term < term:  # its first request only tells it the current term
        await stage.connect(stage.others(*behind), *star)
        await stage.within(5 * stage.election_s, lambda: stage[candidate].term >= term)
    if was_heard := stage.hears_candidates:
        await stage.look()
    elif was_heard := len(star) > 1:  # only the candidate reaches a majority
        await stage.connect(*star)
        await stage.sleep(5 * stage.election_s)
    else:
        was_heard = await _race(stage, candidate, voter)
    return next(filter(campaigns, stage.since(began_ns, candidate)[::-1]), None), was_heard


async def _race(stage: Stage, candidate: str, voter: str) -> bool:
    """Connects two nodes that both campaign. Returns True if the candidate's request came first."""
    await stage.within(4 * stage.election_s, lambda: campaigns(stage[candidate]))
    await stage.connect()
    await stage.within(3 * stage.election_s, lambda: campaigns(stage[voter]))  # its timer has now begun last
    can_hold = campaigns(stage[candidate]) and not stage.has_pre_vote and PAUSE in stage.faults.kinds
    pause = await stage.pause(voter) if can_hold else None
    before, began_ns = stage[voter], stage.now()
    await stage.connect([candidate, voter])
    if pause is not None:
        await _campaign(stage, candidate, above=before.term + 1)
        await stage.undo(pause)
    await stage.elect(voter, candidate)
    return can_hold and any(
        poll.role == "follower" and poll.term > before.term for poll in stage.since(began_ns, voter)
    )


async def two_candidates(stage: Stage) -> Witness:
    """Two candidates with equal logs ask the same voters in one term (5.2)."""
    stage.needs(faults=[PAUSE])
    for _ in range(RACES):
        leader, began_ns = await stage.elect(), stage.now()
        one, other, *rest = stage.others(leader)
        if stage.has_pre_vote:  # a leader grants no pre-vote
            await stage.connect()
            await stage.depose(leader)
            pause = await stage.pause(leader, *rest)
            await stage.connect([one, leader, *rest], [other, leader, *rest])
            await stage.sleep(1.5 * stage.election_s)
        else:
            await stage.connect([one, leader, *rest], [other, leader, *rest])
            pause = await stage.pause(leader, *rest)
            for node in (one, other):
                await stage.see([node], campaigns, f"{node} was not seen as a candidate", began_ns)
        before, resumed_ns = [stage[one], stage[other]], stage.now()
        await stage.undo(pause)
        await stage.look()
        polls = [*before, *stage.since(resumed_ns, one, other)]
        first_term = stage.since(0, leader)[0].term if not stage.has_pre_vote else before[0].term
        rivals = {(poll.node, poll.term): poll for poll in polls if poll.role in ("candidate", "leader")}
        for node, term in rivals:
            if node == one and (other, term) in rivals and term > first_term:
                text = f"{one} and {other} both campaigned in term {term}, and reached {join_and([leader, *rest])}"
                return Witness(leader, text, [rivals[one, term], rivals[other, term]])
        await settle(stage)
    raise NotReached("no two nodes were seen to campaign in one term")


async def late_vote(stage: Stage) -> Witness:
    """A vote is granted when its candidate campaigns in a later term already (5.1)."""
    stage.needs(faults=[PAUSE, PACKETS, stage.crash_kind] if stage.has_pre_vote else [PAUSE])
    stage.needs(lone_start=stage.has_pre_vote)
    leader = await stage.elect()
    if stage.has_pre_vote:  # each campaign needs a majority, which must then stop before it gets the real request
        candidate, (voters, absent) = leader, stage.halves(leader)
        await stage.delay([candidate], stage.nodes, share=0.4)
        await stage.append(candidate, 1)
        await stage.depose(candidate)
        await stage.connect([candidate, *voters])
        first = await _campaign(stage, candidate)
        pause = await stage.pause(*voters)
        await stage.sleep(0.5 * stage.election_s)
        await stage.connect([candidate, *absent], one_way=[(voter, candidate) for voter in voters])
        later = await _campaign(stage, candidate)
        away = await stage.crash(*absent)
    else:
        voters, absent = stage.halves(candidate := stage.others(leader)[0], leader)
        away = await stage.pause(*absent)
        if not stage.hears_candidates or stage.attempt:  # the voters must have given up their leader
            await stage.connect()
            await stage.within(4 * stage.election_s, lambda: stage[leader].role != "leader")
            pause = await stage.pause(*voters)
            await stage.connect([candidate, *voters])
        else:
            await stage.connect([candidate, *voters])
            pause = await stage.pause(*voters)
        first = await _campaign(
            stage, candidate, above=max(stage[node].term for node in voters) + (0 if stage.hears_candidates else 1)
        )
        await stage.connect(one_way=[(voter, candidate) for voter in voters])
        for _ in range(3):
            later = await _campaign(stage, candidate)
    asleep = max(stage[node].term for node in voters)
    await stage.undo(pause)
    vote = await stage.see(voters, lambda poll: poll.term > asleep, "the request did not reach the voter")
    await stage.look()
    await stage.connect()
    await stage.undo(away)
    if vote.term >= later.term or vote.vote != first.vote or (vote.vote is None and campaigns(vote)):
        raise NotReached(f"{vote.node} did not grant the late request of {candidate}")
    text = f"{vote.node} got the vote request of term {vote.term} when {candidate} had reached term {later.term}"
    return Witness(candidate, text, [first, later, vote])


async def _campaign(stage: Stage, node: str, above: int = 0) -> Poll:
    term = max(stage[node].term, above)
    poll = await stage.see([node], lambda each: each.term > term, f"{node} began no election")
    if poll.role == "leader":
        raise NotReached(f"{node} was elected before its voters could be stopped")
    stage.say(f"{node} campaigns in term {poll.term}")
    return poll
