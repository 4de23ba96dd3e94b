"""A power failure before each disk call of a procedure.

The calls are counted with a power failure that waits for more of them than there can be. Their number varies a little
from round to round, so only a round in which the power failed at a call counts as played.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final

from raftstorm.checkers.cluster.fault_intervals import evidence_with
from raftstorm.checkers.raft.records import Poll
from raftstorm.harness.scenarios.crashes import restart_with_log
from raftstorm.harness.scenarios.faults import KILL, POWER, Fault
from raftstorm.harness.scenarios.observer import NotReached, Unsupported
from raftstorm.harness.scenarios.progress import settle, writing
from raftstorm.harness.scenarios.scenario import Witness, situation
from raftstorm.harness.scenarios.stage import ARMING_S, LONE_START, REAL_NODES, SNAPSHOTS, Stage

STEPS_IN_A_LIST: Final = 3
MAX_STEPS: Final = 100
NEVER: Final = 1_000_000
WRITE_INTERVAL_S: Final = 0.04
"""Many servers look only now and then whether a snapshot is due."""
RULE: Final = "what-is-durable-stays"

Arm = Callable[[str], Awaitable[Fault]]
Round = Callable[[Stage, Arm], Awaitable[tuple[Fault, bool]]]
"""Prepares a node, arms its power failure, and starts the procedure. Returns the fault, and True if it was late."""


async def _play(stage: Stage, play_round: Round, calls: int) -> tuple[Poll, int | None]:
    """Returns the poll after the restart, and how many calls had passed, if the round went as it was meant to."""

    async def arm(node: str) -> Fault:
        polls.append(stage[node])
        fault = stage.faults.begin(POWER, nodes=[node], after_effects=calls)
        await stage.sleep(ARMING_S / 2 * (1 + 2 * stage.attempt))
        stage.say(
            f"count the disk calls of {node}" if calls == NEVER else f"cut the power of {node} at disk call {calls + 1}"
        )
        return fault

    polls: list[Poll] = []
    crash, has_ended = await play_round(stage, arm)
    after = await restart_with_log(stage, crash, polls[0])
    if not crash.result or (report := evidence_with(crash.result, "calls").get(after.node)) is None:
        raise Unsupported("needs the faulty disk of this release, which counts its calls")
    await settle(stage)
    return after, report["calls"] if (has_ended if calls == NEVER else report["at_work"]) else None


async def _crash_at_each_step(stage: Stage, play_round: Round, procedure: str) -> Witness:
    first, total = await _play(stage, play_round, NEVER)
    if not total:
        raise NotReached(f"no disk call could be counted while {first.node} {procedure}")
    if stage.seed is None:
        steps = sorted(stage.rng.sample(range(total), min(total, MAX_STEPS)))
    else:  # so successive seeds go through all steps
        steps = sorted({(stage.seed * STEPS_IN_A_LIST + each) % total for each in range(STEPS_IN_A_LIST)})
    rounds = [await _play(stage, play_round, step) for step in steps]
    # The counted round may have been a short one. So go on until the procedure ends before the power fails.
    while stage.seed is None and total < MAX_STEPS and rounds[-1][1] is not None:
        rounds.append(await _play(stage, play_round, total))
        total += rounds[-1][1] is not None
    if not (polls := [poll for poll, calls in rounds if calls is not None]):
        raise NotReached(f"the power never failed at a disk call while a node {procedure}")
    text = f"a node lost power at {len(polls)} of the {total} disk calls with which it {procedure}, and recovered"
    return Witness(polls[-1].node, text, [first, *polls])


async def _reconnect(stage: Stage, crash: Fault, index: int) -> tuple[Fault, bool]:
    await stage.connect(stage.nodes)
    await stage.wait(lambda: crash.result or stage[crash.stops[0]].reached >= index, "the power did not fail")
    return crash, crash.result is None


@situation(RULE, needs=(POWER, KILL, LONE_START, SNAPSHOTS, REAL_NODES), has_steps=True)
async def crash_at_each_install_step(stage: Stage) -> Witness:
    async def install(stage: Stage, arm: Arm) -> tuple[Fault, bool]:
        down = await stage.kill(node := stage.others(await stage.elect())[0])
        index = await stage.compact(rest := stage.others(node), stage[await stage.elect(*rest)].end)
        await stage.connect(rest)
        await stage.undo(down)
        return await _reconnect(stage, await arm(node), index)

    return await _crash_at_each_step(stage, install, "rejoined and installed a snapshot")


@situation(RULE, needs=("last_index", POWER, REAL_NODES), has_steps=True)
async def crash_at_each_truncation_step(stage: Stage) -> Witness:
    async def truncate(stage: Stage, arm: Arm) -> tuple[Fault, bool]:
        for _ in range(3):
            old, leader = await stage.diverge(stale=3, committed=1)
            if not await stage.has_compacted(leader, old.reached + 1):
                return await _reconnect(stage, await arm(old.node), old.reached + 1)
            await settle(stage)
        raise NotReached(f"{old.node} would have got a snapshot instead of entries")

    return await _crash_at_each_step(stage, truncate, "rejoined and replaced its stale entries")


@situation(RULE, needs=(POWER, SNAPSHOTS, REAL_NODES), has_steps=True)
async def crash_at_each_compaction_step(stage: Stage) -> Witness:
    """The entries between two snapshots predict the next one."""

    async def compact(stage: Stage, arm: Arm) -> tuple[Fault, bool]:
        node = stage.others(leader := await stage.elect())[0]
        await stage.observer.refresh(leader)
        if await _snapshot_of(stage, node) + lead < stage[leader].end:
            await _next_snapshot(stage, node)
        await stage.commit(count=max(1, await _snapshot_of(stage, node) + lead - stage[leader].end))
        await stage.equal_logs()
        await _next_snapshot(stage, node, crash := await arm(node))
        return crash, crash.result is None

    first = await _next_snapshot(stage, node := await stage.elect())
    period = await _next_snapshot(stage, node) - first
    lead = stage[node].reached - first - period // 4  # it includes the entries that the log keeps behind a snapshot
    witness = await _crash_at_each_step(stage, compact, "stored a few entries and compacted its log")
    return witness._replace(may_be_luck=stage.seed is None)  # one entry more before the snapshot shifts every step


async def _snapshot_of(stage: Stage, node: str) -> int:
    assert stage.snapshot_index is not None
    index = 0
    while (later := await stage.snapshot_index(node, index)) > index:
        index = later
    return index


async def _next_snapshot(stage: Stage, node: str, crash: Fault | None = None) -> int:
    """Writes until a node takes a snapshot or loses power. Returns the index of its snapshot."""
    assert stage.snapshot_index is not None
    index, deadline_ns = await _snapshot_of(stage, node), stage.now() + stage.recovery_s * 1e9
    with writing(stage, interval_s=WRITE_INTERVAL_S):
        while not (crash and crash.result) and await stage.snapshot_index(node, index) <= index:
            if stage.now() > deadline_ns:
                raise NotReached(f"{node} took no snapshot after entry {index}", is_final=True)
            await stage.sleep(WRITE_INTERVAL_S / 2)
    return await _snapshot_of(stage, node)
