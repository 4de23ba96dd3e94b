"""Snapshots that replace a stale log, and transfers of snapshots that are interrupted: figure 13 of the Raft paper."""

from __future__ import annotations

from math import ceil
from typing import Final, NamedTuple

from raftstorm.scenarios import Fault, LostRace, NotReached, Poll, Stage, Witness, scenario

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


@scenario("Log discard on snapshot install", needs=["last_index", "snapshots"], tries={"factor": (1, 1, 2)})
async def long_stale_log_gets_snapshot(stage: Stage, factor: int) -> Witness:
    """A former leader gets a snapshot that ends in the middle of its stale entries (figure 13, step 7)."""
    stale_entries = stage.rng.randint(70, 90) * factor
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


@scenario("Follower catch-up", needs=["last_index", "kill", "snapshots"], tries={"interval_s": (0.1, 0.3, 0.5)})
async def stale_log_follows_snapshot(stage: Stage, interval_s: float) -> Witness:
    """A former leader restarts with a snapshot that only stale entries follow (MicroRaft 54).

    The last entry that it shares with the new leader is then the snapshot's, and is not in its log."""
    old_leader = await stage.elect()
    followers = stage.others(old_leader)
    await stage.connect_clients(old_leader, 3)
    entries_left = await stage.approach_snapshot(old_leader, share=0.4)
    earlier_snapshot = await stage.snapshot_index(old_leader)
    for _ in range(2 * entries_left):
        await stage.commit(old_leader)
        await stage.sleep(interval_s)  # many servers look only now and then whether a snapshot is due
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
    stage.require(covered >= before.end, NotReached(reason, is_final=True, may_be_chance=True, advice=advice))
    text = f"{old_leader} took a snapshot when its log ended at entry {before.end}"
    text += f", appended up to {stale.end} while it was cut off, restarted, and caught up"
    return Witness(old_leader, text, [before, stale, stage[old_leader]])


@scenario("Catch-up by snapshot", needs=["packets", "pause", "snapshots"], tries={"waits": (True, False, False)})
async def snapshot_loses_leader(stage: Stage, waits: bool) -> Witness:
    """A node that needs a snapshot loses the leader, and gets a later snapshot from the next one (figure 13)."""
    receiver = await stage.elect()
    majority = stage.others(receiver)
    await stage.connect(majority)
    index = await stage.compact(majority, stage[receiver].end)
    delay = await stage.delay(majority, [receiver], share=0.3)
    await stage.connect(stage.nodes)
    sender = await stage.follow(receiver)
    sending = stage[sender]
    if waits:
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


# No status shows a chunk. So a part of the snapshot's bytes passes, and the rest is held. Some servers compress it, and
# some take long to reconnect, so later attempts let less pass and wait longer.

HELD_TRANSFER: Final = {"share": (0.5, 0.05, 0.002), "elections": (0.5, 2, 5)}


class Transfer(NamedTuple):
    sending: Poll
    waiting: Poll
    snapshot_index: int
    """Only the snapshot can bring the receiver this far."""
    hold: Fault
    passed_bytes: int


async def _hold_transfer(stage: Stage, share: float, elections: float) -> Transfer:
    min_bytes = await stage.size_above_heartbeat()
    passed_bytes = ceil(share * await stage.enlarge_snapshots())
    leader = await stage.elect()
    receiver = stage.others(leader)[0]
    senders = stage.others(receiver)
    down = await stage.kill(receiver)
    index = await stage.compact(senders, stage[leader].end)
    leader = await stage.elect(*senders)
    sending = stage[leader]
    hold = await stage.hold_connection(leader, receiver, min_bytes, after_bytes=passed_bytes)
    await stage.undo(down)
    await stage.sleep(elections * stage.election_s)

    waiting = stage[receiver]
    if waiting.term != sending.term:
        raise LostRace(f"term {sending.term} ended while {receiver} was waiting for its snapshot")
    if waiting.reached >= index:
        advice = "Give the server a `safe` parameter for small chunks, or set max_value_bytes in your client."
        reason = f"{receiver} had the whole snapshot before a connection could be held"
        raise NotReached(reason, advice=advice)
    return Transfer(sending, waiting, index, hold, passed_bytes)


async def _release(stage: Stage, transfer: Transfer) -> None:
    await stage.undo(transfer.hold)
    reason = f"{transfer.sending.node} had not yet sent {transfer.passed_bytes} bytes"
    stage.require(transfer.hold.affected_traffic, reason)


@scenario("Snapshot accuracy", needs=["packets", "kill", "snapshots", "real nodes"], tries=HELD_TRANSFER)
async def snapshot_receiver_restarts(stage: Stage, share: float, elections: float) -> Witness:
    """A follower restarts between two chunks of a snapshot (figure 13, steps 2 to 4)."""
    transfer = await _hold_transfer(stage, share, elections)
    receiver = transfer.waiting.node
    down = await stage.kill(receiver)
    await _release(stage, transfer)
    await stage.undo(down)
    installed = await stage.installed(receiver, transfer.snapshot_index, seconds=stage.step_s + stage.recovery_s)

    stage.require(installed.term == transfer.sending.term, "the snapshot was sent again only in a later term")
    text = f"{receiver} needed a snapshot, and was killed when {transfer.passed_bytes} bytes or more had passed"
    return Witness(receiver, f"{text} and the rest was held", [transfer.waiting, installed], may_be_luck=True)


@scenario("Catch-up by snapshot", needs=["packets", "kill", "snapshots", "real nodes"], tries=HELD_TRANSFER)
async def snapshot_sender_is_lost(stage: Stage, share: float, elections: float) -> Witness:
    """A leader is killed between two chunks, and the next one sends the rest or begins again."""
    transfer = await _hold_transfer(stage, share, elections)
    sender = transfer.sending.node
    receiver = transfer.waiting.node
    down = await stage.kill(sender)
    await stage.follow_during_hold(receiver)
    await _release(stage, transfer)
    await stage.undo(down)
    await stage.settle()
    installed = await stage.installed(receiver, transfer.snapshot_index)

    text = f"the leader {sender} was killed when {transfer.passed_bytes} bytes or more had passed and the rest was held"
    text += f", and {receiver} got its snapshot in a later term"
    return Witness(receiver, text, [transfer.waiting, installed], may_be_luck=True)
