"""Logs that end just before, at and just after the last entry of a snapshot. Real bugs there are off by one."""

from __future__ import annotations

from raftstorm.scenarios import LostRace, Stage, Unsupported, Witness, names, scenario


@scenario(
    "Follower catch-up",
    needs=["kill", "snapshots"],
    variants={
        "two entries short": {"missing": 2},
        "one entry short": {"missing": 1},
        "at its end": {"missing": 0},
    },
)
async def follower_meets_snapshot(stage: Stage, missing: int) -> Witness:
    """A follower returns with a log that ends at the end of the leader's snapshot, or just before it."""
    leader = await stage.elect()
    follower = stage.others(leader)[0]
    expected = await stage.expect_snapshot(leader, entries_left=missing)
    before = stage[follower]
    down = await stage.kill(follower)
    index = await stage.reach_snapshot(leader, after=expected.after)
    leading = stage[leader]
    await stage.undo(down)
    await stage.within(2 * stage.election_s, lambda: stage[follower].reached >= index)
    await stage.settle()

    if index != before.end + missing or not leading.is_leader:
        raise LostRace(f"the log of {follower} ended at entry {before.end}, and the snapshot of {leader} at {index}")
    stage.require(stage.must_catch_up(follower), f"{follower} does not promise to catch up")
    text = f"{follower} returned with a log up to entry {before.end}"
    text += f" when the snapshot of {leader} was known to cover entry {index}, and caught up"
    return Witness(follower, text, [before, leading, stage[follower]])


@scenario(
    "Availability with a majority",
    needs=["kill", "snapshots"],
    variants={
        "one entry after it": {"later_entries": 1, "restarts": False},
        "no entry after it": {"later_entries": 0, "restarts": False},
        "no entry after it, and a restart": {"later_entries": 0, "restarts": True},
    },
)
async def candidate_meets_snapshot(stage: Stage, later_entries: int, restarts: bool) -> Witness:
    """Only one node can win, and its log ends with its own snapshot, or just after it.

    The term and the index of its last entry are then known only from that snapshot."""
    leader = await stage.elect()
    near, far = stage.halves(leader)
    candidate = near[0]
    expected = await stage.expect_snapshot(candidate, entries_left=2)
    await stage.connect([leader, *near])
    index = await stage.reach_snapshot(candidate, leader, *near, after=expected.after)
    if index < stage[candidate].end:
        because = f"the snapshot of {candidate} is known to cover entry {index} of {stage[candidate].end}"
        remedy = "Report snapshot_index in status(), or let the server keep no entries behind its snapshot"
        remedy += " (--node-settings trailing_entries=0 for the bundled node)."
        raise Unsupported("a snapshot that covers a whole log", remedy, because=because, may_be_chance=True)
    if later_entries:
        await stage.commit(leader, *near, count=later_entries)
    await stage.glance()

    majority = [candidate, *far]
    before = stage[candidate]
    if before.end != index + later_entries or any(stage[node].end >= before.end for node in far):
        raise LostRace(f"{candidate} was not the only node with a log up to entry {index + later_entries}")
    if restarts:
        down = await stage.kill(candidate)
        await stage.connect(majority)
        await stage.undo(down)
    else:
        await stage.connect(majority)
    why = f"{candidate} had the newest log, which ended at entry {before.end}, and a snapshot up to {index}"
    winner = await stage.serve_among(majority, "Availability with a majority", why)

    stage.require(winner == candidate, f"{winner} was elected instead of {candidate}")
    text = f"{candidate} had a log up to entry {before.end} and a snapshot up to {index}"
    return Witness(candidate, f"{text}, and was elected by {names(far)}", [before, stage[candidate]])
