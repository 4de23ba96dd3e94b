"""Crashes and slow disks: the persistent state of figures 2 and 13 of the Raft paper.

A node restarts while it is cut off, so that polls show what it had on its disk, and not what a leader has told it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from raftstorm.checkers.raft.records import Poll
from raftstorm.harness.scenarios.campaigns import open_ballot, star, stop_before
from raftstorm.harness.scenarios.faults import DISK, PACKETS, PAUSE, POWER, Fault
from raftstorm.harness.scenarios.observer import NotReached, Suspicious
from raftstorm.harness.scenarios.progress import settle
from raftstorm.harness.scenarios.scenario import Witness, scenario, situation
from raftstorm.harness.scenarios.stage import CRASHES, LONE_START, READS, SNAPSHOTS, Stage

MAX_SYNC_S: Final = 2.0
SLOW_SYNC_S: Final = 0.06
WAKE_UPS: Final = 3
"""How often the race between the messages of several terms is repeated."""


async def restart_alone(stage: Stage, crash: Fault, partners: Sequence[str] = ()) -> Poll:
    """Returns the first poll after the restart. A server that needs a majority for that gets these partners, or all."""
    await stage.faults.confirm(crash)
    group = [*dict.fromkeys([*crash.stops, *(partners or stage.nodes)])]
    await (stage.connect() if stage.starts_alone else stage.connect(group))
    await stage.requests.disconnect(*crash.stops)
    began_ns = stage.now()
    await stage.undo(crash)
    await stage.look()
    return stage.since(began_ns, crash.stops[0])[0]


async def restart_with_log(stage: Stage, crash: Fault, before: Poll) -> Poll:
    """Like `restart_alone`, for a node that must still have what it had committed at the poll `before`."""
    after = await restart_alone(stage, crash)
    if after.last_index is not None and after.end < before.reached:
        raise Suspicious(
            f"{after.node} had committed entry {before.reached}, and came back with a log up to {after.end}",
            "what-is-durable-stays",
        )
    return after


def _crashed(stage: Stage) -> str:
    return "lost power" if stage.crash_kind == POWER else "was killed (which loses no unsynced data)"


@scenario("terms-are-kept", "votes-are-kept", needs=(CRASHES, PAUSE, LONE_START))
async def crash_after_vote(stage: Stage) -> Witness:
    """Voters crash before any entry of the new term can reach them. Without `vote`, a second candidate then asks."""
    candidate, voters, absent, pause, away = await open_ballot(stage)
    await stage.undo(pause)
    voter = voters[0]
    before = await stage.see([voter], lambda poll: poll.term >= candidate.term, f"the request did not reach {voter}")
    for node in (candidate.node, voter):  # a poll after the election shows that the vote must have been synced
        await stage.observer.refresh(node)
    crash = await stage.crash(*voters)
    if before.role != "follower" or stage[voter].term != before.term:
        raise NotReached(f"{voter} began an election of its own before it crashed")
    text = f"{voter} voted for {candidate.node} in term {before.term}, {_crashed(stage)}, and came back"
    if stage.has_pre_vote or stage.reports("vote"):
        await stage.connect()
        await stage.undo(*away)
        await stage.look()  # that the others have not voted proves that these votes were sent
        after = await restart_alone(stage, crash)
        return Witness(voter, f"{text} with that term and that vote", [before, after])
    await stage.connect()
    pause = await stop_before(stage, rival := absent[0], before.term, away[0])
    await stage.connect(*star(rival, voters))
    after = await stage.restart(crash)
    await stage.undo(pause, crash)
    await stage.see([rival], lambda poll: poll.term >= before.term, f"{rival} began no election")
    await stage.glance()
    asking = stage[rival]
    await stage.look()
    text += f" in that term, where it did not elect {rival}"
    return Witness(voter, text, [before, after, asking], may_be_luck=True)  # a refusal leaves no trace


@situation("terms-are-kept", needs=(CRASHES, LONE_START))
async def crash_after_election(stage: Stage) -> Witness:
    """A new leader crashes before it gets a write, which might store its term."""
    leader = await stage.elect()
    await stage.equal_logs()
    rest = stage.others(leader)
    await stage.connect(rest)
    end = stage[leader].end
    winner = await stage.elect(*rest)
    if not stage.reports("last_index"):  # only a commit would show an entry of its term
        await stage.look()
    before = stage[winner]
    after = await restart_alone(stage, await stage.crash(before.node))
    if after.term != before.term:
        raise NotReached(f"{before.node} led term {before.term}, and was in term {after.term} at its next poll")
    is_logged = after.last_term == before.term if after.last_term is not None else max(before.end, after.end) > end
    if is_logged:
        reason = f"{before.node} had an entry of term {before.term}, from which it could have restored that term"
        raise NotReached(reason, is_final=stage.attempt > 0)
    text = f"{before.node} won term {before.term}, {_crashed(stage)} before any write, and came back in that term"
    return Witness(before.node, text, [before, after])


@scenario("terms-are-kept", needs=(POWER,))
async def crash_during_vote(stage: Stage) -> Witness:
    """A follower loses power while it stores a new term or a vote."""
    near, far = stage.halves(await stage.elect())
    await stage.observer.refresh()
    before, crash = stage[near[0]], await stage.crash_in_next_sync(near[0])
    is_early = crash.result is not None
    await stage.connect([near[0], *far])
    after = await restart_alone(stage, crash)
    if is_early or not stage.faults.crashes[-1].is_in_sync:
        raise NotReached(f"{before.node} did not lose power during a sync of the election")
    text = f"{before.node} lost power in its first sync after the leader of term {before.term} was cut off"
    return Witness(before.node, f"{text}, and came back in term {after.term}", [before, after])


@scenario("entries-are-kept", needs=(CRASHES, READS))
async def crash_after_acknowledgement(stage: Stage) -> Witness:
    """A bare majority commits an entry. A follower crashes, and then has the only copy in the next majority."""
    near, far = stage.halves(leader := await stage.elect())
    return await _crash_with_deciding_copy(stage, near[0], [leader, *near], far)


@scenario("entries-are-kept", needs=(CRASHES, READS))
async def crash_after_commit(stage: Stage) -> Witness:
    """A bare majority commits an entry. The leader crashes, and then has the only copy in the next majority."""
    near, far = stage.halves(leader := await stage.elect())
    return await _crash_with_deciding_copy(stage, leader, [leader, *near], far)


async def _crash_with_deciding_copy(stage: Stage, holder: str, majority: list[str], far: list[str]) -> Witness:
    await stage.connect(majority)
    share = 4 * (1 + stage.attempt) ** 2  # a sync that follows the acknowledgement is then still in progress
    disks = [await stage.slow_disk(holder, stage.election_s / share)] if DISK in stage.faults.kinds else []
    await stage.observer.refresh(holder)
    before, write = stage[holder], stage.requests.write(majority[0], stage.requests.new_key())
    await stage.wait(write.done, f"{majority[0]} did not respond")
    also = far if holder == majority[0] else []  # TCP would still deliver the leader's append to a node that runs
    after = await restart_alone(stage, await stage.crash(holder, *also), far)
    await stage.undo(*disks)
    await stage.connect([holder, *far])
    await stage.commit(holder, *far)
    if (after.snapshot_index or 0) > before.reached:
        raise NotReached(f"{holder} had taken a snapshot, which syncs the entry in any case")
    text = f"the {before.role} {holder} {_crashed(stage)} after a commit, and then had the only copy in a majority"
    return Witness(holder, text, [before, after], [write], may_be_luck=not stage.shows_snapshots)


@scenario("entries-are-durable-first", needs=(POWER, READS))
async def crash_during_append(stage: Stage) -> Witness:
    """A follower loses power while it stores an entry that the leader cannot commit without it."""
    near, far = stage.halves(leader := await stage.elect())
    await stage.connect([leader, *near])
    await stage.observer.refresh()
    before, crash = stage[near[0]], await stage.crash_in_next_sync(near[0])
    write = stage.requests.write(leader, stage.requests.new_key())
    after = await restart_alone(stage, crash, far)
    await stage.connect([before.node, *far])
    await stage.commit(before.node, *far)
    text = f"{before.node} lost power in its first sync after a write to {leader}, which needed its copy"
    return Witness(before.node, text, [before, after], [write])


@scenario("what-is-durable-stays", needs=("last_index", POWER, PACKETS))
async def crash_during_truncation(stage: Stage) -> Witness:
    """A former leader loses power while it replaces its stale entries."""
    old, leader = await stage.diverge(stale=stage.rng.randint(10, 20), committed=1)
    leader = await stage.reelect(leader, old.node)
    if await stage.has_compacted(leader, old.reached + 1):
        raise NotReached(f"{old.node} would have got a snapshot instead of entries")
    await stage.drop_messages(old.node)
    return await _crash_while_catching_up(stage, old, "while its stale entries were to be replaced")


@scenario("what-is-durable-stays", needs=("last_index", POWER, PACKETS, SNAPSHOTS))
async def crash_during_snapshot(stage: Stage) -> Witness:
    """A former leader loses power while it is sent a snapshot."""
    old, _ = await stage.diverge(stale=2, committed=1)
    await stage.compact(stage.others(old.node), old.end)
    return await _crash_while_catching_up(stage, old, "while it needed a snapshot")


async def _crash_while_catching_up(stage: Stage, old: Poll, when: str) -> Witness:
    """Reconnects a node, and cuts its power in the first sync after that of the leader's term."""
    delay = await stage.delay([old.node], stage.nodes, share=0.6)
    await stage.connect(stage.nodes)
    await stage.follow(old.node)
    following, crash = stage[old.node], await stage.crash_in_next_sync(old.node)
    await stage.faults.confirm(crash)
    before = stage[old.node]
    after = await restart_alone(stage, crash)
    await stage.undo(delay)
    if not stage.faults.crashes[-1].is_in_sync or before.term != following.term or before.reached > old.reached:
        raise NotReached(f"{old.node} did not lose power in a sync {when}")
    text = f"{old.node} lost power in a sync {when}, and came back with its committed entries up to {old.reached}"
    return Witness(old.node, text, [old, before, after], may_be_luck=after.end == old.end)  # it may have synced a term


@scenario("what-is-durable-stays", needs=("last_index", CRASHES))
async def crash_around_truncation(stage: Stage) -> Witness:
    """A former leader crashes just after it has replaced many stale entries with a few."""
    old, leader = await stage.diverge(stale=stage.rng.randint(10, 20), committed=1)
    await stage.heal()
    await stage.wait_for_tcp()
    await stage.see([old.node], lambda poll: poll.reached > old.reached, f"{old.node} did not catch up")
    before, after = await _crash_at_rest(stage, old.node)
    if await stage.has_compacted(leader, old.reached + 1):
        raise NotReached(f"{old.node} may have got a snapshot instead of entries")
    text = f"{old.node} replaced its stale entries up to {old.end}, {_crashed(stage)}, and came back without them"
    return Witness(old.node, text, [old, before, after], may_be_luck=not stage.shows_snapshots)


@scenario("what-is-durable-stays", needs=("last_index", CRASHES, SNAPSHOTS))
async def crash_around_snapshot(stage: Stage) -> Witness:
    """A former leader crashes just after it has installed a snapshot.

    It may lose one that it has not acknowledged yet. So in a further attempt, a commit depends on its copy."""
    old, leader = await stage.diverge(stale=2, committed=1)
    index = await stage.compact(rest := stage.others(old.node), old.end)
    await stage.heal()
    installed = await stage.installed(old.node, index)
    if stage.attempt:
        await stage.connect(majority := [old.node, leader, *(node for node in rest if node != leader)][: stage.quorum])
        await stage.commit(*majority)
    before, after = await _crash_at_rest(stage, old.node)
    if after.end < before.end and not stage.attempt:
        raise NotReached(f"{old.node} lost a snapshot that it may not have acknowledged")
    if (before.snapshot_index or 0) > (installed.snapshot_index or installed.reached):
        raise NotReached(f"{old.node} had taken a snapshot of its own before it crashed")
    text = f"{old.node} got a snapshot that covers entry {index}, {_crashed(stage)}, and came back with it"
    return Witness(old.node, text, [old, before, after])


async def _crash_at_rest(stage: Stage, node: str) -> tuple[Poll, Poll]:
    """Returns the polls before and after the crash of a node that has stored all that it was sent."""
    await stage.equal_logs()
    await stage.glance()
    crash, before = await stage.crash(node), stage[node]
    return before, await restart_alone(stage, crash)


@scenario("what-is-durable-stays", needs=(DISK, CRASHES))
async def deposed_during_sync(stage: Stage) -> Witness:
    """A leader's entry is replaced while it is still being synced. A crash then shows which of them was stored."""
    rest = stage.others(old := await stage.elect())
    first, disk = stage[old], await stage.slow_disk(old, min(MAX_SYNC_S, 3 * stage.election_s))
    await stage.connect(rest, one_way=[(node, old) for node in rest])
    stage.requests.write(old, stage.requests.new_key())
    await stage.commit(*rest)
    await stage.connect(stage.nodes)
    await stage.undo(disk)
    await settle(stage)
    before, after = await _crash_at_rest(stage, old)
    text = (
        f"{old} was sent a write in term {first.term} and deposed while its disk was slow. Later it {_crashed(stage)}"
    )
    return Witness(old, f"{text}, and came back with the same log", [first, before, after])


@scenario("terms-only-grow", needs=(PAUSE, DISK))
async def newer_term_during_sync(stage: Stage) -> Witness:
    """A follower with a slow disk wakes up to the messages of several newer terms, and its election timer (5.1)."""
    rest = stage.others(sleeper := stage.others(await stage.elect())[0])
    await stage.slow_disk(sleeper, SLOW_SYNC_S)
    for _ in range(WAKE_UPS):
        before, pause = stage[sleeper], await stage.pause(sleeper)
        for _ in range(2):
            leader = await stage.elect(*rest)
            await stage.connect(*star(sleeper, rest))
            await stage.depose(leader)
            await stage.connect(stage.nodes)
            await stage.commit(*rest)
        await stage.undo(pause)
        await stage.follow(sleeper)
        await stage.sleep(5 * SLOW_SYNC_S)
    text = f"{sleeper} woke up in term {before.term} with a slow disk, and went on to term {stage[sleeper].term}"
    return Witness(sleeper, text, [before, stage[sleeper]])
