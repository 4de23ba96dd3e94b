"""A term and a vote must outlast each procedure that rewrites a node's state: figure 2 of the Raft paper."""

from __future__ import annotations

from typing import Final

from raftstorm.scenarios import Fault, LostRace, NotReached, Poll, Stage, Unsupported, Witness, scenario

REPORT_VOTE: Final = "Report that in status(), if the server shows it."


@scenario("Vote finality", "Vote persistence", "One vote per term", needs=["pause", "kill", "snapshots"])
async def vote_survives_snapshot(stage: Stage) -> Witness:
    """A node votes, and then installs a snapshot of an earlier term. Without `vote`, a second candidate then asks."""
    if stage.has_pre_vote and not stage.has("vote"):
        raise Unsupported("vote", REPORT_VOTE, because="with pre-vote, no second candidate can ask in the same term")
    old_leader = await stage.elect()
    voter = stage.others(old_leader)[0]
    senders = stage.others(voter)
    if stage.has("packets"):  # a poll then shows the vote before the snapshot arrives
        await stage.delay(senders, [voter], share=0.15)
    down = await stage.kill(voter)
    index = await stage.compact(senders, stage[old_leader].end)
    old_leader = await stage.elect(*senders)
    await stage.glance()
    old = stage[old_leader]

    # The next election needs the voter, and nobody can send it a snapshot before that.
    near, absent = stage.halves(old_leader, voter)
    majority = [old_leader, *near]
    await stage.connect()
    pause = await stage.pause(*absent)
    if not await stage.steps_down(old_leader):
        stage.needs("status without a majority")
        await stage.drop_messages(old_leader)
    await stage.connect(majority)
    with stage.polling_closely(voter):
        await stage.undo(down)
        installed = await stage.installed(voter, index)
        await stage.look()
    winner = await stage.elect(*majority)
    won = stage[winner]
    if installed.term > won.term or stage[voter].term != won.term or await stage.snapshot_index(voter) > old.end:
        raise LostRace(f"{voter} did not get a snapshot of term {old.term} from the leader that it had elected")
    if any(poll.is_leader and old.term < poll.term < won.term for poll in stage.polls):
        raise LostRace(f"{voter} may have got its snapshot before term {won.term}")

    procedure = f"installed a snapshot of term {old.term} or before"
    if not stage.has_pre_vote and not stage[voter].vote:
        asking = await _ask_again(stage, absent[0], pause, won, majority)
        if not stage.has("vote"):
            return await _elected_only_later(stage, voter, won, asking, procedure)
    await stage.commit(*majority, count=2, one_by_one=True)  # some servers show a vote only with an entry of its term
    await stage.glance()
    voted = stage[voter]
    stage.suspect(voted.term == won.term and not voted.vote, f"{voter} elected {winner}, but then reported no vote")
    stage.require(voted.term == won.term, f"term {won.term} ended too soon")
    return await _keeps_vote(stage, voted, procedure)


async def _ask_again(stage: Stage, rival: str, pause: Fault, won: Poll, majority: list[str]) -> Poll:
    """Lets a node that has slept through an election ask its voters in the same term. Returns its status then."""
    pause = await stage.pause_before_term(rival, won.term, pause)
    await stage.connect(majority, *([rival, node] for node in majority if node != won.node))
    await stage.undo(pause)
    asking = await stage.see(rival, lambda poll: poll.term >= won.term, f"{rival} began no election")
    await stage.look()
    return asking


async def _elected_only_later(stage: Stage, voter: str, won: Poll, asking: Poll, procedure: str) -> Witness:
    """That a rival lost shows a vote only if nothing else was against it."""
    rival = asking.node
    if not await stage.within(3 * stage.election_s, lambda: stage[rival].is_leader):
        reason = f"{voter} refused {rival} also in later terms, so its vote of term {won.term} decided nothing"
        raise Unsupported("vote", REPORT_VOTE, because=reason)
    has_lost = asking.campaigns and asking.term == won.term < stage[rival].term
    stage.require(has_lost, f"{rival} was not seen to ask {voter} in vain in term {won.term}")
    text = f"{voter} voted in term {won.term}, {procedure}, and elected {rival} only in a later term"
    return Witness(voter, text, [won, asking, stage[voter]], may_be_luck=True, rules=["One vote per term"])


@scenario("Vote finality", "Vote persistence", needs=["vote", "snapshots"])
async def vote_survives_compaction(stage: Stage) -> Witness:
    """A follower compacts its log in a term in which it has voted, and crashes."""
    voted = await _find_voter(stage)
    await stage.compact(stage.nodes, voted.end)
    return await _keeps_vote(stage, voted, "compacted its log")


@scenario("Vote finality", "Vote persistence", needs=["vote", "member changes"])
async def vote_survives_change(stage: Stage) -> Witness:
    """A follower learns of a removal in a term in which it has voted, and crashes."""
    voted = await _find_voter(stage)
    leader = await stage.elect()
    removed = stage.others(leader, voted.node)[0]
    await stage.remove(removed)
    await stage.commit()
    await stage.equal_logs()
    return await _keeps_vote(stage, voted, f"learnt of the removal of {removed}")


async def _find_voter(stage: Stage) -> Poll:
    leader = await stage.commit(count=2, one_by_one=True)
    await stage.glance()
    for follower in stage.others(leader):
        if stage[follower].vote and stage[follower].term == stage[leader].term:
            return stage[follower]
    await stage.lead(stage.others(leader)[0])  # for the next attempt
    raise NotReached(f"no follower reported a vote in the term of {leader}")


async def _keeps_vote(stage: Stage, voted: Poll, procedure: str) -> Witness:
    """Requires that a node still has this vote, and if the set-up allows that, has it after a crash too."""
    voter = voted.node
    await stage.look()
    later = stage[voter]
    _require_same_vote(stage, voted, later, "Vote finality")
    text = f"{voter} had voted in term {voted.term}, {procedure}, and kept that vote"
    if not (stage.has("crashes") and stage.has("status without a majority") and stage.promises("Vote persistence")):
        return Witness(voter, text, [voted, later], rules=["Vote finality"])

    crash = await stage.crash(voter)
    restarted = await stage.restart_alone(crash)
    _require_same_vote(stage, voted, restarted, "Vote persistence")
    rules = ["Vote finality", "Vote persistence"]
    return Witness(voter, f"{text}, also through a crash", [voted, later, restarted], rules=rules)


def _require_same_vote(stage: Stage, before: Poll, after: Poll, rule: str) -> None:
    node = before.node
    is_lost = after.term < before.term or (after.term == before.term and before.vote and not after.vote)
    stage.suspect(is_lost, f"{node} had voted in term {before.term}, and later had no vote of that term", rule)
    stage.require(after.term == before.term, f"{node} left term {before.term} too soon")
    if before.vote:
        stage.require(after.vote == before.vote, f"no status shows that {node} kept its vote of term {before.term}")
