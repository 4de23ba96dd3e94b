"""A power failure at each disk call of a procedure.

Each round prepares a node, lets its disk fail after one call more than in the round before, and starts the procedure.
"""

from __future__ import annotations

from raftstorm.scenarios import Fault, NotReached, Poll, Stage, Suspicious, Witness, scenario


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
        leader = await stage.elect()
        follower = stage.others(leader)[0]
        majority = stage.others(follower)
        down = await stage.kill(follower)
        index = await stage.compact(majority, stage[leader].end)
        await stage.connect(majority)
        await stage.undo(down)
        crash = await _rejoin_until_crash(stage, stage[follower], calls, goal=index)
        return crash.was_at_disk_call

    steps = await stage.sweep(install)
    return _passed(stage, steps, "rejoined and installed a snapshot")


@scenario("Log recovery", needs=["last_index", "power", "real nodes"])
async def crash_at_each_truncation_step(stage: Stage) -> Witness:
    """A former leader loses power while it replaces its stale entries."""

    async def truncate(calls: int) -> bool:
        for _ in range(3):
            stale, new_leader = await stage.diverge(stale=3, committed=1)
            if not await stage.has_compacted(new_leader, stale.reached + 1):
                crash = await _rejoin_until_crash(stage, stage[stale.node], calls, goal=stale.reached + 1)
                return crash.was_at_disk_call
            await stage.settle()
        raise NotReached(f"{stale.node} would have got a snapshot instead of entries")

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
