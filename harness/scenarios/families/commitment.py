"""What counts as committed: sections 5.3 and 5.4.2 of the Raft paper."""

from __future__ import annotations

from itertools import pairwise
from typing import Final

from raftstorm.scenarios import NotReached, Poll, Stage, Suspicious, Witness, names, scenario

STOP_NS: Final = 40_000_000
"""A commit index has stopped if it stays the same for this long, just after it rose by several entries at once."""


@scenario(
    "Current-term commit rule",
    needs=["commit", "last_index", "last_term", "packets"],
    tries={"entries": ((90, 120), (2, 4))},
)
async def figure_8(stage: Stage, entries: tuple[int, int]) -> Witness:
    """A leader copies entries of an earlier term to a majority, before any of its own term (5.4.2).

    If a new leader appends an entry at once, the old ones must fill a whole batch. But one that steps back through a
    follower's log entry by entry may lose its office before it has copied so many. So the attempts try both."""
    leader = await stage.elect()
    followers, _ = stage.halves(leader)
    count = stage.rng.randint(*entries)
    await stage.connect_clients(leader, count)
    await stage.delay([leader], followers, share=0.3)
    old = await stage.append(leader, count)
    await stage.depose(leader)
    if stage.has_pre_vote:  # they are still in the old term, and would accept its appends
        await stage.drop_messages(*followers)
    began = stage.now()
    await stage.connect([leader, *followers])

    def has_copied() -> bool:
        return all(_old_copy(stage, node, old, began) or stage[node].end >= old.end for node in followers)

    with stage.polling_closely(leader):
        await stage.wait(has_copied, f"{leader} did not copy its old entries")
        await stage.refresh(leader)
        leading = stage[leader]
        copies = [copy for node in followers if (copy := _old_copy(stage, node, old, began))]
        stage.say(f"{leader} has begun to copy its entries of term {old.term}")
        await stage.look()
        if not copies:  # its first commit may still tell
            await stage.within(2 * stage.election_s, lambda: stage[leader].reached > old.reached)
            await stage.glance()

    stop = _stop_at_old_entry(stage, old, began)
    if stop:
        text = f"{leader} led term {stop.term}, and its commit index stopped at entry {stop.commit} of term {old.term}"
        raise Suspicious(f"{text}, which only an entry of its own term may commit")
    if not copies:
        reason = f"no poll showed the {old.uncommitted} old entries of {leader} on a follower without a newer one"
        raise NotReached(reason, advice="If the server can send fewer entries in one message, make that `safe`.")
    uncommitted_copies = [copy for copy in copies if copy.term == leading.term and copy.end > leading.reached]
    is_on_majority = len(uncommitted_copies) >= stage.quorum - 1
    stage.require(leading.is_leader and is_on_majority, f"{leader} did not lead while a majority had only old entries")
    # A commit index that shows the progress of the state machine passes through the older entries.
    has_passed_through = any(old.reached < (poll.commit or 0) <= old.end for poll in stage.after(old))
    advice = "Nothing needs to change, unless status() can report the commit index itself instead of the applied one."
    stage.require(not has_passed_through, NotReached(f"the commit index of {leader} moved gradually", advice=advice))
    text = f"in term {leading.term}, {leader} copied entries of term {old.term} to {names(followers)}"
    return Witness(leader, f"{text}, and left them uncommitted meanwhile", [old, *copies, leading])


def _old_copy(stage: Stage, node: str, old: Poll, since: int) -> Poll | None:
    """Returns the first status in which a node has got entries in a new term, but none of that term."""
    for earlier, later in pairwise(stage.since(since, node)):
        has_grown = earlier.term == later.term and later.end > max(earlier.end, old.reached)
        if has_grown and later.last_term and later.last_term < later.term:
            return later
    return None


def _stop_at_old_entry(stage: Stage, old: Poll, since: int) -> Poll | None:
    """Returns a status in which the leader's commit index rests among the entries that it had appended alone.

    By the rule, it jumps over them. If it shows the progress of the state machine, it passes through without a stop."""
    others = [node for node in stage.nodes if node != old.node]
    if any(poll.is_leader for poll in stage.since(old.polled, *others)):
        return None
    inherited = max(poll.reached for poll in stage.since(old.polled, old.node) if poll.term == old.term)
    on_all_nodes = min(stage[node].end for node in stage.nodes)  # section 5.4.2 allows it to commit these
    polls = stage.since(since, old.node)
    for before, poll in pairwise(polls):
        has_jumped = max(before.reached + 1, inherited, on_all_nodes) < (poll.commit or 0) <= old.end
        if not has_jumped or poll.term <= old.term:
            continue
        same = [each for each in polls if each.is_leader and each.term == poll.term and each.commit == poll.commit]
        if same and same[-1].sent - same[0].polled >= STOP_NS:
            return same[-1]
    return None


@scenario(
    "Follower commit bound",
    needs=["last_index", "packets", "kill", "status without a majority"],
    tries={"is_paused": (False, True, True)},
)
async def follower_commit_bound(stage: Stage, is_paused: bool) -> Witness:
    """An append ends before a follower's stale entries, and has a commit index beyond them (figure 2, step 5).

    The leader must back up by more than a batch. Some go back to the follower's commit index, which a restart resets,
    some to the beginning of its last term, and some one step for each rejection, which can pile up."""
    await stage.commit(count=stage.rng.randint(70, 90))
    stale, leader = await stage.diverge(stale=3, committed=4)
    follower = stale.node
    leader = await stage.reelect(leader, follower)
    down = await stage.kill(follower)
    await stage.undo(down)
    restarted = stage[follower]
    committed = stage[leader]
    pause = None
    if is_paused and stage.has("pause"):  # it will wake up to many appends, and reject them all at once
        pause = await stage.pause(follower)
    await stage.delay(stage.nodes, [follower])
    await stage.connect(stage.nodes)
    if pause:
        await stage.sleep(4 * stage.election_s)
        await stage.undo(pause)
    await stage.see(follower, lambda poll: poll.reached > restarted.reached, f"{follower} accepted no append")
    await stage.look()

    steps = pairwise([restarted, *stage.after(restarted)])
    advances = [(before, after) for before, after in steps if before.reached < after.reached <= stale.reached]
    if advances and _may_be_from_snapshot(stage, advances[0][1]):
        del advances[0]
    if not advances:
        reason = f"the leader never backed up so far that an append ended before the stale entries of {follower}"
        advice = "Play it with rare snapshots. If the leader still finds the place at once, nothing needs to change."
        raise NotReached(reason, is_final=True, may_be_chance=True, advice=advice)
    before, after = advances[0]
    stage.require(committed.is_leader and committed.reached > stale.reached, "the leader had committed nothing later")
    stage.require(after.end == stale.end, f"{follower} had lost its stale entries before it accepted an append")
    text = f"{follower} had a stale log up to entry {stale.end}, and committed only up to {after.reached}"
    text += f" when its leader had committed {committed.reached}"
    return Witness(follower, text, [stale, committed, before, after])


def _may_be_from_snapshot(stage: Stage, poll: Poll) -> bool:
    return not stage.shows_snapshots or (poll.snapshot_index or 0) >= poll.reached


@scenario("Commit quorum", needs=["five nodes", "last_index", "packets", "pause"])
async def late_acknowledgement(stage: Stage) -> Witness:
    """A node leads again, and a follower's acknowledgements are of entries that have been replaced since (5.3)."""
    leader = await stage.elect()
    follower, *majority = stage.others(leader)
    stale = await stage.append(leader, 20, [leader, follower], majority)
    stage.needs("follower logs")
    await stage.within(3 * stage.election_s, lambda: stage[follower].end >= stale.end)
    old_copy = stage[follower]
    hold = await stage.hold([follower], [leader])
    await stage.glance()
    if not stage[leader].is_leader:
        raise NotReached(f"{leader} stepped down before an acknowledgement could be held")

    # The others replace those entries. The link with the held messages stays open throughout.
    held_link = [(follower, leader)]
    await stage.connect(majority, one_way=held_link)
    pause = await stage.pause(follower)  # it would campaign, and a newer term would depose the leader
    await stage.commit(*majority)
    await stage.connect([leader, *majority], one_way=held_link)
    successor = await stage.commit(leader, *majority)
    goal = stage[successor].end
    await stage.commit(leader, *majority)
    await stage.see(leader, lambda poll: poll.reached >= goal, f"{leader} did not catch up")

    # Only the first leader reaches a majority, so it leads again.
    await stage.connect(*([leader, node] for node in majority), one_way=held_link)
    voters = [node for node in majority if node != stage.leader_among(*majority)]
    if voters != majority:
        await stage.connect(*([leader, voter] for voter in voters), one_way=held_link)
    await stage.commit(leader)
    partners = voters[: stage.quorum - 2]
    await stage.append(leader, 1, [leader, *partners], [leader, follower])
    await stage.undo(hold)
    await stage.glance()
    again = stage[leader]
    new_copies = [stage[node] for node in partners]
    await stage.connect()
    await stage.undo(pause)
    await stage.look()

    has_old_copy = old_copy.term == stale.term and old_copy.end >= again.end
    have_new_copies = all(copy.term == again.term and copy.end >= again.end for copy in new_copies)
    is_one_short = again.is_leader and has_old_copy and have_new_copies
    stage.require(is_one_short, f"{leader} did not lead again, lacking just the copy that was replaced")
    has_committed = stage[leader].reached >= again.end
    stage.suspect(has_committed, f"{leader} committed entry {again.end} after an old acknowledgement")
    text = f"{follower} had acknowledged entries up to {old_copy.end} in term {stale.term}, and {leader} did not count"
    text += f" that for another entry {again.end} in term {again.term}"
    return Witness(leader, text, [stale, old_copy, *new_copies, again, stage[leader]])
