"""Learners and removed nodes, which must not count, and promoted ones, which must (dissertation, 4.1 and 4.2)."""

from __future__ import annotations

from itertools import product
from typing import Final

from raftstorm.scenarios import LostRace, NotReached, Poll, Stage, Suspicious, Witness, names, scenario

ARRIVAL_NS: Final = 25_000_000
"""A response gets this long to be handled."""
READ_DELAYS: Final = {"elections": (0.5, 1.5, 1.0)}
"""How late a leader's responses are. The later, the longer it leads after a cut, unless it steps down at once."""


async def _with_learner(stage: Stage) -> tuple[str, list[str], str]:
    """Returns the leader, the other voters, and a learner that has caught up."""
    leader = await stage.commit()
    learner = stage.others(leader)[0]
    await stage.demote(learner)
    leader = await stage.elect()
    return leader, stage.others(leader, learner), learner


async def _remove_without_stopping(stage: Stage, node: str) -> None:
    await stage.remove(node, stop=False)
    await stage.commit()
    await stage.equal_logs()
    await _require_running(stage, node)
    if not all(stage[member].has_removed(node) for member in stage.members):
        raise NotReached(f"not all voters learnt of the removal of {node}")


async def _require_running(stage: Stage, removed: str) -> None:
    if not await stage.responds(removed, max(2, stage.election_s)):
        raise NotReached(f"{removed} reports no status after its removal", is_final=True)


# Copies


async def _write_while_cutting(stage: Stage, leader: str, group: list[str]) -> None:
    """Only a write between the cut and the leader's step-down reaches just this group."""
    cut = stage.begin_connect(group)
    key = stage.new_key()
    while not cut.is_verified:
        stage.write(leader, key)
        await stage.sleep(stage.election_s / 12)
    await stage.confirm(cut)
    last = stage.write(leader, key)
    await stage.within(stage.election_s, last.done)
    if last.is_ok:
        raise Suspicious(f"{leader} acknowledged a write without a majority of its voters")


def _require_ignored_copy(stage: Stage, first: Poll) -> None:
    """The leader had an entry that lacked one voter's copy, and a non-voter had it. That may be the leader itself."""
    leader = first.node
    polls = [stage[node] for node in stage.running]
    voters = first.members.voters if first.members else ()
    ends = sorted((poll.end for poll in polls if poll.node in voters), reverse=True)
    stage.needs_to_pass("follower logs")
    if not ends or len(ends) < len(voters):
        stage.require(False, f"not all voters of {leader} reported their logs")
        return

    # The first entry that too few voters have. Earlier voters may have committed some that these lack.
    quorum = stage.commit_quorum(len(voters))
    index = max(ends[quorum - 1], first.reached) + 1
    holders = {poll.node for poll in polls if poll.end >= index}
    voting_holders = holders.intersection(voters)
    if leader not in holders or len(voting_holders) != quorum - 1 or holders == voting_holders:
        stage.require(False, f"{leader} had no entry for which a non-voter's copy would have completed a majority")
        return
    is_committed = any(poll.reached >= index for poll in polls)
    stage.suspect(is_committed, f"{leader} committed entry {index} without a majority of its voters")
    copied = max(_first_with_entry(stage, node, index) for node in holders)
    has_led = any(poll.is_leader and poll.sent > copied for poll in stage.after(first))
    stage.require(has_led, f"{leader} no longer led when entry {index} had been copied")


def _first_with_entry(stage: Stage, node: str, index: int) -> int:
    """Returns when a node was first seen with a log of this length, or else the present time."""
    return min((poll.polled for poll in stage.polls if poll.node == node and poll.end >= index), default=stage.now())


@scenario("Quorum of voters only", needs=["learners", "last_index"])
async def learner_gets_entry(stage: Stage) -> Witness:
    """A leader would have a majority for an entry if the learner's copy counted."""
    quorum = stage.commit_quorum(len(stage.nodes) - 1)
    if quorum == 1:  # the leader may commit alone
        stage.needs("five nodes")
    leader, voters, learner = await _with_learner(stage)
    before = stage[leader]
    await _write_while_cutting(stage, leader, [leader, learner, *voters[: quorum - 2]])
    await stage.look()
    _require_ignored_copy(stage, before)
    text = f"{leader} did not commit an entry that lacked one voter's copy, although the learner {learner} had it"
    return Witness(leader, text, [before, stage[leader], stage[learner]])


@scenario(
    "Quorum of voters only", needs=["member changes", "last_index", "packets"], tries={"share": (0.2, 0.05, 0.0125)}
)
async def leader_stores_own_removal(stage: Stage, share: float) -> Witness:
    """A leader would have a majority for its own removal if its own copy counted (dissertation, 4.2.2)."""
    quorum = stage.commit_quorum(len(stage.nodes) - 1)
    if quorum == 1:  # any follower's copy is enough
        stage.needs("five nodes")
    leader = await stage.commit()
    too_few = stage.others(leader)[: quorum - 1]
    await stage.allow_removal(leader)
    delay = await stage.delay(too_few, [leader], share)  # an append may time out within a heartbeat
    await stage.connect([leader, *too_few])
    began = stage.now()
    stage.count_as_removed(leader)
    removal = stage.ask_to_remove(leader, leader)
    await stage.outcomes(removal)
    await stage.undo(delay)

    leaving = [poll for poll in stage.since(began, leader) if poll.members and leader not in poll.members.voters]
    if not leaving or not leaving[0].uncommitted:
        raise NotReached(f"{leader} did not use a configuration without itself before it was committed", is_final=True)
    copied = max(_first_with_entry(stage, node, leaving[0].end) for node in too_few)
    responded = copied + stage.delay_s(share) * 1e9 + ARRIVAL_NS
    if not any(poll.is_leader and poll.sent > responded for poll in leaving):
        raise NotReached(f"{leader} stepped down before the delayed responses had arrived")
    await stage.look()
    _require_ignored_copy(stage, leaving[0])
    text = f"{leader} did not commit its own removal, which lacked the copy of one of the remaining voters"
    return Witness(leader, text, [leaving[0], stage[leader]])


# Votes


@scenario("Election by voters only", needs=["learners", "pause"])
async def learner_is_asked_to_vote(stage: Stage) -> Witness:
    """A candidate would have a majority if the learner's vote counted. The other voters stay in an older term."""
    leader, voters, learner = await _with_learner(stage)
    return await _campaign_beside(stage, learner, "the learner", leader, voters[: stage.quorum - 1])


@scenario("Election by voters only", needs=["member changes", "pause"])
async def removed_node_keeps_running(stage: Stage) -> Witness:
    """A removed node's vote would complete a majority (NATS f618bca80), and its copy if it is still sent entries."""
    leader = await stage.commit()
    removed = stage.others(leader)[0]
    await _remove_without_stopping(stage, removed)
    leader = await stage.elect()
    quorum = stage.commit_quorum(len(stage.members))
    if quorum > 1 and stage[removed].end >= stage[leader].end:
        await _write_while_cutting(stage, leader, [leader, removed, *stage.others(leader)[: quorum - 2]])
        await stage.look()
        await stage.connect(stage.nodes)
        leader = await stage.commit()
        await stage.equal_logs()
    half = stage.others(leader)[: stage.quorum - 1]
    witness = await _campaign_beside(stage, removed, "the removed node", leader, half)
    await _require_running(stage, removed)
    await stage.stop_removed(removed)
    return witness


async def _campaign_beside(stage: Stage, non_voter: str, called: str, leader: str, half: list[str]) -> Witness:
    term = stage[leader].term
    await stage.connect()
    pause = await stage.pause(*stage.others(non_voter, *half))
    if not stage.has_pre_vote:  # the paused voters must still be in an older term when they are polled
        await stage.within(8 * stage.election_s, lambda: all(stage[node].term > term + 3 for node in half))
    if any(stage[node].is_leader for node in half):
        raise NotReached(f"{leader} lost its leadership")
    await stage.connect([non_voter, *half])
    await stage.refresh()
    before = {node: stage[node] for node in half}
    began = stage.now()
    await stage.within(4 * stage.election_s, lambda: stage.leader_among(*half))
    await stage.undo(pause)
    await stage.look()

    polls = stage.since(began, non_voter, *half)
    candidates = [poll.node for poll in polls if poll.node in half and poll.campaigns]
    candidate = (candidates or half)[0]
    first = before[candidate]
    has_campaigned = candidates or stage[candidate].term > first.term
    is_non_voter = first.members and non_voter not in first.members.voters
    stage.require(has_campaigned and is_non_voter, f"{candidate} did not campaign beside a non-voter")
    has_won = any(poll.is_leader and poll.term >= first.term for poll in polls)
    stage.suspect(has_won, f"{candidate} or its neighbour won an election without a majority of the voters")
    text = f"{candidate} campaigned among half of the voters and {called} {non_voter}, and lost"
    return Witness(candidate, text, [first, *polls])


# Reads. The other voters must be able to elect a successor, which takes three voters and so two non-voters.


@scenario("Leadership check before reads", needs=["learners", "five nodes", "packets", "reads"], tries=READ_DELAYS)
async def learner_confirms_read(stage: Stage, elections: float) -> Witness:
    """A deposed leader still reaches its learners, whose responses would complete a majority for a read."""
    leader = await stage.commit()
    learners = stage.others(leader)[2:]
    for learner in learners:
        await stage.demote(learner)
    return await _read_beside(stage, learners, "the learners", elections)


@scenario(
    "Leadership check before reads", needs=["member changes", "five nodes", "packets", "reads"], tries=READ_DELAYS
)
async def removed_node_confirms_read(stage: Stage, elections: float) -> Witness:
    """A deposed leader still reaches the nodes that it has removed, whose responses would confirm a read."""
    leader = await stage.commit()
    removed = stage.others(leader)[2:]
    for node in removed:
        await _remove_without_stopping(stage, node)
    witness = await _read_beside(stage, removed, "the removed nodes", elections)
    for node in removed:
        await _require_running(stage, node)
    return witness


async def _read_beside(stage: Stage, non_voters: list[str], called: str, elections: float) -> Witness:
    key = stage.new_key()
    old_leader = await stage.commit(key=key)
    voters = stage.others(old_leader, *non_voters)
    await stage.connect_clients(old_leader, 2)
    before = stage[old_leader]
    await stage.delay_gradually(voters, [old_leader], elections)  # it then keeps its role for longer after the cut
    async with stage.cutting(voters, [old_leader, *non_voters], one_way=product(voters, [old_leader])):
        successor = await stage.elect(*voters)
        await stage.overwrite(successor, key)
        reads = stage.read_strongly(old_leader, key)
        await stage.glance()  # the time for a round of heartbeats
        asked = stage[old_leader]
    await stage.finish(reads, stage.election_s)

    if not asked.is_leader or asked.term != before.term:
        advice = "If a leader steps down before its successor can commit, nothing needs to change."
        raise NotReached(f"{old_leader} had stepped down when {successor} had changed the value", advice=advice)
    text = f"{old_leader} got a read as the leader of term {before.term} while it could send only to {called}"
    text += f" {names(non_voters)}, after {successor} had changed the value"
    return Witness(old_leader, text, [before, stage[successor], asked])


# Promotions that some nodes have missed


@scenario("Availability after a membership change", needs=["learners"])
async def promoted_node_votes(stage: Stage) -> Witness:
    """The leader is lost, and the deciding voter has not heard of its own promotion (dissertation, 4.1)."""
    _, _, learner = await _with_learner(stage)
    old_voters = stage.others(learner)
    await stage.connect(old_voters)
    await stage.promote(learner, *old_voters)
    leader = await stage.commit(*old_voters)
    partners = stage.others(leader, learner)[: stage.quorum - 1]
    await _learn_of_promotion(stage, partners, learner, stage[leader].reached)
    before = stage[learner]
    if before.has_voter(learner):
        raise NotReached(f"{learner} heard of its promotion")
    why = f"the promotion of {learner} was committed without it"
    winner = await _elect_among(stage, [*partners, learner], before, why)
    text = f"{learner} had not heard of its promotion, and an election needed its vote"
    return Witness(learner, text, [before, stage[learner], stage[winner]])


@scenario("Availability after a membership change", needs=["learners"])
async def promoted_node_campaigns(stage: Stage) -> Witness:
    """The leader is lost, and only a promoted node can win, which the deciding voter takes for a learner."""
    leader, voters, learner = await _with_learner(stage)
    unaware, *aware = voters
    _, [promotion] = await stage.change_while_cut(leader, stage.others(unaware), promote=learner)
    if not promotion.is_ok:
        reason = f"{leader} did not promote {learner} without {unaware} ({promotion.error})"
        if not aware and not stage[leader].has_voter(learner):
            raise NotReached(reason, is_final=True, advice="Play it on five nodes.")
        raise NotReached(reason)
    if aware:  # the promoted node must get a longer log than they have
        await stage.commit(leader)
        await _learn_of_promotion(stage, [learner, *aware], learner, stage[leader].reached)
        await _write_while_cutting(stage, leader, [leader, learner])
    await _learn_of_promotion(stage, [learner], learner, 0)
    before = stage[unaware]
    if not before.has_learner(learner):
        raise LostRace(f"{unaware} heard of the promotion")
    majority = [learner, *voters][: stage.quorum]
    winner = await _elect_among(stage, majority, before, f"the promotion of {learner} was committed without {unaware}")
    if winner != learner:
        raise NotReached(f"{learner} was not the only node that could win")
    text = f"{learner} won an election with the vote of {unaware}, which took it for a learner"
    return Witness(unaware, text, [before, stage[unaware], stage[learner]])


async def _learn_of_promotion(stage: Stage, nodes: list[str], promoted: str, index: int) -> None:
    def is_known() -> bool:
        return all(stage[node].has_voter(promoted) and stage[node].reached >= index for node in nodes)

    await stage.wait(is_known, f"{names(nodes)} did not learn of the promotion")


async def _elect_among(stage: Stage, majority: list[str], unaware: Poll, why: str) -> str:
    """Requires a write of a majority in which one node has an outdated configuration. Returns their leader."""
    await stage.connect(majority)
    why += ", and a majority of the voters was connected"
    winner = await stage.serve_among(majority, "Availability after a membership change", why)
    await stage.refresh(winner)
    await stage.refresh(*majority)
    leading = stage[winner]
    has_voted = unaware.term < leading.term <= stage[unaware.node].term
    reason = f"{unaware.node} took part in no election under another configuration than it had known"
    stage.require(leading.is_leader and has_voted and leading.members != unaware.members, reason)
    return winner
