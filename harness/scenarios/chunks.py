"""A snapshot of many chunks, whose transfer is interrupted (figure 13, steps 2 to 4).

No status shows a chunk. So one transfer on a slow link is timed, and the next is interrupted shortly before that time.
"""

from __future__ import annotations

from typing import Final

from raftstorm.checkers.raft.records import Poll
from raftstorm.harness.scenarios.faults import KILL, PACKETS
from raftstorm.harness.scenarios.observer import NotReached
from raftstorm.harness.scenarios.progress import settle
from raftstorm.harness.scenarios.scenario import Witness, situation
from raftstorm.harness.scenarios.stage import CONCURRENT_REQUESTS, SNAPSHOTS, Nodes, Stage

KEYS: Final = 4 * CONCURRENT_REQUESTS
DELAY_SHARE: Final = 0.4


async def add_keys(stage: Stage, among: Nodes) -> None:
    """Makes a snapshot larger than any heartbeat."""
    for _ in range(KEYS // CONCURRENT_REQUESTS):
        leader, requests = await stage.elect(*among), stage.requests
        await stage.responses(leader, [requests.write(leader, requests.new_key()) for _ in range(CONCURRENT_REQUESTS)])
    stage.say(f"write {KEYS} new keys")


async def slow_down_snapshots(stage: Stage, node: str) -> None:
    """Large values take TCP several round trips. A limit on the bandwidth would also keep the heartbeats waiting."""
    leader = await stage.elect(*(rest := stage.others(node)))
    await stage.responses(leader, stage.requests.write_large_values(leader))
    await stage.delay(rest, [node], DELAY_SHARE)


async def _interrupt_snapshot(stage: Stage, *, at_sender: bool = False) -> tuple[Poll, int, str]:
    """Returns the receiver's poll, an index that only the snapshot can bring it, and how far the transfer is."""
    await add_keys(stage, stage.nodes)
    rest = stage.others(node := stage.others(await stage.elect())[0])
    await slow_down_snapshots(stage, node)
    for is_timed in (True, False):
        down = await stage.kill(node)
        index = await stage.compact(rest, stage[await stage.elect(*rest)].end)
        await stage.undo(down)
        await stage.follow(node)
        began_ns = stage.now()
        if is_timed:
            whole_s = ((await stage.installed(node, index)).polled - began_ns) / 1e9
    # A leader may take long to reconnect. But its last chunk takes a round trip.
    part_s = whole_s - 0.7 * stage.delay_s(DELAY_SHARE) * (1 + stage.attempt / 2)
    part_s -= at_sender * stage.delay_s(DELAY_SHARE)  # what it has sent by then still arrives
    if part_s <= 0:
        raise NotReached(f"a snapshot took only {whole_s:.2f} s on a slow link", is_final=True)
    await stage.sleep(part_s)
    return stage[node], index, f"after {part_s:.2f} s of a wait for a snapshot that had taken {whole_s:.2f} s before"


@situation("snapshots-hold-the-state", needs=(PACKETS, KILL, SNAPSHOTS))
async def snapshot_receiver_restarts(stage: Stage) -> Witness:
    """A follower restarts between two chunks of a snapshot."""
    waiting, index, when = await _interrupt_snapshot(stage)
    down = await stage.kill(waiting.node)
    if stage[waiting.node].reached >= index:
        raise NotReached(f"{waiting.node} had its snapshot before it could be stopped")
    await stage.undo(down)
    installed = await stage.installed(waiting.node, index)
    return Witness(waiting.node, f"{waiting.node} was killed {when}", [waiting, installed], may_be_luck=True)


@situation("who-is-behind-gets-a-snapshot", needs=(PACKETS, KILL, SNAPSHOTS))
async def snapshot_sender_is_lost(stage: Stage) -> Witness:
    """A leader is killed between two chunks, and the next one sends the rest or begins again."""
    waiting, index, when = await _interrupt_snapshot(stage, at_sender=True)
    down = await stage.kill(sender := await stage.follow(waiting.node))
    await stage.elect(*stage.others(sender))
    await stage.undo(down)
    await settle(stage)
    installed = await stage.installed(waiting.node, index)
    if any(poll.reached >= index and poll.term == waiting.term for poll in stage.since(waiting.polled, waiting.node)):
        raise NotReached(f"{sender} had sent the whole snapshot before it was killed")
    text = f"the leader {sender} was killed {when}, and {waiting.node} got one in a later term"
    return Witness(waiting.node, text, [waiting, installed], may_be_luck=True)
