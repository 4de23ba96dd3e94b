"""Who may win an election: sections 5.2 and 5.4.1 of the Raft paper, and 9.6 of Ongaro's dissertation."""

from __future__ import annotations

from contextlib import suppress
from itertools import pairwise
from typing import Final

from raftstorm.scenarios import NotReached, Poll, Stage, Suspicious, Unsupported, Witness, names, scenario

RACES: Final = 4
"""How often a step is repeated if the nodes' timers must fall within a short time."""
REPORT_VOTE: Final = "Report that in status(), if the server shows it."


@scenario("Election restriction", needs=["pause"], tries={"restarts_voters": (False, True, True)})
async def short_log_campaigns(stage: Stage, restarts_voters: bool) -> Witness:
    """A node that lacks a committed entry asks for the votes of those that have it (5.4.1)."""
    leader = await stage.elect()
    candidate = stage.others(leader)[0]
    majority = stage.others(candidate)
    await stage.connect(majority)
    leader = await stage.commit(*majority, count=2, one_by_one=True)
    return await _ask_for_votes(stage, candidate, leader, "lacked a committed entry", restarts_voters)


@scenario("Election restriction", needs=["last_index", "pause"], tries={"restarts_voters": (False, True, True)})
async def old_log_campaigns(stage: Stage, restarts_voters: bool) -> Witness:
    """A former leader campaigns with a longer log than the voters', but of an older term (5.4.1)."""
    stale_entries = stage.rng.randint(10, 20)
    stale, leader = await stage.diverge(stale=stale_entries, committed=2)
    if stage[leader].end >= stale.end:
        raise NotReached(f"the stale log of {stale.node} was not the longer one")
    return await _ask_for_votes(stage, stale.node, leader, "had a longer but older log", restarts_voters)


async def _ask_for_votes(
    stage: Stage, candidate: str, leader: str, how_its_log_was: str, restarts_voters: bool
) -> Witness:
    """Lets a node that was cut off during a commit ask a bare majority."""
    voters = stage.others(leader, candidate)[: stage.quorum - 1]
    voter = voters[0]
    term = stage[leader].term
    await stage.see(voter, lambda poll: poll.reached > stage[candidate].reached, "no follower learnt of a commit")
    if stage[candidate].is_leader or (stage.has_pre_vote and stage[candidate].term < term):
        await _learn_term(stage, candidate, leader, voters)
    else:
        await stage.connect()
        await stage.lose_leader(leader, [candidate, *voters])

    pause = await stage.pause(*voters)
    before = stage[voter]
    await stage.connect([candidate, *voters])
    if stage.has_pre_vote:
        await stage.sleep(2 * stage.election_s)
    else:  # a voter that wakes up may first begin an election of its own
        voters_term = max(stage[node].term for node in voters)
        await stage.campaign(candidate, above=voters_term + 1)
    asking = stage[candidate]
    await stage.undo(pause)
    await stage.glance()
    if stage.has_pre_vote:
        if stage[candidate].campaigns and stage[candidate].term > asking.term:
            await _break_tie(stage, candidate, voters, restarts_voters)
        await stage.elect(candidate, *voters)  # a refusal leaves no trace, but an election shows that the link works
    await stage.look()

    _require_refusal(stage, asking, before)
    request = "a pre-vote" if stage.has_pre_vote else f"a vote in term {asking.term}"
    text = f"{candidate} {how_its_log_was}, asked {names(voters)} for {request}, and lost"
    return Witness(voter, text, [asking, before, stage[voter]])


def _require_refusal(stage: Stage, asking: Poll, before: Poll) -> None:
    """A vote request raises the voter's term to the candidate's. A refused pre-vote leaves the candidate's as it is."""
    candidate, voter = asking.node, before.node
    # A restart may have reset the voter's commit index.
    committed = max(poll.reached for poll in stage.polls if poll.node == voter and poll.polled <= before.polled)
    is_behind = asking.campaigns and asking.reached < committed
    stage.require(is_behind and stage[voter].term > before.term, f"no candidate with an older log asked {voter}")

    later = stage.after(asking)
    wins = [poll for poll in later if poll.is_leader]
    if wins:  # a leader in between may have given it the entries that it lacked
        led_terms = [poll.term for poll in stage.polls if poll.is_leader and poll.term > before.term]
        stage.suspect(
            all(wins[0].term <= term for term in led_terms), f"{voter} elected {candidate}, whose log was older"
        )
    stage.require(not wins, f"{candidate} was elected after it had caught up")

    has_begun_term = any(new.campaigns and new.term > old.term for old, new in pairwise([asking, *later]))
    has_passed_pre_vote = asking.term <= before.term and has_begun_term
    advice = "Nothing needs to change: some libraries compare the logs only in the vote itself."
    stage.require(not has_passed_pre_vote, NotReached(f"{voter} did not refuse the pre-vote", advice=advice))
    stage.require(stage[voter].term >= asking.term, f"the request of {candidate} did not reach {voter}")


async def _learn_term(stage: Stage, candidate: str, leader: str, voters: list[str]) -> None:
    """A former leader's first request is rejected with the current term. Ends with all nodes disconnected."""
    term = stage[leader].term
    await stage.connect(stage.others(candidate), [candidate, voters[0]])
    has_term = await stage.within(3 * stage.election_s, lambda: stage[candidate].term >= term)
    await stage.connect()
    if has_term:
        await stage.lose_leader(leader, [candidate, *voters])
        return

    # The voters have ignored it, because they had a leader.
    await stage.lose_leader(leader, voters)
    stage.needs("kill", "status without a majority")
    await stage.respond_once(candidate, voters)
    await stage.wait(lambda: stage[candidate].term >= term, f"{candidate} did not learn of term {term}")
    await stage.connect()
    await stage.lose_leader(leader, [candidate])
    await stage.drop_messages(*voters)  # its response to their pre-votes would reach them before its own request


async def _break_tie(stage: Stage, candidate: str, voters: list[str], restarts_voters: bool) -> None:
    """Helps a candidate that has passed the pre-vote at the same time as a voter, so that the harm can show."""
    group = [candidate, *voters]
    if restarts_voters and stage.has("kill"):  # that resets their timers, and loses their own pre-votes
        down = await stage.kill(*voters)
        await stage.undo(down)
        if await stage.within(3 * stage.election_s, lambda: stage.leader_among(*group)):
            return

    # A timer that counts ticks stands still in a pause, and one that reads a clock expires. So both are tried.
    for race in range(RACES):
        if race % 2 == 0:
            await stage.connect()
            pause = await stage.pause(candidate)
        else:
            pause = await stage.pause(*voters)
        await stage.sleep(2 * stage.election_s)
        await stage.connect(group)
        await stage.undo(pause)
        await stage.glance()
        if stage.leader_among(*group):
            return


@scenario("One vote per term", needs=["pause"])
async def two_candidates(stage: Stage) -> Witness:
    """Two candidates with equal logs ask the same voters in one term (5.2)."""
    for race in range(RACES):
        witness = await _race(stage, margin=race % 2)
        if witness:
            return witness
        await stage.settle()
    raise NotReached(f"in {RACES} tries, no candidate was still waiting for a vote when another had won its term")


async def _race(stage: Stage, margin: int) -> Witness | None:
    """With a `margin`, the candidates are so many terms further, in case a voter campaigns as it wakes up."""
    old_leader = await stage.elect()
    one, other, *rest = stage.others(old_leader)
    voters = [old_leader, *rest]
    await stage.equal_logs()
    await stage.connect()
    waiting = None
    if not stage.has_pre_vote:  # or else their terms would drift apart
        waiting = await stage.pause(one, other)
    await stage.lose_leader(old_leader, voters)
    pause = await stage.pause(*voters)
    before = stage[old_leader]
    links = [[candidate, voter] for candidate in (one, other) for voter in voters]
    await stage.connect(*links)
    if waiting is None:
        await stage.sleep(2 * stage.election_s)
    else:
        await stage.undo(waiting)
        above = max(stage[node].term for node in voters) + margin
        await stage.within(10 * stage.election_s, lambda: stage[one].term == stage[other].term > above)

    await stage.undo(pause)
    await stage.within(stage.election_s, lambda: stage.leader_among(one, other))
    await stage.glance()
    winner, loser = sorted([stage[one], stage[other]], key=lambda poll: not poll.is_leader)
    await stage.look()
    if not winner.is_leader or not loser.campaigns or loser.term != winner.term:
        return None

    won = next(poll for poll in stage.since(0, winner.node) if poll.is_leader and poll.term == winner.term)
    _require_one_vote(stage, before, stage[old_leader], won, loser)
    text = f"{one} and {other} both asked {names(voters)} in term {won.term}, and only {won.node} won"
    # After a pre-vote, the winner's first append may overtake the second request, which many voters then ignore.
    return Witness(old_leader, text, [before, won, loser, stage[old_leader]], may_be_luck=stage.has_pre_vote)


def _require_one_vote(stage: Stage, before: Poll, after: Poll, won: Poll, rival: Poll | None = None) -> None:
    """The voter still had its vote after the winner's first entries, or a rival asked in that term and lost."""
    voter = before.node
    stage.require(before.term < won.term <= after.term, f"{voter} took no part in the election of term {won.term}")
    keeps_vote = after.term == won.term and after.vote and after.reached > before.reached
    has_refused = False
    if rival and rival.campaigns and rival.term == won.term and rival.sent > won.polled:
        has_refused = not any(poll.is_leader and poll.term == won.term for poll in stage.after(rival))
    stage.require(keeps_vote or has_refused, f"no second candidate was seen to ask {voter} in term {won.term}")


@scenario("One vote per term", "Vote finality", needs=["pause"])
async def candidate_after_append(stage: Stage) -> Witness:
    """A voter has accepted the winner's first append, and then gets another request of that term (5.2)."""
    if stage.has_pre_vote and not stage.has("vote"):
        raise Unsupported("vote", REPORT_VOTE, because="with pre-vote, no second candidate can ask in the same term")
    old_leader = await stage.elect()
    near, absent = stage.halves(old_leader)
    majority = [old_leader, *near]
    rival = absent[0]
    await stage.equal_logs()
    await stage.connect()
    pause = await stage.pause(*absent)
    before = {node: stage[node] for node in majority}
    old_term = before[old_leader].term
    await stage.lose_leader(old_leader, majority)
    await stage.connect(majority)
    await stage.wait(lambda: any(stage[n].is_leader and stage[n].term > old_term for n in majority), "no node won")
    winner = await stage.elect(*majority)
    won = stage[winner]
    voters = [node for node in majority if node != winner]
    voter = voters[0]
    await stage.look()

    if stage[voter].vote:
        await stage.commit(winner, count=2, one_by_one=True)
        after = await stage.see(voter, lambda poll: poll.reached > won.reached, f"{voter} accepted no append")
        _require_one_vote(stage, before[voter], after, won)
        text = f"{voter} still had its vote of term {won.term} after it had accepted entries from {winner}"
        return Witness(voter, text, [before[voter], won, after])

    # The vote is cleared or unknown, so only a second candidate can show more.
    cleared = Suspicious(f"{voter} elected {winner} in term {won.term}, but then reported no vote", is_final=True)
    if stage.has_pre_vote:
        for _ in range(RACES):
            with suppress(NotReached):
                await _ask_after_append(stage)
                break
        raise cleared
    pause = await stage.pause_before_term(rival, won.term, pause)
    await stage.connect(majority, *([rival, node] for node in voters))
    await stage.undo(pause)
    asking = await stage.see(rival, lambda poll: poll.term >= won.term, f"{rival} began no election")
    if not await stage.within(3 * stage.election_s, lambda: stage[rival].is_leader):
        if stage.has("vote"):
            raise cleared
        reason = f"{voter} refused {rival} also in later terms, so its vote of term {won.term} decided nothing"
        raise Unsupported("vote", REPORT_VOTE, because=reason)
    await stage.refresh()
    _require_one_vote(stage, before[voter], stage[voter], won, asking)
    text = f"{voter} followed {winner} in term {won.term}, and elected {rival} only in a later term"
    return Witness(voter, text, [before[voter], won, asking, stage[voter]], rules=["One vote per term"])


async def _ask_after_append(stage: Stage) -> None:
    """Provokes a second vote in spite of pre-vote. The rival passes its pre-vote first, and its request comes late."""
    await stage.settle()
    old_leader = await stage.elect()
    rival = stage.others(old_leader)[0]
    await stage.equal_logs()
    helpers, others = stage.halves(rival, old_leader)
    voter = others[0]
    await stage.connect()
    await stage.lose_leader(old_leader, stage.nodes)
    holds = []
    held_links = []
    if stage.has("packets"):  # a cut keeps the request only if TCP resends it
        held_links.append((rival, voter))
        await stage.connect(one_way=held_links)
        holds.append(await stage.hold([rival], [voter]))
    asking = await stage.pass_pre_vote(rival, helpers, held_links)
    await stage.sleep(stage.election_s)  # the helpers have just reset their timers, so the voter would win
    await stage.connect([voter, *helpers], one_way=held_links)
    winner = await stage.elect(voter, *helpers)
    if winner == voter or stage[winner].term != asking.term:
        raise NotReached(f"{voter} did not elect another node in term {asking.term}")
    await stage.look()
    await stage.connect(one_way=held_links)
    await stage.lose_leader(winner, [voter])
    await stage.connect(one_way=[(rival, voter)])
    await stage.undo(*holds)
    await stage.look()


@scenario("Availability with a majority", needs=["kill"])
async def leader_dies_after_pre_votes(stage: Stage) -> Witness:
    """Each follower has asked for pre-votes in vain, and has returned in the same term. Then the leader dies.

    No new term has reset what a follower remembers of its failed attempt."""
    if not stage.has_pre_vote:
        raise Unsupported("a server with pre-vote", "Switch that on, if the server offers it.")
    leader = await stage.commit()
    before = stage[leader]
    for follower in stage.others(leader):
        await stage.connect(stage.others(follower))
        await stage.sleep(2 * stage.election_s)  # not every server shows that it asks for pre-votes
        await stage.settle()
        if any(stage[node].term != before.term for node in stage.nodes):
            raise NotReached(f"term {before.term} ended when {follower} was cut off and came back")
    followers = stage.others(leader)
    await stage.kill(leader)
    successor = await stage.require_commit(*followers)
    text = f"each follower was cut off for two elections, and came back in term {before.term}"
    return Witness(successor, f"{text}. After the death of {leader}, {successor} took over", [before, stage[successor]])
