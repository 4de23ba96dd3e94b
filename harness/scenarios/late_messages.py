"""Messages that arrive after newer ones, or after their receiver has restarted.

One connection is held, so only a server that then uses another lets a message be overtaken. No record shows what a
connection carried: only its size distinguishes entries or a snapshot from a heartbeat.
"""

from __future__ import annotations

from itertools import product
from typing import Final

from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.coverage.fault_coverage import affected_traffic
from raftstorm.checkers.raft.records import Poll
from raftstorm.harness.scenarios.campaigns import open_ballot
from raftstorm.harness.scenarios.chunks import add_keys
from raftstorm.harness.scenarios.faults import KILL, PACKETS, PAUSE, Fault
from raftstorm.harness.scenarios.observer import NotReached, Suspicious, Unsupported, campaigns
from raftstorm.harness.scenarios.progress import settle
from raftstorm.harness.scenarios.scenario import Witness, situation
from raftstorm.harness.scenarios.stage import LONE_START, REAL_NODES, SNAPSHOTS, Stage

SIZES: Final = (140, 200, 300, 450, 700, 1000)
SNAPSHOT_BYTES: Final = 300
BURST: Final = 6
KEEPS_RUNNING: Final = "nodes-keep-running"


async def _hold(stage: Stage, sender: str, receiver: str, size: int = 0) -> Fault:
    text = f"hold the next connection on which {sender} sends {receiver} {f'{size} bytes at once' if size else 'data'}"
    return await stage.inject(text, PACKETS, links=[(sender, receiver)], connection=1, min_bytes=size or 1)


async def _above_heartbeat(stage: Stage) -> int:
    """Returns the smallest size at which a hold catches nothing from an idle leader."""
    for size in () if stage.above_heartbeat else SIZES:
        await settle(stage)
        hold = await _hold(stage, leader := await stage.elect(), stage.others(leader)[0], size)
        await stage.sleep(stage.election_s)
        await stage.undo(hold)
        if affected_traffic(hold.ending and hold.ending.evidence) == 0:
            stage.above_heartbeat = size
            break
    if not stage.above_heartbeat:
        raise Unsupported(f"needs heartbeats of less than {SIZES[-1]} bytes")
    return stage.above_heartbeat


async def _overtake(stage: Stage, leader: Poll, node: str) -> None:
    """Waits until a node has what its leader has committed, in spite of the hold."""
    await stage.within(stage.observer.limit_s, lambda: stage[node].reached >= leader.reached)
    if stage[node].reached < leader.reached or stage[node].term != leader.term:
        reason = f"{node} did not catch up in term {leader.term} while one connection was held"
        raise NotReached(f"{reason}, so its messages may always arrive in order", is_final=True)


async def _release(stage: Stage, hold: Fault, node: str) -> tuple[Poll, Poll]:
    """Returns the receiver's polls before and after. By the time that the end is verified, its term may be over."""
    before = stage[node]
    hold.lifecycle.give_up()
    await stage.glance()
    return before, stage[node]


async def _confirm_release(stage: Stage, hold: Fault, leader: Poll, after: Poll) -> None:
    await stage.undo(hold)
    if not affected_traffic(hold.ending and hold.ending.evidence):
        raise NotReached(f"no message to {after.node} was large enough to be held")
    if after.term != leader.term:
        raise NotReached(f"term {leader.term} may have been over before the held connection was released")


async def _release_to_deciding_copy(stage: Stage, hold: Fault, leader: Poll, node: str, what: str) -> Witness:
    """The leader cannot repair the node's log, and the next majority has no other copy of the last commit."""
    near, far = stage.halves(leader.node, node)
    await stage.connect([leader.node, *near])
    await stage.commit(leader.node, *near, count=2, together=False)
    await stage.connect(one_way=product([leader.node], near))
    before, after = await _release(stage, hold, node)
    await stage.connect([node, *far])
    await stage.commit(node, *far)
    if after.last_index is not None and after.end < before.end:  # a commit index may fall
        raise Suspicious(f"the log of {node} shrank to entry {after.end}")
    await stage.connect(stage.nodes)  # the end of a hold is slow to verify on a link that is cut
    await _confirm_release(stage, hold, leader, after)
    text = f"a held connection from {leader.node} to {node} was released {what}, and {node} kept its log"
    return Witness(node, text, [leader, before, after], may_be_luck=True)  # no record dates the release


async def _overtaken_append(stage: Stage) -> tuple[Fault, Poll, str]:
    size, node = await _above_heartbeat(stage), stage.others(leader := await stage.elect())[0]
    await stage.connect_clients(leader, BURST)
    hold, term = await _hold(stage, leader, node, size), stage[leader].term
    await stage.commit(count=BURST)
    if (committed := stage[await stage.commit()]).term != term:
        raise NotReached(f"{leader} lost its leadership while one connection was held", is_final=bool(stage.attempt))
    await _overtake(stage, committed, node)
    return hold, committed, node


@situation("only-conflicts-are-cut", needs=(PACKETS, REAL_NODES))
async def late_append(stage: Stage) -> Witness:
    """A follower gets an append after later ones of the same term (figure 2, AppendEntries, step 3)."""
    await _above_heartbeat(stage)
    index = stage[await stage.commit()].end
    witness = await _release_to_deciding_copy(stage, *await _overtaken_append(stage), "after later entries")
    covered = witness.polls[-1].snapshot_index
    if await stage.has_compacted(witness.node, index + 1) if covered is None else covered > index:
        raise NotReached(f"a snapshot of {witness.node} covered the entries that were held")
    return witness


@situation("only-conflicts-are-cut", needs=(PACKETS, SNAPSHOTS, REAL_NODES))
async def late_append_below_snapshot(stage: Stage) -> Witness:
    """Its entries are older than the follower's snapshot."""
    hold, leader, node = await _overtaken_append(stage)
    await stage.compact(stage.nodes, leader.end)
    return await _release_to_deciding_copy(stage, hold, leader, node, "after later entries and a compaction")


@situation("logs-outlive-snapshots", needs=(PACKETS, KILL, SNAPSHOTS, REAL_NODES))
async def late_snapshot(stage: Stage) -> Witness:
    """A follower gets a snapshot again, after it has installed one and gone on (figure 13, step 6)."""
    size = max(SNAPSHOT_BYTES, await _above_heartbeat(stage))
    down = await stage.kill(node := stage.others(await stage.elect())[0])
    await add_keys(stage, rest := stage.others(node))
    index = await stage.compact(rest, stage[await stage.elect(*rest)].end)
    hold, leader = await _hold(stage, name := await stage.elect(*rest), node, size), stage[name]
    await stage.undo(down)
    await _overtake(stage, leader, node)
    await stage.compact(stage.nodes, (await stage.installed(node, index)).end)  # its log then lacks the old one's end
    return await _release_to_deciding_copy(stage, hold, leader, node, "after two snapshots and later entries")


@situation("matches-are-true", needs=(PACKETS, KILL, REAL_NODES))
async def late_rejection(stage: Stage) -> Witness:
    """A new leader gets the first response of a follower that was behind, after that node has caught up."""
    down = await stage.kill(node := stage.others(await stage.elect())[0])
    name = await stage.reelect(await stage.commit(*stage.others(node), count=3), node)
    await stage.connect(stage.nodes)
    hold, leader = await _hold(stage, node, name), stage[name]
    await stage.undo(down)
    await _overtake(stage, leader, node)
    await _overtake(stage, stage[await stage.commit(count=2, together=False)], node)
    before, after = await _release(stage, hold, name)
    await _confirm_release(stage, hold, leader, after)
    return Witness(
        name,
        f"the first connection on which {node} sent to {name} was released after {node} had caught up",
        [before, after],
    )


async def _restart_before_responses(stage: Stage, old: Poll, pause: Fault, what: str) -> Witness:
    """Restarts a node whose requests wait for paused nodes, and wakes those up before it can begin an election."""
    back = await stage.restart(down := await stage.kill(old.node))
    await stage.undo(pause, down)
    await stage.look()
    if back.term != old.term or campaigns(back) or stage[pause.stops[0]].term < old.term:
        raise NotReached(f"{old.node} had left term {old.term} before the others could respond")
    text = f"{old.node} restarted as a follower of term {old.term}, and then {join_and(sorted(pause.stops))} got {what}"
    return Witness(old.node, text, [old, back], may_be_luck=True)  # their timers may fire before they respond


@situation(KEEPS_RUNNING, needs=(PAUSE, KILL, LONE_START))
async def acknowledgement_after_restart(stage: Stage) -> Witness:
    """A former leader gets responses of its own term, for which it has no state."""
    leader = await stage.elect()
    old, pause = stage[leader], await stage.pause(*stage.others(leader))
    stage.requests.write(leader, stage.requests.new_key())
    await stage.sleep(stage.election_s / 4)
    return await _restart_before_responses(stage, old, pause, "its earlier appends")


@situation(KEEPS_RUNNING, needs=(PAUSE, KILL, LONE_START))
async def vote_after_restart(stage: Stage) -> Witness:
    """So does a former candidate."""
    ballot = await open_ballot(stage)
    return await _restart_before_responses(stage, ballot.candidate, ballot.pause, "its earlier vote request")
