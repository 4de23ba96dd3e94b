"""Sequences that decide which node campaigns, in which term, and when its voters get the request.

No request makes a node campaign, and its timer is random. But messages wait for a paused node, and a paused node
begins no election. So the voters are paused while the candidate asks, and wake up to its request.

A cut only delays what TCP carries. So when a link opens again, the former leader's last heartbeats may still arrive on
it, and make their receiver ignore candidates. That is why the candidate here is never the former leader.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import product
from typing import NamedTuple

from raftstorm.checkers.raft.records import Poll
from raftstorm.harness.scenarios.faults import KILL, Fault
from raftstorm.harness.scenarios.observer import NotReached, campaigns
from raftstorm.harness.scenarios.stage import LONE_START, Nodes, Stage


class Ballot(NamedTuple):
    """A candidate whose request waits for a bare majority of paused voters. Only their responses can pass."""

    candidate: Poll
    voters: list[str]
    absent: list[str]
    pause: Fault
    """That of the voters."""
    away: list[Fault]
    """What keeps the absent nodes in their term."""


def star(center: str, nodes: Nodes) -> list[list[str]]:
    return [[center, node] for node in nodes]


async def lose_leader(stage: Stage, leader: str, voters: Nodes) -> None:
    """Waits until these disconnected nodes have no leader, since many servers ignore candidates while they have one.

    A leader that never steps down grants no pre-vote, but usually a vote. So it is killed only if that may help."""
    followers = [node for node in voters if node != leader]
    await stage.within(3 * stage.election_s, lambda: all(campaigns(stage[node]) for node in followers))
    if leader in voters and not await stage.steps_down(leader) and (stage.has_pre_vote or stage.attempt):
        stage.needs(KILL, LONE_START)
        await stage.undo(await stage.kill(leader))


async def campaign(stage: Stage, node: str, above: int = 0) -> Poll:
    term = max(stage[node].term, above)
    poll = await stage.see([node], lambda each: each.term > term, f"{node} began no election")
    if poll.role == "leader":
        raise NotReached(f"{node} was elected before its voters could be stopped")
    stage.say(f"{node} campaigns in term {poll.term}")
    return poll


async def respond_once(stage: Stage, candidate: str, helpers: Nodes, links: Sequence[tuple[str, str]]) -> None:
    """Lets these nodes respond to a candidate, but not get what it sends next, such as the request after a pre-vote.

    The other `links` stay open."""
    pause = await stage.pause(*helpers)
    await stage.connect(*star(candidate, helpers), one_way=links)
    await stage.sleep(2 * stage.election_s)
    await stage.connect(one_way=[*links, *product(helpers, [candidate])])
    await stage.undo(pause)


async def pass_pre_vote(stage: Stage, candidate: str, helpers: Nodes, links: Sequence[tuple[str, str]]) -> Poll:
    term = stage[candidate].term
    await respond_once(stage, candidate, helpers, links)
    if not await stage.within(stage.election_s, lambda: stage[candidate].term > term) or not campaigns(
        stage[candidate]
    ):
        raise NotReached(f"{candidate} did not pass a pre-vote")
    stage.say(f"{candidate} campaigns in term {stage[candidate].term}")
    return stage[candidate]


async def open_ballot(stage: Stage) -> Ballot:
    leader = await stage.elect()
    await stage.equal_logs()
    near, far = stage.halves(candidate := stage.others(leader)[0], leader)
    voters, absent = (far, near) if stage.has_pre_vote else (near, far)
    await stage.connect()
    away = [] if stage.has_pre_vote else [await stage.pause(*absent)]
    await lose_leader(stage, leader, stage.nodes if stage.has_pre_vote else voters)
    # A voter that wakes up may first begin an election of its own, so the candidate goes one term further.
    if stage.has_pre_vote:
        await pass_pre_vote(stage, candidate, absent, [])
        pause, links = await stage.pause(*voters), [*product([candidate], voters), *product(voters, [candidate])]
        first = await pass_pre_vote(stage, candidate, absent, links)
    else:
        pause = await stage.pause(*voters)
        await stage.connect(*star(candidate, voters))
        first = await campaign(stage, candidate, above=max(stage[node].term for node in voters) + 1)
    await stage.connect(one_way=product(voters, [candidate]))
    return Ballot(first, voters, absent, pause, away)


async def stop_before(stage: Stage, node: str, term: int, pause: Fault) -> Fault:
    """Lets a paused node campaign alone until its next election will be in this term. Returns its pause."""
    if stage[node].term < term - 1:
        await stage.undo(pause)
        await stage.see([node], lambda poll: poll.term >= term - 1, f"{node} began no election")
        pause = await stage.pause(*pause.stops)
    if stage[node].term >= term:
        raise NotReached(f"{node} had passed term {term} before it could be stopped")
    return pause
