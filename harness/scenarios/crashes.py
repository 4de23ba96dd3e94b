"""Crashes and slow disks: the persistent state of figures 2 and 13 of the Raft paper.

A node restarts while it is cut off, so that polls show what it had on its disk, and not what a leader has told it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.fault_outcomes import deviation_of
from raftstorm.checkers.traces.quorums import rules_out_vote
from raftstorm.checkers.traces.records import Poll
from raftstorm.harness.scenarios.faults import DISK, PACKETS, PAUSE, POWER, Fault
from raftstorm.harness.scenarios.observer import NotReached
from raftstorm.harness.scenarios.progress import settle
from raftstorm.harness.scenarios.stage import Stage, Witness

MAX_SYNC_S: Final = 2.0
SLOW_SYNC_S: Final = 0.06
WAKE_UPS: Final = 3
"""How often the race between the messages of several terms is repeated."""


async def _restart_alone(stage: Stage, crash: Fault, partners: Sequence[str] = ()) -> Poll:
    """Returns the first poll after the restart. A server that needs a majority for that gets these partners, or all."""
    await stage.faults.confirm(crash)
    group = [*crash.stops, *(partners or stage.others(*crash.stops))]
    await (stage.connect() if stage.starts_alone else stage.connect(group))
    await stage.requests.disconnect(*crash.stops)
    began_ns = stage.now()
    await stage.undo(crash)
    await stage.look()
    if crash.result is not None and deviation_of(crash.result):
        raise NotReached(f"{crash.stops[0]} did not lose power during a sync")
    return stage.since(began_ns, crash.stops[0])[0]


async def crash_after_vote(stage: Stage) -> Witness:
    """A bare majority elects a leader, and crashes."""
    stage.needs(faults=[stage.crash_kind, PAUSE], lone_start=True)
    near, far = stage.halves(old := await stage.elect())
    majority, absent = [near[0], *far], [old, *near[1:]]
    if PACKETS in stage.faults.kinds:  # the leader's first entry would bring another sync
        await stage.delay(majority, majority, share=0.15)
    await stage.connect(majority)
    pause = await stage.pause(*absent)
    leader = stage[await stage.elect(*majority)]
    voters = [node for node in majority if node != leader.node]
    await stage.observer.refresh(*voters)
    after = await _restart_alone(stage, await stage.crash(*voters, leader.node))
    await stage.undo(pause)
    if after.term > leader.term or not all(rules_out_vote(leader, stage[node]) for node in absent):
        raise NotReached("a node began a new election before it was polled")
    text = f"{join_and(voters)} elected {leader.node} in term {leader.term}, and crashed. {after.node} came back"
    return Witness(after.node, f"{text} in term {after.term}", [leader, after])


async def crash_during_vote(stage: Stage) -> Witness:
    """A follower loses power while it stores a new term or a vote."""
    stage.needs(faults=[POWER])
    near, far = stage.halves(await stage.elect())
    before, crash = stage[near[0]], await stage.crash_in_next_sync(near[0])
    is_early = crash.result is not None
    await stage.connect([near[0], *far])
    after = await _restart_alone(stage, crash)
    if is_early:
        raise NotReached(f"{before.node} synced something before the election")
    text = f"{before.node} lost power in its first sync after the leader of term {before.term} was cut off"
    return Witness(before.node, text, [before, after])


async def crash_after_acknowledgement(stage: Stage) -> Witness:
    """A bare majority commits an entry. One of them crashes, and is then the only copy in the next majority."""
    stage.needs(faults=[stage.crash_kind])
    polls = []
    for is_leader in (True, False):
        near, far = stage.halves(leader := await stage.elect())
        holder = leader if is_leader else near[0]
        await stage.connect([leader, *near])
        if DISK in stage.faults.kinds:  # a sync that follows the acknowledgement is then still in progress
            await stage.slow_disk(holder, stage.election_s / 4 / (1 + stage.attempt) ** 2)
        write = stage.requests.write(leader, stage.requests.new_key())
        await stage.wait(write.done, f"{leader} did not respond")
        polls.append(await _restart_alone(stage, await stage.crash(holder), far))
        await stage.undo(*(fault for fault in stage.faults.active if fault.result and fault.result.f == DISK))
        if not write.is_ok:
            raise NotReached(f"{leader} did not acknowledge the write")
        await stage.connect([holder, *far])
        await stage.commit(holder, *far)
        if is_leader:
            await settle(stage)
    text = f"the leader {polls[0].node}, and later the follower {holder}, crashed after a commit that needed its copy"
    return Witness(holder, text, polls)


async def crash_during_append(stage: Stage) -> Witness:
    """A follower loses power while it stores an entry that the leader cannot commit without it."""
    stage.needs(faults=[POWER])
    near, far = stage.halves(leader := await stage.elect())
    await stage.connect([leader, *near])
    before, crash = stage[near[0]], await stage.crash_in_next_sync(near[0])
    is_early = crash.result is not None
    stage.requests.write(leader, stage.requests.new_key())
    after = await _restart_alone(stage, crash, far)
    if is_early:
        raise NotReached(f"{before.node} synced something before the write")
    await stage.connect([before.node, *far])
    await stage.commit(before.node, *far)
    return Witness(
        before.node, f"{before.node} lost power in its first sync after a write to {leader}", [before, after]
    )


async def crash_around_truncation(stage: Stage) -> Witness:
    """A former leader crashes while it replaces its stale entries, and again just after."""
    stage.needs("last_index", faults=[stage.crash_kind])
    old, leader, _ = await stage.diverge(stale=stage.rng.randint(10, 20), committed=1)
    goal = stage[leader].reached
    during = await _crash_while_catching_up(stage, old.node, goal)
    await stage.commit()
    replaced = await stage.see([old.node], lambda poll: poll.reached >= goal, f"{old.node} did not catch up")
    after = await _restart_alone(stage, await stage.crash(old.node))
    text = f"{old.node} crashed {during}after it had replaced its stale entries up to {old.end}"
    return Witness(old.node, text, [old, replaced, after])


async def crash_around_snapshot(stage: Stage) -> Witness:
    """A former leader crashes while it is sent a snapshot, and again just after it has installed one."""
    stage.needs(faults=[stage.crash_kind], snapshots=True)
    old, _, _ = await stage.diverge(stale=2, committed=1)
    index = await stage.compact(stage.others(old.node), old.end)
    during = await _crash_while_catching_up(stage, old.node, index)
    installed = await stage.installed(old.node, index)
    after = await _restart_alone(stage, await stage.crash(old.node))
    text = f"{old.node} crashed {during}after it had got a snapshot that covers entry {index}"
    return Witness(old.node, text, [old, installed, after])


async def _crash_while_catching_up(stage: Stage, node: str, goal: int) -> str:
    """Reconnects a node, and cuts its power in the first sync after that of the leader's term.

    Returns the words for the witness, which are empty if that was not possible."""
    if {POWER, PACKETS} - stage.faults.kinds.keys():
        await stage.heal()
        return ""
    delay = await stage.delay(stage.nodes, [node], share=0.3)
    await stage.connect(stage.nodes)
    await stage.follow(node)
    is_behind = stage[node].reached < goal
    crash = await stage.faults.confirm(await stage.crash_in_next_sync(node))
    await stage.undo(crash, delay)
    return "in a sync while it caught up, and " if is_behind and crash.result and not deviation_of(crash.result) else ""


async def _depose_during_sync(stage: Stage) -> None:
    """A leader's entry is replaced while it is still being synced. A crash then shows which of them was stored."""
    rest = stage.others(old := await stage.elect())
    disk = await stage.slow_disk(old, min(MAX_SYNC_S, 3 * stage.election_s))
    await stage.connect(rest, one_way=[(node, old) for node in rest])
    stage.requests.write(old, stage.requests.new_key())
    await stage.commit(*rest)
    await stage.connect(stage.nodes)
    await stage.undo(disk)
    await settle(stage)
    if stage.crash_kind in stage.faults.kinds:
        await _restart_alone(stage, await stage.crash(old))
        await settle(stage)


async def newer_term_during_sync(stage: Stage) -> Witness:
    """A follower with a slow disk wakes up to the messages of several newer terms, and its election timer (5.1)."""
    stage.needs(faults=[PAUSE, DISK])
    await _depose_during_sync(stage)
    rest = stage.others(sleeper := stage.others(await stage.elect())[0])
    await stage.slow_disk(sleeper, SLOW_SYNC_S)
    for _ in range(WAKE_UPS):
        before, pause = stage[sleeper], await stage.pause(sleeper)
        for _ in range(2):
            leader = await stage.elect(*rest)
            await stage.connect(*([node, sleeper] for node in rest))
            await stage.depose(leader)
            await stage.connect(stage.nodes)
            await stage.commit(*rest)
        await stage.undo(pause)
        await stage.follow(sleeper)
        await stage.sleep(5 * SLOW_SYNC_S)
    text = f"{sleeper} woke up in term {before.term} with a slow disk, and went on to term {stage[sleeper].term}"
    return Witness(sleeper, text, [before, stage[sleeper]])
