"""Procedures of several steps that lose their leader halfway."""

from __future__ import annotations

from typing import Final

from raftstorm.checkers.raft.polled_invariants import ABANDONS_TRANSFER, RECOVERS
from raftstorm.harness.scenarios.faults import MEMBERSHIP, PACKETS, PAUSE
from raftstorm.harness.scenarios.observer import NotReached, Unsupported
from raftstorm.harness.scenarios.progress import serve, settle
from raftstorm.harness.scenarios.scenario import Witness, scenario
from raftstorm.harness.scenarios.stage import SNAPSHOTS, TRANSFER, Stage

INTERRUPTED_TRANSFERS: Final = 8
"""What a step-down leaves of a transfer often depends on a race between threads."""


@scenario("who-is-behind-gets-a-snapshot", needs=(PACKETS, PAUSE, SNAPSHOTS))
async def snapshot_loses_leader(stage: Stage) -> Witness:
    """A node that needs a snapshot loses the leader, and gets a later snapshot from the next one (figure 13)."""
    rest = stage.others(behind := await stage.elect())
    await stage.connect(rest)
    index = await stage.compact(rest, stage[behind].end)
    delay = await stage.delay(rest, [behind], share=0.3)
    await stage.connect(stage.nodes)
    sender = stage[await stage.follow(behind)]
    await stage.sleep(stage.rng.uniform(0, 0.4) * stage.election_s * (not stage.attempt))
    pause = await stage.pause(sender.node)  # that is quicker than a partition
    await stage.connect()
    await stage.undo(pause)
    await stage.depose(sender.node, rest)
    if (waiting := stage[behind]).reached >= index:
        raise NotReached(f"{behind} had its snapshot before the leader could be cut off")
    await stage.undo(delay)
    await stage.connect(rest)
    index = await stage.compact(rest, index)
    await stage.heal()
    text = f"{behind} was waiting for a snapshot from {sender.node} in term {sender.term}, and got one in a later term"
    return Witness(behind, text, [sender, waiting, await stage.installed(behind, index)])


@scenario(ABANDONS_TRANSFER, needs=(TRANSFER,))
async def transfer_loses_leader(stage: Stage) -> Witness:
    """A leader tries to hand over to a node that it cannot reach, steps down, and leads again (dissertation, 3.10)."""
    successor = stage.others(leader := await stage.elect())[0]
    with stage.transferring(
        leader, successor
    ) as errors:  # requests that are meant to fail cannot show that they arrive
        works = await stage.within(4 * stage.election_s, lambda: stage[successor].role == "leader")
    if not works and errors and all(errors):
        raise Unsupported(f"needs a transfer_leadership() that works: a transfer to {successor} failed ({errors[-1]})")
    near, far = stage.halves(leader := await stage.elect())
    first = stage[leader]
    await stage.connect([leader, *near])
    with stage.transferring(leader, far[0]):
        await stage.sleep(stage.election_s / 2)
    for _ in range(INTERRUPTED_TRANSFERS):
        await _serve_as_leader(stage, leader, near)
        with stage.transferring(leader, far[0]):
            await stage.sleep(stage.rng.uniform(1, 3) * stage.election_s)  # a request may time out, and be repeated
            await stage.connect()
            if stage.has_pre_vote and not await stage.steps_down(leader):  # a restart would make it forget the transfer
                await stage.connect(stage.others(leader))
                await stage.elect(*stage.others(leader))
            else:
                await stage.depose(leader)
        near, far = far, near  # they lack the last write, so the same node usually wins
        await stage.connect([leader, *near])
    await _serve_as_leader(stage, leader, near)
    if not works:
        raise NotReached(f"a transfer to the connected node {successor} had no effect", is_final=True)
    text = f"{leader} was asked to hand over to a node that was cut off, lost its majority, and led again"
    return Witness(leader, f"{text}, {INTERRUPTED_TRANSFERS} times", [first, stage[leader]])


async def _serve_as_leader(stage: Stage, node: str, near: list[str]) -> None:
    if await stage.elect(node, *near) != node:
        await settle(stage)
        await stage.lead(node)
        await stage.connect([node, *near])
    await serve(stage, node, ABANDONS_TRANSFER)


@scenario(RECOVERS, needs=("commit", "last_index", MEMBERSHIP, PACKETS))
async def removal_loses_leader(stage: Stage) -> Witness:
    """A leader is cut off when it has appended a new configuration, but not committed it (section 6)."""
    rest = stage.others(leader := await stage.elect())
    delay, before = await stage.delay(rest, [leader], share=0.4), stage[leader]
    removal = stage.faults.begin(MEMBERSHIP, nodes=rest[:1])
    stage.say(f"ask for the removal of {rest[0]}")
    changed = await stage.see([leader], lambda poll: poll.end > before.end, f"{leader} appended no configuration")
    stage.requests.write(leader, stage.requests.new_key())  # its outcome depends on both configurations
    await stage.sleep(0.02)
    await stage.connect(rest)
    halfway = stage[leader]
    await stage.undo(delay)
    await stage.within(3 * stage.election_s, lambda: stage.observer.leader(rest))
    await stage.connect(stage.nodes)
    await stage.within(stage.recovery_s, lambda: removal.result)
    await stage.heal()
    if halfway.reached >= changed.end:
        raise NotReached(f"{leader} had committed the removal before it could be cut off")
    text = f"{leader} was cut off during the removal of {rest[0]}, before it had committed entry {changed.end}"
    await settle(stage)
    await stage.lead(rest[0])
    await serve(stage, rest[0])
    return Witness(leader, text, [before, halfway])
