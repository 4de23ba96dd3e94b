"""A node whose writes fail, and then one whose syncs fail. The server may exit, and is restarted after the repair.

The node's copy or vote is needed for a majority. If that majority succeeds all the same, a crash shows what is missing.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final, NoReturn

from raftstorm.checkers.events import EventType
from raftstorm.checkers.raft.records import Poll
from raftstorm.harness.plugins.node.capabilities import DiskFailure
from raftstorm.harness.scenarios.crashes import restart_alone, restart_with_log
from raftstorm.harness.scenarios.faults import DISK, Fault
from raftstorm.harness.scenarios.observer import NotReached, Suspicious, campaigns
from raftstorm.harness.scenarios.progress import settle
from raftstorm.harness.scenarios.scenario import Witness, situation
from raftstorm.harness.scenarios.stage import CRASHES, READS, Nodes, Stage

CALLS: Final = {DiskFailure.WRITES: "writes", DiskFailure.SYNCS: "syncs"}


async def _fail(stage: Stage, node: str, failure: DiskFailure) -> Fault:
    return await stage.inject(f"let the {CALLS[failure]} of {node} fail", DISK, nodes=[node], shape=failure.value)


async def _show_loss(stage: Stage, disk: Fault, partners: Nodes, what: str) -> NoReturn:
    await stage.connect()
    await stage.undo(disk)
    await stage.look()
    await restart_alone(stage, await stage.crash(*disk.stops), partners)
    await stage.connect([*disk.stops, *partners])
    await stage.commit(*disk.stops, *partners)
    raise Suspicious(f"{what} while the disk of {disk.stops[0]} was failing")


async def _each_failure(stage: Stage, play: Callable[[DiskFailure], Awaitable[str]], text: str) -> Witness:
    polls = []
    for failure in CALLS:
        node = await play(failure)
        await settle(stage)
        before = stage[node]
        await restart_with_log(stage, await stage.crash(node), before)  # it may have caught up only in memory
        await settle(stage)
        polls.append(stage[node])
    text += ", whether its writes or its syncs failed"
    text += ". It caught up after the repair, which restarts a server that has exited, and again after a crash"
    return Witness(node, text, polls)


async def _write_needing(stage: Stage, failure: DiskFailure, *, is_leader: bool) -> str:
    near, far = stage.halves(leader := await stage.elect())
    await stage.connect_clients(leader, 1)
    await stage.connect([leader, *near])
    disk = await _fail(stage, node := leader if is_leader else near[0], failure)
    before, write = stage[leader], stage.requests.write(leader, stage.requests.new_key())
    await stage.within(3 * stage.election_s, write.done)
    if write.is_ok:
        await _show_loss(stage, disk, far, f"{leader} acknowledged a write")
    is_refused = write.completion and write.completion.type is EventType.FAIL and not is_leader
    if before.role != "leader" or is_refused:
        raise NotReached(f"{leader} may not have accepted the write")
    return node


@situation("leaders-count-what-is-durable", needs=(DISK, CRASHES, READS))
async def leader_cannot_store(stage: Stage) -> Witness:
    text = "no write was acknowledged without the leader's own copy"
    return await _each_failure(stage, lambda failure: _write_needing(stage, failure, is_leader=True), text)


@situation("entries-are-durable-first", needs=(DISK, CRASHES, READS))
async def follower_cannot_store(stage: Stage) -> Witness:
    text = "no write was acknowledged without the copy of a follower that it needed"
    return await _each_failure(stage, lambda failure: _write_needing(stage, failure, is_leader=False), text)


@situation("votes-are-durable-first", needs=(DISK, CRASHES))
async def voter_cannot_store(stage: Stage) -> Witness:
    """The voter would exit at a campaign of its own. So it gets an older log with pre-vote, or else a leader."""

    async def elect(failure: DiskFailure) -> str:
        (voter, *near), far = stage.halves(leader := await stage.elect())
        await stage.equal_logs()
        led = [leader, *far] if stage.has_pre_vote else [leader, voter, *near]
        await stage.connect(led)
        await (stage.commit(*led) if stage.has_pre_vote else stage.see(far, campaigns, f"{far[0]} began no election"))
        disk, began_ns, term = await _fail(stage, voter, failure), stage.now(), stage[leader].term

        def polls(role: str) -> list[Poll]:
            return [each for each in stage.since(began_ns, voter, *far) if each.term > term and role in each.role]

        if not stage.has_pre_vote:  # it may ignore candidates while it has a leader
            await stage.connect(led, [voter, *far])
            await stage.within(2 * stage.election_s, lambda: polls("leader"))
        await stage.connect([voter, *far])
        if winner := await stage.within(4 * stage.election_s, lambda: polls("leader")):
            await _show_loss(stage, disk, [leader, *near], f"{winner[0].node} was elected")
        if all(each.node == voter for each in polls("candidate")):
            raise NotReached(f"no candidate asked {voter} for its vote")
        return voter

    witness = await _each_failure(stage, elect, "no candidate won without the stored vote of a node that it needed")
    return witness._replace(may_be_luck=not stage.has_pre_vote)
