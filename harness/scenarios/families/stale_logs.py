"""The entries that a deposed leader could not commit: section 5.3 and figure 7 of the Raft paper."""

from __future__ import annotations

from raftstorm.scenarios import NotReached, Poll, Stage, Witness, scenario


@scenario(
    "Truncation of conflicts only", needs=["last_index", "packets", "pause"], tries={"cuts_first": (True, False, False)}
)
async def deposed_leader_appends(stage: Stage, cuts_first: bool) -> Witness:
    """A deposed leader's entries reach a follower that has committed others (figure 2, AppendEntries, step 1)."""
    old_leader = await stage.elect()
    followers = stage.others(old_leader)
    follower = followers[0]
    held_link = [(old_leader, follower)]
    count = stage.rng.randint(6, 9)
    await stage.connect_clients(old_leader, count)
    hold = await stage.hold([old_leader], [follower])
    if cuts_first:  # a leader that steps down quickly needs its writes sooner
        await stage.connect(followers, one_way=held_link)
    stale = await stage.append(old_leader, count, followers, one_way=held_link)
    await stage.glance()
    if stage[follower].last_index not in (None, stale.reached):
        raise NotReached(f"the first entry that waited for {follower} was not a stale one")

    pause = await stage.pause(old_leader)
    new_leader = await stage.commit(*followers, count=2, one_by_one=True)
    new_term = stage[new_leader].term
    await stage.see(follower, lambda poll: poll.reached > stale.reached, f"{follower} learnt of no commit")
    await stage.connect([old_leader, follower])
    await stage.refresh(follower)
    before = stage[follower]
    await stage.undo(hold)
    await stage.glance()
    await stage.undo(pause)
    otherwise = f"{old_leader} did not reach {follower}"
    await stage.see(old_leader, lambda poll: poll.term >= new_term, otherwise, since=before.polled)
    await stage.look()

    # The follower's log rightly grows once one of the two has won an election.
    leaders = [poll for poll in stage.since(before.polled, old_leader, follower) if poll.is_leader]
    later_terms = [poll.term for poll in leaders if poll.term > before.term]
    polls = [poll for poll in stage.since(before.polled, follower) if all(poll.term < term for term in later_terms)]
    after = polls[-1]
    if (before.snapshot_index or 0) > stale.reached:
        raise NotReached(f"a snapshot of {follower} covered the entries that {old_leader} sent")
    stage.needs_to_pass("follower logs")
    is_other_log = stale.term < before.term and stale.end != before.end
    has_responded = any(poll.term >= before.term for poll in stage.after(stale))
    stage.require(len(polls) > 1 and is_other_log and has_responded, f"{follower} did not respond to a former leader")
    stage.suspect(after.log_end != before.log_end, f"{follower} changed its log for a former leader")
    text = f"{follower} kept its entries of term {new_term}"
    text += f" when the appends of {old_leader} from term {stale.term} were let in"
    return Witness(follower, text, [stale, before, after], may_be_luck=not stage.shows_snapshots)


@scenario("State machine safety", needs=["last_index", "reads"])
async def short_stale_log(stage: Stage) -> Witness:
    """A former leader returns with a few stale entries, and the new log is longer (figure 7)."""
    stale_entries = stage.rng.randint(2, 3)
    new_entries = stage.rng.randint(5, 6)
    stale, new_leader = await stage.diverge(stale=stale_entries, committed=new_entries)
    if stale.end >= stage[new_leader].end:
        raise NotReached(f"the stale log of {stale.node} was not the shorter one")
    return await _replace_stale_entries(stage, stale, stage[new_leader])


@scenario("Append consistency check", "Commit before apply", needs=["last_index", "kill", "reads"])
async def long_stale_log(stage: Stage) -> Witness:
    """A former leader returns with stale entries beyond the end of the new log, where the first append begins."""
    stale_entries = stage.rng.randint(30, 70)
    stale, new_leader = await stage.diverge(stale=stale_entries, committed=2)
    new_leader = await stage.reelect(new_leader, stale.node)
    await stage.kill(stale.node)  # or else TCP might first deliver the previous leader's appends
    if stale.end <= stage[new_leader].end:
        raise NotReached(f"the stale log of {stale.node} was not the longer one")
    return await _replace_stale_entries(stage, stale, stage[new_leader])


async def _replace_stale_entries(stage: Stage, stale: Poll, leading: Poll) -> Witness:
    """The former leader later reads back what was committed at those indexes."""
    old_leader = stale.node
    await stage.heal()
    back = await stage.see(old_leader, lambda poll: poll.reached > stale.reached, f"{old_leader} did not catch up")
    has_entry = any(entry.position == stale.reached + 1 for entry in back.entries)
    if not has_entry and await stage.has_compacted(leading.node, stale.reached + 1):
        raise NotReached(f"{old_leader} may have got a snapshot instead of entries")

    is_overtaken = leading.term > stale.term and leading.reached > stale.reached
    stage.require(is_overtaken and back.term > stale.term, f"no later leader replaced the entries of {old_leader}")
    # No status shows where the stale entries began, since some uncommitted ones may have reached the others.
    text = f"{old_leader} came back with a stale log up to entry {stale.end}"
    text += f", and adopted the leader's, which ended at {leading.end}"
    return Witness(old_leader, text, [stale, leading, back], may_be_luck=not stage.shows_snapshots)
