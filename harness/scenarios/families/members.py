"""Changes of the members (Raft paper, section 6; Ongaro's dissertation, chapter 4).

A library may change one voter at a time or use joint configurations, and may let a change take effect when it is
appended or when it is applied. No step assumes one of these. Where one rules a situation out, it is not reached.
"""

from __future__ import annotations

from itertools import product
from typing import Final

from raftstorm.scenarios import LostRace, NotReached, Poll, Stage, Unsupported, Witness, names, scenario

SNAPSHOT_WRITES: Final = 24
"""With the settings for scenarios, about so many entries lead to a snapshot."""
ARRIVAL_S: Final = 0.025
"""A change gets this long to reach its node, and to be handled."""


async def _agree(stage: Stage, earlier: Poll) -> list[Poll]:
    """Requires that a node, with another, has gone beyond an earlier status and uses the common configuration."""
    polls = await stage.agree()
    own = stage[earlier.node]
    others = [poll for poll in polls if poll.node != own.node and poll.reached > earlier.reached]
    is_shared = any(poll.members == own.members and poll.term >= own.term for poll in others)
    has_caught_up = own.members and own.reached > earlier.reached
    stage.require(has_caught_up and is_shared, f"no poll showed that {own.node} used the leader's configuration")
    return polls


def _require_unchanged(stage: Stage, nodes: list[str]) -> None:
    for node in nodes:
        if stage[node].members and not all(stage[node].has_voter(other) for other in nodes):
            raise LostRace(f"{node} got a removal before the leader was cut off")


def _require_lost_removal(stage: Stage, node: str) -> None:
    if node not in stage.members:
        raise NotReached(f"the removal of {node} was committed after all")


# Configurations that are lost, restored and replaced


@scenario("Agreement on the members", needs=["member changes", "last_index", "crashes"])
async def change_is_overwritten(stage: Stage) -> Witness:
    """A leader is cut off with a removal, and may take a snapshot. The entry is replaced, and then it restarts."""
    old_leader = await stage.elect()
    await stage.connect_clients(old_leader, SNAPSHOT_WRITES)
    # With a fixed number of writes, each repetition may meet the others' next snapshot at the same step.
    count = stage.rng.randrange(1, SNAPSHOT_WRITES // 2)
    old_leader = await stage.commit(count=count)
    followers = stage.others(old_leader)
    target = followers[0]
    before = stage[old_leader]
    stale, _ = await stage.change_while_cut(old_leader, followers, remove=[target], writes=SNAPSHOT_WRITES)
    _require_unchanged(stage, followers)
    await stage.commit(*followers)
    await stage.within(2 * stage.election_s, lambda: stage[old_leader].snapshot_index != before.snapshot_index)
    await stage.agree()
    _require_lost_removal(stage, target)
    # If the new leader has sent a snapshot instead of entries, nothing was truncated.
    may_have_installed = any((stage[node].snapshot_index or 0) >= stale.reached for node in followers)
    crash = await stage.crash(old_leader)
    await stage.undo(crash)
    agreed = await _agree(stage, stale)

    is_replaced = stale.uncommitted and stage[old_leader].term > stale.term
    stage.require(is_replaced, f"{old_leader} had no entries that a later leader replaced")
    text = f"{old_leader} was cut off with a request to remove {target}, lost its last entries, and restarted"
    return Witness(old_leader, text, [stale, *agreed], may_be_luck=may_have_installed)


@scenario(
    "Snapshot configuration accuracy",
    needs=["member changes", "last_index", "packets", "kill", "snapshots"],
    tries={"share": (0.08, 0.08, 0.4), "is_slow": (False, True)},
)
async def snapshot_during_change(stage: Stage, share: float, is_slow: bool) -> Witness:
    """A leader takes a snapshot while a removal is uncommitted. It loses that entry, and restarts (canonical/raft 250).

    The writes that make the snapshot due have reached its followers, and their responses arrive only after the cut."""
    old_leader = await stage.elect()
    followers = stage.others(old_leader)
    target = followers[0]
    await stage.allow_removal(target)
    await stage.connect_clients(old_leader, SNAPSHOT_WRITES)
    # A leader may send only a few messages without a response, but few writes need an exact prediction.
    entries_left = await stage.approach_snapshot(old_leader, share)
    earlier_snapshot = await stage.snapshot_index(old_leader)
    for _ in range(2 if is_slow else 1):  # a leader would step down during one gap of twice this length
        await stage.delay(followers, [old_leader], share=0.5)
        await stage.sleep(stage.delay_s(0.5))
    await stage.refresh(old_leader)
    before = stage[old_leader]
    if not before.is_leader:
        raise NotReached(f"{old_leader} lost its leadership too early")

    writes = [stage.write(old_leader) for _ in range(entries_left)]
    last_write = before.end + len(writes)
    await stage.within(stage.delay_s(0.2), lambda: all(stage[node].end >= last_write for node in followers))
    async with stage.cutting(followers, one_way=product(followers, [old_leader])):
        removal = stage.ask_to_remove(old_leader, target)
        with stage.polling_closely(old_leader):
            await stage.finish(writes, 2 * stage.election_s)
    if is_slow:  # the successor's first commit may compact the entry that is to replace the removal
        await stage.elect(*followers)
        has_committed = stage[old_leader].reached > before.reached
        is_in_time = has_committed and await stage.snapshot_index(old_leader) > earlier_snapshot
        stage.require(is_in_time, LostRace(f"{old_leader} may have taken its snapshot only after it lost the removal"))
        await stage.connect(stage.nodes)
    await stage.commit(*followers)
    await stage.outcomes(removal)
    has_snapshot = await stage.snapshot_index(old_leader) > earlier_snapshot
    stale = max(stage.after(before), key=lambda poll: (poll.term == before.term, poll.end))
    # The removal must have been in its log before it had committed any of the writes.
    was_pending = any(poll.end > last_write and poll.reached == before.reached for poll in stage.after(before))
    if not has_snapshot or not was_pending:
        raise LostRace(f"{old_leader} took no snapshot while it had the uncommitted removal")
    _require_unchanged(stage, followers)

    await stage.agree()
    _require_lost_removal(stage, target)
    is_replaced = await stage.snapshot_index(old_leader) > last_write
    down = await stage.kill(old_leader)
    await stage.undo(down)
    agreed = await _agree(stage, stale)
    advice = "Give the server a `safe` parameter with which a leader keeps a few entries behind its snapshot."
    stage.require(not is_replaced, LostRace(f"{old_leader} had a later snapshot when it restarted", advice=advice))
    text = f"{old_leader} took a snapshot while its request to remove {target} was uncommitted"
    text += f", lost that entry, restarted, and still had {target} as a voter"
    return Witness(old_leader, text, [before, stale, *agreed])


@scenario(
    "Configuration restore from snapshots",
    needs=["member changes", "last_index", "snapshots"],
    tries={"has_one_key": (True, False, False)},
)
async def snapshot_replaces_change(stage: Stage, has_one_key: bool) -> Witness:
    """A former leader gets a snapshot that ends before its uncommitted removal (openraft 1808)."""
    old_leader = await stage.commit()
    followers = stage.others(old_leader)
    target = followers[0]
    count = 3 * SNAPSHOT_WRITES
    key = stage.new_key()
    await stage.allow_removal(target)
    await stage.connect_clients(old_leader, count)
    await stage.refresh(old_leader)
    before = stage[old_leader]
    last_write = before.end + count
    async with stage.cutting(followers):
        for _ in range(count):
            stage.write(old_leader, key if has_one_key else stage.new_key())  # a server may lock each key
        await stage.within(stage.election_s / 2, lambda: stage[old_leader].end >= last_write)
        written = stage[old_leader]
        removal = stage.ask_to_remove(old_leader, target)
        await stage.within(stage.election_s, lambda: removal.is_done or stage[old_leader].end > last_write)
    await stage.refresh(old_leader)
    stale = stage[old_leader]
    if removal.is_refused or (stale.members == before.members and stale.end <= last_write):
        raise LostRace(f"{old_leader} did not append the removal after its writes")
    _require_unchanged(stage, followers)

    index = await stage.compact(followers, before.end)
    if index >= written.end:
        raise NotReached(f"the next snapshot was beyond the removal in the log of {old_leader}")
    await stage.heal()
    await stage.installed(old_leader, index)
    agreed = await _agree(stage, stale)
    _require_lost_removal(stage, target)
    text = f"{old_leader} had a request to remove {target} in its log after entry {written.end}"
    text += f", got a snapshot that covers entry {index}, and then had {target} as a voter"
    return Witness(old_leader, text, [before, stale, *agreed])


@scenario(
    "Membership change persistence",
    needs=["member changes", "crashes"],
    variants={"at the commit index": {"is_last": True}, "just below the commit index": {"is_last": False}},
)
async def change_survives_restart(stage: Stage, is_last: bool) -> Witness:
    """All members crash just after a removal."""
    leader = await stage.commit()
    term = stage[leader].term
    removed = stage.others(leader)[0]
    await stage.remove(removed)
    leader = await stage.elect()
    changed = stage[leader]
    stage.require(changed.term == term, LostRace("an election may have added an entry after the removal"))
    if not is_last:
        await stage.commit()
    return await _crash_all_members(stage, removed, changed, "the removal")


@scenario("Agreement on the members", needs=["member changes", "last_index", "follower logs", "packets"])
async def change_commits_unnoticed(stage: Stage) -> Witness:
    """A leader commits a change, and its term ends while that entry is just above its followers' commit index."""
    leader = await stage.commit()
    followers = stage.others(leader)
    target, *staying = followers
    await stage.allow_removal(target)
    await stage.delay(followers, [leader], share=0.5)
    await stage.equal_logs()
    await stage.glance()
    before = stage[leader]
    stage.ask_to_remove(leader, target)
    await stage.wait(lambda: all(stage[node].end > before.end for node in staying), "no follower got the change")
    async with stage.cutting(one_way=product(followers, [leader])):
        await stage.within(stage.election_s, lambda: stage[leader].reached > before.end)
    await stage.glance()
    committed = stage[leader]
    unaware = stage[staying[0]]
    if committed.reached <= before.end or unaware.reached > before.end:
        raise LostRace(f"{leader} did not commit the change without telling {unaware.node}")

    await stage.connect()
    await stage.depose(leader)
    agreed = await _agree(stage, unaware)
    stage.require(stage[unaware.node].term > before.term, f"term {before.term} did not end")
    text = f"{unaware.node} learnt only in a later term that {leader} had committed a change to remove {target}"
    return Witness(unaware.node, text, [committed, unaware, *agreed])


@scenario(
    "Snapshot configuration accuracy",
    needs=["member changes", "snapshots", "crashes"],
    variants={"just before its end": {"offset": -1}, "at its end": {"offset": 0}, "just after it": {"offset": 1}},
    tries={"entries": (1, 2)},
)
async def change_meets_snapshot(stage: Stage, offset: int, entries: int) -> Witness:
    """A follower crashes when a removal is the last entry of its snapshot, or next to that.

    A change takes two entries if it goes through a joint configuration."""
    leader = await stage.commit()
    follower, removed, *_ = stage.others(leader)
    expected = await stage.expect_snapshot(follower, entries_left=entries - offset)
    term = stage[follower].term
    await stage.remove(removed)
    await stage.equal_logs()
    await stage.glance()
    changed = stage[follower]
    stage.require(changed.term == term, LostRace("an election may have added an entry after the removal"))
    index = await stage.reach_snapshot(follower, after=expected.after)
    if changed.end != index + offset:
        raise LostRace(f"the removal was entry {changed.end}, and the snapshot of {follower} ended at {index}")
    crash = await stage.crash(follower)
    stage.write(leader)  # with the shorter log, the follower cannot win, and repair its configuration as the leader
    await stage.undo(crash)
    agreed = await _agree(stage, changed)
    text = f"{follower} had the removal of {removed} as entry {changed.end} and a snapshot up to {index}"
    return Witness(follower, f"{text}, crashed, and came back without {removed}", [changed, *agreed])


@scenario("Membership change persistence", needs=["member changes", "snapshots", "crashes"])
async def change_survives_compaction(stage: Stage) -> Witness:
    """All members crash once only their snapshots have a removal."""
    leader = await stage.commit()
    removed = stage.others(leader)[0]
    await stage.remove(removed)
    leader = await stage.elect()
    changed = stage[leader]
    await stage.compact(stage.members, changed.end)
    return await _crash_all_members(stage, removed, changed, "a snapshot of the removal")


async def _crash_all_members(stage: Stage, removed: str, changed: Poll, after_what: str) -> Witness:
    crash = await stage.crash(*stage.members)
    await stage.undo(crash)
    agreed = await _agree(stage, changed)
    is_kept = changed.has_removed(removed) and stage[changed.node].members == changed.members
    stage.require(is_kept, f"no poll showed that {changed.node} kept the new configuration")
    text = f"all members crashed after {after_what} of {removed}, and came back without {removed}"
    return Witness(changed.node, text, [changed, *agreed])


@scenario("Configuration restore from snapshots", needs=["member changes", "snapshots", "crashes"])
async def change_arrives_in_snapshot(stage: Stage) -> Witness:
    """A node misses a change, gets a snapshot that covers it, and restarts. With three nodes, it is a learner."""
    if not stage.has("five nodes"):
        stage.needs("learners")
    leader = await stage.commit()
    receiver, other, *_ = stage.others(leader)
    if stage.has("five nodes"):
        senders = stage.others(receiver, other)
        await stage.connect([other, *senders])
        await stage.remove(other, *senders)
    else:
        senders = stage.others(receiver)
        await stage.demote(receiver)
        await stage.connect(senders)
        await stage.promote(receiver, *senders)
    leader = await stage.commit(*senders)
    changed = stage[leader]
    before = stage[receiver]
    index = await stage.compact(senders, changed.end)
    leader = await stage.elect(*senders)
    await stage.drop_messages(leader)  # it may still be trying to send the entries
    await stage.heal()
    await stage.installed(receiver, index)
    with_change = [poll for poll in [before, *stage.after(before)] if poll.members == changed.members]
    if any(poll.snapshot_index is not None and poll.snapshot_index <= before.end for poll in with_change):
        raise NotReached(f"{receiver} got the change as an entry, before any snapshot")

    await stage.agree()
    crash = await stage.crash(receiver)
    await stage.undo(crash)
    agreed = await _agree(stage, before)
    has_missed = before.members != changed.members if before.members else before.end < changed.reached
    stage.require(has_missed and stage[receiver].members == changed.members, f"{receiver} had not missed the change")
    text = f"{receiver} missed a change to {changed.members}, got a snapshot that covers it, and restarted"
    return Witness(receiver, text, [before, changed, *agreed])


@scenario("Recovery after faults", needs=["commit", "last_index", "membership", "packets"])
async def removal_loses_leader(stage: Stage) -> Witness:
    """A leader is cut off when it has appended a new configuration, but not committed it (section 6)."""
    leader = await stage.elect()
    followers = stage.others(leader)
    target = followers[0]
    delay = await stage.delay(followers, [leader], share=0.4)
    before = stage[leader]
    removal = stage.begin_removal(target)
    changed = await stage.see(leader, lambda poll: poll.end > before.end, f"{leader} appended no configuration")
    stage.write(leader)  # its outcome depends on both configurations
    await stage.sleep(0.02)
    await stage.connect(followers)
    halfway = stage[leader]
    await stage.undo(delay)
    await stage.within(3 * stage.election_s, lambda: stage.leader_among(*followers))
    await stage.connect(stage.nodes)
    await stage.within(stage.recovery_s, lambda: removal.is_verified)
    await stage.heal()
    if halfway.reached > before.end:
        raise NotReached(f"{leader} had committed the removal before it could be cut off")
    await stage.settle()
    await stage.lead(target)
    await stage.serve(target)
    text = f"{leader} was cut off during the removal of {target}, before it had committed entry {changed.end}"
    return Witness(leader, text, [before, halfway])


# Changes that must wait


def _suspect_any_commit(stage: Stage, first: Poll) -> None:
    others = [poll for poll in stage.polls if poll.node != first.node and poll.polled <= first.polled]
    known = max(poll.reached for poll in [first, *others])
    stage.suspect(stage[first.node].reached > known, f"{first.node} committed an entry without a majority")


@scenario("Overlap of majorities", needs=["member changes", "last_index"])
async def two_changes_at_once(stage: Stage) -> Witness:
    """A leader that is cut off is asked to remove all other nodes, which would make it a majority by itself."""
    old_leader = await stage.commit()
    followers = stage.others(old_leader)
    stale, _ = await stage.change_while_cut(old_leader, followers, remove=followers, writes=2)
    _require_unchanged(stage, followers)
    new_leader = await stage.commit(*followers)
    await stage.look()

    is_replaced = stage[new_leader].is_leader and stage[new_leader].term > stale.term
    stage.require(stale.uncommitted and is_replaced, f"{old_leader} appended nothing while the others went on")
    _suspect_any_commit(stage, stale)
    text = f"{old_leader} was cut off and asked to remove {names(followers)} at once, and committed nothing"
    return Witness(old_leader, text, [stale, stage[old_leader], stage[new_leader]])


@scenario(
    "Overlap of majorities across terms",
    needs=["member changes", "five nodes", "last_index", "last_term", "packets"],
    tries={"share": (0.25, 0.5, 0.3)},
)
async def change_before_first_commit(stage: Stage, share: float) -> Witness:
    """Two leaders each remove another of four voters, the second before it has committed an entry of its term.

    Then the two configurations have disjoint majorities. This is the dissertation's erratum of 2015."""
    if stage.commit_quorum(4) == 2:
        raise Unsupported("commits that need more than half of an even number of voters")
    while len(stage.members) > 4:
        leader = await stage.commit()
        await stage.remove(stage.others(leader)[0])
    old_leader = await stage.commit()
    *pair, shared_voter = stage.others(old_leader)
    await stage.connect([old_leader, *pair])  # so that the node which votes for both cannot win
    if await stage.commit(old_leader, *pair) != old_leader:
        raise NotReached(f"{old_leader} lost its leadership")
    await stage.change_while_cut(old_leader, remove=[pair[0]], writes=2)
    _require_unchanged(stage, pair)

    # One of the pair wins with the shared voter, and loses that node before its first entry has reached it.
    await stage.allow_removal(old_leader)
    await stage.connect(pair)
    # The delay must outlast the start of a cut, but not a vote's timeout. So attempts try a longer and a shorter one.
    delay = await stage.delay(pair, [shared_voter], share)
    await stage.connect([*pair, shared_voter])
    new_leader = await stage.elect(*pair)
    first = stage[new_leader]
    cut = stage.begin_connect(pair)
    removal = stage.ask_to_remove(new_leader, old_leader)
    await stage.sleep(ARRIVAL_S)
    await stage.refresh(new_leader)
    has_led = stage[new_leader].is_leader
    await stage.confirm(cut)
    await stage.responses(new_leader, [stage.write(new_leader)])
    await stage.undo(delay)
    await stage.outcomes(removal)
    await stage.look()
    if not has_led and (removal.is_refused or stage[new_leader].members == first.members):
        raise LostRace(f"{new_leader} may have stepped down before the request arrived")
    if (stage[shared_voter].last_term or 0) >= first.term:
        raise LostRace(f"{shared_voter} got an entry of {new_leader} before it could be cut off")

    polls = [stage[node] for node in stage.running]
    has_rival = stage[old_leader].uncommitted and (stage[old_leader].last_term or 0) < first.term
    stage.require(has_rival, f"{old_leader} had no uncommitted entry while {new_leader} led")
    _suspect_any_commit(stage, first)
    await stage.connect(pair, [old_leader, shared_voter])
    if stage[new_leader].reached > max(first.end, stage[shared_voter].reached):  # the harm needs another election
        await stage.within(stage.step_s, lambda: stage[old_leader].is_leader and not stage[old_leader].uncommitted)
        await stage.look()
    text = f"{new_leader} was asked to remove {old_leader} before its first commit"
    return Witness(new_leader, f"{text}, and committed nothing with half of the voters", [first, *polls])


# Nodes that leave and join


@scenario("Availability after a membership change", needs=["member changes"])
async def leader_removes_itself(stage: Stage) -> Witness:
    """The removed leader stays connected. It may go on serving for a while, but must not just block the others."""
    old_leader = await stage.commit()
    followers = stage.others(old_leader)
    before = stage[followers[0]]
    await stage.allow_removal(old_leader)
    removal = stage.ask_to_remove(old_leader, old_leader)
    await stage.outcomes(removal)
    if removal.is_refused:
        advice = "Nothing needs to change if the server lets no leader remove itself."
        raise NotReached(f"{old_leader} refused to remove itself ({removal.error})", advice=advice)
    stage.count_as_removed(old_leader)
    otherwise = f"{old_leader} did not remove itself"
    await stage.wait(lambda: any(stage[node].has_removed(old_leader) for node in followers), otherwise)
    await stage.within(3 * stage.election_s, lambda: stage.leader_among(*followers))  # it may serve only for a moment
    why = f"the leader {old_leader} had removed itself, and there was no fault"
    await stage.serve_among([old_leader, *followers], "Availability after a membership change", why)
    await stage.stop_removed(old_leader)
    agreed = await stage.agree()

    has_successor = any(poll.is_leader and poll.term > before.term and poll.has_removed(old_leader) for poll in agreed)
    stage.require(has_successor, f"no poll showed a successor that had removed {old_leader}")
    text = f"the leader {old_leader} removed itself and stayed connected, and the cluster went on serving"
    return Witness(before.node, text, [before, *agreed])


async def _catch_up_as_member(stage: Stage, earlier: Poll, without: Poll) -> list[Poll]:
    """`earlier` is a status of the node, and `without` one of the leader while the node was no member."""
    node = earlier.node
    agreed = await _agree(stage, earlier)
    is_member = node in (stage[node].members or ())
    stage.require(without.has_removed(node) and is_member, f"no poll showed that {node} was removed and added again")
    return [earlier, without, *agreed]


@scenario("Catch-up of added nodes", needs=["member changes"])
async def removed_node_returns(stage: Stage) -> Witness:
    """A node is removed and added again within one term, so the leader may remember how far it had got."""
    leader = await stage.commit(count=3)
    node = stage.others(leader)[0]
    await stage.equal_logs()
    before = stage[node]
    term = stage[leader].term
    await stage.remove(node)
    await stage.commit()
    without = stage[leader]
    await stage.add(node)
    if stage[leader].term != term:
        raise NotReached(f"the term changed before {node} was back")
    has_compacted = (stage[leader].snapshot_index or 0) > before.end  # a snapshot repairs what the leader remembers
    polls = await _catch_up_as_member(stage, before, without)
    return Witness(node, f"{node} was removed, and added again in the same term", polls, may_be_luck=has_compacted)


@scenario("Catch-up of added nodes", needs=["member changes"])
async def node_starts_before_it_is_added(stage: Stage) -> Witness:
    """A node that is no member runs for some elections, in which it may campaign, or lead a cluster of its own."""
    leader = await stage.commit()
    node = stage.others(leader)[0]
    await stage.remove(node)
    leader = await stage.commit()
    without = stage[leader]
    if not await stage.start_removed(node):
        await stage.stop_removed(node)
        raise NotReached(f"{node} reports no status before it is added", is_final=True)
    await stage.sleep(3 * stage.election_s)
    waiting = stage[node]
    await stage.add(node)
    polls = await _catch_up_as_member(stage, waiting, without)
    return Witness(node, f"{node} ran as a non-member, and was then added", polls)


@scenario("Catch-up of added nodes", needs=["member changes"])
async def node_is_added_while_down(stage: Stage) -> Witness:
    """A node starts only when the leader that has added it has been replaced."""
    leader = await stage.commit()
    node = stage.others(leader)[0]
    before = stage[node]
    await stage.remove(node)
    leader = await stage.commit()
    without = stage[leader]
    await stage.add_while_down(node)
    await stage.settle()
    old_leader = await stage.elect()
    term = stage[old_leader].term
    await stage.connect()  # after a quick restart instead, some servers go on leading their term
    await stage.depose(old_leader, stage.members)
    await stage.connect(stage.nodes)
    why = f"{node} had been added, and all other voters were running"
    new_leader = await stage.serve_among(stage.members, "Availability after a membership change", why)
    if stage[new_leader].term == term:
        raise NotReached(f"{old_leader} still led term {term} after it was cut off")
    await stage.sleep(stage.election_s)  # the new leader's first messages to the node must fail
    await stage.rejoin(node)
    polls = await _catch_up_as_member(stage, before, without)
    return Witness(node, f"{node} was added while it was down, and started after an election", polls)
