"""Messages that arrive after newer ones.

One connection is held, so only a server that then uses another lets a message be overtaken. No record shows what a
connection carried: only its size distinguishes entries or a snapshot from a heartbeat.
"""

from __future__ import annotations

from itertools import product
from typing import Final

from raftstorm.scenarios import Fault, NotReached, Poll, Stage, Suspicious, Witness, scenario

SNAPSHOT_BYTES: Final = 300
BURST: Final = 6


@scenario("Truncation of conflicts only", needs=["packets", "real nodes"])
async def late_append(stage: Stage) -> Witness:
    """A follower gets an append after later ones of the same term (figure 2, AppendEntries, step 3)."""
    await stage.size_above_heartbeat()
    leader = await stage.commit()
    index = stage[leader].end
    hold, leading, follower = await _overtake_append(stage)
    witness = await _release_to_deciding_copy(stage, hold, leading, follower, "after later entries")

    snapshot_index = witness.polls[-1].snapshot_index
    if snapshot_index is None:
        is_covered = await stage.has_compacted(follower, index + 1)
    else:
        is_covered = snapshot_index > index
    if is_covered:
        raise NotReached(f"a snapshot of {follower} covered the entries that were held")
    return witness


@scenario("Truncation of conflicts only", needs=["packets", "snapshots", "real nodes"])
async def late_append_below_snapshot(stage: Stage) -> Witness:
    """A follower gets an append whose entries are older than its snapshot."""
    hold, leading, follower = await _overtake_append(stage)
    await stage.compact(stage.nodes, leading.end)
    return await _release_to_deciding_copy(stage, hold, leading, follower, "after later entries and a compaction")


@scenario("Log retention on snapshot install", needs=["packets", "kill", "snapshots", "real nodes"])
async def late_snapshot(stage: Stage) -> Witness:
    """A follower gets a snapshot again, after it has installed one and gone on (figure 13, step 6)."""
    size = max(SNAPSHOT_BYTES, await stage.size_above_heartbeat())
    leader = await stage.elect()
    follower = stage.others(leader)[0]
    majority = stage.others(follower)
    down = await stage.kill(follower)
    await stage.add_keys(*majority)
    leader = await stage.elect(*majority)
    index = await stage.compact(majority, stage[leader].end)
    leader = await stage.elect(*majority)
    hold = await stage.hold_connection(leader, follower, size)
    leading = stage[leader]
    await stage.undo(down)
    await _catch_up_in_spite_of_hold(stage, leading, follower)
    installed = await stage.installed(follower, index)
    await stage.compact(stage.nodes, installed.end)  # its log then lacks the end of the old snapshot
    return await _release_to_deciding_copy(stage, hold, leading, follower, "after two snapshots and later entries")


@scenario("Match index accuracy", needs=["packets", "kill", "real nodes"])
async def late_rejection(stage: Stage) -> Witness:
    """A new leader gets the first response of a follower that was behind, after that node has caught up."""
    old_leader = await stage.elect()
    follower = stage.others(old_leader)[0]
    down = await stage.kill(follower)
    old_leader = await stage.commit(*stage.others(follower), count=3)
    leader = await stage.reelect(old_leader, follower)
    await stage.connect(stage.nodes)
    hold = await stage.hold_connection(follower, leader)
    leading = stage[leader]
    await stage.undo(down)
    await _catch_up_in_spite_of_hold(stage, leading, follower)
    latest_leader = await stage.commit(count=2, one_by_one=True)
    await _catch_up_in_spite_of_hold(stage, stage[latest_leader], follower)
    before, after = await _release(stage, hold, leader)
    await _confirm_release(stage, hold, leading, after)
    text = f"the first connection on which {follower} sent to {leader} was released after {follower} had caught up"
    return Witness(leader, text, [before, after])


async def _overtake_append(stage: Stage) -> tuple[Fault, Poll, str]:
    """Returns the hold, the leader's status after a later commit, and the follower, which has that commit."""
    size = await stage.size_above_heartbeat()
    leader = await stage.elect()
    follower = stage.others(leader)[0]
    await stage.connect_clients(leader, BURST)
    hold = await stage.hold_connection(leader, follower, size)
    term = stage[leader].term
    await stage.commit(count=BURST)
    latest_leader = await stage.commit()
    leading = stage[latest_leader]
    if leading.term != term:
        raise NotReached(
            f"{leader} lost its leadership while one connection was held", is_final=True, may_be_chance=True
        )
    await _catch_up_in_spite_of_hold(stage, leading, follower)
    return hold, leading, follower


async def _catch_up_in_spite_of_hold(stage: Stage, leading: Poll, follower: str) -> None:
    await stage.within(stage.step_s, lambda: stage[follower].reached >= leading.reached)
    if stage[follower].reached < leading.reached or stage[follower].term != leading.term:
        reason = f"{follower} did not catch up in term {leading.term} while one connection was held"
        raise NotReached(f"{reason}, so its messages may always arrive in order", is_final=True)


async def _release(stage: Stage, hold: Fault, receiver: str) -> tuple[Poll, Poll]:
    """Returns the receiver's statuses before and after. By the time that the end is verified, its term may be over."""
    before = stage[receiver]
    stage.begin_undo(hold)
    await stage.glance()
    return before, stage[receiver]


async def _confirm_release(stage: Stage, hold: Fault, leading: Poll, after: Poll) -> None:
    await stage.undo(hold)
    if not hold.affected_traffic:
        raise NotReached(f"no message to {after.node} was large enough to be held")
    if after.term != leading.term:
        raise NotReached(f"term {leading.term} may have been over before the held connection was released")


async def _release_to_deciding_copy(stage: Stage, hold: Fault, leading: Poll, follower: str, when: str) -> Witness:
    """The leader cannot repair the follower's log, and the next majority has no other copy of the last commit."""
    leader = leading.node
    near, far = stage.halves(leader, follower)
    await stage.connect([leader, *near])
    await stage.commit(leader, *near, count=2, one_by_one=True)
    await stage.connect(one_way=product([leader], near))
    before, after = await _release(stage, hold, follower)
    await stage.connect([follower, *far])
    await stage.commit(follower, *far)
    if after.last_index is not None and after.end < before.end:  # a commit index may fall
        raise Suspicious(f"the log of {follower} shrank to entry {after.end}")
    await stage.connect(stage.nodes)  # the end of a hold is slow to verify on a link that is cut
    await _confirm_release(stage, hold, leading, after)
    text = f"a held connection from {leader} to {follower} was released {when}, and {follower} kept its log"
    return Witness(follower, text, [leading, before, after], may_be_luck=True)  # no record dates the release
