"""Logs that must survive crashes and slow disks: the persistent state of figures 2 and 13 of the Raft paper.

A node restarts while it is cut off, so that polls show what it had on its disk, and not what a leader has told it.
"""

from __future__ import annotations

from typing import Final

from raftstorm.scenarios import LostRace, NotReached, Poll, Stage, Witness, scenario

MAX_SYNC_S: Final = 2.0
SLOW_SYNC_S: Final = 0.06
WAKE_UPS: Final = 3
"""How often the race between the messages of several terms is repeated."""


def _crashed(stage: Stage) -> str:
    return "lost power" if stage.has("power") else "was killed (which loses no unsynced data)"


@scenario("Log persistence", needs=["crashes", "reads"], tries={"sync_share": (1 / 4, 1 / 16, 1 / 36)})
async def crash_after_acknowledgement(stage: Stage, sync_share: float) -> Witness:
    """A bare majority commits an entry. A follower crashes, and then has the only copy in the next majority."""
    leader = await stage.elect()
    near, far = stage.halves(leader)
    return await _crash_with_deciding_copy(stage, near[0], leader, near, far, sync_share)


@scenario("Log persistence", needs=["crashes", "reads"], tries={"sync_share": (1 / 4, 1 / 16, 1 / 36)})
async def crash_after_commit(stage: Stage, sync_share: float) -> Witness:
    """A bare majority commits an entry. The leader crashes, and then has the only copy in the next majority."""
    leader = await stage.elect()
    near, far = stage.halves(leader)
    return await _crash_with_deciding_copy(stage, leader, leader, near, far, sync_share)


async def _crash_with_deciding_copy(
    stage: Stage, victim: str, leader: str, near: list[str], far: list[str], sync_share: float
) -> Witness:
    await stage.connect([leader, *near])
    slow_disks = []
    if stage.has("disk"):  # a sync that follows the acknowledgement is then still in progress
        slow_disks.append(await stage.slow_disk(victim, sync_share * stage.election_s))
    await stage.refresh(victim)
    before = stage[victim]
    write = stage.write(leader)
    await stage.wait(write.done, f"{leader} did not respond")
    if victim == leader:  # TCP would still deliver its append to the other half, unless that restarts too
        crash = await stage.crash(leader, *far)
    else:
        crash = await stage.crash(victim)
    after = await stage.restart_alone(crash, far)
    await stage.undo(*slow_disks)
    await stage.connect([victim, *far])
    await stage.commit(victim, *far)

    if (after.snapshot_index or 0) > before.reached:
        raise NotReached(f"{victim} had taken a snapshot, which syncs the entry in any case")
    stage.require(write.is_ok, f"{leader} did not acknowledge the write")
    text = f"the {before.role} {victim} {_crashed(stage)} after a commit"
    if victim == leader:
        text += ", as did the nodes that lacked the entry"
    text += ", and then had the only copy in a majority"
    return Witness(victim, text, [before, after], may_be_luck=not stage.shows_snapshots)


@scenario("Entries synced before acknowledgement", needs=["power", "reads"])
async def crash_during_append(stage: Stage) -> Witness:
    """A follower loses power while it stores an entry that the leader cannot commit without it."""
    leader = await stage.elect()
    near, far = stage.halves(leader)
    follower = near[0]
    await stage.connect([leader, *near])
    await stage.refresh()
    before = stage[follower]
    crash = await stage.crash_in_next_sync(follower)
    write = stage.write(leader)
    after = await stage.restart_alone(crash, far)
    await stage.connect([follower, *far])
    await stage.commit(follower, *far)

    is_during_append = crash.was_in_sync and write.sent < crash.verified_at
    stage.require(is_during_append, f"{follower} did not lose power while it synced an entry")
    text = f"{follower} lost power in its first sync after a write to {leader}, which needed its copy"
    return Witness(follower, text, [before, after])


@scenario("Log recovery", needs=["last_index", "power", "packets"])
async def crash_during_truncation(stage: Stage) -> Witness:
    """A former leader loses power while it replaces its stale entries."""
    stale_entries = stage.rng.randint(10, 20)
    stale, new_leader = await stage.diverge(stale=stale_entries, committed=1)
    new_leader = await stage.reelect(new_leader, stale.node)
    if await stage.has_compacted(new_leader, stale.reached + 1):
        raise NotReached(f"{stale.node} would have got a snapshot instead of entries")
    await stage.drop_messages(stale.node)
    return await _crash_while_catching_up(stage, stale, "while its stale entries were to be replaced")


@scenario("Log recovery", needs=["last_index", "power", "packets", "snapshots"])
async def crash_during_snapshot(stage: Stage) -> Witness:
    """A former leader loses power while it is sent a snapshot."""
    stale, _ = await stage.diverge(stale=2, committed=1)
    await stage.compact(stage.others(stale.node), stale.end)
    return await _crash_while_catching_up(stage, stale, "while it needed a snapshot")


async def _crash_while_catching_up(stage: Stage, stale: Poll, when: str) -> Witness:
    """Reconnects a node, and cuts its power in the first sync after that of the leader's term."""
    old_leader = stale.node
    delay = await stage.delay([old_leader], stage.nodes, share=0.6)
    await stage.connect(stage.nodes)
    await stage.follow(old_leader)
    term = stage[old_leader].term
    crash = await stage.crash_in_next_sync(old_leader)
    await stage.confirm(crash)
    before = stage[old_leader]
    after = await stage.restart_alone(crash)
    await stage.undo(delay)

    if not crash.was_in_sync or before.term != term or before.reached > stale.reached:
        raise NotReached(f"{old_leader} did not lose power in a sync {when}")
    stage.needs_to_pass("status without a majority")
    if after.end < stale.reached:  # a crash in a sync may undo only the latest change
        stage.needs_to_pass("follower logs")
        stage.suspect(True, f"{old_leader} had committed entry {stale.reached}, and came back up to {after.end}")
    text = f"{old_leader} lost power in a sync {when}, and came back with its committed entries up to {stale.reached}"
    is_unchanged = after.end == stale.end  # it may have synced only a term
    return Witness(old_leader, text, [stale, before, after], may_be_luck=is_unchanged)


@scenario("Log recovery", needs=["last_index", "crashes"])
async def crash_around_truncation(stage: Stage) -> Witness:
    """A former leader crashes just after it has replaced many stale entries with a few."""
    stale_entries = stage.rng.randint(10, 20)
    stale, new_leader = await stage.diverge(stale=stale_entries, committed=1)
    old_leader = stale.node
    await stage.heal()
    await stage.see(old_leader, lambda poll: poll.reached > stale.reached, f"{old_leader} did not catch up")
    before, after = await _crash_at_rest(stage, old_leader)

    if await stage.has_compacted(new_leader, stale.reached + 1):
        raise NotReached(f"{old_leader} may have got a snapshot instead of entries")
    _require_same_log(stage, before, after)
    text = f"{old_leader} replaced its stale entries up to {stale.end}, {_crashed(stage)}, and came back without them"
    return Witness(old_leader, text, [stale, before, after], may_be_luck=not stage.shows_snapshots)


@scenario("Log recovery", needs=["last_index", "crashes", "snapshots"], tries={"is_needed": (False, True, True)})
async def crash_around_snapshot(stage: Stage, is_needed: bool) -> Witness:
    """A former leader crashes just after it has installed a snapshot."""
    stale, new_leader = await stage.diverge(stale=2, committed=1)
    old_leader = stale.node
    index = await stage.compact(stage.others(old_leader), stale.end)
    await stage.heal()
    installed = await stage.installed(old_leader, index)
    if is_needed:  # it may lose a snapshot that it has not acknowledged, so a commit now depends on its copy
        partners = stage.others(old_leader, new_leader)[: stage.quorum - 2]
        majority = [old_leader, new_leader, *partners]
        await stage.connect(majority)
        await stage.commit(*majority)
    before, after = await _crash_at_rest(stage, old_leader)

    if after.end < before.end and not is_needed:
        raise NotReached(f"{old_leader} lost a snapshot that it may not have acknowledged")
    if (before.snapshot_index or 0) > (installed.snapshot_index or installed.reached):
        raise LostRace(f"{old_leader} had taken a snapshot of its own before it crashed")
    _require_same_log(stage, before, after)
    text = f"{old_leader} got a snapshot that covers entry {index}, {_crashed(stage)}, and came back with it"
    return Witness(old_leader, text, [stale, before, after])


async def _crash_at_rest(stage: Stage, node: str) -> tuple[Poll, Poll]:
    """Returns the statuses before and after the crash of a node that has stored all that it was sent."""
    await stage.equal_logs()
    await stage.glance()
    crash = await stage.crash(node)
    before = stage[node]
    after = await stage.restart_alone(crash)
    return before, after


def _require_same_log(stage: Stage, before: Poll, after: Poll) -> None:
    stage.needs_to_pass("status without a majority", "follower logs")
    what = f"{before.node} had a log up to entry {before.end} before a crash, and up to {after.end} after it"
    stage.suspect(after.end != before.end, what)


@scenario("Log recovery", needs=["disk", "crashes"])
async def deposed_during_sync(stage: Stage) -> Witness:
    """A leader's entry is replaced while it is still being synced. A crash then shows which of them was stored."""
    old_leader = await stage.elect()
    followers = stage.others(old_leader)
    leading = stage[old_leader]
    slow_disk = await stage.slow_disk(old_leader, min(MAX_SYNC_S, 3 * stage.election_s))
    await stage.connect(followers, one_way=[(follower, old_leader) for follower in followers])
    stage.write(old_leader)
    await stage.commit(*followers)
    await stage.connect(stage.nodes)
    await stage.undo(slow_disk)
    await stage.settle()
    before, after = await _crash_at_rest(stage, old_leader)

    _require_same_log(stage, before, after)
    text = f"{old_leader} was sent a write in term {leading.term} and deposed while its disk was slow"
    text += f". Later it {_crashed(stage)}, and came back with the same log"
    return Witness(old_leader, text, [leading, before, after])


@scenario("Term monotonicity", needs=["pause", "disk"])
async def newer_term_during_sync(stage: Stage) -> Witness:
    """A follower with a slow disk wakes up to the messages of several newer terms, and its election timer (5.1)."""
    leader = await stage.elect()
    sleeper = stage.others(leader)[0]
    majority = stage.others(sleeper)
    await stage.slow_disk(sleeper, SLOW_SYNC_S)
    for _ in range(WAKE_UPS):
        before = stage[sleeper]
        pause = await stage.pause(sleeper)
        for _ in range(2):
            leader = await stage.elect(*majority)
            await stage.connect(*([sleeper, node] for node in majority))
            await stage.depose(leader)
            await stage.connect(stage.nodes)
            await stage.commit(*majority)
        await stage.undo(pause)
        await stage.follow(sleeper)
        await stage.sleep(5 * SLOW_SYNC_S)

    after = stage[sleeper]
    stage.require(after.term > before.term + 1, f"{sleeper} did not go through several newer terms")
    text = f"{sleeper} woke up in term {before.term} with a slow disk, and went on to term {after.term}"
    return Witness(sleeper, text, [before, after])
