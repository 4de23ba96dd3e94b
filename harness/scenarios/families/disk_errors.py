"""A node whose writes fail, and then one whose syncs fail. The server may exit, and is restarted after the repair.

The node's copy or vote is needed for a majority. If that majority succeeds all the same, a crash shows what is missing.
"""

from __future__ import annotations

from typing import Final, NoReturn

from raftstorm.scenarios import Fault, NotReached, Poll, Stage, Suspicious, Witness, scenario

CALLS: Final = ("writes", "syncs")
AFTERWARDS: Final = (
    "whether its writes or its syncs failed. It caught up after the repair, which restarts a server that has exited, "
    "and again after a crash"
)


@scenario("Leader sync before commit", needs=["disk", "crashes", "reads"])
async def leader_cannot_store(stage: Stage) -> Witness:
    """A commit needs the copy of a leader whose disk fails."""
    polls = []
    for calls in CALLS:
        leader = await stage.elect()
        near, far = stage.halves(leader)
        await _write_needing(stage, leader, calls, [leader, *near], far)
        polls.append(await _recover(stage, leader))
    return Witness(leader, f"no write was acknowledged without the leader's own copy, {AFTERWARDS}", polls)


@scenario("Entries synced before acknowledgement", needs=["disk", "crashes", "reads"])
async def follower_cannot_store(stage: Stage) -> Witness:
    """A commit needs the copy of a follower whose disk fails."""
    polls = []
    for calls in CALLS:
        leader = await stage.elect()
        near, far = stage.halves(leader)
        follower = near[0]
        await _write_needing(stage, follower, calls, [leader, *near], far)
        polls.append(await _recover(stage, follower))
    text = f"no write was acknowledged without the copy of a follower that it needed, {AFTERWARDS}"
    return Witness(follower, text, polls)


async def _write_needing(stage: Stage, victim: str, calls: str, majority: list[str], far: list[str]) -> None:
    leader = majority[0]
    await stage.connect_clients(leader, 1)
    await stage.connect(majority)
    failure = await stage.fail_disk(victim, calls)
    before = stage[leader]
    write = stage.write(leader)
    await stage.within(3 * stage.election_s, write.done)
    if write.is_ok:
        await _show_loss(stage, victim, failure, far, f"{leader} acknowledged a write")
    if not before.is_leader or (write.is_refused and victim != leader):
        raise NotReached(f"{leader} may not have accepted the write")


@scenario("Vote synced before response", needs=["disk", "crashes"])
async def voter_cannot_store(stage: Stage) -> Witness:
    """An election needs the vote of a node whose disk fails."""
    polls = []
    for calls in CALLS:
        voter = await _elect_needing(stage, calls)
        polls.append(await _recover(stage, voter))
    text = f"no candidate won without the stored vote of a node that it needed, {AFTERWARDS}"
    return Witness(voter, text, polls, may_be_luck=not stage.has_pre_vote)


async def _elect_needing(stage: Stage, calls: str) -> str:
    """The voter would exit at a campaign of its own. So it gets an older log with pre-vote, or else a leader."""
    leader = await stage.elect()
    near, candidates = stage.halves(leader)
    voter = near[0]
    await stage.equal_logs()
    if stage.has_pre_vote:
        await stage.connect([leader, *candidates])
        await stage.commit(leader, *candidates)
    else:
        await stage.connect([leader, *near])
        await stage.wait(lambda: any(stage[node].campaigns for node in candidates), "no node began an election")
    failure = await stage.fail_disk(voter, calls)
    began = stage.now()
    term = stage[leader].term

    def of_later_terms() -> list[Poll]:
        return [poll for poll in stage.since(began, voter, *candidates) if poll.term > term]

    def winners() -> list[str]:
        return [poll.node for poll in of_later_terms() if poll.is_leader]

    if not stage.has_pre_vote:  # it keeps its leader at first, unless it then ignores candidates
        await stage.connect([leader, *near], [voter, *candidates])
        await stage.within(2 * stage.election_s, winners)
    await stage.connect([voter, *candidates])
    if await stage.within(4 * stage.election_s, winners):
        await _show_loss(stage, voter, failure, [leader, *near[1:]], f"{winners()[0]} was elected")
    if not any(poll.campaigns and poll.node != voter for poll in of_later_terms()):
        raise NotReached(f"no candidate asked {voter} for its vote")
    return voter


async def _show_loss(stage: Stage, victim: str, failure: Fault, partners: list[str], what: str) -> NoReturn:
    """Lets the node crash, and form a majority with nodes that never had what it has failed to store."""
    await stage.connect()
    await stage.undo(failure)
    await stage.look()
    crash = await stage.crash(victim)
    await stage.restart_alone(crash, partners)
    await stage.connect([victim, *partners])
    await stage.commit(victim, *partners)
    raise Suspicious(f"{what} while the disk of {victim} was failing")


async def _recover(stage: Stage, victim: str) -> Poll:
    await stage.settle()
    before = stage[victim]
    crash = await stage.crash(victim)  # it may have caught up only in memory
    await stage.restart_with_log(crash, before)
    await stage.settle()
    return stage[victim]
