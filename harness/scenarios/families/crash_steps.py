"""A power failure at each disk call of a procedure, and an error at each distinct call.

Each round prepares a node, sets the fault for a call that no earlier round has had, and starts the procedure.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final, NamedTuple

from raftstorm.scenarios import Fault, LostRace, NotReached, Poll, Stage, Suspicious, Unsupported, Witness, scenario

MAX_DISTINCT_CALLS: Final = 40
LOST_ROUNDS: Final = 3
CALL_WAIT_S: Final = 2.0
"""A procedure gets this long for its next call, and three elections."""
EXIT_S: Final = 1.0
"""A server gets this long to exit after an error, before its disk is repaired."""


class Procedure(NamedTuple):
    node: str
    start: Callable[[], Awaitable[object]]
    is_over: Callable[[], Awaitable[bool]]


async def _fall_behind_snapshot(stage: Stage) -> tuple[str, int]:
    """Returns a node that is cut off, and an index that it can only get with a snapshot."""
    leader = await stage.elect()
    follower = stage.others(leader)[0]
    majority = stage.others(follower)
    down = await stage.kill(follower)
    index = await stage.compact(majority, stage[leader].end)
    await stage.connect(majority)
    await stage.undo(down)
    return follower, index


async def _get_stale_entries(stage: Stage) -> tuple[str, int]:
    """Returns a node that is cut off, and the first index at which its entries must be replaced."""
    for _ in range(3):
        stale, new_leader = await stage.diverge(stale=3, committed=1)
        if not await stage.has_compacted(new_leader, stale.reached + 1):
            return stale.node, stale.reached + 1
        await stage.settle()
    raise NotReached(f"{stale.node} would have got a snapshot instead of entries")


def _passed(stage: Stage, steps: int, procedure: str) -> Witness:
    followers = [node for node in stage.nodes if not stage[node].is_leader]
    text = f"a node lost power at each of the {steps} disk calls with which it {procedure}, and recovered"
    return Witness(followers[0], text)


async def _rejoin_until_crash(stage: Stage, before: Poll, calls: int, goal: int) -> Fault:
    crash = await stage.crash_after_disk_calls(before.node, calls)
    await stage.connect(stage.nodes)
    await stage.wait(lambda: crash.is_verified or stage[before.node].reached >= goal, "the power did not fail")
    await stage.restart_with_log(crash, before)
    return crash


@scenario("Log recovery", needs=["power", "kill", "status without a majority", "snapshots", "real nodes"])
async def crash_at_each_install_step(stage: Stage) -> Witness:
    """A node loses power while it installs a snapshot."""

    async def install(calls: int) -> bool:
        follower, index = await _fall_behind_snapshot(stage)
        crash = await _rejoin_until_crash(stage, stage[follower], calls, goal=index)
        return crash.was_at_disk_call

    steps = await stage.sweep(install)
    return _passed(stage, steps, "rejoined and installed a snapshot")


@scenario("Log recovery", needs=["last_index", "power", "real nodes"])
async def crash_at_each_truncation_step(stage: Stage) -> Witness:
    """A former leader loses power while it replaces its stale entries."""

    async def truncate(calls: int) -> bool:
        old_leader, index = await _get_stale_entries(stage)
        crash = await _rejoin_until_crash(stage, stage[old_leader], calls, goal=index)
        return crash.was_at_disk_call

    steps = await stage.sweep(truncate)
    return _passed(stage, steps, "rejoined and replaced its stale entries")


@scenario("Log recovery", needs=["power", "snapshots", "real nodes"])
async def crash_at_each_compaction_step(stage: Stage) -> Witness:
    """A follower loses power while it takes a snapshot of its own."""

    async def compact(calls: int) -> bool:
        leader = await stage.elect()
        follower = stage.others(leader)[0]
        entries_left = await stage.approach_snapshot(follower, share=0.4)
        before = stage[follower]
        index = await stage.snapshot_index(follower)
        crash = await stage.crash_after_disk_calls(follower, calls)
        # The entries come in one batch, since each further one before the snapshot would shift every step.
        writes = [stage.write(leader) for _ in range(entries_left)]
        await stage.responses(leader, writes)
        await stage.restart_with_log(crash, before)
        if not crash.was_at_disk_call and await stage.snapshot_index(follower) <= index:
            raise NotReached(f"{follower} took no snapshot when one was expected")
        return crash.was_at_disk_call

    steps = await stage.sweep(compact)
    return _passed(stage, steps, "stored a batch of entries and compacted its log")


@scenario("Term persistence", needs=["power", "status without a majority", "real nodes"])
async def crash_at_each_vote_step(stage: Stage) -> Witness:
    """A node loses power while it stores a new term and a vote, which may be two writes (hashicorp/raft 661)."""

    async def vote(calls: int) -> bool:
        # A candidate stores its term and its vote together, so its later calls are not those of a node that votes.
        is_step = False
        for _ in range(3):
            was_at_disk_call, was_candidate = await take_part(calls)
            is_step |= was_at_disk_call
            if not was_candidate:
                break
            await stage.settle()
        return is_step

    async def take_part(calls: int) -> tuple[bool, bool]:
        # An earlier round may have shown that it is missing. A node with links is told its term, and may vote again.
        stage.needs("status without a majority")
        old_leader = await stage.elect()
        await stage.equal_logs()
        leading = stage[old_leader]
        followers = stage.others(old_leader)
        # Only a stale vote for the old leader can be told from a new one, since that node will not ask again.
        voter = max(followers, key=lambda node: stage[node].vote == leading.vote)
        _, partners = stage.halves(old_leader, voter)
        before = stage[voter]
        crash = await stage.crash_after_disk_calls(voter, calls)
        await stage.connect([voter, *partners])
        await stage.confirm(crash)
        has_won = stage[voter].is_leader
        after = await stage.restart_with_log(crash, before)
        if after.term < before.term:
            raise Suspicious(f"{voter} came back in term {after.term} from term {before.term}")
        if after.term > leading.term and leading.vote and after.vote == leading.vote:
            what = f"{voter} came back with a vote for {old_leader} in term {after.term}, in which that had not asked"
            raise Suspicious(what, "Vote persistence")
        has_voted_for_itself = after.term > before.term and after.vote == voter
        return crash.was_at_disk_call, has_won or has_voted_for_itself

    steps = await stage.sweep(vote)
    return _passed(stage, steps, "took part in an election")


# One call fails, and the server is left running. It may exit, and is then restarted.


async def _fail_each_call(stage: Stage, prepare: Callable[[], Awaitable[Procedure]], what: str) -> Witness:
    failed_calls: list[str] = []
    lost_rounds = 0
    while len(failed_calls) < MAX_DISTINCT_CALLS:
        try:
            procedure = await prepare()
            call = await _fail_new_call(stage, procedure, failed_calls)
        except NotReached as reason:
            lost_rounds += 1
            if reason.is_final or lost_rounds == LOST_ROUNDS:
                raise
            stage.say(f"repeat the round, because {reason}")
            await stage.settle()
            continue
        lost_rounds = 0
        if not call:
            stage.require(failed_calls, f"{procedure.node} made no disk call while it {what}")
            stage.require(stage.must_catch_up(procedure.node), f"{procedure.node} does not promise to catch up")
            text = f"each of the {len(failed_calls)} distinct disk calls with which a node {what} failed once"
            text += ". It caught up, after a restart if it had exited or stopped serving"
            return Witness(procedure.node, text, has_races=False)
        failed_calls.append(call)
    raise Unsupported(f"a procedure with fewer than {MAX_DISTINCT_CALLS} distinct disk calls")


async def _fail_new_call(stage: Stage, procedure: Procedure, failed_calls: list[str]) -> str:
    """Returns the call from whose error the cluster has recovered, or "" if the procedure has no further one."""
    node = procedure.node
    wait_s = CALL_WAIT_S + 3 * stage.election_s
    began = stage.now()
    failure = await stage.fail_disk_call(node, failed_calls, wait_s)
    may_be_late = stage.was_overloaded(began)
    await procedure.start()
    await stage.wait(lambda: failure.is_verified, "the disk did not respond", wait_s + stage.recovery_s)
    if not failure.failed_call:
        await stage.undo(failure)
        if may_be_late:
            raise LostRace(f"the disk of {node} may not have been ready when the procedure began")
        if not await procedure.is_over():
            raise LostRace(f"{node} had not finished after {wait_s:.1f} s")
        return ""

    stage.say(f"a call of {node} has failed: {failure.failed_call}")
    await stage.sleep(EXIT_S)
    await stage.connect(stage.nodes)
    await stage.undo(failure)
    await stage.settle()
    down = await stage.kill(node)  # it may have caught up only in memory, and have left files that do not fit together
    await stage.undo(down)
    await stage.settle()
    return failure.failed_call


async def _rejoining(stage: Stage, fall_behind: Callable[[Stage], Awaitable[tuple[str, int]]]) -> Procedure:
    node, index = await fall_behind(stage)

    async def has_caught_up() -> bool:
        return stage[node].reached >= index

    return Procedure(node, partial(stage.connect, stage.nodes), has_caught_up)


@scenario("Follower catch-up", needs=["disk", "kill", "status without a majority", "snapshots", "real nodes"])
async def error_at_each_install_step(stage: Stage) -> Witness:
    """One disk call fails while a node installs a snapshot."""
    prepare = partial(_rejoining, stage, _fall_behind_snapshot)
    return await _fail_each_call(stage, prepare, "rejoined and installed a snapshot")


@scenario("Follower catch-up", needs=["last_index", "disk", "kill", "real nodes"])
async def error_at_each_truncation_step(stage: Stage) -> Witness:
    """One disk call fails while a former leader replaces its stale entries."""
    prepare = partial(_rejoining, stage, _get_stale_entries)
    return await _fail_each_call(stage, prepare, "rejoined and replaced its stale entries")


@scenario("Follower catch-up", needs=["disk", "kill", "snapshots", "real nodes"])
async def error_at_each_compaction_step(stage: Stage) -> Witness:
    """One disk call fails while a follower takes a snapshot of its own."""

    async def prepare() -> Procedure:
        leader = await stage.elect()
        follower = stage.others(leader)[0]
        entries_left = await stage.approach_snapshot(follower, share=0.4)
        index = await stage.snapshot_index(follower)

        async def write() -> None:
            await stage.responses(leader, [stage.write(leader) for _ in range(entries_left)])

        async def has_snapshot() -> bool:
            return await stage.snapshot_index(follower) > index

        return Procedure(follower, write, has_snapshot)

    return await _fail_each_call(stage, prepare, "stored a batch of entries and compacted its log")


@scenario("Follower catch-up", needs=["disk", "kill", "real nodes"])
async def error_at_each_vote_step(stage: Stage) -> Witness:
    """One disk call fails while a node takes part in an election that needs it."""

    async def prepare() -> Procedure:
        old_leader = await stage.elect()
        await stage.equal_logs()
        near, far = stage.halves(old_leader)
        majority = [near[0], *far]

        async def has_leader() -> bool:
            return stage.leader_among(*majority) is not None

        return Procedure(near[0], partial(stage.connect, majority), has_leader)

    return await _fail_each_call(stage, prepare, "took part in an election")
