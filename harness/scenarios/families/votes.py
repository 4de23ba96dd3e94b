"""Votes that come late, and votes and terms that must survive a crash: figure 2 and section 5.1 of the Raft paper."""

from __future__ import annotations

from itertools import product
from typing import Final, NamedTuple

from raftstorm.scenarios import Fault, LostRace, NotReached, Poll, Stage, Unsupported, Witness, names, scenario

WAYS_IN: Final = {"is_awake": (False, True, True)}
"""Some servers ignore the pre-votes of nodes that were paused. Those of nodes that are awake take a quick pause."""


class Ballot(NamedTuple):
    """A candidate whose request waits for a bare majority of paused voters. Only their responses can pass."""

    asking: Poll
    voters: list[str]
    absent: list[str]
    voters_pause: Fault
    absent_pauses: list[Fault]
    """They keep the absent nodes in their term, if there is no pre-vote to do that."""


async def _catch_campaign(stage: Stage, group: list[str], one_way: list[tuple[str, str]]) -> tuple[Poll, Fault]:
    """Lets one of these nodes pass its pre-vote, and pauses the others while its request is on a slow link.

    Returns the candidate's status, and that pause."""
    term = max(stage[node].term for node in group)
    delay = await stage.delay(group, group, share=0.2)
    await stage.connect(group, one_way=one_way)
    candidates = await stage.wait(lambda: [node for node in group if stage[node].term > term], "no node began a term")
    asking = stage[candidates[0]]
    voters = [node for node in group if node != asking.node]
    pause = await stage.pause(*voters)
    await stage.sleep(2 * stage.delay_s(0.2))
    await stage.undo(delay)
    await stage.refresh(asking.node)
    if not stage[asking.node].campaigns or any(stage[voter].term > term for voter in voters):
        raise LostRace(f"{names(voters)} reached term {asking.term} before the pause")
    stage.say(f"{asking.node} campaigns in term {asking.term}")
    return asking, pause


async def _open_ballot_while_awake(stage: Stage) -> Ballot:
    old_leader = await stage.elect()
    await stage.equal_logs()
    majority = stage.others(old_leader)[: stage.quorum]
    asking, pause = await _catch_campaign(stage, majority, one_way=[])
    voters = list(pause.stops)
    await stage.connect(one_way=product(voters, [asking.node]))
    return Ballot(asking, voters, stage.others(*majority), pause, [])


def _can_stay_awake(stage: Stage) -> bool:
    return stage.has_pre_vote and stage.has("packets")


async def _open_ballot(stage: Stage, is_awake: bool) -> Ballot:
    """The candidate is never the former leader, whose late heartbeats would make the voters ignore candidates.

    A voter that wakes up may first begin an election of its own, so the candidate goes one term further."""
    if is_awake and _can_stay_awake(stage):
        return await _open_ballot_while_awake(stage)
    old_leader = await stage.elect()
    await stage.equal_logs()
    candidate = stage.others(old_leader)[0]
    with_old_leader, without_old_leader = stage.halves(candidate, old_leader)
    await stage.connect()
    absent_pauses = []
    if stage.has_pre_vote:
        voters = without_old_leader
        absent = with_old_leader
        await stage.lose_leader(old_leader, stage.nodes)
        await stage.pass_pre_vote(candidate, absent)
        voters_pause = await stage.pause(*voters)
        links = [*product([candidate], voters), *product(voters, [candidate])]
        asking = await stage.pass_pre_vote(candidate, absent, links)
    else:
        voters = with_old_leader
        absent = without_old_leader
        absent_pauses.append(await stage.pause(*absent))
        await stage.lose_leader(old_leader, voters)
        voters_pause = await stage.pause(*voters)
        await stage.connect(*([candidate, voter] for voter in voters))
        voters_term = max(stage[voter].term for voter in voters)
        asking = await stage.campaign(candidate, above=voters_term + 1)
    await stage.connect(one_way=product(voters, [candidate]))
    return Ballot(asking, voters, absent, voters_pause, absent_pauses)


@scenario("Election quorum", needs=["pause"], tries=WAYS_IN)
async def late_vote(stage: Stage, is_awake: bool) -> Witness:
    """A vote is granted when its candidate campaigns in a later term already (5.1)."""
    first, voters, absent, voters_pause, absent_pauses = await _open_ballot(stage, is_awake)
    candidate = first.node
    paused_term = max(stage[voter].term for voter in voters)
    if is_awake and _can_stay_awake(stage):
        for node in absent:
            await stage.lose_leader(node, [node])
        second, pause = await _catch_campaign(stage, [candidate, *absent], list(product(voters, [candidate])))
        absent_pauses = [pause]
        if second.node != candidate:
            raise LostRace(f"{second.node} began the next term instead of {candidate}")
    elif stage.has_pre_vote:
        await stage.respond_once(candidate, absent, product(voters, [candidate]))
    else:  # the voters must still be in an older term when they are polled
        await stage.campaign(candidate, above=first.term + 2)
    await stage.undo(voters_pause)
    await stage.glance()
    later = stage[candidate]
    votes = [stage[voter] for voter in voters]
    await stage.look()
    await stage.connect()
    await stage.undo(*absent_pauses)
    await stage.look()

    if rivals := [vote.node for vote in votes if vote.vote == vote.node]:
        raise LostRace(f"{names(rivals)} campaigned too, instead of voting for {candidate}")
    if later.role != first.role or any(vote.term <= paused_term or vote.vote != first.vote for vote in votes):
        raise NotReached(f"{names(voters)} did not grant the late request while {candidate} was a candidate")
    are_old = all(vote.role == "follower" and first.term <= vote.term < later.term for vote in votes)
    stage.require(are_old and later.campaigns, f"{candidate} did not get the votes of an earlier term as a candidate")
    has_won = any(poll.is_leader for poll in stage.after(first))
    stage.suspect(has_won, f"{candidate} won after votes of an earlier term")
    text = f"{candidate} campaigned in term {later.term} when {names(voters)} got its request of term {votes[0].term}"
    return Witness(candidate, text, [first, later, *votes])


@scenario(
    "Term persistence", "Vote persistence", needs=["crashes", "pause", "status without a majority"], tries=WAYS_IN
)
async def crash_after_vote(stage: Stage, is_awake: bool) -> Witness:
    """Voters crash before any entry of the new term can reach them. Without `vote`, a second candidate then asks."""
    asking, voters, absent, voters_pause, absent_pauses = await _open_ballot(stage, is_awake)
    voter = voters[0]
    await stage.undo(voters_pause)
    before = await stage.see(voter, lambda poll: poll.term >= asking.term, f"the request did not reach {voter}")
    await stage.refresh(asking.node)
    await stage.refresh(voter)  # a status after the election shows that the vote must have been synced
    crash = await stage.crash(*voters)
    if before.role != "follower" or stage[voter].term != before.term:
        raise NotReached(f"{voter} began an election of its own before it crashed")
    text = f"{voter} voted for {asking.node} in term {before.term}, crashed, and came back"
    await stage.connect()

    if stage.has_pre_vote or stage.has("vote"):
        await stage.undo(*absent_pauses)
        await stage.look()  # that the others have not voted proves that these votes were sent
        after = await stage.restart_alone(crash)
        _require_term(stage, before, after)
        if not stage.promises("Vote persistence"):
            return Witness(voter, f"{text} with that term", [before, after])
        _require_vote(stage, before, after)
        return Witness(voter, f"{text} with that term and that vote", [before, after])

    rival = absent[0]
    rival_pause = await stage.pause_before_term(rival, before.term, absent_pauses[0])
    await stage.connect(*([rival, node] for node in voters))
    after = await stage.begin_restart(crash)
    await stage.undo(rival_pause, crash)
    await stage.see(rival, lambda poll: poll.term >= before.term, f"{rival} began no election")
    await stage.glance()
    second = stage[rival]
    await stage.look()
    _require_term(stage, before, after)
    has_asked = second.campaigns and second.term == after.term and second.sent > after.polled
    has_won = any(poll.is_leader and poll.term == second.term for poll in stage.after(second))
    stage.require(has_asked and not has_won, f"{rival} was not seen to ask {voter} in vain in term {before.term}")
    text += f" in that term, where it did not elect {rival}"
    return Witness(voter, text, [before, after, second], may_be_luck=True)  # a refusal leaves no trace


def _require_term(stage: Stage, before: Poll, after: Poll) -> None:
    """A term that the log has too could be restored from there."""
    if not stage.promises("Term persistence"):
        return
    stage.needs_to_pass("status without a majority")
    stage.suspect(after.term < before.term, f"{after.node} came back in term {after.term} from term {before.term}")
    is_unlogged = (after.last_term or 0) < before.term
    is_kept = after.term == before.term and after.role == "follower"
    stage.require(is_unlogged and is_kept, f"no status shows that {after.node} had term {before.term} from its disk")


def _require_vote(stage: Stage, before: Poll, after: Poll) -> None:
    is_lost = before.vote and after.term == before.term and after.vote != before.vote
    stage.suspect(is_lost, f"{after.node} lost its vote in a crash", "Vote persistence")
    remedy = "Report that in status(), if the server shows it."
    reason = "with pre-vote, no second candidate can ask in the same term"
    stage.require(stage.has("vote"), Unsupported("vote", remedy, because=reason))
    is_kept = before.vote and after.term == before.term and after.vote == before.vote
    stage.require(is_kept, f"no status shows that {after.node} kept its vote of term {before.term}")


@scenario("Term persistence", needs=["power"])
async def crash_during_vote(stage: Stage) -> Witness:
    """A follower loses power while it stores a new term or a vote."""
    leader = await stage.elect()
    near, far = stage.halves(leader)
    voter = near[0]
    await stage.refresh()
    before = stage[voter]
    crash = await stage.crash_in_next_sync(voter)
    is_early = crash.is_verified
    await stage.connect([voter, *far])
    after = await stage.restart_alone(crash)

    if is_early or not crash.was_in_sync:
        raise NotReached(f"{voter} did not lose power during a sync of the election")
    stage.needs_to_pass("status without a majority")
    stage.suspect(after.term < before.term, f"{voter} came back in term {after.term} from term {before.term}")
    text = f"{voter} lost power in its first sync after the leader of term {before.term} was cut off"
    return Witness(voter, f"{text}, and came back in term {after.term}", [before, after])


@scenario("Term persistence", needs=["crashes", "status without a majority"])
async def crash_after_election(stage: Stage) -> Witness:
    """A new leader crashes before it gets a write, which might store its term."""
    old_leader = await stage.elect()
    await stage.equal_logs()
    followers = stage.others(old_leader)
    await stage.connect(followers)
    old_end = stage[old_leader].end
    winner = await stage.elect(*followers)
    if not stage.has("last_index"):  # only a commit would show an entry of its term
        await stage.look()
    before = stage[winner]
    crash = await stage.crash(winner)
    after = await stage.restart_alone(crash)

    if after.term != before.term:
        raise NotReached(f"{winner} led term {before.term}, and was in term {after.term} at its next poll")
    is_logged = after.last_term == before.term
    if after.last_term is None:
        is_logged = max(before.end, after.end) > old_end
    if is_logged:
        reason = f"{winner} had an entry of term {before.term}, from which it could have restored that term"
        raise NotReached(reason, is_final=True, may_be_chance=True)
    text = f"{winner} won term {before.term}, crashed before any write, and came back in that term"
    return Witness(winner, text, [before, after])


@scenario("Crash freedom", needs=["pause", "kill", "status without a majority"])
async def acknowledgement_after_restart(stage: Stage) -> Witness:
    """A former leader gets responses of its own term, for which it has no state."""
    leader = await stage.elect()
    before = stage[leader]
    followers = stage.others(leader)
    pause = await stage.pause(*followers)
    stage.write(leader)
    await stage.sleep(stage.election_s / 4)
    return await _restart_before_responses(stage, before, followers, pause, "its earlier appends")


@scenario("Crash freedom", needs=["pause", "kill", "status without a majority"], tries=WAYS_IN)
async def vote_after_restart(stage: Stage, is_awake: bool) -> Witness:
    """A former candidate gets votes of its own term, for which it has no state."""
    ballot = await _open_ballot(stage, is_awake)
    what = "its earlier vote request"
    return await _restart_before_responses(stage, ballot.asking, ballot.voters, ballot.voters_pause, what)


async def _restart_before_responses(stage: Stage, before: Poll, paused: list[str], pause: Fault, what: str) -> Witness:
    """Restarts a node whose requests wait for paused nodes, and wakes those up before it can begin an election."""
    sender = before.node
    down = await stage.kill(sender)
    after = await stage.begin_restart(down)
    await stage.undo(pause, down)
    await stage.look()

    if after.term != before.term or after.campaigns or stage[paused[0]].term < before.term:
        raise NotReached(f"{sender} had left term {before.term} before the others could respond")
    text = f"{sender} restarted as a follower of term {before.term}, and then {names(paused)} woke up to {what}"
    return Witness(sender, text, [before, after], may_be_luck=True)  # their timers may fire before they respond
