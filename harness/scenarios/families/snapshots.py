"""Snapshots that replace a stale log, and transfers of snapshots that are interrupted: figure 13 of the Raft paper."""

from __future__ import annotations

from math import ceil
from typing import Final, NamedTuple

from raftstorm.scenarios import LostRace, NotReached, Poll, Stage, Witness, scenario

DISCARD_S: Final = 3.6
"""After this long, the polls prove that a node has kept a log which its snapshot has replaced."""


@scenario("State replacement on snapshot install", needs=["last_index", "snapshots"])
async def short_stale_log_gets_snapshot(stage: Stage) -> Witness:
    """A former leader gets a snapshot beyond its log, which lacks a key that it has (figure 13, steps 7 and 8)."""
    key = stage.new_key(deletable=True)
    old_leader = await stage.commit(key=key)
    await stage.compact(stage.nodes, stage[old_leader].end)  # every node then has the key after a restart too
    stale_entries = stage.rng.randint(1, 5)
    stale, new_leader = await stage.diverge(stale=stale_entries, committed=1)
    old_leader = stale.node
    is_deleted = False
    if stage.has("delete"):
        delete = stage.delete(new_leader, key)
        is_deleted = bool(await stage.responses(new_leader, [delete]))
    index = await stage.compact(stage.others(old_leader), stale.end)
    await stage.heal()
    installed = await stage.installed(old_leader, index)

    stage.require(installed.term > stale.term, f"{old_leader} got no snapshot of a later term")
    _require_no_entries_first(stage, stale, installed)
    stage.needs_to_pass("delete")  # only a key that the snapshot lacks shows whether the old state is gone
    stage.require(is_deleted, f"{new_leader} did not acknowledge the deletion")
    text = f"{old_leader} had a key that was deleted while it was cut off, and got a snapshot that covers entry {index}"
    return Witness(old_leader, text, [stale, installed])


@scenario("Log discard on snapshot install", needs=["last_index", "snapshots"])
async def long_stale_log_gets_snapshot(stage: Stage) -> Witness:
    """A former leader gets a snapshot that ends in the middle of its stale entries (figure 13, step 7)."""
    stale_entries = stage.rng.randint(70, 90) * (1 + stage.attempt // 2)
    stale, _ = await stage.diverge(stale=stale_entries, committed=1)
    old_leader = stale.node
    index = await stage.compact(stage.others(old_leader), stale.reached)
    if stale.end <= index:
        raise NotReached(f"the next snapshot was beyond the stale log of {old_leader}, which ended at {stale.end}")
    if stage.has("packets"):  # the next append would remove the stale entries in any case, so it must come late
        await stage.delay([old_leader], stage.nodes, share=0.4)
    await stage.connect(stage.nodes)
    installed = await stage.installed(old_leader, index)
    if installed.end >= stale.end:
        await stage.connect()
        await stage.within(DISCARD_S, lambda: stage[old_leader].end < stale.end)
        installed = stage[old_leader]

    stage.needs_to_pass("follower logs")
    ends_with_snapshot = stale.reached < installed.end <= (installed.snapshot_index or 0)
    reason = f"no poll showed that the log of {old_leader} ended with the snapshot"
    stage.require(ends_with_snapshot and installed.end < stale.end, reason)
    _require_no_entries_first(stage, stale, installed)
    text = f"{old_leader} had a stale log up to entry {stale.end}"
    return Witness(old_leader, f"{text}, and discarded it for a snapshot up to {installed.end}", [stale, installed])


def _require_no_entries_first(stage: Stage, stale: Poll, installed: Poll) -> None:
    ends = {poll.end for poll in stage.after(stale) if poll.polled < installed.polled}
    got_entries = any(stale.reached < end < installed.reached for end in ends - {stale.end})
    stage.require(not got_entries, f"{stale.node} got entries before the snapshot")


@scenario("Follower catch-up", needs=["last_index", "kill", "snapshots"])
async def stale_log_follows_snapshot(stage: Stage) -> Witness:
    """A former leader restarts with a snapshot that only stale entries follow (MicroRaft 54).

    The last entry that it shares with the new leader is then the snapshot's, and is not in its log."""
    old_leader = await stage.elect()
    followers = stage.others(old_leader)
    await stage.connect_clients(old_leader, 3)
    entries_left = await stage.approach_snapshot(old_leader, share=0.4)
    earlier_snapshot = await stage.snapshot_index(old_leader)
    for _ in range(2 * entries_left):
        await stage.commit(old_leader)
        await stage.sleep(0.1 + 0.2 * stage.attempt)  # many servers look only now and then whether a snapshot is due
        if await stage.snapshot_index(old_leader) > earlier_snapshot:
            break
    else:
        raise NotReached(f"{old_leader} took no snapshot when one was expected")
    covered = await stage.snapshot_index(old_leader)
    await stage.refresh(old_leader)
    before = stage[old_leader]

    async with stage.cutting(followers):  # `append` might first commit an entry
        writes = [stage.write(old_leader) for _ in range(3)]
        await stage.within(stage.election_s, lambda: stage[old_leader].uncommitted >= len(writes))
    stale = stage[old_leader]
    down = await stage.kill(old_leader)
    if not stale.uncommitted or stale.reached > before.end:
        raise LostRace(f"{old_leader} appended no entry once it was cut off, or committed one")
    new_leader = await stage.commit(*followers)
    if await stage.has_compacted(new_leader, before.end + 1):
        raise LostRace(f"{old_leader} would have got a snapshot instead of entries")
    await stage.connect(stage.nodes)
    await stage.undo(down)
    await stage.settle()

    stage.require(stage.must_catch_up(old_leader), f"{old_leader} does not promise to catch up")
    reason = f"the snapshot of {old_leader} is known to cover entry {covered}, but its log went on to {before.end}"
    advice = "If the server keeps older entries in its log, report snapshot_index in its status."
    stage.require(covered >= before.end, NotReached(reason, is_final=stage.attempt > 0, advice=advice))
    text = f"{old_leader} took a snapshot when its log ended at entry {before.end}"
    text += f", appended up to {stale.end} while it was cut off, restarted, and caught up"
    return Witness(old_leader, text, [before, stale, stage[old_leader]])


@scenario("Catch-up by snapshot", needs=["packets", "pause", "snapshots"])
async def snapshot_loses_leader(stage: Stage) -> Witness:
    """A node that needs a snapshot loses the leader, and gets a later snapshot from the next one (figure 13)."""
    receiver = await stage.elect()
    majority = stage.others(receiver)
    await stage.connect(majority)
    index = await stage.compact(majority, stage[receiver].end)
    delay = await stage.delay(majority, [receiver], share=0.3)
    await stage.connect(stage.nodes)
    sender = await stage.follow(receiver)
    sending = stage[sender]
    if not stage.attempt:
        await stage.sleep(stage.rng.uniform(0, 0.4) * stage.election_s)
    pause = await stage.pause(sender)  # that is quicker than a partition
    await stage.connect()
    await stage.undo(pause)
    await stage.depose(sender, majority)
    waiting = stage[receiver]
    if waiting.reached >= index:
        raise NotReached(f"{receiver} had its snapshot before the leader could be cut off")

    await stage.undo(delay)
    await stage.connect(majority)
    index = await stage.compact(majority, index)
    await stage.heal()
    installed = await stage.installed(receiver, index)
    is_later = installed.term > waiting.term and installed.reached > waiting.end
    stage.require(is_later, f"{receiver} got no snapshot of a later term")
    text = f"{receiver} was waiting for a snapshot from {sender} in term {sending.term}, and got one in a later term"
    return Witness(receiver, text, [sending, waiting, installed])


# No status shows a chunk. So one transfer on a slow link is timed, and the next is interrupted a little sooner.


class Transfer(NamedTuple):
    receiver: str
    snapshot_index: int
    """Only the snapshot can bring the receiver this far."""
    limit_s: float
    """How long it may take."""
    progress: str


async def _begin_transfer(stage: Stage, receiver: str) -> int:
    """Lets a node fall behind the others' snapshots, and come back. Returns an index that those cover."""
    senders = stage.others(receiver)
    down = await stage.kill(receiver)
    leader = await stage.elect(*senders)
    index = await stage.compact(senders, stage[leader].end)
    await stage.undo(down)
    await stage.follow(receiver)
    return index


async def _time_transfer(stage: Stage, receiver: str, limit_s: float) -> float:
    index = await _begin_transfer(stage, receiver)
    began = stage.now()
    installed = await stage.installed(receiver, index, seconds=limit_s)
    return (installed.polled - began) / 1e9


async def _send_most_of_snapshot(stage: Stage, *, round_trips_left: float) -> Transfer:
    await stage.add_keys()
    leader = await stage.elect()
    receiver = stage.others(leader)[0]
    slow = await stage.slow_down_snapshots(receiver)
    whole_s = await _time_transfer(stage, receiver, slow.limit_s)
    # If the chunks are large, each may take longer. But a sender may give up then, so only one attempt tries that.
    if whole_s < 1 and slow.round_trip_s < stage.delay_s(0.4) and not stage.attempt:
        round_trips = max(1, ceil(whole_s / slow.round_trip_s))
        await stage.undo(slow.delay)
        slow = await stage.slow_down_snapshots(receiver, round_trips=round_trips)
        whole_s = await _time_transfer(stage, receiver, slow.limit_s)

    # A leader may take long to reconnect. But its last chunk takes a round trip, and of many, the last few may vary.
    part_s = whole_s - max(round_trips_left * slow.round_trip_s, 0.1 * whole_s)
    if part_s <= 0:
        advice = "Give the server a `safe` parameter for small chunks, or set max_value_bytes in your client."
        raise NotReached(f"a snapshot took only {max(0, whole_s):.2f} s on a slow link", is_final=True, advice=advice)
    index = await _begin_transfer(stage, receiver)
    await stage.sleep(part_s)
    progress = f"after {part_s:.2f} s of a wait for a snapshot that had taken {whole_s:.2f} s before"
    return Transfer(receiver, index, slow.limit_s, progress)


@scenario("Snapshot accuracy", needs=["packets", "kill", "snapshots"])
async def snapshot_receiver_restarts(stage: Stage) -> Witness:
    """A follower restarts between two chunks of a snapshot (figure 13, steps 2 to 4)."""
    round_trips_left = 0.7 * (1 + stage.attempt / 2)
    receiver, index, limit_s, progress = await _send_most_of_snapshot(stage, round_trips_left=round_trips_left)
    waiting = stage[receiver]
    down = await stage.kill(receiver)
    if stage[receiver].reached >= index:
        raise NotReached(f"{receiver} had its snapshot before it could be stopped")
    await stage.undo(down)
    installed = await stage.installed(receiver, index, seconds=limit_s)
    return Witness(receiver, f"{receiver} was killed {progress}", [waiting, installed], may_be_luck=True)


@scenario("Catch-up by snapshot", needs=["packets", "kill", "snapshots"])
async def snapshot_sender_is_lost(stage: Stage) -> Witness:
    """A leader is killed between two chunks, and the next one sends the rest or begins again."""
    round_trips_left = 1 + 0.7 * (1 + stage.attempt / 2)  # what it has sent by then still arrives
    receiver, index, limit_s, progress = await _send_most_of_snapshot(stage, round_trips_left=round_trips_left)
    waiting = stage[receiver]
    sender = await stage.follow(receiver)
    down = await stage.kill(sender)
    await stage.elect(*stage.others(sender))
    await stage.undo(down)
    await stage.settle()
    installed = await stage.installed(receiver, index, seconds=limit_s)

    if any(poll.reached >= index and poll.term == waiting.term for poll in [waiting, *stage.after(waiting)]):
        raise NotReached(f"{sender} had sent the whole snapshot before it was killed")
    text = f"the leader {sender} was killed {progress}, and {receiver} got one in a later term"
    return Witness(receiver, text, [waiting, installed], may_be_luck=True)
